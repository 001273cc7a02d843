//! A run's unfinished interactions with other workflows: its children, its signals and cancel requests to other
//! workflows, and the work that remains after the run itself has closed.
//!
//! All of this is derived from events, so every cluster has it. The active cluster makes the calls (`errand.rs`).

use alloc::{collections::BTreeMap, string::String, sync::Arc, vec::Vec};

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
    defects::{Defect, planted},
    history::event::{self, Attributes, HistoryEvent, TieNews},
    ids::{EventId, RunId},
    io::ItemKind,
    time::Timestamp,
    version::FailoverVersion,
    workflow::{
        MutableState,
        comparison::digest::Digest,
        kinds::schedules,
        state::{
            encoding::{self, MalformedRun},
            event_context::{At, Reason},
            items::{Compared, Kind},
            table::{Item, Table},
            weight,
        },
    },
};

/// The run's pending externals.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ties {
    /// By initiating event.
    pub table: Table<EventId, Tie>,
}

/// A pending child, signal, cancel request or parent notification.
#[derive(Clone, Debug, PartialEq)]
pub struct Tie {
    /// Version of the initiating event.
    pub version: FailoverVersion,
    /// The kind of interaction, with its attributes.
    pub what: What,
    /// Whether the run has closed and this work remains. Each cluster completes it independently.
    pub is_left: bool,
    /// Whether the other workflow's response is buffered. Cluster-local.
    pub is_answered: bool,
}

/// The kind of a pending external.
#[derive(Clone, Debug, PartialEq)]
pub enum What {
    /// A child workflow.
    Child(Child),
    /// A signal to another workflow.
    Signal(Arc<SignalExternalWorkflowExecutionInitiatedEventAttributes>),
    /// A cancel request to another workflow.
    Cancel(Arc<RequestCancelExternalWorkflowExecutionInitiatedEventAttributes>),
    /// The run is itself a child and closed with this event. Its parent must be notified.
    Closed(Arc<HistoryEvent>),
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
    pub is_unsure: bool,
}

impl Child {
    /// The child's namespace id and workflow id.
    fn name(&self) -> (String, String) {
        (self.attributes.namespace_id.clone(), self.attributes.workflow_id.clone())
    }

    /// A child that is initiated but not started.
    #[must_use]
    pub fn to_start(attributes: StartChildWorkflowExecutionInitiatedEventAttributes) -> Self {
        Self { attributes: attributes.into(), user_metadata: None, started: None, is_unsure: false }
    }
}

impl Tie {
    /// Whether the other workflow must be called.
    #[must_use]
    pub fn wants_call(&self) -> bool {
        let goes_on = matches!(&self.what, What::Child(child) if child.started.is_some() && !child.is_unsure);
        !self.is_answered && (self.is_left || !goes_on)
    }
}

impl Ties {
    /// The entries that need a call to another workflow, in no particular order.
    pub fn wanting(&self) -> impl Iterator<Item = (&EventId, &Tie)> {
        self.table.with_deadline().filter_map(|key| Some((key, self.table.get(key)?)))
    }

    /// The child that an event initiated.
    #[must_use]
    pub fn child(&self, initiated: EventId) -> Option<&Child> {
        match &self.table.get(&initiated)?.what {
            What::Child(child) => Some(child),
            _ => None,
        }
    }

    /// The number of pending externals of the selected kind.
    pub(in crate::workflow) fn count(&self, is_meant: fn(&What) -> bool) -> usize {
        self.table.iter().filter(|(_, tie)| is_meant(&tie.what)).count()
    }

    pub(in crate::workflow) fn begin(&mut self, at: At, what: What) {
        self.table.insert(at.event, Tie { version: at.version, what, is_left: false, is_answered: false });
    }

    /// Attach the user metadata of a child's initiated event, which is not part of its attributes.
    pub(in crate::workflow) fn describe_child(&mut self, initiated: EventId, user_metadata: Option<&UserMetadata>) {
        if let Some(user_metadata) = user_metadata
            && let Some(Tie { what: What::Child(child), .. }) = self.table.get_mut(&initiated)
        {
            child.user_metadata = Some(user_metadata.clone());
        }
    }

