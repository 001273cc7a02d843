//! Reapplication state: which inputs of losing branches a run already has, and which of its own branches have inputs
//! pending reapplication to the current run.
//!
//! A reapplied event carries a link to its [`Origin`]. The history itself therefore shows which inputs it contains, in
//! every cluster and across restarts, and no input is applied twice.

use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::persistence::v1 as wire,
    temporal::api::{
        enums::v1::UpdateAdmittedEventOrigin,
        history::v1::{WorkflowExecutionTerminatedEventAttributes, WorkflowExecutionUpdateAdmittedEventAttributes},
    },
};

use crate::{
    divergence::Origin,
    history::event::{Attributes, HistoryEvent},
    ids::EventId,
    io::ItemKind,
    time::Timestamp,
    version::{FailoverVersion, VersionHistories, VersionHistoryItem, histories::BranchHistory},
    workflow::{
        identity::{RESETTER, SERVER},
        state::{
            encoding::MalformedRun,
            items::{DigestPolicy, ItemCollection},
            table::{Item, Table},
        },
    },
};

/// How a run came to have a reapplied input.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Provenance {
    /// Whether the input was reapplied on the run's current branch. Such an entry is dropped when another branch becomes
    /// current. Any other was carried over from the workflow's previous current run.
    pub is_on_branch: bool,
    /// The event that the input became, unless an earlier release has stored the entry.
    pub copy: Option<VersionHistoryItem>,
}

/// The inputs of other branches and runs that a run has. Derived from its events, except for carried-over entries.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReappliedInputs {
    /// By origin.
    pub table: Table<Origin, Provenance>,
}

/// The event ranges of a run's branches whose inputs must still be reapplied to the workflow's current run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PendingReapplications {
    /// By branch index: the inputs up to this event have been reapplied or need no reapplication. Missing entries count
    /// as 0. The id after a closed branch's last event says that the branch took effect in the run that followed it.
    reapplied_through: Vec<EventId>,
}

impl ReappliedInputs {
    /// Record the origin that an event on the current branch links to, if any.
    pub(in crate::workflow) fn apply(&mut self, event: &HistoryEvent) {
        if let Some(origin) = Origin::from_links(event) {
            let copy =
                VersionHistoryItem { event_id: EventId(event.event_id), version: FailoverVersion(event.version) };
            self.table.insert(origin, Provenance { is_on_branch: true, copy: Some(copy) });
        }
    }

    /// Inherit the reapplied inputs of the workflow's previous current run. If that run lost, the inputs on its own
    /// branch do not count, only those that it had inherited itself.
    pub fn carry_over(&mut self, before: &Self, before_lost: bool) {
        for (origin, provenance) in before.table.iter() {
            let is_lost = before_lost && provenance.is_on_branch;
            if !is_lost && self.table.get(origin).is_none() {
                self.table.insert(*origin, Provenance { is_on_branch: false, ..*provenance });
            }
        }
    }
}

impl PendingReapplications {
    /// Read from storage.
    #[must_use]
    pub fn new(reapplied_through: Vec<EventId>) -> Self {
        Self { reapplied_through }
    }

    /// For each branch, the event up to which no reapplication is pending.
    #[must_use]
    pub fn reapplied_through(&self) -> &[EventId] {
        &self.reapplied_through
    }

    /// Record that no reapplication is pending on a branch up to and including `event`.
    pub fn set_reapplied_through(&mut self, branch: usize, event: EventId) {
        if self.reapplied_through.len() <= branch {
            self.reapplied_through.resize(branch + 1, EventId::NONE);
        }
        self.reapplied_through[branch] = event;
    }

    /// Record that a closed branch needs no reapplication for as long as the run that followed it survives.
    pub fn set_continued(&mut self, branch: usize, last: EventId) {
        self.set_reapplied_through(branch, last.next());
    }

    /// The last event that the current branch shares with another one that took effect in the run that followed it.
    #[must_use]
    pub fn continued_prefix(&self, histories: &VersionHistories) -> EventId {
        let branches = histories.all().iter().zip(&self.reapplied_through);
        let continued = branches.filter(|(branch, through)| {
            **through == branch.versions.last().event_id.next() && branch.branch != histories.current().branch
        });
        let shared =
            continued.filter_map(|(branch, _)| branch.versions.lowest_common_ancestor(&histories.current().versions));
        shared.map(|item| item.event_id).max().unwrap_or(EventId::NONE)
    }

    /// A run that followed this one under `version` has lost. If a non-current branch took effect in it, that branch
    /// becomes pending. Returns whether there is one.
    pub fn lose_continued(&mut self, histories: &VersionHistories, version: FailoverVersion) -> bool {
        let is_continued = |(index, branch): &(usize, &BranchHistory)| {
            let last = branch.versions.last();
            *index != histories.current_index()
                && last.version == version
                && self.reapplied_through.get(*index) == Some(&last.event_id.next())
        };
        let Some((index, branch)) = histories.all().iter().enumerate().find(is_continued) else { return false };
        let fork = branch.versions.lowest_common_ancestor(&histories.current().versions);
        self.set_reapplied_through(index, fork.map_or(EventId::NONE, |fork| fork.event_id));
        true
    }
}

