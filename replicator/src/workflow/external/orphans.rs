//! Suspends the request that closes an orphan while the winner may adopt that orphan.
//!
//! An orphan's *twin* is a pending child with the same workflow id, initiated by the run that the orphan names as its
//! parent. A child that another run initiated, for example after a reset, is no twin: its start does not adopt the orphan,
//! and its parent close policy does not reach it.

use alloc::vec::Vec;

use proto::{
    meridian::{errand::v1::errand::What, persistence::v1::Compensation},
    temporal::api::history::v1::StartChildWorkflowExecutionInitiatedEventAttributes,
};

use super::pending::{Child, MAX_WAIT_FOR_TARGET};
use crate::{
    ids::{EventId, RunId},
    time::Timestamp,
    version::FailoverVersion,
    workflow::MutableState,
};

/// The child that a compensation closes.
struct Orphan<'a> {
    namespace_id: &'a str,
    workflow_id: &'a str,
    parent: RunId,
}

impl<'a> Orphan<'a> {
    fn of(compensation: &'a Compensation) -> Option<Self> {
        let request = compensation.request.as_ref().filter(|it| matches!(it.what, Some(What::CloseOrphan(_))))?;
        Some(Self {
            namespace_id: &compensation.namespace_id,
            workflow_id: &compensation.target.as_ref()?.workflow_id,
            parent: RunId::parse(&request.from.as_ref()?.execution.as_ref()?.run_id).ok()?,
        })
    }
}

impl MutableState {
    /// Whether the compensation closes an orphan that has a twin in this run.
    pub(in crate::workflow) fn has_twin(&self, request: &Compensation) -> bool {
        self.twins(request).next().is_some()
    }

    fn twins<'a>(&'a self, request: &'a Compensation) -> impl Iterator<Item = &'a Child> {
        Orphan::of(request).into_iter().flat_map(move |orphan| {
            self.pending_externals
                .children_with_id(orphan.namespace_id, orphan.workflow_id)
                .filter(move |initiated| self.lineage.original_run(self.run.run, *initiated) == orphan.parent)
                .filter_map(|initiated| self.pending_externals.child(initiated))
        })
    }

    /// Add or replace a compensation. `key` is the stored form of an `ExternalKey::Compensation`.
    pub(in crate::workflow) fn put_compensation(
        &mut self,
        key: EventId,
        version: FailoverVersion,
        request: Compensation,
    ) {
        let is_suspended = self.has_twin(&request);
        self.pending_externals.insert_compensation(key, version, request, is_suspended);
    }

    /// Keep the compensations of the state that this one was rebuilt from.
    pub(in crate::workflow) fn carry_over_compensations(&mut self, old: &Self) {
        for (key, external, request) in old.pending_externals.compensations() {
            self.put_compensation(key, external.version, request.clone());
        }
    }

    /// Suspend or resume the requests for this child's workflow id, after it was initiated or has ended.
    pub(in crate::workflow) fn update_orphans_of(
        &mut self,
        child: &StartChildWorkflowExecutionInitiatedEventAttributes,
        time: Timestamp,
    ) {
        self.update_orphans(time, |_, orphan| {
            orphan.namespace_id == child.namespace_id && orphan.workflow_id == child.workflow_id
        });
    }

    /// The keys of the requests whose orphan has a twin that has started.
    pub(in crate::workflow) fn orphans_with_started_twin(&self) -> Vec<EventId> {
        let requests = self.pending_externals.compensations();
        let started = requests.filter(|(.., request)| self.twins(request).any(|twin| twin.started.is_some()));
        started.map(|(key, ..)| key).collect()
    }

    /// After the run's close, resume the requests that have no twin left. Those in `with_started_twin` stay suspended: the
    /// parent close policy of a twin that had started applies instead, even if it is `ABANDON`.
    pub(in crate::workflow) fn resume_orphans(&mut self, with_started_twin: &[EventId], time: Timestamp) {
        self.update_orphans(time, |key, _| !with_started_twin.contains(&key));
    }

    fn update_orphans(&mut self, time: Timestamp, is_selected: impl Fn(EventId, &Orphan<'_>) -> bool) {
        let changed = self.pending_externals.compensations().filter(|(key, external, request)| {
            Orphan::of(request).is_some_and(|orphan| is_selected(*key, &orphan))
                && external.is_suspended() != self.has_twin(request)
        });
        for (key, version, mut request) in
            Vec::from_iter(changed.map(|(key, external, request)| (key, external.version, request.clone())))
        {
            request.request.iter_mut().for_each(|it| it.wait_until = Some((time + MAX_WAIT_FOR_TARGET).into()));
            self.put_compensation(key, version, request);
        }
    }
}
