//! Requests to a workflow, and their replies.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

use proto::{
    meridian::{
        activity::v1::Order,
        batch::v1::Progress,
        errand::v1::Errand as ExternalRequest,
        nexus::v1::{Completion, Reference},
    },
    temporal::api::{
        activity::v1::ActivityOptions,
        common::v1::Payloads,
        failure::v1::Failure as FailureMessage,
        history::v1::HistoryEvent,
        protocol::v1::Message,
        query::v1::{WorkflowQuery, WorkflowQueryResult},
        update::v1::Outcome,
        workflow::v1::WorkflowExecutionOptions,
        workflowservice::v1 as api,
    },
};

use crate::{
    divergence,
    ids::{EventId, RunId, RunKey, TaskId, WorkflowKey},
    routing::Affinity,
    time::Timestamp,
    version::{FailoverVersion, VersionHistories},
};

/// Identifies a request and its reply.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct RequestId(pub u64);

/// A caller's request to one workflow.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The workflow.
    pub workflow: WorkflowKey,
    /// The target run; `None` means the current run.
    pub run: Option<RunId>,
    /// The requested operation.
    pub call: Call,
}

/// The operations, as the API's own messages where it has one. The frontend has validated the message itself; the shard
/// validates what depends on the run.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// Start a run.
    Start(Box<api::StartWorkflowExecutionRequest>),
    /// Signal the open run, or start one and signal it.
    SignalWithStart(Box<api::SignalWithStartWorkflowExecutionRequest>),
    /// Signal an open run.
    Signal(Box<api::SignalWorkflowExecutionRequest>),
    /// Update an open run. The reply is sent when the update reaches the stage in its wait policy, or immediately if it
    /// has none.
    Update(Box<api::UpdateWorkflowExecutionRequest>),
    /// Update the open run, or start one and update it.
    UpdateWithStart(Box<api::StartWorkflowExecutionRequest>, Box<api::UpdateWorkflowExecutionRequest>),
    /// Poll the stage of an update. The reply is sent as for [`Call::Update`].
    PollUpdate(Box<api::PollWorkflowExecutionUpdateRequest>),
    /// Request cancellation of an open run.
    RequestCancel(Box<api::RequestCancelWorkflowExecutionRequest>),
    /// Terminate an open run.
    Terminate(Box<api::TerminateWorkflowExecutionRequest>),

    /// Create a schedule. Its spec is in canonical form.
    CreateSchedule(Box<api::CreateScheduleRequest>),
    /// Update a schedule. Its spec is in canonical form.
    UpdateSchedule(Box<api::UpdateScheduleRequest>),
    /// Patch a schedule: trigger, backfill, pause or unpause it.
    PatchSchedule(Box<api::PatchScheduleRequest>),

    /// Start a standalone activity.
    StartActivityExecution(Box<api::StartActivityExecutionRequest>),
    /// Request cancellation of a standalone activity.
    CancelActivityExecution(Box<api::RequestCancelActivityExecutionRequest>),
    /// Terminate a standalone activity.
    TerminateActivityExecution(Box<api::TerminateActivityExecutionRequest>),
    /// Describe a standalone activity.
    DescribeActivityExecution,

    /// A handler reports the completion of a Nexus operation.
    CompleteOperation(Box<Reference>, Box<Completion>),
    /// Start a standalone Nexus operation.
    StartOperation(Box<api::StartNexusOperationExecutionRequest>),
    /// Request cancellation of a standalone Nexus operation.
    CancelOperation(Box<Order>),
    /// Terminate a standalone Nexus operation.
    TerminateOperation(Box<Order>),
    /// Describe a standalone Nexus operation.
    DescribeOperation,

    /// Start a batch job.
    StartBatch(Box<api::StartBatchOperationRequest>, Progress),
    /// Record the progress or the completion of a batch job.
    ReportBatchProgress {
        /// The job's progress.
        progress: Progress,
        /// Whether the job is complete.
        is_done: bool,
    },

    /// Change options of an open run.
    UpdateOptions(Box<api::UpdateWorkflowExecutionOptionsRequest>),

    /// Pause an open run: its tasks are not dispatched to workers.
    Pause(Box<api::PauseWorkflowExecutionRequest>),
    /// Unpause a run.
    Unpause(Box<api::UnpauseWorkflowExecutionRequest>),

    /// A request from another workflow.
    ExternalRequest(Box<ExternalRequest>),

    /// Delete a run and all its data.
    Delete,
    /// Reset a run to an earlier event, creating a new run.
    Reset(Box<api::ResetWorkflowExecutionRequest>),
    /// Say what [`Call::Rewind`] would do.
    PlanRewind(Box<proto::meridian::rewind::v1::WorkflowRewind>),
    /// Reset the run's chain to where it was at an earlier time.
    Rewind(Box<proto::meridian::rewind::v1::WorkflowRewind>),

    /// A worker starts a workflow task.
    StartWorkflowTask {
        /// Scheduled event of the task.
        scheduled: EventId,
        /// Identifies this start request; a retry with the same id gets the same reply.
        request_id: String,
        /// The poll that was matched.
        poll: Box<api::PollWorkflowTaskQueueRequest>,
    },
    /// A worker completes a workflow task.
    CompleteWorkflowTask(TaskClaim, Box<api::RespondWorkflowTaskCompletedRequest>),
    /// A worker could not complete a workflow task.
    FailWorkflowTask(TaskClaim, Box<api::RespondWorkflowTaskFailedRequest>),
    /// Clear the sticky queue.
    ResetSticky,

    /// A worker starts an activity.
    StartActivity {
        /// Scheduled event of the activity.
        scheduled: EventId,
        /// Attempt that was handed to matching.
        attempt: i32,
        /// Identifies this start request.
        request_id: String,
        /// The poll that was matched.
        poll: Box<api::PollActivityTaskQueueRequest>,
    },
    /// An activity succeeded.
    CompleteActivity {
        /// The activity.
        activity: ActivityClaim,
        /// Its result.
        result: Option<Payloads>,
        /// The caller's identity.
        identity: String,
    },
    /// An activity failed.
    FailActivity {
        /// The activity.
        activity: ActivityClaim,
        /// Its failure.
        failure: Option<Box<FailureMessage>>,
        /// Its last heartbeat details.
        last_heartbeat: Option<Payloads>,
        /// The caller's identity.
        identity: String,
    },
    /// An activity confirms its cancellation.
    CancelActivity {
        /// The activity.
        activity: ActivityClaim,
        /// Details of the cancellation.
        details: Option<Payloads>,
        /// The caller's identity.
        identity: String,
    },
    /// An activity sends a heartbeat.
    HeartbeatActivity {
        /// The activity.
        activity: ActivityClaim,
        /// The heartbeat details.
        details: Option<Payloads>,
        /// The caller's identity.
        identity: String,
    },

    /// Pause pending activities: no attempt may start.
    PauseActivity(Box<api::PauseActivityRequest>),
    /// Unpause activities.
    UnpauseActivity(Box<api::UnpauseActivityRequest>),
    /// Reset the attempts of pending activities.
    ResetActivity(Box<api::ResetActivityRequest>),
    /// Update the options of pending activities.
    UpdateActivityOptions(Box<api::UpdateActivityOptionsRequest>),

    /// Query the workflow.
    Query {
        /// The query.
        query: Box<api::QueryWorkflowRequest>,
        /// The caller's deadline.
        deadline: Timestamp,
        /// Whether a standby may answer.
        consistency: Consistency,
    },
    /// Get the state of the run that is needed to read its history.
    View,
    /// The same for peers and operators, without waiting for the synchronous replica, which may be the caller.
    UnconfirmedView,
    /// Describe the run.
    Describe,
    /// Get the run's losing branches, and whether the run itself lost.
    Divergence,
    /// Get the outcomes of inputs of a losing branch of the run.
    InputOutcomes(Vec<divergence::Input>),
}

