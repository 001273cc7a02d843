//! A run's unfinished interactions with other workflows: its children, its signals and cancel requests to other
//! workflows, and the work that remains after the run itself has closed.
//!
//! All of this is derived from events, so every cluster has it. The active cluster makes the calls (`external_request.rs`).

use alloc::{collections::BTreeMap, string::String, sync::Arc, vec::Vec};
use core::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::persistence::v1 as wire,
    temporal::api::{
        common::v1::Payloads,
        enums::v1::ParentClosePolicy,
        history::v1::{
            RequestCancelExternalWorkflowExecutionInitiatedEventAttributes,
            SignalExternalWorkflowExecutionInitiatedEventAttributes,
            StartChildWorkflowExecutionInitiatedEventAttributes,
        },
        sdk::v1::UserMetadata,
    },
};

use crate::{
    history::{
        event,
        event::{Attributes, ExternalEvent, HistoryEvent},
    },
    ids::{EventId, RunId},
    io::ItemKind,
    time::Timestamp,
    version::FailoverVersion,
    workflow::{
        comparison::digest::Digest,
        kinds::schedules,
        state::{
            encoding,
            encoding::MalformedRun,
            event_context::{EventContext, Reason},
            items::{DigestPolicy, ItemCollection},
            size,
            table::{Item, Table},
        },
    },
};

/// The run's pending externals.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PendingExternals {
    /// By [`ExternalKey`], in its stored form.
    pub table: Table<EventId, PendingExternal>,
}

/// The key of a pending external. It is stored as an event id, which is negative for a compensation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ExternalKey {
    /// The event of this run that initiated the request.
    Initiated(EventId),
    /// A number that no other compensation of the run has. No event of the run initiates a compensation.
    Compensation(i64),
}

impl ExternalKey {
    /// Reads the stored form.
    #[must_use]
    pub fn from_stored(key: EventId) -> Self {
        if EventId::NONE < key { Self::Initiated(key) } else { Self::Compensation(key.0.saturating_neg()) }
    }

    /// The stored form.
    #[must_use]
    pub fn to_stored(self) -> EventId {
        match self {
            Self::Initiated(event) => event,
            Self::Compensation(number) => EventId(-number),
        }
    }
}

/// A pending child, signal, cancel request or parent notification.
#[derive(Clone, Debug, PartialEq)]
pub struct PendingExternal {
    /// Version of the initiating event.
    pub version: FailoverVersion,
    /// The kind of interaction, with its attributes.
    pub kind: ExternalKind,
    /// Whether the run has closed, or a branch has lost, and this work remains. Each cluster completes it independently.
    /// A compensation without this flag is suspended.
    pub is_after_close: bool,
    /// Whether the other workflow's response is buffered. Cluster-local.
    pub is_response_buffered: bool,
}

/// The kind of a pending external.
#[derive(Clone, Debug, PartialEq)]
pub enum ExternalKind {
    /// A child workflow.
    Child(Child),
    /// A signal to another workflow, with the request id that its event names.
    Signal(Arc<SignalExternalWorkflowExecutionInitiatedEventAttributes>, Option<String>),
    /// A cancel request to another workflow.
    Cancel(Arc<RequestCancelExternalWorkflowExecutionInitiatedEventAttributes>),
    /// The run is itself a child and closed with this event. Its parent must be notified.
    NotifyParent(Arc<HistoryEvent>),
    /// A request that undoes an effect of a losing branch (`conflicts/compensations.rs`), or asks for a Nexus handler
    /// (`nexus/lost_handlers.rs`). Cluster-local.
    Compensation(Arc<wire::Compensation>),
}

/// A pending child workflow.
#[derive(Clone, Debug, PartialEq)]
pub struct Child {
    /// The attributes of the initiated event. The input is dropped once the child has started.
    pub attributes: Arc<StartChildWorkflowExecutionInitiatedEventAttributes>,
    /// The human-readable metadata that the workflow attached to the child.
    pub user_metadata: Option<UserMetadata>,
    /// The child's started event and its first run.
    pub started: Option<(EventId, RunId)>,
    /// Whether the child may have closed and reported that only to an earlier run, to a losing branch, or to a cluster
    /// that did not have this run yet.
    pub needs_recheck: bool,
    /// Whether another cluster has applied the parent close policy. The request is kept, because a failover may lose its effect.
    pub is_policy_delivered: bool,
    /// The initiated event, while a child that was lost is being started again. Only in memory.
    pub restart: Option<Arc<HistoryEvent>>,
}

