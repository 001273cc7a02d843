//! What callers want of a workflow, and the answers.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

use proto::{
    meridian::{
        activity::v1::Order,
        batch::v1::Progress,
        errand::v1::Errand,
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

/// Identifies a request; its reply names it.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct RequestId(pub u64);

/// What a caller wants of one workflow.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The workflow.
    pub workflow: WorkflowKey,
    /// One run of it; `None` is the current one.
    pub run: Option<RunId>,
    /// What is wanted.
    pub call: Call,
}

/// The calls, in the API's own messages where the API has one. The frontend has checked what a message alone can show;
/// what depends on the run is checked here.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// Start a run.
    Start(Box<api::StartWorkflowExecutionRequest>),
    /// Signal the open run, or start one and signal it.
    SignalWithStart(Box<api::SignalWithStartWorkflowExecutionRequest>),
    /// Signal an open run.
    Signal(Box<api::SignalWorkflowExecutionRequest>),
    /// Update an open run. The answer comes when the update has come as far as its wait policy says; without one, at
    /// once.
    Update(Box<api::UpdateWorkflowExecutionRequest>),
    /// Update the open run, or start one and update it.
    UpdateWithStart(Box<api::StartWorkflowExecutionRequest>, Box<api::UpdateWorkflowExecutionRequest>),
    /// Learn how far an update has come. The answer comes as for [`Call::Update`].
    PollUpdate(Box<api::PollWorkflowExecutionUpdateRequest>),
    /// Ask an open run to cancel itself.
    RequestCancel(Box<api::RequestCancelWorkflowExecutionRequest>),
    /// Close an open run.
    Terminate(Box<api::TerminateWorkflowExecutionRequest>),

    /// Begin a schedule. Its specification is in the form in which it is kept.
    CreateSchedule(Box<api::CreateScheduleRequest>),
    /// Change a schedule; the same holds for its specification.
    UpdateSchedule(Box<api::UpdateScheduleRequest>),
    /// Want something of a schedule besides.
    PatchSchedule(Box<api::PatchScheduleRequest>),

    /// Start an activity without a workflow.
    StartActivityExecution(Box<api::StartActivityExecutionRequest>),
    /// Ask one to stop.
    CancelActivityExecution(Box<api::RequestCancelActivityExecutionRequest>),
    /// End one.
    TerminateActivityExecution(Box<api::TerminateActivityExecutionRequest>),
    /// Everything that callers may know of one.
    DescribeActivityExecution,

    /// A handler says how a Nexus operation ended.
    CompleteOperation(Box<Reference>, Box<Completion>),
    /// Start a Nexus operation without a workflow.
    StartOperation(Box<api::StartNexusOperationExecutionRequest>),
    /// Ask one to stop.
    CancelOperation(Box<Order>),
    /// End one.
    TerminateOperation(Box<Order>),
    /// Everything that callers may know of one.
    DescribeOperation,

    /// Begin a batch job.
    StartBatch(Box<api::StartBatchOperationRequest>, Progress),
    /// A batch job has come so far, or has come to its end.
    TellBatch {
        /// How far.
        progress: Progress,
        /// Whether nothing is left to do.
        is_over: bool,
    },

    /// Change options of an open run.
    UpdateOptions(Box<api::UpdateWorkflowExecutionOptionsRequest>),

    /// Give workers no tasks of an open run.
    Pause(Box<api::PauseWorkflowExecutionRequest>),
    /// Let it go on.
    Unpause(Box<api::UnpauseWorkflowExecutionRequest>),

    /// Another workflow wants something.
    Errand(Box<Errand>),

    /// Remove a run and all that is known of it.
    Delete,
    /// Begin again in the middle of a run, in a run of its own.
    Reset(Box<api::ResetWorkflowExecutionRequest>),

    /// A worker takes a workflow task.
    StartWorkflowTask {
        /// Scheduled event of the task.
        scheduled: EventId,
        /// Names this attempt to take it; the same id gets the same answer.
        request_id: String,
        /// The poll that was matched.
        poll: Box<api::PollWorkflowTaskQueueRequest>,
    },
    /// A worker completes a workflow task.
    CompleteWorkflowTask(TaskClaim, Box<api::RespondWorkflowTaskCompletedRequest>),
    /// A worker could not complete a workflow task.
    FailWorkflowTask(TaskClaim, Box<api::RespondWorkflowTaskFailedRequest>),
    /// Forget the sticky queue.
    ResetSticky,

    /// A worker takes an activity.
    StartActivity {
        /// Scheduled event of the activity.
        scheduled: EventId,
        /// Attempt that was handed to matching.
        attempt: i32,
        /// Names this attempt to take it.
        request_id: String,
        /// The poll that was matched.
        poll: Box<api::PollActivityTaskQueueRequest>,
    },
    /// An activity succeeded.
    CompleteActivity {
        /// Which one.
        activity: ActivityClaim,
        /// Its result.
        result: Option<Payloads>,
        /// Who says so.
        identity: String,
    },
    /// An activity failed.
    FailActivity {
        /// Which one.
        activity: ActivityClaim,
        /// Why.
        failure: Option<Box<FailureMessage>>,
        /// Progress it had made.
        last_heartbeat: Option<Payloads>,
        /// Who says so.
        identity: String,
    },
    /// An activity ended because it was asked to.
    CancelActivity {
        /// Which one.
        activity: ActivityClaim,
        /// What it leaves.
        details: Option<Payloads>,
        /// Who says so.
        identity: String,
    },
    /// An activity is alive.
    HeartbeatActivity {
        /// Which one.
        activity: ActivityClaim,
        /// Progress.
        details: Option<Payloads>,
        /// Who says so.
        identity: String,
    },

    /// Let no attempt of pending activities start.
    PauseActivity(Box<api::PauseActivityRequest>),
    /// Let attempts of paused activities start again.
    UnpauseActivity(Box<api::UnpauseActivityRequest>),
    /// Begin the attempts of pending activities anew.
    ResetActivity(Box<api::ResetActivityRequest>),
    /// Give pending activities other options.
    UpdateActivityOptions(Box<api::UpdateActivityOptionsRequest>),

    /// Ask the workflow a question.
    Query {
        /// The question.
        question: Box<api::QueryWorkflowRequest>,
        /// Until when the caller waits for the answer.
        deadline: Timestamp,
    },
    /// Where the run stands, for whoever reads its history.
    View,
    /// Everything an operator sees of the run.
    Describe,
    /// Which of its branches lost, and whether the run itself did.
    Divergence,
    /// What became of inputs of a branch of the run that lost.
    Fates(Vec<divergence::Input>),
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

/// Which activity a worker or operator speaks of.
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
        /// When it was started. A cluster forgets the attempts of a losing branch, so their numbers can come again. Tokens
        /// of earlier releases have no time.
        started_time: Option<Timestamp>,
    },
    /// By activity id: whichever attempt is current.
    ById(String),
}

