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
        enums::v1::UpdateAdmittedEventOrigin, history::v1::WorkflowExecutionUpdateAdmittedEventAttributes,
    },
};

use crate::{
    defects::{Defect, planted},
    divergence::Origin,
    history::event::{Attributes, HistoryEvent},
    ids::EventId,
    io::ItemKind,
    time::Timestamp,
    version::{FailoverVersion, VersionHistories},
    workflow::{
        MutableState,
        identity::{RESETTER, SERVER},
        state::{
            encoding::MalformedRun,
            items::{Compared, Kind},
            table::{Item, Table},
        },
    },
};

/// How a run came to have a reapplied input.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Knowledge {
    /// The input was reapplied on the run's current branch. The entry is dropped when another branch becomes current.
    OnBranch,
    /// The workflow's previous current run had the input.
    CarriedOver,
}

/// The inputs of other branches and runs that a run has. Derived from its events, except for carried-over entries.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reapplied {
    /// By origin.
    pub table: Table<Origin, Knowledge>,
}

/// The event ranges of a run's branches whose inputs must still be reapplied to the workflow's current run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Owed {
    /// By branch index: the inputs up to this event have been reapplied or need no reapplication. Missing entries count
    /// as 0.
    paid: Vec<EventId>,
    /// Whether the run lost to another run, so that its current branch needs reapplication too.
    pub lost: bool,
}

impl MutableState {
    /// Where an event of this run's history was first written.
    #[must_use]
    pub fn origin(&self, event: &HistoryEvent) -> Origin {
        Origin::of(self.lineage.writer(self.run.run, EventId(event.event_id)), event)
    }

    /// Whether the run has an input, either as an event on its current branch or through reapplication.
    #[must_use]
    pub fn has_input(&self, origin: Origin) -> bool {
        self.is_own(origin) || self.reapplied.table.get(&origin).is_some()
    }

    /// Whether every non-current branch that ends with `version` contains the event. One of those branches started the
    /// next run, although it has since lost.
    #[must_use]
    pub fn had_input_before(&self, origin: Origin, version: FailoverVersion) -> bool {
        let histories = &self.histories;
        let others = histories.all().iter().enumerate().filter(|(index, _)| *index != histories.current_index());
        let mut ends =
            others.map(|(_, history)| &history.versions).filter(|end| end.last().version == version).peekable();
        let is_here = self.lineage.writer(self.run.run, origin.event) == origin.run;
        is_here && ends.peek().is_some() && ends.all(|branch| branch.contains(origin.item()))
    }

    /// Whether the origin event itself is on the current branch.
    #[must_use]
    pub fn is_own(&self, origin: Origin) -> bool {
        let is_here = self.lineage.writer(self.run.run, origin.event) == origin.run;
        is_here && self.histories.current().versions.contains(origin.item())
    }
}

impl Reapplied {
    /// Record the origin that an event on the current branch links to, if any.
    pub(in crate::workflow) fn apply(&mut self, event: &HistoryEvent) {
        if let Some(origin) = Origin::named_by(event) {
            self.table.insert(origin, Knowledge::OnBranch);
        }
    }

    /// Inherit the reapplied inputs of the workflow's previous current run. If that run lost, the inputs on its own
    /// branch do not count, only those that it had inherited itself.
    pub fn carry_over(&mut self, before: &Self, before_lost: bool) {
        for (origin, knowledge) in before.table.iter() {
            let is_lost = before_lost && *knowledge == Knowledge::OnBranch;
            if !is_lost && self.table.get(origin).is_none() {
                self.table.insert(*origin, Knowledge::CarriedOver);
            }
        }
    }
}

impl Owed {
    /// Read from storage.
    #[must_use]
    pub fn new(paid: Vec<EventId>, lost: bool) -> Self {
        Self { paid, lost }
    }

    /// For each branch, the event up to which no reapplication is pending.
    #[must_use]
    pub fn paid(&self) -> &[EventId] {
        &self.paid
    }

    /// Record that no reapplication is pending on a branch up to and including `event`.
    pub fn pay(&mut self, branch: usize, event: EventId) {
        if self.paid.len() <= branch {
            self.paid.resize(branch + 1, EventId::NONE);
        }
        self.paid[branch] = event;
    }

    /// Whether any branch has a pending reapplication.
    #[must_use]
    pub fn owes(&self, histories: &VersionHistories) -> bool {
        self.owed(histories).next().is_some()
    }

    /// The pending ranges, as branch index, first event and exclusive end.
    pub fn owed(&self, histories: &VersionHistories) -> impl Iterator<Item = (usize, EventId, EventId)> {
        let is_losing = move |index: usize| index != histories.current_index() || self.lost;
        histories.all().iter().enumerate().filter(move |(index, _)| is_losing(*index)).filter_map(|(index, history)| {
            let paid = self.paid.get(index).copied().unwrap_or_default();
            let last = history.versions.last().event_id;
            (paid < last).then(|| (index, paid.next(), last.next()))
        })
    }
}

impl Kind for Reapplied {
    type Key = Origin;
    type Item = Knowledge;

    const ROWS: ItemKind = ItemKind::Reapplied;
    /// The reapplied events are on the branch, which is compared already.
    const COMPARED: Compared = Compared::Never;

    fn of(state: &MutableState) -> &Self {
        &state.reapplied
    }

    fn table(&self) -> &Table<Origin, Knowledge> {
        &self.table
    }

    fn table_mut(&mut self) -> &mut Table<Origin, Knowledge> {
        &mut self.table
    }

    fn key(origin: &Origin) -> Bytes {
        Bytes::copy_from_slice(&origin.to_bytes())
    }

    fn encode(known: &Knowledge) -> Bytes {
        wire::Reapplied { on_branch: *known == Knowledge::OnBranch }.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(Origin, Knowledge), MalformedRun> {
        let origin = Origin::from_bytes(key).ok_or(MalformedRun("origin"))?;
        let value = wire::Reapplied::decode(value).map_err(|_| MalformedRun("reapplied"))?;
        Ok((origin, if value.on_branch { Knowledge::OnBranch } else { Knowledge::CarriedOver }))
    }
}

impl Item<Origin> for Knowledge {
    fn digest(&self, _: &Origin) -> u64 {
        0
    }

    fn deadline(&self) -> Option<Timestamp> {
        None
    }

    fn weight(&self, _: &Origin) -> usize {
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
        | Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(_) => true,
        // If the event has no request, the update's admitted event is the input.
        Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(a) => {
            a.accepted_request.is_some() && !planted(Defect::AcceptedIsLeftBehind)
        }
        Attributes::WorkflowExecutionTerminatedEventAttributes(a) => a.identity != SERVER && a.identity != RESETTER,
        _ => false,
    }
}

/// The attributes with which an input is reapplied. An update that the losing branch accepted is only admitted here,
/// and must be accepted again.
#[must_use]
pub fn again(attributes: Attributes) -> Attributes {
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

/// Termination reason for a run that lost to another run. Every cluster recognises this text.
pub const LOST: &str = "lost to another run of the workflow: its namespace was active in two clusters";
