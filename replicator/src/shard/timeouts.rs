//! When each timer of the shard is due, and what it does.

use super::{
    Shard,
    timers::{RETRY, Timer},
};
use crate::time::Timestamp;

impl Shard {
    /// When [`Shard::handle_timeout`] must be called next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        if !self.storage.is_owned() {
            return self.due(Timer::Acquire);
        }
        // The shard checks these once its queues are loaded.
        let can_wait = |timer: &Timer| !self.queues_read && matches!(timer, Timer::Quarantine | Timer::Tombstones);
        Timer::ALL.iter().filter(|timer| !can_wait(timer)).filter_map(|timer| self.due(*timer)).min()
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self, now: Timestamp) {
        self.failover.note_time(now);
        for &timer in Timer::ALL {
            if self.due(timer).is_some_and(|due| due <= now) {
                self.fire(now, timer);
            }
            if timer == Timer::Acquire && !self.storage.is_owned() {
                return;
            }
        }
    }

    /// A component's deadline is derived from its state, so the two cannot disagree.
    fn due(&self, timer: Timer) -> Option<Timestamp> {
        match timer {
            Timer::Tasks => self.queues.next_due(),
            Timer::Failover => self.failover.next_due(),
            Timer::Quarantine => self.quarantine.next_due(),
            Timer::Outbound => self.outbound.next_due(),
            Timer::Tombstones => self.tombstones.next_due(),
            Timer::WorkflowRetry => self.workflows.next_due(),
            // An acknowledgement reports what is quarantined, and the peer relies on that to confirm writes.
            Timer::Ack => self.timers.get(timer).filter(|_| self.queues_read),
            Timer::Acquire
            | Timer::Reapply
            | Timer::Recovery
            | Timer::ResyncRetry
            | Timer::UnknownNamespaces
            | Timer::Send
            | Timer::OwnershipCheck
            | Timer::StoreAcks
            | Timer::Record => self.timers.get(timer),
        }
    }

    fn fire(&mut self, now: Timestamp, timer: Timer) {
        // This timer doubles as the record's dirty flag, and stays set until a write includes the record.
        if timer != Timer::Record {
            self.timers.clear(timer);
        }
        match timer {
            Timer::Acquire => self.acquire(),
            Timer::Tasks => self.fire_timers(now),
            Timer::Failover => {
                self.open_overdue_gates(now);
                self.end_overdue_pauses(now);
                self.end_overdue_confirmations(now);
            }
            Timer::Quarantine => self.retry_due(now),
            Timer::Outbound => self.retry_outbound(now),
            Timer::Tombstones => self.remove_tombstones(now),
            Timer::Reapply => self.reapply_all(now),
            Timer::WorkflowRetry => self.retry_workflows(now),
            Timer::Recovery => self.end_recoveries(now),
            Timer::ResyncRetry => self.read_unread(now),
            Timer::UnknownNamespaces => self.drop_all_unknown(now),
            Timer::Ack => self.acknowledge(now),
            Timer::Send => self.pump_soon(now),
            Timer::OwnershipCheck => {
                self.note_proof(now);
                self.timers.set_if_unset(Timer::Record, now);
            }
            Timer::StoreAcks => self.timers.set_if_unset(Timer::Record, now),
            Timer::Record => {
                self.write_record(now);
                // Only one record write is in flight at a time, so this one may have to wait.
                self.timers.replace(timer, self.timers.get(timer).map(|due| due.max(now + RETRY)));
            }
        }
    }
}
