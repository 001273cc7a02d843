//! Who is told how a workflow ends. Callbacks pass from run to run, and become due when the last one closes.
//!
//! A closed run has no more events. So peers learn in the place of an activity's state which callbacks are delivered.

use alloc::{boxed::Box, format, string::ToString, vec::Vec};

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::nexus::v1::{Callback, CallbackProgress, Outcome},
    temporal::{
        api::{
            activity::v1::activity_execution_outcome::Value,
            common::v1::{self as common, Payloads},
            enums::v1::CallbackState,
            failure::v1::{
                CanceledFailureInfo, Failure, TerminatedFailureInfo, TimeoutFailureInfo, failure::FailureInfo,
            },
            history::v1::WorkflowExecutionOptionsUpdatedEventAttributes,
        },
        server::api::replication::v1::SyncActivityTaskAttributes,
    },
};

use super::news::failure;
use crate::{
    history::event::Attributes,
    ids::{ClusterId, EventId},
    io::{self, ItemKind},
    task::ReplicationTask,
    time::Timestamp,
    version::Feature,
    workflow::{
        EventMeta, MutableState,
        apply::At,
        draft::{Draft, Transition},
        failover,
        kinds::{Compared, Kind},
        request::is_running,
        stored::MalformedRun,
        table::{Item, Table},
        weight,
    },
};

/// The run's callbacks.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Callbacks {
    /// Numbered from 0, in the order in which they came.
    pub table: Table<u32, Box<Callback>>,
}

fn state(callback: &Callback) -> CallbackState {
    callback.progress.as_ref().map_or(CallbackState::Standby, CallbackProgress::state)
}

fn is_over(state: CallbackState) -> bool {
    matches!(state, CallbackState::Succeeded | CallbackState::Failed)
}

impl Callbacks {
    /// Those that wait for the end of the workflow.
    #[must_use]
    pub fn waiting(&self) -> Vec<common::Callback> {
        let waiting = self.table.iter().filter(|(_, callback)| state(callback) == CallbackState::Standby);
        waiting.filter_map(|(_, callback)| callback.callback.clone()).collect()
    }

    /// Those that are to be delivered.
    pub fn due(&self) -> impl Iterator<Item = (u32, &Callback)> {
        let due = self.table.iter().filter(|(_, callback)| state(callback) == CallbackState::Scheduled);
        due.map(|(number, callback)| (*number, &**callback))
    }

    /// Whether one is due and has not failed often. The run is not removed then.
    #[must_use]
    pub fn are_fresh(&self) -> bool {
        let attempts = |callback: &Callback| Some(callback.progress.as_ref()?.attempts.as_ref()?.count);
        self.due().any(|(_, callback)| attempts(callback).unwrap_or(0) < FRESH)
    }

    /// How the run ended, while a callback is due.
    pub(super) fn outcome(&self) -> Option<&Outcome> {
        self.table.get(&0)?.outcome.as_ref()
    }

    /// An event brings callbacks. One that the run has already counts once.
    pub(in crate::workflow) fn register(&mut self, at: At, request_id: &str, callbacks: &[common::Callback]) {
        for callback in callbacks {
            if self.table.iter().all(|(_, known)| known.callback.as_ref() != Some(callback)) {
                let (callback, registered) = (Some(callback.clone()), Some(at.time.into()));
                let row = Callback { callback, registered, request_id: request_id.into(), ..Callback::default() };
                self.table.insert(self.table.len() as u32, Box::new(row));
            }
        }
    }

    /// The workflow is over.
    pub(in crate::workflow) fn schedule(&mut self, outcome: Outcome) {
        let mut outcome = Some(outcome);
        for number in 0..self.table.len() as u32 {
            if let Some(callback) = self.table.get_mut(&number) {
                callback.progress.get_or_insert_default().set_state(CallbackState::Scheduled);
                callback.outcome = outcome.take();
            }
        }
    }

    /// A callback has come so far.
    pub(super) fn advance(&mut self, number: u32, progress: CallbackProgress) {
        if let Some(callback) = self.table.get_mut(&number) {
            callback.progress = Some(progress);
        }
        if self.due().next().is_none()
            && let Some(first) = self.table.get_mut(&0)
        {
            first.outcome = None;
        }
    }

    /// A peer says how far the callbacks are there. Answers whether that ended any.
    pub fn follow(&mut self, theirs: &[CallbackProgress]) -> bool {
        let ended = |number: u32| Some((number, theirs.get(number as usize).filter(|theirs| is_over(theirs.state()))?));
        let ended: Vec<_> = self.due().filter_map(|(number, _)| ended(number)).collect();
        for (number, progress) in &ended {
            self.advance(*number, (*progress).clone());
        }
        !ended.is_empty()
    }
}