impl ItemCollection for ReappliedInputs {
    type Key = Origin;
    type Item = Provenance;

    const ITEM_KIND: ItemKind = ItemKind::Reapplied;
    /// The reapplied events are on the branch, which is compared already.
    const DIGEST_POLICY: DigestPolicy = DigestPolicy::Never;

    fn table(&self) -> &Table<Origin, Provenance> {
        &self.table
    }

    fn table_mut(&mut self) -> &mut Table<Origin, Provenance> {
        &mut self.table
    }

    fn encode_key(origin: &Origin) -> Bytes {
        Bytes::copy_from_slice(&origin.to_bytes())
    }

    fn encode(provenance: &Provenance) -> Bytes {
        let (event_id, version) = provenance.copy.map_or((0, 0), |copy| (copy.event_id.0, copy.version.0));
        wire::Reapplied { on_branch: provenance.is_on_branch, event_id, version }.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(Origin, Provenance), MalformedRun> {
        let origin = Origin::from_bytes(key).ok_or(MalformedRun("origin"))?;
        let value = wire::Reapplied::decode(value).map_err(|_| MalformedRun("reapplied"))?;
        let copy = VersionHistoryItem { event_id: EventId(value.event_id), version: FailoverVersion(value.version) };
        Ok((
            origin,
            Provenance { is_on_branch: value.on_branch, copy: (copy.event_id != EventId::NONE).then_some(copy) },
        ))
    }
}

impl Item<Origin> for Provenance {
    fn digest(&self, _: &Origin) -> u64 {
        0
    }

    fn deadline(&self) -> Option<Timestamp> {
        None
    }

    fn estimated_size(&self, _: &Origin) -> usize {
        0
    }
}

/// Whether an event is an input, which is reapplied to the winning branch when its own branch loses. A termination by
/// the server is not: its cause was specific to that branch.
#[must_use]
pub fn is_input(attributes: &Attributes) -> bool {
    match attributes {
        Attributes::WorkflowExecutionSignaledEventAttributes(_)
        | Attributes::WorkflowExecutionCancelRequestedEventAttributes(_)
        | Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(_)
        | Attributes::WorkflowExecutionPausedEventAttributes(_)
        | Attributes::WorkflowExecutionUnpausedEventAttributes(_)
        | Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(_) => true,
        // If the event has no request, the update's admitted event is the input.
        Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(a) => a.accepted_request.is_some(),
        Attributes::WorkflowExecutionTerminatedEventAttributes(a) => a.identity != SERVER && a.identity != RESETTER,
        _ => false,
    }
}

/// The attributes with which an input is reapplied. An update that the losing branch accepted is only admitted here,
/// and must be accepted again.
#[must_use]
pub fn reapplied_attributes(attributes: Attributes) -> Attributes {
    match attributes {
        Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(accepted) => {
            Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(WorkflowExecutionUpdateAdmittedEventAttributes {
                request: accepted.accepted_request,
                origin: UpdateAdmittedEventOrigin::Reapply.into(),
            })
        }
        other => other,
    }
}

/// Whether a termination says that its run has lost to another.
#[must_use]
pub fn is_loss(end: &WorkflowExecutionTerminatedEventAttributes) -> bool {
    end.identity == SERVER && [LOST_REASON, ABANDONED_REASON].contains(&&*end.reason)
}

/// Whether the active cluster wrote a termination in place of the zombie's writer.
#[must_use]
pub fn is_abandonment(end: &WorkflowExecutionTerminatedEventAttributes) -> bool {
    end.identity == SERVER && [ABANDONED_REASON, CLOSE_LOST_REASON].contains(&&*end.reason)
}

/// Termination reason for a zombie whose writer is gone.
pub const ABANDONED_REASON: &str =
    "lost to another run of the workflow: the cluster that wrote it was restored or removed";

/// The same if the current run descends from it.
pub const CLOSE_LOST_REASON: &str = "another run has continued it, and its close was lost with a store";

/// Termination reason for a run that lost to another run. Every cluster recognises this text.
pub const LOST_REASON: &str = "lost to another run of the workflow: its namespace was active in two clusters";

/// Reset reason for a closed workflow that is reopened to reapply inputs.
pub const RESET_REASON: &str = "inputs came from a cluster in which the workflow was active, too";

/// Termination reason for a run that another cluster has continued as another run, and removed since. Its chain goes on.
pub const CONTINUED_REMOTELY_REASON: &str =
    "another run has continued it in another cluster, which has removed it since; this cluster was away";

/// Termination reason for a run that a reconnecting cluster still has open, but that was closed and removed elsewhere.
pub const CLOSED_REMOTELY_REASON: &str =
    "it had ended in another cluster, which has removed it since; this cluster was away";
