//! The input of a run: the world's parameters, and the requests, operator actions and faults that occur in it.
//!
//! A plan is generated from a seed (`swarm/`), written by hand (`scenario/`), or the result of shrinking. The rest of a
//! run follows from the plan and its seed alone.

use std::{fmt, time::Duration};

use replicator::{placement::IdSet, time::Timestamp};
use serde::{Deserialize, Serialize};

use crate::{program::Program, random::Range, trace::name, written};

/// The complete input of a run.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Plan {
    /// Seeds every random choice that the plan leaves open.
    pub seed: u64,
    /// How namespaces fail over.
    pub kind: FailoverKind,
    /// The shard count of each cluster.
    pub shards: Vec<u32>,
    /// The cluster that stands for Temporal, if there is one.
    #[serde(default)]
    pub temporal: Option<TemporalShape>,
    /// Whether the runs of the first cluster are imported, in several passes, into a cluster outside the world.
    #[serde(default)]
    pub is_imported: bool,
    /// The initial active cluster of each namespace.
    pub namespaces: Vec<usize>,
    /// Clusters that join late: they are in no namespace until an operator adds them.
    #[serde(default)]
    pub late: Vec<usize>,
    /// Message latency and loss.
    pub network: NetworkShape,
    /// How stores behave.
    pub store: StoreShape,
    /// How workers behave.
    pub workers: WorkerShape,
    /// The maximum number of tasks that a shard retains for an unreachable peer; `None` means unlimited.
    pub backlog: Option<u64>,
    /// The retention of closed runs, in milliseconds; `None` means longer than the world lasts.
    #[serde(default)]
    pub retention: Option<u64>,
    /// Whether the cluster after the active one is its synchronous replica, which must confirm every write.
    #[serde(default)]
    pub has_sync_replica: bool,
    /// Whether workers are versioned, with continuous rollouts.
    #[serde(default)]
    pub has_versions: bool,
    /// Whether workers are versioned by build-id rules instead.
    #[serde(default)]
    pub has_build_ids: bool,
    /// Whether workers request eager execution of activities.
    #[serde(default)]
    pub is_eager: bool,
    /// Whether a workflow rule pauses some activities for the first half minute.
    #[serde(default)]
    pub has_rule: bool,
    /// Whether namespaces archive their closed runs, to an archive that often fails.
    #[serde(default)]
    pub archives: bool,
    /// Whether a failover retries the activity attempts that a lost cluster has started.
    #[serde(default)]
    pub retries_activities: bool,
    /// Whether a new namespace names its initial members, which then need no resync of it.
    #[serde(default)]
    pub has_initial_members: bool,
    /// Whether workers and operators use more of the API, and make mistakes with it.
    #[serde(default)]
    pub is_varied: bool,
    /// A shard's memory limit in bytes, for cached workflows and for replication tasks; `None` means enough for all.
    #[serde(default)]
    pub memory: Option<usize>,
    /// How many tasks of each kind a shard holds in memory; `None` means enough for all.
    #[serde(default)]
    pub window: Option<usize>,
    /// Shards batch their work as if their cluster had this many; `None` means as many as it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batching_of: Option<u32>,
    /// For how many milliseconds a restored cluster keeps its share of a split namespace suspended, as under a quorum that
    /// waits for an operator; `None` means not at all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspension: Option<u64>,
    /// How long faults and client requests continue. Afterwards all faults are healed, and the world must become
    /// quiescent.
    #[serde(with = "written::time")]
    pub duration: Duration,
    /// The steps, in chronological order.
    pub steps: Vec<Step>,
}

/// How namespaces fail over between clusters.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum FailoverKind {
    /// Gracefully, as operators are advised to: the active cluster hands over what every peer has, whatever other
    /// faults occur.
    HandedOver,
    /// By force, in a world where replication is much faster than the time that a promoted cluster waits.
    ForcedConnected,
    /// By force, whatever other faults occur: both sides may write to one run, and their writes must converge.
    Forced,
}