/// An answer. It leaves the shard when what it promises is durable.
pub type Reply = Result<Response, Failure>;

/// Successful answers.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// Nothing to say but that it is done.
    Done,
    /// To [`Call::Start`].
    Started(Box<api::StartWorkflowExecutionResponse>),
    /// To [`Call::Signal`].
    Signaled {
        /// The run that has the signal.
        run: RunId,
    },
    /// The same, with the first workflow task, which the caller takes.
    StartedEagerly(Box<api::StartWorkflowExecutionResponse>, Box<StartedWorkflowTask>),
    /// To [`Call::UpdateOptions`]: the options that the run has now.
    Options(Box<WorkflowExecutionOptions>),
    /// To [`Call::SignalWithStart`].
    SignaledWithStart(api::SignalWithStartWorkflowExecutionResponse),
    /// To [`Call::Update`], [`Call::UpdateWithStart`] and [`Call::PollUpdate`].
    Updated(Box<Updated>),
    /// To [`Call::Reset`].
    Reset(api::ResetWorkflowExecutionResponse),
    /// To [`Call::StartWorkflowTask`].
    WorkflowTask(Box<StartedWorkflowTask>),
    /// To [`Call::CompleteWorkflowTask`].
    WorkflowTaskCompleted {
        /// Nothing came of the task, and the history does not have it: the worker goes back to this event.
        reset_to: Option<EventId>,
        /// The task that the worker goes on with, if there is one and it asked for it.
        next: Option<Box<StartedWorkflowTask>>,
        /// The activities that it has taken for itself.
        activities: Vec<StartedActivity>,
    },
    /// To [`Call::StartActivity`]; the token is left for the caller to fill.
    ActivityTask(Box<StartedActivity>),
    /// To [`Call::HeartbeatActivity`].
    Heartbeat {
        /// The workflow asked the activity to stop.
        cancel_requested: bool,
        /// An operator paused it.
        is_paused: bool,
        /// An operator let its attempts begin anew.
        is_reset: bool,
    },
    /// To [`Call::UpdateActivityOptions`]: the options that the last of the activities has now.
    ActivityOptions(Box<ActivityOptions>),
    /// To [`Call::Query`]: the worker's answer, or that the query was rejected.
    Queried(Box<api::QueryWorkflowResponse>),
    /// To [`Call::Query`]: nothing is in flight that the answer must wait for, ask a worker directly.
    QueryDirectly(Box<DirectQuery>),
    /// To [`Call::View`].
    View(Box<RunView>),
    /// To [`Call::Describe`].
    Described(Box<api::DescribeWorkflowExecutionResponse>),
    /// To [`Call::DescribeActivityExecution`].
    DescribedActivity(Box<api::DescribeActivityExecutionResponse>),
    /// To [`Call::DescribeOperation`].
    DescribedOperation(Box<api::DescribeNexusOperationExecutionResponse>),
    /// To `Shard::skip_quarantined`: the tasks that were there and are gone.
    Skipped(Vec<TaskId>),
    /// To [`Call::Divergence`].
    Divergence(Box<divergence::View>),
    /// To [`Call::Fates`], in the order of the question.
    Fates(Vec<Option<divergence::Outcome>>),
}