/// What a workflow task's token claims.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskClaim {
    /// Scheduled event.
    pub scheduled: EventId,
    /// Started event.
    pub started: EventId,
    /// When it started.
    pub started_time: Timestamp,
    /// Attempt.
    pub attempt: i32,
    /// Version of the task.
    pub version: FailoverVersion,
}

/// Identifies the activity that a worker or operator refers to.
#[derive(Clone, Debug, PartialEq)]
pub enum ActivityClaim {
    /// By task token: this attempt and no other.
    Task {
        /// Scheduled event.
        scheduled: EventId,
        /// Attempt.
        attempt: i32,
        /// Version under which the attempt was started.
        version: FailoverVersion,
        /// When the attempt was started. A cluster forgets the attempts of a losing branch, so attempt numbers can
        /// repeat. Tokens that Temporal has issued have no time.
        started_time: Option<Timestamp>,
    },
    /// By activity id: whichever attempt is current.
    ById(String),
}

/// A reply. It leaves the shard only once the write that it acknowledges is durable.
pub type Reply = Result<Response, Failure>;

/// A successful reply.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// Success, with no further data.
    Done,
    /// To [`Call::Start`].
    Started(Box<api::StartWorkflowExecutionResponse>),
    /// To [`Call::Signal`].
    Signaled {
        /// The run that received the signal.
        run: RunId,
    },
    /// To [`Call::Start`] with eager execution: includes the first workflow task, started for the caller.
    StartedEagerly(Box<api::StartWorkflowExecutionResponse>, Box<StartedWorkflowTask>),
    /// To [`Call::StartActivityExecution`], if the caller executes the first attempt itself.
    StartedActivityEagerly(RunId, Box<StartedActivity>),
    /// To [`Call::UpdateOptions`]: the options that the run has now.
    Options(Box<WorkflowExecutionOptions>),
    /// To [`Call::SignalWithStart`].
    SignaledWithStart(api::SignalWithStartWorkflowExecutionResponse),
    /// To [`Call::Update`], [`Call::UpdateWithStart`] and [`Call::PollUpdate`].
    Updated(Box<Updated>),
    /// To [`Call::Reset`].
    Reset(api::ResetWorkflowExecutionResponse),
    /// To [`Call::PlanRewind`] and [`Call::Rewind`].
    RewindPlan(Box<proto::meridian::rewind::v1::WorkflowPlan>),
    /// To [`Call::StartWorkflowTask`].
    WorkflowTask(Box<StartedWorkflowTask>),
    /// To [`Call::CompleteWorkflowTask`].
    WorkflowTaskCompleted {
        /// Set if the task had no effect and is not recorded in the history: the worker rewinds to this event.
        reset_to: Option<EventId>,
        /// The worker's next task, if there is one and the worker requested it.
        next: Option<Box<StartedWorkflowTask>>,
        /// The activities that were started eagerly for this worker.
        activities: Vec<StartedActivity>,
    },
    /// To [`Call::StartActivity`]; the token is left for the caller to fill.
    ActivityTask(Box<StartedActivity>),
    /// To [`Call::HeartbeatActivity`].
    Heartbeat {
        /// The workflow requested cancellation of the activity.
        cancel_requested: bool,
        /// An operator paused the activity.
        is_paused: bool,
        /// An operator reset the activity.
        is_reset: bool,
    },
    /// To [`Call::UpdateActivityOptions`]: the options that the last of the activities has now.
    ActivityOptions(Box<ActivityOptions>),
    /// To [`Call::Query`]: the worker's result, or the rejection of the query.
    Queried(Box<api::QueryWorkflowResponse>),
    /// To [`Call::Query`]: nothing is in flight that the query must wait for, so dispatch it directly to a worker.
    QueryDirectly(Box<DirectQuery>),
    /// To [`Call::View`].
    View(Box<RunView>),
    /// To [`Call::Describe`].
    Described(Box<api::DescribeWorkflowExecutionResponse>),
    /// To [`Call::DescribeActivityExecution`].
    DescribedActivity(Box<api::DescribeActivityExecutionResponse>),
    /// To [`Call::DescribeOperation`].
    DescribedOperation(Box<api::DescribeNexusOperationExecutionResponse>),
    /// To `Shard::skip_quarantined`: the tasks that existed and were removed.
    Skipped(Vec<TaskId>),
    /// To [`Call::Divergence`].
    Divergence(Box<divergence::View>),
    /// To [`Call::InputOutcomes`], in the order of the request.
    InputOutcomes(Vec<Option<divergence::InputResolution>>),
}