impl Child {
    /// The child's namespace id and workflow id.
    fn workflow_key(&self) -> (String, String) {
        (self.attributes.namespace_id.clone(), self.attributes.workflow_id.clone())
    }

    /// A child that is initiated but not started.
    #[must_use]
    pub fn initiated(attributes: StartChildWorkflowExecutionInitiatedEventAttributes) -> Self {
        Self {
            attributes: attributes.into(),
            user_metadata: None,
            started: None,
            needs_recheck: false,
            is_policy_delivered: false,
            restart: None,
        }
    }
}

impl PendingExternal {
    /// Whether the other workflow must be called.
    #[must_use]
    pub fn needs_call(&self) -> bool {
        let is_running_child =
            matches!(&self.kind, ExternalKind::Child(child) if child.started.is_some() && !child.needs_recheck);
        let is_answered = self.is_response_buffered || self.is_delivered_policy();
        !is_answered && !self.is_suspended() && (self.is_after_close || !is_running_child)
    }

    /// See [`Child::is_policy_delivered`].
    #[must_use]
    pub fn is_delivered_policy(&self) -> bool {
        matches!(&self.kind, ExternalKind::Child(child) if child.is_policy_delivered)
    }

    /// Whether it closes an orphan, which may yet become a child that the run waits for (`orphans.rs`).
    pub(super) fn is_suspended(&self) -> bool {
        matches!(self.kind, ExternalKind::Compensation(_)) && !self.is_after_close
    }
}

impl PendingExternals {
    /// The entries that need a call to another workflow, in no particular order.
    pub fn needing_call(&self) -> impl Iterator<Item = (&EventId, &PendingExternal)> {
        self.table.with_deadline().filter_map(|key| Some((key, self.table.get(key)?)))
    }

