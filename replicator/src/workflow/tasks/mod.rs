//! User timers, and a run's tasks in the shard's queues: which tasks the run needs, and what each does when it is due.

pub mod dispatch;
pub mod due;
pub mod outstanding;
pub mod retention;
pub mod task_generation;
pub mod timer;
mod tracking;