/// How a cluster that stands for Temporal replicates.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct TemporalShape {
    /// The cluster.
    pub cluster: usize,
    /// Whether it sends states instead of events, as releases since 1.30 do.
    pub sends_states: bool,
    /// Whether it sends in two lanes.
    pub has_lanes: bool,
}

/// The latency and loss rate of messages between clusters.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct NetworkShape {
    /// The one-way latency between two clusters.
    pub latency: Range,
    /// Lost messages between clusters, per million. A stream that loses a message breaks.
    pub loss: u32,
}

/// How a store behaves. Probabilities are per million.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct StoreShape {
    /// The time from a shard's write until it joins the commit group. Variation here reorders a shard's writes.
    pub arrival: Range,
    /// The time from the first write of a group until the group is durable.
    pub sync: Range,
    /// The time until a read is served.
    pub read: Range,
    /// The time until the shard receives a response.
    pub answer: Range,
    /// The probability that a write has an unknown outcome.
    pub unknown: u32,
    /// The probability that a read fails.
    pub failed: u32,
    /// The number of history batches per read.
    pub page: usize,
}

/// How workers behave. Probabilities are per million.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct WorkerShape {
    /// The time until a worker takes an offered task.
    pub poll: Range,
    /// The time to process a workflow task.
    pub think: Range,
    /// The time to run an activity.
    pub act: Range,
    /// The probability that a worker takes a task and never responds.
    pub vanish: u32,
    /// The probability that a task fails.
    pub fail: u32,
    /// The probability that a task is offered twice.
    pub repeat: u32,
    /// The probability that a completion requests a sticky queue.
    pub sticky: u32,
    /// The probability that a task of a normal queue goes to the worker that polls every cluster.
    #[serde(default)]
    pub shared: u32,
    /// The probability that a worker responds to the cluster that gave it the task, and not to a random one.
    #[serde(default)]
    pub direct: u32,
}

/// An action or a fault at a given time.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Step {
    /// The time since the world began.
    #[serde(with = "written::time")]
    pub at: Duration,
    /// What happens.
    pub what: StepKind,
}