/// The lifecycle stage of an update. Later stages compare greater.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum UpdateStage {
    /// The server has received the update.
    Admitted,
    /// The workflow is processing the update.
    Accepted,
    /// The update has an outcome.
    Completed,
}

/// The status of an update.
#[derive(Clone, Debug, PartialEq)]
pub struct Updated {
    /// The run that has the update.
    pub run: RunId,
    /// The stage that the update has reached.
    pub stage: UpdateStage,
    /// The outcome, once the update has completed.
    pub outcome: Option<UpdateOutcome>,
    /// Whether the workflow rejected the update, in which case no event records it.
    pub is_rejected: bool,
    /// That of the request which admitted the update.
    pub serialization_context: SerializationContext,
    /// The run that the same request started or found.
    pub start: Option<Box<api::StartWorkflowExecutionResponse>>,
}

/// How an update ended.
#[derive(Clone, Debug, PartialEq)]
pub enum UpdateOutcome {
    /// The outcome itself.
    Known(Box<Outcome>),
    /// The outcome is in an event, which the driver must read.
    Written {
        /// The run.
        view: Box<RunView>,
        /// First event of the batch that holds the event.
        batch: EventId,
        /// The event.
        event: EventId,
    },
}

/// A started workflow task, without the history, which the driver attaches.
#[derive(Clone, Debug, PartialEq)]
pub struct StartedWorkflowTask {
    /// The run as of this task.
    pub view: RunView,
    /// What the token will claim.
    pub claim: TaskClaim,
    /// Type of the workflow.
    pub workflow_type: String,
    /// Queue the workflow was started on.
    pub task_queue: String,
    /// Started event of the last completed task, or none.
    pub previous_started: EventId,
    /// Whether the worker needs only the events after `previous_started`.
    pub sticky: bool,
    /// When the task was scheduled.
    pub scheduled_time: Timestamp,
    /// Events of a transient task, which no batch holds; they follow the stored ones.
    pub transient: Vec<HistoryEvent>,
    /// Queries to be answered with the completion, by id.
    pub queries: BTreeMap<String, WorkflowQuery>,
    /// Updates to be answered with the completion.
    pub messages: Vec<Message>,
}

