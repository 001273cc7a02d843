//! A run's lifecycle: how it was started, whether it is open, and how it closed.

use alloc::{
    boxed::Box,
    collections::BTreeMap,
    string::{String, ToString as _},
    sync::Arc,
    vec::Vec,
};
use core::time::Duration;

use proto::{
    meridian::routing::v1::Versioning,
    temporal::api::{
        common::v1::{Payload, Priority, RetryPolicy},
        enums::v1::WorkflowExecutionStatus,
        history::v1::{
            UpsertWorkflowSearchAttributesEventAttributes, WorkflowExecutionStartedEventAttributes,
            WorkflowPropertiesModifiedEventAttributes,
        },
        sdk::v1::UserMetadata,
    },
};

use super::{
    event_context::{EventContext, Reason},
    options::Options,
};
use crate::{
    entropy::Entropy,
    ids::{EventId, RunId, TaskId},
    schedule,
    time::Timestamp,
    version::FailoverVersion,
    workflow::versions::builds::Build,
};

/// Search attributes and memo: ordered maps of payloads.
pub type Payloads = BTreeMap<String, Payload>;

/// How a run was started, whether it is open, how it closed.
#[derive(Clone, Debug, PartialEq)]
pub struct Execution {
    /// How the run was started. Stored once, as a separate item.
    pub start: Arc<Start>,
    /// Whether the run is running, a zombie or closed.
    pub phase: Phase,
    /// Whether the first workflow task is still waiting for its backoff to elapse.
    pub backoff_pending: bool,
    /// The event that requested cancellation, if any.
    pub cancel_requested: Option<EventId>,
    /// The current memo: that of the start, with later changes applied.
    pub memo: Payloads,
    /// The current search attributes: those of the start, with later changes applied.
    pub search_attributes: Payloads,
    /// Other options that callers have changed.
    pub options: Options,
    /// The worker builds that have completed workflow tasks, with the first completion of each.
    pub builds: Vec<Build>,
    /// Worker versioning state; `None` if the run has never used versioning.
    pub versioning: Option<Box<Versioning>>,
}

/// The immutable data from the run's start.
#[derive(Clone, Debug, PartialEq)]
pub struct Start {
    /// Time of the first event.
    pub time: Timestamp,
    /// Version of the first event.
    pub version: FailoverVersion,
    /// The first event's attributes, including the input. Continue-as-new and retries copy from them.
    pub attributes: WorkflowExecutionStartedEventAttributes,
    /// The human-readable metadata that the caller attached. The first event carries it outside its attributes.
    pub user_metadata: Option<UserMetadata>,
    /// First run of the chain.
    pub first_run: RunId,
    /// Id of the request that started the run, or the first run of its chain. A retry of that request gets the chain's
    /// latest run. Replicated alongside the events.
    pub request_id: String,
    /// Task id of the first event, allocated by the cluster that wrote it. Orders starts within one version.
    pub task_id: TaskId,
}

/// Whether a run is open.
#[derive(Clone, Debug, PartialEq)]
pub enum Phase {
    /// The run is open and is its workflow's current run.
    Running,
    /// The run is open, but another run of its workflow won. It is kept but dispatches nothing, and only replication
    /// changes it.
    Zombie,
    /// The run is closed.
    Closed(Close),
}

/// How a run closed.
#[derive(Clone, Debug, PartialEq)]
pub struct Close {
    /// Public status; never Running.
    pub status: WorkflowExecutionStatus,
    /// Time of the closing event.
    pub time: Timestamp,
    /// The closing event.
    pub event: EventId,
    /// First event of the batch that contains the closing event.
    pub batch: EventId,
    /// Version of the closing event.
    pub version: FailoverVersion,
    /// The next run, if any.
    pub next_run: Option<RunId>,
    /// When the run may be deleted. Set when the close is written, and [`Timestamp::MAX`] until then. Not replicated:
    /// each cluster computes its own.
    pub delete_after: Timestamp,
    /// Whether the run was terminated because it lost to another run of its workflow.
    pub lost: bool,
    /// Whether the active cluster terminated it as a zombie whose writer was gone. That does not advance its clock.
    pub abandoned: bool,
}