    /// Schedule a recheck of all children: they may have reported their close when the run could not receive it.
    pub fn doubt_all(&mut self) {
        let children = self.table.iter().filter(|(_, tie)| matches!(tie.what, What::Child(_)));
        for initiated in children.map(|(event, _)| *event).collect::<Vec<_>>() {
            self.doubt(initiated);
        }
    }

    /// Schedule a recheck of whether a child has closed. Returns whether the child exists and had no recheck scheduled
    /// yet.
    pub fn doubt(&mut self, initiated: EventId) -> bool {
        if planted(Defect::ResetForgetsChildren) {
            return false;
        }
        match self.table.get_mut(&initiated) {
            Some(Tie { what: What::Child(child), .. }) if !child.is_unsure => {
                child.is_unsure = true;
                true
            }
            _ => false,
        }
    }

    /// Apply an event that advances or resolves a pending external.
    pub(in crate::workflow) fn apply(&mut self, at: At, attributes: &Attributes) -> Result<(), Reason> {
        let (initiated, news) = event::of_tie(attributes).ok_or("it is about no other workflow")?;
        let tie = self.table.get_mut(&initiated).ok_or("nothing was begun that it ends")?;
        match (news, &mut tie.what, attributes) {
            (
                TieNews::ChildStarted,
                What::Child(child),
                Attributes::ChildWorkflowExecutionStartedEventAttributes(started),
            ) if child.started.is_none() => {
                // A workflow started by a schedule is not a child.
                if schedules::begins_for_schedule(child.attributes.workflow_task_completed_event_id) {
                    self.table.remove(&initiated);
                    return Ok(());
                }
                let run = started.workflow_execution.as_ref().and_then(|run| RunId::parse(&run.run_id).ok());
                child.started = Some((at.event, run.ok_or("the child has no proper run id")?));
                let attributes = Arc::make_mut(&mut child.attributes);
                (attributes.input, attributes.header) = (None, None);
                (attributes.memo, attributes.search_attributes) = (None, None);
                child.user_metadata = None;
                tie.is_answered = false;
            }
            (TieNews::ChildStarted, ..) => return Err("the child cannot start here"),
            (TieNews::ChildClosed, What::Child(_), _) | (TieNews::Over, ..) => drop(self.table.remove(&initiated)),
            (TieNews::ChildClosed, ..) => return Err("no child was begun there"),
        }
        Ok(())
    }

    /// Add the parent notification for a run that closed with this event.
    pub(in crate::workflow) fn report(&mut self, at: At, closed: &HistoryEvent) {
        let what = What::Closed(Arc::new(closed.clone()));
        self.table.insert(at.event, Tie { version: at.version, what, is_left: true, is_answered: false });
    }

    /// Remove all entries, because another run of the workflow takes them over.
    pub(in crate::workflow) fn hand_over(&mut self) {
        for key in self.table.keys().copied().collect::<Vec<_>>() {
            self.table.remove(&key);
        }
    }
}

impl Kind for Ties {
    type Key = EventId;
    type Item = Tie;

    const ROWS: ItemKind = ItemKind::Tie;
    const COMPARED: Compared = Compared::IfAny;

    fn of(state: &MutableState) -> &Self {
        &state.ties
    }

    fn table(&self) -> &Table<EventId, Tie> {
        &self.table
    }

    fn table_mut(&mut self) -> &mut Table<EventId, Tie> {
        &mut self.table
    }

    fn key(event: &EventId) -> Bytes {
        encoding::event_key(*event)
    }

