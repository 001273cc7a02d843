//! How many tasks may be in flight on a stream.
//!
//! A distant peer needs more than a near one to stay busy: the rate times the round trip. The round trip is estimated as
//! the shortest time in which the peer has finished a task, so a peer that is merely slow gets no larger window.

use core::time::Duration;

use crate::time::Timestamp;

/// The flow control window of one stream, since it was opened.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Window {
    /// The number of streams that share the link to the peer.
    streams: u32,
    /// When the running measurement began, and how many tasks had been sent by then.
    probe: (Timestamp, u64),
    round_trip: Option<Duration>,
}

impl Window {
    pub(super) fn open(now: Timestamp, streams: u32) -> Self {
        Self { streams, probe: (now, 0), round_trip: None }
    }

    /// The peer has finished `done` of the `sent` tasks.
    pub(super) fn on_progress(&mut self, now: Timestamp, done: u64, sent: u64) {
        let (since, sent_before) = self.probe;
        if sent_before < done {
            let sample = now.since(since);
            self.round_trip = Some(self.round_trip.map_or(sample, |known| known.min(sample)));
            self.probe = (now, sent);
        }
    }

    /// The maximum number of tasks in flight.
    pub(super) fn tasks(&self) -> usize {
        let distance = self.round_trip.unwrap_or_default().saturating_sub(NEAR).min(FAR);
        let extra = distance.as_millis() as usize * TASKS_PER_MILLISECOND / self.streams.max(1) as usize;
        MIN_TASKS + extra.min(MAX_EXTRA_TASKS)
    }
}

/// The window to a near peer. Far above what a round trip needs, and far below what would burden the peer.
pub const MIN_TASKS: usize = 2048;
const MAX_EXTRA_TASKS: usize = 3 * MIN_TASKS;
/// A near peer takes this long to apply and acknowledge a task.
const NEAR: Duration = Duration::from_millis(50);
/// No link on earth is longer. A longer sample includes time in which nothing was sent.
const FAR: Duration = Duration::from_millis(400);
/// The rate that all streams to a peer sustain at any distance. The peer's memory for it does not grow with the shards.
const TASKS_PER_MILLISECOND: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    /// The window after acknowledgements, each with its time in milliseconds and the tasks that are done and sent.
    fn after(streams: u32, acks: &[(i64, u64, u64)]) -> usize {
        let mut window = Window::open(Timestamp::ZERO, streams);
        acks.iter().for_each(|(at, done, sent)| window.on_progress(Timestamp::from_millis(*at), *done, *sent));
        window.tasks()
    }

    #[test]
    fn the_window_grows_with_the_round_trip_and_is_shared_by_the_streams() {
        assert_eq!(after(4, &[(100, 0, 10)]), MIN_TASKS);
        assert_eq!(after(4, &[(40, 1, 10)]), MIN_TASKS);
        assert_eq!(after(4, &[(170, 1, 10)]), MIN_TASKS + 3000);
        assert_eq!(after(400, &[(170, 1, 10)]), MIN_TASKS + 30);
        assert_eq!(after(1, &[(9000, 1, 10)]), MIN_TASKS + MAX_EXTRA_TASKS);
    }

    #[test]
    fn only_a_task_that_was_sent_during_a_measurement_ends_it() {
        assert_eq!(after(4, &[(170, 1, 10), (180, 10, 20)]), MIN_TASKS + 3000);
        assert_eq!(after(4, &[(170, 1, 10), (260, 11, 20)]), MIN_TASKS + 1000);
        assert_eq!(after(4, &[(40, 1, 10), (5000, 11, 20)]), MIN_TASKS, "a slow peer is not a distant one");
    }
}