    /// The events that initiated the children to which another cluster has applied the parent close policy.
    pub(in crate::workflow) fn delivered_policies(&self) -> impl Iterator<Item = EventId> + '_ {
        self.table.iter().filter(|(_, external)| external.is_delivered_policy()).map(|(initiated, _)| *initiated)
    }

    /// Sets [`Child::is_policy_delivered`].
    pub(in crate::workflow) fn set_policy_delivered(&mut self, initiated: EventId, is_delivered: bool) {
        if let Some(PendingExternal { kind: ExternalKind::Child(child), .. }) = self.table.get_mut(&initiated) {
            child.is_policy_delivered = is_delivered;
        }
    }

    /// The child that an event initiated.
    #[must_use]
    pub fn child(&self, initiated: EventId) -> Option<&Child> {
        match &self.table.get(&initiated)?.kind {
            ExternalKind::Child(child) => Some(child),
            _ => None,
        }
    }

    /// The children that have started, as their initiated and started events.
    pub fn started_children(&self) -> impl Iterator<Item = (EventId, EventId)> + '_ {
        self.table.keys().filter_map(|initiated| Some((*initiated, self.child(*initiated)?.started?.0)))
    }

    /// The number of pending externals of the selected kind.
    pub(in crate::workflow) fn count(&self, is_selected: fn(&ExternalKind) -> bool) -> usize {
        self.table.iter().filter(|(_, external)| is_selected(&external.kind)).count()
    }

    pub(in crate::workflow) fn add(&mut self, at: EventContext, kind: ExternalKind) {
        self.table.insert(
            at.event,
            PendingExternal { version: at.version, kind, is_after_close: false, is_response_buffered: false },
        );
    }

    /// Attach the user metadata of a child's initiated event, which is not part of its attributes.
    pub(in crate::workflow) fn set_child_metadata(&mut self, initiated: EventId, user_metadata: Option<&UserMetadata>) {
        if let Some(user_metadata) = user_metadata
            && let Some(PendingExternal { kind: ExternalKind::Child(child), .. }) = self.table.get_mut(&initiated)
        {
            child.user_metadata = Some(user_metadata.clone());
        }
    }

    /// Schedule a recheck of all children: they may have reported their close when the run could not receive it.
    pub fn recheck_children(&mut self) {
        let children = self.table.iter().filter(|(_, external)| matches!(external.kind, ExternalKind::Child(_)));
        for initiated in children.map(|(event, _)| *event).collect::<Vec<_>>() {
            self.recheck_child(initiated);
        }
    }

    /// Schedule a recheck of whether a child has closed. Returns whether the child exists and had no recheck scheduled
    /// yet.
    pub fn recheck_child(&mut self, initiated: EventId) -> bool {
        match self.table.get_mut(&initiated) {
            Some(PendingExternal { kind: ExternalKind::Child(child), .. }) if !child.needs_recheck => {
                child.needs_recheck = true;
                true
            }
            _ => false,
        }
    }

    /// Apply an event that advances or resolves a pending external. Returns the child that it has ended, if any.
    pub(in crate::workflow) fn apply(
        &mut self,
        at: EventContext,
        attributes: &Attributes,
    ) -> Result<Option<Child>, Reason> {
        let (initiated, event_kind) = event::external_event(attributes).ok_or("it is about no other workflow")?;
        let external = self.table.get_mut(&initiated).ok_or("nothing was begun that it ends")?;
        match (event_kind, &mut external.kind, attributes) {
            (
                ExternalEvent::ChildStarted,
                ExternalKind::Child(child),
                Attributes::ChildWorkflowExecutionStartedEventAttributes(started),
            ) if child.started.is_none() => {
                // A workflow started by a schedule is not a child.
                if schedules::is_initiated_by_schedule(child.attributes.workflow_task_completed_event_id) {
                    self.table.remove(&initiated);
                    return Ok(None);
                }
                let run = started.workflow_execution.as_ref().and_then(|run| RunId::parse(&run.run_id).ok());
                child.started = Some((at.event, run.ok_or("the child has no proper run id")?));
                let attributes = Arc::make_mut(&mut child.attributes);
                (attributes.input, attributes.header) = (None, None);
                (attributes.memo, attributes.search_attributes) = (None, None);
                child.user_metadata = None;
                external.is_response_buffered = false;
            }
            (ExternalEvent::ChildStarted, ..) => return Err("the child cannot start here"),
            (ExternalEvent::ChildClosed, ExternalKind::Child(_), _) | (ExternalEvent::Resolved, ..) => {
                if let Some(PendingExternal { kind: ExternalKind::Child(child), .. }) = self.table.remove(&initiated) {
                    return Ok(Some(child));
                }
            }
            (ExternalEvent::ChildClosed, ..) => return Err("no child was begun there"),
        }
        Ok(None)
    }

    /// Add the parent notification for a run that closed with this event.
    pub(in crate::workflow) fn add_parent_notification(&mut self, at: EventContext, closed: &HistoryEvent) {
        let kind = ExternalKind::NotifyParent(Arc::new(closed.clone()));
        self.table.insert(
            at.event,
            PendingExternal { version: at.version, kind, is_after_close: true, is_response_buffered: false },
        );
    }

    /// The events that initiated a pending child with this namespace id and workflow id.
    pub fn children_with_id<'a>(&'a self, namespace: &'a str, workflow: &'a str) -> impl Iterator<Item = EventId> + 'a {
        let has_id =
            move |child: &Child| child.attributes.namespace_id == namespace && child.attributes.workflow_id == workflow;
        self.table.keys().copied().filter(move |initiated| self.child(*initiated).is_some_and(has_id))
    }

    pub(super) fn insert_compensation(
        &mut self,
        key: EventId,
        version: FailoverVersion,
        request: wire::Compensation,
        is_suspended: bool,
    ) {
        let kind = ExternalKind::Compensation(Arc::new(request));
        self.table
            .insert(key, PendingExternal { version, kind, is_after_close: !is_suspended, is_response_buffered: false });
    }

    /// Whether an effect of a losing branch has yet to be undone.
    pub(in crate::workflow) fn has_compensations(&self) -> bool {
        self.compensations().any(|(_, external, _)| !external.is_suspended())
    }

    /// Whether any event of the run is unresolved.
    pub(in crate::workflow) fn has_initiated(&self) -> bool {
        self.initiating_events().next().is_some()
    }

    fn initiating_events(&self) -> impl Iterator<Item = EventId> {
        self.table.keys().filter_map(|key| match ExternalKey::from_stored(*key) {
            ExternalKey::Initiated(event) => Some(event),
            ExternalKey::Compensation(_) => None,
        })
    }

    pub(in crate::workflow) fn compensations(
        &self,
    ) -> impl Iterator<Item = (EventId, &PendingExternal, &wire::Compensation)> {
        self.table.iter().map_while(|(key, external)| match &external.kind {
            ExternalKind::Compensation(request) => Some((*key, external, &**request)),
            _ => None,
        })
    }

    /// Remove the entries of events, because another run of the workflow takes them over. The children from `first_own_child` on stay.
    pub(in crate::workflow) fn hand_over(&mut self, first_own_child: Option<EventId>) {
        for key in Vec::from_iter(self.initiating_events()) {
            if self.child(key).is_none() || first_own_child.is_none_or(|first| key < first) {
                self.table.remove(&key);
            }
        }
    }

    /// The events that initiated the pending children.
    pub(in crate::workflow) fn children(&self) -> impl Iterator<Item = EventId> {
        self.initiating_events().filter(|initiated| self.child(*initiated).is_some())
    }
}