impl Close {
    /// When the retention period ends. If another branch became current after the close (`resolved`), the period starts
    /// then, so that operators have time to find the losing branch.
    pub(in crate::workflow) fn retention_end(
        &self,
        resolved: Option<Timestamp>,
        retention: core::time::Duration,
    ) -> Timestamp {
        resolved.map_or(self.time, |time| time.max(self.time)) + retention
    }
}

impl Execution {
    /// A run that was just started.
    pub(in crate::workflow) fn new(start: Start, versioning: Option<Box<Versioning>>) -> Self {
        Self {
            phase: Phase::Running,
            backoff_pending: !start.backoff().is_zero(),
            cancel_requested: None,
            memo: start.memo(),
            search_attributes: start.search_attributes(),
            options: Options::default(),
            builds: Vec::new(),
            versioning,
            start: Arc::new(start),
        }
    }

    /// Close the run. `next_run` is the run id as written in the event, empty for none.
    pub(in crate::workflow) fn apply_closed(
        &mut self,
        at: EventContext,
        status: WorkflowExecutionStatus,
        next_run: &str,
    ) -> Result<(), Reason> {
        let next_run = match next_run {
            "" => None,
            text => Some(RunId::parse(text).map_err(|_| "the following run has no proper id")?),
        };
        self.backoff_pending = false;
        self.phase = Phase::Closed(Close {
            status,
            time: at.time,
            event: at.event,
            batch: at.batch,
            version: at.version,
            next_run,
            delete_after: Timestamp::MAX,
            lost: false,
            abandoned: false,
        });
        Ok(())
    }

    pub(in crate::workflow) fn apply_search_attributes(
        &mut self,
        attributes: &UpsertWorkflowSearchAttributesEventAttributes,
    ) {
        merge(&mut self.search_attributes, attributes.search_attributes.as_ref().map(|fields| &fields.indexed_fields));
    }

    pub(in crate::workflow) fn apply_properties(&mut self, attributes: &WorkflowPropertiesModifiedEventAttributes) {
        merge(&mut self.memo, attributes.upserted_memo.as_ref().map(|memo| &memo.fields));
    }

    /// Whether the run is open: running or a zombie.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !matches!(self.phase, Phase::Closed(_))
    }

    /// Whether requests may change the run. Only replication may change a run that lost to another run of its workflow.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.phase == Phase::Running
    }

    /// Whether the run is open but not current, so that only replication may change it.
    #[must_use]
    pub fn is_zombie(&self) -> bool {
        self.phase == Phase::Zombie
    }

    /// How the run closed, if it did.
    #[must_use]
    pub fn close(&self) -> Option<&Close> {
        match &self.phase {
            Phase::Closed(close) => Some(close),
            Phase::Running | Phase::Zombie => None,
        }
    }

    /// Priority of the run's tasks.
    #[must_use]
    pub fn priority(&self) -> Option<&Priority> {
        self.options.priority.as_ref().or_else(|| self.start.priority())
    }

    /// Public status.
    #[must_use]
    pub fn status(&self) -> WorkflowExecutionStatus {
        self.close().map_or(WorkflowExecutionStatus::Running, |close| close.status)
    }
}

impl Start {
    /// The request id shown to callers. A successor run was not requested by any caller, so it gets its own id, derived
    /// from its run id and identical in every cluster.
    #[must_use]
    pub fn public_request_id(&self) -> String {
        match RunId::parse(&self.attributes.original_execution_run_id) {
            Ok(run) if !self.attributes.continued_execution_run_id.is_empty() => {
                let seed = run.as_bytes().iter().fold(0_u64, |seed, byte| seed.rotate_left(8) ^ u64::from(*byte));
                Entropy::new(seed).uuid().to_string()
            }
            // The request id of a schedule's action also names the schedule.
            _ if schedule::workflow_id_from_request(&self.request_id).is_some() => {
                self.request_id.split('@').next().unwrap_or_default().into()
            }
            _ => self.request_id.clone(),
        }
    }

    /// Type of the workflow.
    #[must_use]
    pub fn workflow_type(&self) -> &str {
        self.attributes.workflow_type.as_ref().map_or("", |kind| &kind.name)
    }