impl MutableState {
    /// [`Callbacks::waiting`], with those whose events are buffered.
    pub(in crate::workflow) fn waiting_callbacks(&self) -> Vec<common::Callback> {
        let mut all = self.callbacks.waiting();
        for event in &self.local.buffered {
            if let Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options)) = &event.attributes {
                all.extend(options.attached_completion_callbacks.iter().cloned());
            }
        }
        all
    }

    /// What tells a peer, or all of them, which callbacks are over; `None` if none is.
    #[must_use]
    pub fn news_of_callbacks(&self, now: Timestamp, to: Option<ClusterId>) -> Option<ReplicationTask> {
        let all = || self.callbacks.table.iter().map(|(_, callback)| callback);
        all().find(|callback| is_over(state(callback)))?;
        let news = SyncActivityTaskAttributes {
            namespace_id: self.run.workflow.namespace.to_string(),
            workflow_id: self.run.workflow.workflow.to_string(),
            run_id: self.run.run.to_string(),
            version: self.last_write_version().0,
            version_history: Some(self.histories.current().to_wire()),
            meridian_callbacks: all().map(|callback| callback.progress.clone().unwrap_or_default()).collect(),
            ..SyncActivityTaskAttributes::default()
        };
        let attributes = news.encode_to_vec().into();
        Some(ReplicationTask::SyncActivity { written: now, scheduled: EventId::FIRST, attributes, to })
    }

    /// What callbacks say of a run that this event has closed.
    pub(in crate::workflow) fn outcome(&self, closed: &Attributes) -> Outcome {
        let is_canceled = matches!(closed, Attributes::WorkflowExecutionCanceledEventAttributes(_));
        let failed = |failure: Failure| Outcome { result: None, failure: Some(failure), is_canceled };
        let completed = |all: Option<&Payloads>| Outcome {
            result: all.and_then(|all| all.payloads.first().cloned()),
            ..Outcome::default()
        };
        if self.is_operation() {
            return self.standalone_operation().outcome.unwrap_or_default();
        }
        let of_activity = self.is_activity().then(|| self.remembered().outcome?.value).flatten();
        match (of_activity, closed) {
            (Some(Value::Result(result)), _) => completed(Some(&result)),
            (Some(Value::Failure(failure)), _) => failed(failure),
            (None, Attributes::WorkflowExecutionCompletedEventAttributes(a)) => completed(a.result.as_ref()),
            (None, Attributes::WorkflowExecutionFailedEventAttributes(a)) => {
                failed(a.failure.clone().unwrap_or_default())
            }
            (None, Attributes::WorkflowExecutionCanceledEventAttributes(a)) => {
                let info = CanceledFailureInfo { details: a.details.clone(), ..CanceledFailureInfo::default() };
                failed(failure("operation canceled", FailureInfo::CanceledFailureInfo(info)))
            }
            (None, Attributes::WorkflowExecutionTimedOutEventAttributes(_)) => {
                let info = FailureInfo::TimeoutFailureInfo(TimeoutFailureInfo::default());
                failed(failure("operation exceeded internal timeout", info))
            }
            (None, _) => failed(failure(
                "operation terminated",
                FailureInfo::TerminatedFailureInfo(TerminatedFailureInfo::default()),
            )),
        }
    }
}

impl Draft<'_> {
    /// Refuse `more` callbacks for a run that `has` so many, if there is no room or a cluster does not know callbacks.
    pub(in crate::workflow) fn require_room_for_callbacks(&self, has: usize, more: usize) -> Result<(), io::Failure> {
        let most = self.limits.callbacks;
        let text = || format!("cannot attach more than {most} callbacks to an execution ({has} are attached already)");
        match more {
            0 => Ok(()),
            _ if most < more => Err(io::Failure::InvalidArgument(text())),
            _ if most < has + more => Err(io::Failure::FailedPrecondition(text())),
            _ => self.require_known(Feature::Nexus),
        }
    }
}

impl Transition<'_> {
    /// The run has won over another one that had these callbacks. Answers whether it lacked any.
    pub fn take_over_callbacks(&mut self, mut callbacks: Vec<common::Callback>) -> bool {
        let own = self.run.state.waiting_callbacks();
        callbacks.retain(|callback| !own.contains(callback));
        if callbacks.is_empty() || !is_running(&self.run.state) {
            return false;
        }
        failover::on_version_change(self);
        let attached = WorkflowExecutionOptionsUpdatedEventAttributes {
            attached_completion_callbacks: callbacks,
            ..Default::default()
        };
        self.receive(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(attached), EventMeta::default());
        true
    }
}

impl Kind for Callbacks {
    type Key = u32;
    type Item = Box<Callback>;

    const ROWS: ItemKind = ItemKind::Callback;
    const COMPARED: Compared = Compared::Never;

    fn of(state: &MutableState) -> &Self {
        &state.callbacks
    }

    fn table(&self) -> &Table<u32, Box<Callback>> {
        &self.table
    }

    fn table_mut(&mut self) -> &mut Table<u32, Box<Callback>> {
        &mut self.table
    }

    fn key(number: &u32) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn encode(callback: &Box<Callback>) -> Bytes {
        callback.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(u32, Box<Callback>), MalformedRun> {
        let number = u32::from_be_bytes(key.try_into().map_err(|_| MalformedRun("key of a callback"))?);
        Ok((number, Box::new(Callback::decode(value).map_err(|_| MalformedRun("callback"))?)))
    }
}

impl Item<u32> for Box<Callback> {
    fn digest(&self, _: &u32) -> u64 {
        0
    }

    fn deadline(&self) -> Option<Timestamp> {
        None
    }

    fn weight(&self, _: &u32) -> usize {
        weight::PAYLOAD + size_of::<Callback>() + self.encoded_len()
    }
}

/// A callback gets so many attempts before its run is removed.
const FRESH: i32 = 10;
