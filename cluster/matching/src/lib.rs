//! This crate stores nothing, sends nothing over the network, and decides nothing about workflows. It only brings a
//! task together with a worker that waits for one. It may forget everything and lose nothing: the row of a task stays
//! in the store until a worker's start of it is durable, and a shard that starts again offers its tasks again.
//!
//! [`TaskQueues`] matches tasks and workers. It is a plain struct: no runtime, no lock, and time is an argument.
//! [`Matching`] is the handle for the rest of a cluster. It keeps the struct behind a lock, answers a poll when there
//! is a match, and offers a task again when its caller has gone.
//!
//! A task is in one of three places: in the backlog of a queue, deferred until a moment, or handed out. When it is
//! handed out, it is a [`MatchedTask`], which goes back to its queue when it is dropped. Only [`MatchedTask::taken`]
//! prevents that.

mod backlog;
mod key;
mod limiter;
mod matching;
mod pollers;
mod queue;
mod rate;
mod task_queues;
mod throttle;
mod wants;

pub use crate::{
    backlog::USUAL_PRIORITY,
    key::{MAX_NAME_BYTES, QueueKey, QueueKind},
    matching::{Clock, Match, MatchedTask, Matching, QueryAnswer, QueryError, QueryTask, Question},
    pollers::{Poller, SeenPoller},
    queue::{Description, Load},
    task_queues::{
        HandedTask, MAX_POLLS, Matched, Output, PollRefused, PollerId, QueryId, Serial, TaskName, TaskQueues,
    },
    wants::HostId,
};