impl ItemCollection for PendingExternals {
    type Key = EventId;
    type Item = PendingExternal;

    const ITEM_KIND: ItemKind = ItemKind::PendingExternal;
    const DIGEST_POLICY: DigestPolicy = DigestPolicy::IfAny;

    fn table(&self) -> &Table<EventId, PendingExternal> {
        &self.table
    }

    fn table_mut(&mut self) -> &mut Table<EventId, PendingExternal> {
        &mut self.table
    }

    fn encode_key(event: &EventId) -> Bytes {
        encoding::event_key(*event)
    }

    fn encode(external: &PendingExternal) -> Bytes {
        let user_metadata = match &external.kind {
            ExternalKind::Child(child) => child.user_metadata.clone(),
            _ => None,
        };
        let (kind, started) = match &external.kind {
            ExternalKind::Child(child) => (wire::tie::What::Child(child.attributes.as_ref().clone()), child.started),
            ExternalKind::Signal(signal, _) => (wire::tie::What::Signal(signal.as_ref().clone()), None),
            ExternalKind::Cancel(cancel) => (wire::tie::What::Cancel(cancel.as_ref().clone()), None),
            ExternalKind::NotifyParent(closed) => (wire::tie::What::Closed(closed.as_ref().clone()), None),
            ExternalKind::Compensation(request) => (wire::tie::What::Compensation(request.as_ref().clone()), None),
        };
        let value = wire::Tie {
            version: external.version.0,
            what: Some(kind),
            started: started.map_or(0, |(event, _)| event.0),
            run: started.map_or_else(Bytes::new, |(_, run)| Bytes::copy_from_slice(run.as_bytes())),
            is_left: external.is_after_close,
            request_id: if let ExternalKind::Signal(_, id) = &external.kind { id.clone() } else { None },
            user_metadata,
            is_unsure: matches!(&external.kind, ExternalKind::Child(child) if child.needs_recheck),
            is_policy_delivered: external.is_delivered_policy(),
        };
        value.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(EventId, PendingExternal), MalformedRun> {
        let external = wire::Tie::decode(value).map_err(|_| MalformedRun("tie"))?;
        let kind = match external.what.ok_or(MalformedRun("tie"))? {
            wire::tie::What::Child(attributes) => {
                let started = encoding::optional_event(external.started);
                let run = encoding::run_id(&external.run);
                ExternalKind::Child(Child {
                    attributes: attributes.into(),
                    user_metadata: external.user_metadata,
                    started: started.zip(run),
                    needs_recheck: external.is_unsure,
                    is_policy_delivered: external.is_policy_delivered,
                    restart: None,
                })
            }
            wire::tie::What::Signal(signal) => ExternalKind::Signal(signal.into(), external.request_id),
            wire::tie::What::Cancel(cancel) => ExternalKind::Cancel(cancel.into()),
            wire::tie::What::Closed(closed) => ExternalKind::NotifyParent(closed.into()),
            wire::tie::What::Compensation(request) => ExternalKind::Compensation(request.into()),
        };
        let version = FailoverVersion(external.version);
        Ok((
            encoding::event_from_key(key)?,
            PendingExternal { version, kind, is_after_close: external.is_left, is_response_buffered: false },
        ))
    }

    fn set_end_buffered(&mut self, event: &Attributes, is_buffered: bool) {
        if let Some(external) = event::external_event(event).and_then(|(initiated, _)| self.table.get_mut(&initiated)) {
            external.is_response_buffered = is_buffered;
        }
    }

    /// A child can still start and close; every other kind can be resolved.
    fn max_future_events(&self) -> usize {
        2 * self.table.len()
    }

    /// Children are closed according to their parent close policy. Signals and cancel requests are still delivered.
    fn on_run_closed(&mut self) {
        // A child cannot start under the workflow id of a running child. If the running child has a different version,
        // it would be mistaken for the twin from a losing branch, and closed in its place.
        let started = self.table.iter().filter_map(|(_, external)| match &external.kind {
            ExternalKind::Child(child) if child.started.is_some() => Some((child.workflow_key(), external.version)),
            _ => None,
        });
        let taken: BTreeMap<_, _> = started.collect();
        for key in Vec::from_iter(self.initiating_events()) {
            let is_done = self.table.get(&key).is_some_and(|external| match &external.kind {
                ExternalKind::Child(child) => {
                    child.attributes.parent_close_policy() == ParentClosePolicy::Abandon
                        || child.started.is_none()
                            && taken.get(&child.workflow_key()).is_some_and(|other| *other != external.version)
                }
                _ => external.is_response_buffered,
            });
            if is_done {
                self.table.remove(&key);
            } else if let Some(external) = self.table.get_mut(&key) {
                (external.is_after_close, external.is_response_buffered) = (true, false);
            }
        }
    }
}

impl Item<EventId> for PendingExternal {
    fn digest(&self, key: &EventId) -> u64 {
        if self.is_after_close || self.is_suspended() {
            return 0;
        }
        let started = match &self.kind {
            ExternalKind::Child(child) => child.started,
            _ => None,
        };
        let digest = Digest::new("tie").event(*key).number(self.version.0);
        digest.optional(started, |digest, (event, run)| digest.event(event).bytes(run.as_bytes())).finish()
    }

