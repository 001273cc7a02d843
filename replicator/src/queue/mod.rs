//! A shard's pending tasks, which wait for a worker, for their fire time, or for this cluster to become active.
//!
//! Every task is in the store. The transaction that generates a task writes it, and the one that makes it obsolete
//! deletes it, so the queues need no ack levels. Memory holds a *window* of each queue: its first tasks, up to a limit,
//! and the key up to which none is missing. A new task inside the window is never read back. One beyond it is only
//! written, and is read when the window has moved on.
//!
//! The tasks of a speculative workflow task are the exception: they exist only while their run is in memory.

mod limits;
mod reader;

mod backlogs;
mod fairness;
mod lane;
mod sweep;
mod timers;

mod lost_tasks;
mod queues;

pub use self::{
    backlogs::{Backlogs, Placement},
    limits::QueueLimits,
    queues::{CALLS, QueueRead, Queues},
    reader::{Page, Reader},
    sweep::Selection,
    timers::{TimerClass, TimerGroup},
};

#[cfg(test)]
mod tests;
