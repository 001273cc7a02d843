//! Matches tasks with waiting workers. This crate stores nothing, sends nothing over the network, and decides nothing
//! about workflows. Its state can be discarded without losing work: a task's row stays in the store until a worker's
//! start of it is durable, and a restarted shard offers its tasks again. Of a long backlog, shards offer only the
//! first tasks, and report how many more there are.
//!
//! [`TaskQueues`] does the matching. It is a plain struct: no runtime, no lock, and time is an argument. [`Matching`]
//! is the handle for the rest of a cluster. It divides the queues among several of these, each behind a lock, completes a
//! poll when there is a match, and requeues a task when the poll's caller has gone.
//!
//! A task is in one of three states: in the backlog of a queue, deferred until a given time, or dispatched. A
//! dispatched task is a [`MatchedTask`], which returns to its queue when it is dropped. Only [`MatchedTask::taken`]
//! prevents that.

mod backlog;
mod demand;
mod ids;
mod key;
mod limiter;
mod matching;
mod pollers;
mod queue;
mod rate;
mod stripe;
mod task_queues;
mod throttle;

pub use replicator_types::routing::DEFAULT_PRIORITY;

pub use crate::{
    demand::HostId,
    ids::{PollerId, QueryId, Serial, TaskName},
    key::{MAX_NAME_BYTES, QueueKey, QueueKind},
    matching::{Match, MatchedTask, Matching, QueryError, QueryTask, QueryTaskResponse, WorkerQuery},
    pollers::{Poller, SeenPoller},
    queue::{Description, Load},
    task_queues::{DispatchedTask, MAX_POLLS, Matched, Output, PollRefused, Sharing, TaskQueues},
};
