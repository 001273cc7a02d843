//! Inputs of losing branches: which of them a run has, and which of its branches still owe theirs to the current run.
//!
//! When an input is applied again, a link of its event names where it came from ([`Origin`]). So the history itself
//! shows which inputs it has, in every cluster and after every restart, and none is applied twice.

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

/// How a run knows of an origin.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Knowledge {
    /// An event of its current branch came from there. When another branch becomes current, it is forgotten.
    OnBranch,
    /// The workflow's current run before this one had it.
    CarriedOver,
}

/// What a run has of other branches and runs. All of it follows from its events, except what was carried over.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reapplied {
    /// By origin.
    pub table: Table<Origin, Knowledge>,
}

/// What a run's branches owe to the workflow's current run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Owed {
    /// For each branch: everything up to here is in the current run, or was never owed. Missing ones are 0.
    paid: Vec<EventId>,
    /// Whether the run lost to another one, so that its current branch owes too.
    pub lost: bool,
}

impl MutableState {
    /// Where an event of this run's history was first written.
    #[must_use]
    pub fn origin(&self, event: &HistoryEvent) -> Origin {
        Origin::of(self.lineage.writer(self.run.run, EventId(event.event_id)), event)
    }

    /// Whether the run has an input: as an event of its current branch, or as one that was applied to it again.
    #[must_use]
    pub fn has_input(&self, origin: Origin) -> bool {
        self.is_own(origin) || self.reapplied.table.get(&origin).is_some()
    }

    /// Whether every other branch that ended under a version has this event. The next run followed at the end of one of
    /// them, although that branch has lost since.
    #[must_use]
    pub fn had_input_before(&self, origin: Origin, version: FailoverVersion) -> bool {
        let histories = &self.histories;
        let others = histories.all().iter().enumerate().filter(|(index, _)| *index != histories.current_index());
        let mut ends =
            others.map(|(_, history)| &history.versions).filter(|end| end.last().version == version).peekable();
        let is_here = self.lineage.writer(self.run.run, origin.event) == origin.run;
        is_here && ends.peek().is_some() && ends.all(|branch| branch.contains(origin.item()))
    }

    /// Whether the event that it names is on the current branch itself.
    #[must_use]
    pub fn is_own(&self, origin: Origin) -> bool {
        let is_here = self.lineage.writer(self.run.run, origin.event) == origin.run;
        is_here && self.histories.current().versions.contains(origin.item())
    }
}

impl Reapplied {
    /// An event of the current branch says where it came from.
    pub(in crate::workflow) fn apply(&mut self, event: &HistoryEvent) {
        if let Some(origin) = Origin::named_by(event) {
            self.table.insert(origin, Knowledge::OnBranch);
        }
    }

    /// Take over which inputs the workflow's current run had. If that run lost, its own events do not count, but only
    /// what it had taken over itself.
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

    /// Up to where each branch owes nothing.
    #[must_use]
    pub fn paid(&self) -> &[EventId] {
        &self.paid
    }

    /// A branch owes nothing up to and including this event.
    pub fn pay(&mut self, branch: usize, event: EventId) {
        if self.paid.len() <= branch {
            self.paid.resize(branch + 1, EventId::NONE);
        }
        self.paid[branch] = event;
    }

    /// Whether any branch owes something.
    #[must_use]
    pub fn owes(&self, histories: &VersionHistories) -> bool {
        self.owed(histories).next().is_some()
    }

    /// Stretches that are owed: branch, first event, and where it ends (exclusive).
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
    /// The events that say so are on the branch, and the branch is compared.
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

/// Whether an event is applied to the winning branch when its own loses. The end of a run by the server is not: it had
/// a reason of its own.
#[must_use]
pub fn is_input(attributes: &Attributes) -> bool {
    match attributes {
        Attributes::WorkflowExecutionSignaledEventAttributes(_)
        | Attributes::WorkflowExecutionCancelRequestedEventAttributes(_)
        | Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(_)
        | Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(_) => true,
        // Without a request, the event that admitted it is the input.
        Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(a) => {
            a.accepted_request.is_some() && !planted(Defect::AcceptedIsLeftBehind)
        }
        Attributes::WorkflowExecutionTerminatedEventAttributes(a) => a.identity != SERVER && a.identity != RESETTER,
        _ => false,
    }
}

/// What an input says when it is applied again. An update that the other branch had accepted has yet to be accepted here.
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

/// The reason for which a run is terminated that lost to another one. Every cluster recognises it.
pub const LOST: &str = "lost to another run of the workflow: its namespace was active in two clusters";