    fn encode(tie: &Tie) -> Bytes {
        let user_metadata = match &tie.what {
            What::Child(child) => child.user_metadata.clone(),
            _ => None,
        };
        let (what, started) = match &tie.what {
            What::Child(child) => (wire::tie::What::Child(child.attributes.as_ref().clone()), child.started),
            What::Signal(signal) => (wire::tie::What::Signal(signal.as_ref().clone()), None),
            What::Cancel(cancel) => (wire::tie::What::Cancel(cancel.as_ref().clone()), None),
            What::Closed(closed) => (wire::tie::What::Closed(closed.as_ref().clone()), None),
        };
        let value = wire::Tie {
            version: tie.version.0,
            what: Some(what),
            started: started.map_or(0, |(event, _)| event.0),
            run: started.map_or_else(Bytes::new, |(_, run)| Bytes::copy_from_slice(run.as_bytes())),
            is_left: tie.is_left,
            user_metadata,
            is_unsure: matches!(&tie.what, What::Child(child) if child.is_unsure),
        };
        value.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(EventId, Tie), MalformedRun> {
        let tie = wire::Tie::decode(value).map_err(|_| MalformedRun("tie"))?;
        let what = match tie.what.ok_or(MalformedRun("tie"))? {
            wire::tie::What::Child(attributes) => {
                let started = encoding::event(tie.started);
                let run = encoding::run_id(&tie.run);
                What::Child(Child {
                    attributes: attributes.into(),
                    user_metadata: tie.user_metadata,
                    started: started.zip(run),
                    is_unsure: tie.is_unsure,
                })
            }
            wire::tie::What::Signal(signal) => What::Signal(signal.into()),
            wire::tie::What::Cancel(cancel) => What::Cancel(cancel.into()),
            wire::tie::What::Closed(closed) => What::Closed(closed.into()),
        };
        let version = FailoverVersion(tie.version);
        Ok((encoding::event_of(key)?, Tie { version, what, is_left: tie.is_left, is_answered: false }))
    }

    fn set_over(&mut self, event: &Attributes, is_over: bool) {
        if let Some(tie) = event::of_tie(event).and_then(|(initiated, _)| self.table.get_mut(&initiated)) {
            tie.is_answered = is_over;
        }
    }

    /// A child can still start and close; every other kind can be resolved.
    fn events_to_come(&self) -> usize {
        2 * self.table.len()
    }

    /// Children are closed according to their parent close policy. Signals and cancel requests are still delivered.
    fn abandon(&mut self) {
        // A child cannot start under the workflow id of a running child. If the running child has a different version,
        // it would be mistaken for the twin from a losing branch, and closed in its place.
        let started = self.table.iter().filter_map(|(_, tie)| match &tie.what {
            What::Child(child) if child.started.is_some() => Some((child.name(), tie.version)),
            _ => None,
        });
        let taken: BTreeMap<_, _> = started.collect();
        for key in self.table.keys().copied().collect::<Vec<_>>() {
            let is_over = self.table.get(&key).is_some_and(|tie| match &tie.what {
                What::Child(child) => {
                    child.attributes.parent_close_policy() == ParentClosePolicy::Abandon
                        || child.started.is_none()
                            && taken.get(&child.name()).is_some_and(|other| *other != tie.version)
                }
                _ => tie.is_answered,
            });
            if is_over {
                self.table.remove(&key);
            } else if let Some(tie) = self.table.get_mut(&key) {
                (tie.is_left, tie.is_answered) = (true, false);
            }
        }
    }
}

impl Item<EventId> for Tie {
    fn digest(&self, key: &EventId) -> u64 {
        if self.is_left {
            return 0;
        }
        let started = match &self.what {
            What::Child(child) => child.started,
            _ => None,
        };
        let digest = Digest::new("tie").event(*key).number(self.version.0);
        digest.maybe(started, |digest, (event, run)| digest.event(event).bytes(run.as_bytes())).finish()
    }

    /// Lets the table index the entries that need a call.
    fn deadline(&self) -> Option<Timestamp> {
        self.wants_call().then_some(Timestamp::ZERO)
    }

    fn weight(&self, _: &EventId) -> usize {
        let payloads = |payloads: Option<&Payloads>, bytes: usize| weight::count(payloads) * weight::PAYLOAD + bytes;
        match &self.what {
            What::Child(child) => payloads(child.attributes.input.as_ref(), child.attributes.encoded_len()),
            What::Signal(signal) => payloads(signal.input.as_ref(), signal.encoded_len()),
            What::Cancel(cancel) => cancel.encoded_len(),
            What::Closed(closed) => weight::PAYLOAD + closed.encoded_len(),
        }
    }
}