/// An action or a fault. Clusters, namespaces and workflows are identified by number; faults carry their duration.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum StepKind {
    /// A namespace is registered in its first cluster.
    Register(usize),
    /// A client sends a request.
    Client(ClientRequest),
    /// An operator fails a namespace over.
    FailOver {
        /// The namespace.
        namespace: usize,
        /// The new active cluster.
        to: usize,
        /// The cluster that receives the command.
        by: usize,
    },
    /// An operator starts a handover in the active cluster.
    HandOver {
        /// The namespace.
        namespace: usize,
        /// The new active cluster.
        to: usize,
    },
    /// An operator moves some workflow IDs.
    MoveIds {
        /// The namespace.
        namespace: usize,
        /// The IDs.
        ids: Selector,
        /// Their new active cluster.
        to: usize,
        /// The cluster that forces the move; `None` for a handover.
        by: Option<usize>,
    },
    /// An operator gives all workflow IDs one version, if they are in one cluster.
    Coalesce {
        /// The namespace.
        namespace: usize,
        /// The cluster that receives the command.
        by: usize,
    },
    /// An operator aborts a handover.
    AbortHandover(usize),
    /// The link between the two clusters is cut at the moment when the namespace's next handover switches.
    CutAtSwitch {
        /// The namespace.
        namespace: usize,
        /// The duration of the cut.
        #[serde(with = "written::time")]
        time: Duration,
    },
    /// An operator updates a namespace's settings in one cluster.
    Edit {
        /// The namespace.
        namespace: usize,
        /// The cluster that receives the command.
        by: usize,
    },
    /// An operator removes a namespace.
    Remove(usize),
    /// Operators add a cluster to every namespace.
    Join(usize),
    /// Operators remove a cluster from every namespace that is not active there.
    Leave(usize),
    /// Operators disconnect two clusters, and later reconnect them.
    Disconnect(usize, usize, #[serde(with = "written::time")] Duration),
    /// All shards of a cluster stop simultaneously; unsynced writes are lost.
    Crash(usize, #[serde(with = "written::time")] Duration),
    /// An operator backs up a cluster's store.
    BackUp(usize),
    /// The operator chooses the other of a cluster's last two backups for its next restore.
    SwapBackups(usize),
    /// A cluster loses its store: it crashes, and restarts from the last backup, unless the other was chosen.
    Restore(usize, #[serde(with = "written::time")] Duration),
    /// A cluster freezes, and then processes everything that it missed.
    Pause(usize, #[serde(with = "written::time")] Duration),
    /// Another host acquires a shard, while the previous owner keeps running for a while.
    Move(usize, u32, #[serde(with = "written::time")] Duration),
    /// All messages from one cluster to another are lost.
    Cut(usize, usize, #[serde(with = "written::time")] Duration),
    /// Messages are held back until the link is free.
    Congest(usize, usize, #[serde(with = "written::time")] Duration),
    /// The latency is multiplied by a factor.
    Slow(usize, usize, u32, #[serde(with = "written::time")] Duration),
    /// The streams between two clusters break.
    Break(usize, usize),
    /// A cluster's clock jumps by a number of milliseconds.
    Skew(usize, i64),
    /// A cluster's clock runs fast or slow, by parts per million.
    Drift(usize, i64, #[serde(with = "written::time")] Duration),
    /// A cluster's matching loses all tasks, and asks the shards to offer them again.
    LoseMatchingTasks(usize),
    /// The host of a cluster's shards learns that other hosts declared it dead.
    DeclareDead(usize),
    /// A store is slow to sync.
    Stall(usize, #[serde(with = "written::time")] Duration),
    /// A store rejects all writes.
    Full(usize, #[serde(with = "written::time")] Duration),
    /// A row of one of a cluster's runs is damaged.
    Damage(usize, crate::damage::Damage),
}

/// The workflow IDs with a prefix, in a range of hash buckets.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Selector {
    /// The prefix.
    pub prefix: String,
    /// The first bucket, and the one after the last.
    pub buckets: (u32, u32),
}

impl Selector {
    pub(crate) fn ids(&self) -> IdSet {
        IdSet::select(&self.prefix, self.buckets.1).without(&IdSet::select("", self.buckets.0))
    }
}

/// A client's request.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct ClientRequest {
    /// The cluster that the client tries first.
    pub from: usize,
    /// The target namespace.
    pub namespace: usize,
    /// The target workflow.
    pub workflow: u32,
    /// The call.
    pub call: ClientCall,
}

/// The calls of clients.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum ClientCall {
    /// Start the workflow.
    Start(Program),
    /// Signal the workflow, and start it first if necessary.
    SignalWithStart(Program),
    /// Start the workflow, or attach to its open run.
    Join(Program),
    /// Signal the workflow.
    Signal,
    /// Signal the workflow under a request id that all calls with this number share.
    SignalAs(u32),
    /// Update the workflow, and wait until a worker accepts the update.
    Update,
    /// Request the workflow's cancellation.
    Cancel,
    /// Terminate the workflow.
    Terminate,
    /// Reset the workflow to its last completed workflow task.
    Reset,
    /// Delete the workflow's current run.
    Delete,
    /// Delete a running child of the workflow, if it has one.
    DeleteChild,
    /// Pause the workflow's ordinary activities.
    Pause,
    /// Unpause the workflow's activities.
    Unpause,
    /// Reset the workflow's activities.
    ResetActivities,
    /// Pause the workflow.
    PauseWorkflow,
    /// Unpause the workflow.
    UnpauseWorkflow,
    /// Create a schedule with this name and a few actions.
    Schedule,
    /// End the schedule.
    Unschedule,
    /// Start a standalone activity with this name.
    Activity,
    /// Request the cancellation of that activity.
    CancelActivity,
    /// Start a standalone Nexus operation with this name, at the given handler of the first namespace.
    Operation(u32),
    /// Terminate that operation.
    TerminateOperation,
    /// Pin the workflow to this worker build, or unpin it.
    Pin(Option<u32>),
    /// Start a batch job with this name, which signals several workflows.
    Batch,
    /// Update the workflow, and start it first if necessary.
    UpdateWithStart(Program),
    /// Describe the workflow.
    Describe,
    /// Query how many signals the workflow has received.
    Query,
    /// Update the workflow, and wait for the outcome.
    AwaitUpdate,
    /// Send an update that the worker rejects.
    BadUpdate,
    /// Reset the workflow to the first completed workflow task of the first run of its chain.
    ResetFirst,
    /// Update the options of the workflow's activities, or restore the original ones.
    UpdateActivityOptions,
    /// Change the workflow's priority.
    Prioritize,
    /// Reset the workflow's sticky queue.
    ResetStickyQueue,
}

impl Plan {
    /// Number of clusters.
    #[must_use]
    pub fn clusters(&self) -> usize {
        self.shards.len()
    }

    /// Whether clusters have several hosts, so that one may acquire a shard without the previous owner's knowledge.
    #[must_use]
    pub fn has_shard_moves(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.what, StepKind::Move(..)))
    }

    /// Whether there are no faults and latencies are low. Everything must then happen promptly.
    #[must_use]
    pub fn is_faultless(&self) -> bool {
        let is_plain = |step: &Step| match step.what {
            StepKind::Register(_) => step.at.is_zero(),
            StepKind::Client(_) | StepKind::Edit { .. } | StepKind::HandOver { .. } | StepKind::AbortHandover(_) => {
                true
            }
            StepKind::MoveIds { by: None, .. } => true,
            StepKind::FailOver { .. } | StepKind::MoveIds { .. } => self.kind == FailoverKind::ForcedConnected,
            _ => false,
        };
        (self.network.loss, self.store.unknown, self.store.failed, self.backlog) == (0, 0, 0, None)
            && self.network.latency.1 <= Duration::from_millis(20)
            && self.late.is_empty()
            && self.temporal.is_none()
            && self.steps.iter().all(is_plain)
    }

    /// Whether both sides of a failover may write.
    #[must_use]
    pub fn may_conflict(&self) -> bool {
        self.kind == FailoverKind::Forced
    }

    /// Whether no clock jumps or drifts.
    #[must_use]
    pub fn has_steady_clocks(&self) -> bool {
        !self.steps.iter().any(|step| matches!(step.what, StepKind::Skew(..) | StepKind::Drift(..)))
    }
}

impl StepKind {
    /// The coverage name, if the step is a fault.
    #[must_use]
    pub fn fault(&self) -> Option<&'static str> {
        Some(match self {
            Self::Crash(..) => "fault: cluster crashes",
            Self::Pause(..) => "fault: cluster pauses",
            Self::Move(..) => "fault: shard moves",
            Self::Cut(..) => "fault: link cut",
            Self::Congest(..) => "fault: link congested",
            Self::Slow(..) => "fault: link slow",
            Self::Break(..) => "fault: streams break",
            Self::Skew(..) => "fault: clock jumps",
            Self::Drift(..) => "fault: clock drifts",
            Self::Disconnect(..) => "fault: clusters disconnected",
            Self::LoseMatchingTasks(_) => "fault: matching loses its tasks",
            Self::DeclareDead(_) => "fault: host declared dead",
            Self::Stall(..) => "fault: store stalls",
            Self::Full(..) => "fault: store full",
            Self::Damage(..) => "fault: damage",
            // Counted when the fault takes effect.
            Self::CutAtSwitch { .. } | Self::Restore(..) => return None,
            Self::Register(_)
            | Self::Client(_)
            | Self::FailOver { .. }
            | Self::HandOver { .. }
            | Self::MoveIds { .. }
            | Self::Coalesce { .. }
            | Self::AbortHandover(_)
            | Self::Join(_)
            | Self::Leave(_)
            | Self::Remove(_)
            | Self::BackUp(_)
            | Self::SwapBackups(_)
            | Self::Edit { .. } => return None,
        })
    }
}

impl fmt::Display for StepKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Register(namespace) => write!(f, "namespace {namespace} is registered"),
            Self::Client(request) => write!(f, "{request}"),
            Self::FailOver { namespace, to, by } => {
                write!(f, "an operator of {} requests a failover of namespace {namespace} to {}", name(*by), name(*to))
            }
            Self::HandOver { namespace, to } => {
                write!(f, "an operator hands namespace {namespace} over to {}", name(*to))
            }
            Self::MoveIds { namespace, ids: Selector { prefix, buckets: (first, end) }, to, by } => {
                let how = by.map_or_else(|| "gracefully".into(), |by| format!("by force in {}", name(by)));
                write!(
                    f,
                    "an operator moves {prefix:?} {first}..{end} of namespace {namespace} to {}, {how}",
                    name(*to)
                )
            }
            Self::Coalesce { namespace, by } => {
                write!(f, "an operator of {} coalesces namespace {namespace}", name(*by))
            }
            Self::CutAtSwitch { namespace, time } => {
                write!(f, "the handover of namespace {namespace} loses its link at the switch for {time:?}")
            }
            Self::AbortHandover(namespace) => write!(f, "an operator aborts the handover of namespace {namespace}"),
            Self::Edit { namespace, by } => write!(f, "an operator of {} edits namespace {namespace}", name(*by)),
            Self::Remove(namespace) => write!(f, "an operator removes namespace {namespace}"),
            Self::Join(cluster) => write!(f, "operators add {} to every namespace", name(*cluster)),
            Self::Leave(cluster) => write!(f, "operators take {} out of every namespace", name(*cluster)),
            Self::Disconnect(one, other, time) => {
                write!(f, "operators disconnect {} and {} for {time:?}", name(*one), name(*other))
            }
            Self::Crash(cluster, time) => write!(f, "{} crashes for {time:?}", name(*cluster)),
            Self::SwapBackups(cluster) => write!(f, "the operator chooses the other backup of {}", name(*cluster)),
            Self::BackUp(cluster) => write!(f, "the store of {} is backed up", name(*cluster)),
            Self::Restore(cluster, time) => {
                write!(f, "{} loses its store, and restarts from the backup after {time:?}", name(*cluster))
            }
            Self::Pause(cluster, time) => write!(f, "{} pauses for {time:?}", name(*cluster)),
            Self::Move(cluster, shard, time) => {
                write!(f, "shard {}/{shard} moves, and its old host keeps running for {time:?}", name(*cluster))
            }
            Self::Cut(from, to, time) => write!(f, "nothing from {} reaches {} for {time:?}", name(*from), name(*to)),
            Self::Congest(from, to, time) => {
                write!(f, "the link from {} to {} is congested for {time:?}", name(*from), name(*to))
            }
            Self::Slow(from, to, times, time) => {
                write!(f, "{} to {} takes {times} times as long for {time:?}", name(*from), name(*to))
            }
            Self::Break(one, other) => write!(f, "streams between {} and {} break", name(*one), name(*other)),
            Self::Skew(cluster, millis) => write!(f, "the clock of {} jumps by {millis} ms", name(*cluster)),
            Self::Drift(cluster, ppm, time) => {
                write!(f, "the clock of {} drifts by {ppm} ppm for {time:?}", name(*cluster))
            }
            Self::LoseMatchingTasks(cluster) => write!(f, "matching of {} loses its tasks", name(*cluster)),
            Self::DeclareDead(cluster) => write!(f, "the host of {} was declared dead", name(*cluster)),
            Self::Stall(cluster, time) => write!(f, "the store of {} stalls for {time:?}", name(*cluster)),
            Self::Damage(cluster, damage) => write!(f, "a run of {} is damaged: {damage:?}", name(*cluster)),
            Self::Full(cluster, time) => write!(f, "the store of {} is full for {time:?}", name(*cluster)),
        }
    }
}

impl fmt::Display for ClientRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, namespace, workflow, call } = self;
        let (from, workflow) = (name(*from), workflow_name(*workflow));
        match call {
            ClientCall::Start(program) => write!(f, "client of {from} starts {workflow} in {namespace}: {program}"),
            ClientCall::SignalWithStart(program) => {
                write!(f, "client of {from} signals-with-start {workflow} in {namespace}: {program}")
            }
            ClientCall::Signal => write!(f, "client of {from} signals {workflow} in {namespace}"),
            ClientCall::SignalAs(key) => write!(f, "client of {from} sends signal {key} to {workflow} in {namespace}"),
            ClientCall::Join(program) => {
                write!(f, "client of {from} attaches to or starts {workflow} in {namespace}: {program}")
            }
            ClientCall::Pause => write!(f, "client of {from} pauses activities of {workflow} in {namespace}"),
            ClientCall::PauseWorkflow => write!(f, "client of {from} pauses {workflow} in {namespace}"),
            ClientCall::UnpauseWorkflow => write!(f, "client of {from} unpauses {workflow} in {namespace}"),
            ClientCall::Unpause => write!(f, "client of {from} unpauses activities of {workflow} in {namespace}"),
            ClientCall::ResetActivities => write!(f, "client of {from} resets activities of {workflow} in {namespace}"),
            ClientCall::Update => write!(f, "client of {from} updates {workflow} in {namespace}"),
            ClientCall::Cancel => write!(f, "client of {from} cancels {workflow} in {namespace}"),
            ClientCall::Terminate => write!(f, "client of {from} terminates {workflow} in {namespace}"),
            ClientCall::Reset => write!(f, "client of {from} resets {workflow} in {namespace}"),
            ClientCall::Schedule => write!(f, "client of {from} schedules {workflow} in {namespace}"),
            ClientCall::Activity => write!(f, "client of {from} starts the activity {workflow} in {namespace}"),
            ClientCall::CancelActivity => write!(f, "client of {from} cancels the activity {workflow} in {namespace}"),
            ClientCall::Operation(_) => write!(f, "client of {from} starts the operation {workflow} in {namespace}"),
            ClientCall::Pin(Some(build)) => {
                write!(f, "client of {from} pins {workflow} in {namespace} to build {build}")
            }
            ClientCall::Pin(None) => write!(f, "client of {from} unpins {workflow} in {namespace}"),
            ClientCall::TerminateOperation => {
                write!(f, "client of {from} terminates the operation {workflow} in {namespace}")
            }
            ClientCall::Batch => write!(f, "client of {from} starts the batch job {workflow} in {namespace}"),
            ClientCall::Unschedule => write!(f, "client of {from} ends the schedule {workflow} in {namespace}"),
            ClientCall::UpdateWithStart(program) => {
                write!(f, "client of {from} updates-with-start {workflow} in {namespace}: {program}")
            }
            ClientCall::Describe => write!(f, "client of {from} describes {workflow} in {namespace}"),
            ClientCall::Query => write!(f, "client of {from} queries {workflow} in {namespace}"),
            ClientCall::AwaitUpdate => write!(f, "client of {from} awaits an update of {workflow} in {namespace}"),
            ClientCall::BadUpdate => write!(f, "client of {from} sends a bad update to {workflow} in {namespace}"),
            ClientCall::ResetFirst => write!(f, "client of {from} resets the first run of {workflow} in {namespace}"),
            ClientCall::UpdateActivityOptions => {
                write!(f, "client of {from} changes options of activities of {workflow} in {namespace}")
            }
            ClientCall::Prioritize => write!(f, "client of {from} changes the priority of {workflow} in {namespace}"),
            ClientCall::ResetStickyQueue => {
                write!(f, "client of {from} resets the sticky queue of {workflow} in {namespace}")
            }
            ClientCall::Delete => write!(f, "client of {from} deletes {workflow} in {namespace}"),
            ClientCall::DeleteChild => write!(f, "client of {from} deletes a child of {workflow} in {namespace}"),
        }
    }
}

/// The id of a workflow.
#[must_use]
pub fn workflow_name(number: u32) -> String {
    format!("order-{number}")
}

/// The name of a namespace.
#[must_use]
pub fn namespace_name(number: u32) -> String {
    format!("tenant-{number}")
}

/// When every world begins.
pub const BEGIN: Timestamp = Timestamp::from_millis(1_800_000_000_000);