    /// The task queue on which the workflow was started.
    #[must_use]
    pub fn task_queue(&self) -> &str {
        self.attributes.task_queue.as_ref().map_or("", |queue| &queue.name)
    }

    /// The workflow task timeout.
    #[must_use]
    pub fn task_timeout(&self) -> Duration {
        crate::time::duration(self.attributes.workflow_task_timeout.as_ref())
    }

    /// The run timeout; zero means unlimited.
    #[must_use]
    pub fn run_timeout(&self) -> Duration {
        crate::time::duration(self.attributes.workflow_run_timeout.as_ref())
    }

    /// The backoff before the first workflow task.
    #[must_use]
    pub fn backoff(&self) -> Duration {
        crate::time::duration(self.attributes.first_workflow_task_backoff.as_ref())
    }

    /// When the first workflow task is or was due, unless a reset created the run.
    #[must_use]
    pub fn execution_time(&self) -> Timestamp {
        self.time + self.backoff()
    }

    /// The execution timeout, which covers the whole chain of runs; zero means unlimited.
    #[must_use]
    pub fn execution_timeout(&self) -> Duration {
        crate::time::duration(self.attributes.workflow_execution_timeout.as_ref())
    }

    /// When the chain in which the run started times out, if it has an execution timeout.
    #[must_use]
    pub fn execution_expiration(&self) -> Option<Timestamp> {
        let time = self.attributes.workflow_execution_expiration_time.as_ref().map(Timestamp::from);
        time.filter(|time| *time > Timestamp::ZERO)
    }

    /// The workflow's retry policy, if any.
    #[must_use]
    pub fn retry_policy(&self) -> Option<&RetryPolicy> {
        self.attributes.retry_policy.as_ref()
    }

    /// Priority of the run's tasks.
    #[must_use]
    pub fn priority(&self) -> Option<&Priority> {
        self.attributes.priority.as_ref()
    }

    /// The initial memo.
    #[must_use]
    pub fn memo(&self) -> Payloads {
        self.attributes.memo.as_ref().map(|memo| memo.fields.clone()).unwrap_or_default()
    }

    /// The initial search attributes.
    #[must_use]
    pub fn search_attributes(&self) -> Payloads {
        self.attributes.search_attributes.as_ref().map(|fields| fields.indexed_fields.clone()).unwrap_or_default()
    }

    /// One entry of the initial memo.
    #[must_use]
    pub fn memo_field(&self, key: &str) -> Option<&Payload> {
        self.attributes.memo.as_ref()?.fields.get(key)
    }
}

/// Upsert fields. An empty value removes its key.
fn merge(fields: &mut Payloads, changes: Option<&Payloads>) {
    for (key, payload) in changes.into_iter().flatten() {
        if is_empty_value(payload) {
            fields.remove(key);
        } else {
            fields.insert(key.clone(), payload.clone());
        }
    }
}

/// Whether a payload is what SDKs write for "no value": null, or an empty list.
fn is_empty_value(payload: &Payload) -> bool {
    match payload.metadata.get("encoding").map(|encoding| &encoding[..]) {
        Some(b"binary/null") => true,
        Some(b"json/plain") => payload.data == "[]",
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{format, string::ToString, vec::Vec};

    #[test]
    fn empty_values_remove_their_keys() {
        check("a=1 b=2", "b=3 c=4", "a=1 b=3 c=4");
        check("a=1 b=2", "a=null b=[]", "");
        check("", "a=null", "");
    }

    #[track_caller]
    fn check(fields: &str, changes: &str, expected: &str) {
        let mut state = parse(fields);
        merge(&mut state, Some(&parse(changes)));
        let print =
            |(key, payload): (&String, &Payload)| format!("{key}={}", std::str::from_utf8(&payload.data).unwrap());
        assert_eq!(state.iter().map(print).collect::<Vec<_>>().join(" "), expected);
    }

    fn parse(text: &str) -> Payloads {
        let field = |field: &str| {
            let (key, value) = field.split_once('=').unwrap();
            let encoding: &'static str = if value == "null" { "binary/null" } else { "json/plain" };
            let metadata = [("encoding".to_string(), encoding.into())].into();
            (key.to_string(), Payload { metadata, data: value.to_string().into(), ..Payload::default() })
        };
        text.split_whitespace().map(field).collect()
    }
}