    /// Lets the table index the entries that need a call.
    fn deadline(&self) -> Option<Timestamp> {
        self.needs_call().then_some(Timestamp::ZERO)
    }

    fn estimated_size(&self, _: &EventId) -> usize {
        let payloads =
            |payloads: Option<&Payloads>, bytes: usize| size::count_payloads(payloads) * size::PAYLOAD_OVERHEAD + bytes;
        match &self.kind {
            ExternalKind::Child(child) => payloads(child.attributes.input.as_ref(), child.attributes.encoded_len()),
            ExternalKind::Signal(signal, _) => payloads(signal.input.as_ref(), signal.encoded_len()),
            ExternalKind::Cancel(cancel) => cancel.encoded_len(),
            ExternalKind::NotifyParent(closed) => size::PAYLOAD_OVERHEAD + closed.encoded_len(),
            ExternalKind::Compensation(request) => size_of::<wire::Compensation>() + request.encoded_len(),
        }
    }
}

/// How long a request that closes a child, or undoes an effect, waits for its target's events. They come from the cluster
/// that has just sent the sender's, on another stream. A peer without Meridian's protocol extension never says that it has
/// sent everything.
pub(in crate::workflow) const MAX_WAIT_FOR_TARGET: Duration = Duration::from_secs(120);

/// How long after it was sent a request may still reach its target. A call to another process times out after 10 s, and the target
/// then drops the request. The rest allows for clock skew.
pub(super) const MAX_TIME_IN_FLIGHT: Duration = Duration::from_secs(20);