/// How far an update has come. What comes later is greater.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum UpdateStage {
    /// The server has it.
    Admitted,
    /// The workflow works on it.
    Accepted,
    /// It has an outcome.
    Completed,
}

/// What is known of an update.
#[derive(Clone, Debug, PartialEq)]
pub struct Updated {
    /// The run that has it.
    pub run: RunId,
    /// How far it has come.
    pub stage: UpdateStage,
    /// How it ended, once it has.
    pub outcome: Option<UpdateOutcome>,
    /// Whether the workflow rejected it, so that no event tells of it.
    pub is_rejected: bool,
    /// What the same request started or found.
    pub start: Option<Box<api::StartWorkflowExecutionResponse>>,
}

/// How an update ended.
#[derive(Clone, Debug, PartialEq)]
pub enum UpdateOutcome {
    /// So.
    Known(Box<Outcome>),
    /// As an event says, which the driver has to read.
    Written {
        /// The run.
        view: Box<RunView>,
        /// First event of the batch that holds the event.
        batch: EventId,
        /// The event.
        event: EventId,
    },
}

/// A workflow task in a worker's hands, but for the history that the driver attaches.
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
    /// Whether only events after `previous_started` are wanted.
    pub sticky: bool,
    /// When the task was scheduled.
    pub scheduled_time: Timestamp,
    /// Events of a transient task, which no batch holds; they follow the stored ones.
    pub transient: Vec<HistoryEvent>,
    /// Questions to be answered with the completion, by id.
    pub queries: BTreeMap<String, WorkflowQuery>,
    /// Updates to be answered with the completion.
    pub messages: Vec<Message>,
}

/// An activity in a worker's hands.
#[derive(Clone, Debug, PartialEq)]
pub struct StartedActivity {
    /// What the worker gets, without the token.
    pub poll: api::PollActivityTaskQueueResponse,
    /// Scheduled event.
    pub scheduled: EventId,
    /// The attempt, as tokens name it: operators do not reset this number.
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
    /// The run it asks.
    pub view: RunView,
    /// Type of the workflow.
    pub workflow_type: String,
    /// Queue the workflow was started on.
    pub task_queue: String,
    /// Started event of the last completed workflow task.
    pub previous_started: EventId,
    /// Queue of the worker that has the run cached, and how long a query may wait there.
    pub sticky: Option<(String, core::time::Duration)>,
    /// The version of workers that the run wants.
    pub affinity: Affinity,
}

/// Where a run stands: all that is needed to read its history and to wait for more.
#[derive(Clone, Debug, PartialEq)]
pub struct RunView {
    /// The run.
    pub run: RunKey,
    /// First run of its chain.
    pub first_run: RunId,
    /// Request that started it.
    pub start_request_id: String,
    /// Request that made it by a reset; else empty.
    pub reset_request_id: String,
    /// Whether it runs.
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
}

/// Refusals, by what the caller does next. None of them changed anything.
#[derive(Clone, Debug, PartialEq)]
pub enum Failure {
    /// The request is wrong and stays wrong.
    InvalidArgument(String),
    /// There is no such run, task or activity, or it is over.
    NotFound(String),
    /// An open or closed run is in the way of a start.
    AlreadyStarted {
        /// Sentence for people.
        message: String,
        /// Request that started the run in the way.
        start_request_id: String,
        /// That run.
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
        /// The one to ask.
        active: String,
    },
    /// The run cannot answer yet.
    WorkflowNotReady(String),
    /// The run is in a state that forbids it.
    FailedPrecondition(String),
    /// The worker answered a query with a failure.
    QueryFailed {
        /// Its message.
        message: String,
        /// Its failure.
        failure: Option<Box<FailureMessage>>,
    },
    /// Too much of something; try later.
    ResourceExhausted {
        /// Sentence for people.
        message: String,
        /// `temporal.api.enums.v1.ResourceExhaustedCause`.
        cause: i32,
    },
    /// Of a request that starts a workflow and updates it: the start is refused, and so nothing was done.
    OfStart(Box<Failure>),
    /// Of the same: the update is refused.
    OfUpdate(Box<Failure>),
    /// The shard is another host's. Nothing was done with the request: ask there. A driver says this, and no shard.
    Moved,
    /// Nothing is wrong with the request; try again. Also the honest answer when a write may or may not have happened.
    Unavailable(String),
    /// The call is not built. The text names it.
    Unimplemented(String),
}

/// Answers to buffered queries that came with a completion.
pub type QueryResults = BTreeMap<String, WorkflowQueryResult>;