/// A started activity task.
#[derive(Clone, Debug, PartialEq)]
pub struct StartedActivity {
    /// What the worker gets, without the token.
    pub poll: api::PollActivityTaskQueueResponse,
    /// Scheduled event.
    pub scheduled: EventId,
    /// The attempt number used in tokens. Operators' resets do not change it.
    pub attempt: i32,
    /// Version under which the attempt was started; part of the token.
    pub version: FailoverVersion,
}

impl StartedActivity {
    /// What its token claims.
    #[must_use]
    pub fn claim(&self) -> ActivityClaim {
        let Self { scheduled, attempt, version, .. } = *self;
        ActivityClaim::Task { scheduled, attempt, version, started_time: self.poll.started_time.map(Timestamp::from) }
    }
}

/// A query that goes straight to a worker.
#[derive(Clone, Debug, PartialEq)]
pub struct DirectQuery {
    /// The queried run.
    pub view: RunView,
    /// Type of the workflow.
    pub workflow_type: String,
    /// Queue the workflow was started on.
    pub task_queue: String,
    /// Started event of the last completed workflow task.
    pub previous_started: EventId,
    /// Queue of the worker that has the run cached, and how long a query may wait there.
    pub sticky: Option<(String, core::time::Duration)>,
    /// The worker version that the run requires.
    pub affinity: Affinity,
}

/// The state of a run that is needed to read its history and to wait for new events.
#[derive(Clone, Debug, PartialEq)]
pub struct RunView {
    /// The run.
    pub run: RunKey,
    /// First run of its chain.
    pub first_run: RunId,
    /// Request that started it.
    pub start_request_id: String,
    /// The reset request that created the run; otherwise empty.
    pub reset_request_id: String,
    /// The encoded record of its chain, for a peer that fetches the run.
    pub chain_record: bytes::Bytes,
    /// Whether the run is open.
    pub is_open: bool,
    /// Public status.
    pub status: i32,
    /// Branches of the run.
    pub histories: VersionHistories,
    /// Id that the next event will get.
    pub next_event_id: EventId,
    /// First event of the last batch: where a reader of the closing event begins.
    pub last_batch: EventId,
    /// Events that no batch holds yet because they belong to a transient workflow task.
    pub transient: Vec<HistoryEvent>,
    /// The context in which the run's payloads are encoded, if a Nexus handler has started it.
    pub serialization_context: SerializationContext,
}

/// The context that a Nexus handler passes on with a start or an update, so that its caller can decode the result.
pub type SerializationContext = Option<Box<proto::temporal::api::nexus::v1::PropagatedSerializationContext>>;

/// A failed reply, classified by what the caller should do next. None of these changed anything.
#[derive(Clone, Debug, PartialEq)]
pub enum Failure {
    /// The request is invalid; retrying does not help.
    InvalidArgument(String),
    /// The run, task or activity does not exist, or has ended.
    NotFound(String),
    /// The start conflicts with an open or closed run.
    AlreadyStarted {
        /// A human-readable message.
        message: String,
        /// The request that started the conflicting run.
        start_request_id: String,
        /// The conflicting run.
        run: RunId,
        /// First run of its chain.
        first_run: RunId,
    },
    /// The namespace is active in another cluster.
    NotActive {
        /// Name of the namespace.
        namespace: String,
        /// This cluster.
        current: String,
        /// The active cluster.
        active: String,
    },
    /// The run is not ready for the request yet.
    WorkflowNotReady(String),
    /// The run's state does not allow the request.
    FailedPrecondition(String),
    /// The worker answered a query with a failure.
    QueryFailed {
        /// Its message.
        message: String,
        /// Its failure.
        failure: Option<Box<FailureMessage>>,
    },
    /// A limit was reached; retry later.
    ResourceExhausted {
        /// A human-readable message.
        message: String,
        /// `temporal.api.enums.v1.ResourceExhaustedCause`.
        cause: i32,
    },
    /// For update-with-start: the start was rejected, so nothing was done.
    StartRejected(Box<Failure>),
    /// For update-with-start: the update was rejected.
    UpdateRejected(Box<Failure>),
    /// Another host owns the shard. The request had no effect; send it to that host. Only a driver returns this, never
    /// a shard.
    ShardMoved,
    /// The request is valid; retry it. Also returned when the outcome of a write is unknown.
    Unavailable(String),
    /// The workflow's stored data is damaged. Callers see that as [`Self::Unavailable`], because a repair may follow.
    Damaged(String),
    /// The call is not implemented. The text names it.
    Unimplemented(String),
}

/// Results of buffered queries that arrived with a workflow task completion.
pub type QueryResults = BTreeMap<String, WorkflowQueryResult>;

/// What a query must reflect.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Consistency {
    /// Every input that was acknowledged before it. Only the active cluster can promise that: it sends the query with the pending
    /// workflow task, which a standby has to pass by.
    Latest,
    /// Whatever this cluster has.
    Local,
}
