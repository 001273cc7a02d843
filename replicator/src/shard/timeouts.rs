//! When each timer of the shard is due, and what it does.

use super::{
    Shard,
    timers::{RETRY_DELAY, Timer},
};
use crate::time::Timestamp;

impl Shard {
    /// When [`Shard::handle_timeout`] must be called next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        if !self.storage.is_owned() {
            return self.deadline(Timer::Acquire);
        }
        // The shard checks these once its queues are loaded.
        let can_wait =
            |timer: &Timer| !self.storage.queues_loaded() && matches!(timer, Timer::Quarantine | Timer::Tombstones);
        Timer::ALL.iter().filter(|timer| !can_wait(timer)).filter_map(|timer| self.deadline(*timer)).min()
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self, now: Timestamp) {
        self.confirmations.set_time(now);
        for &timer in Timer::ALL {
            if self.deadline(timer).is_some_and(|due| due <= now) {
                self.fire(now, timer);
            }
            if timer == Timer::Acquire && !self.storage.is_owned() {
                return;
            }
        }
        self.advance_queues(now);
    }

    /// A component's deadline is derived from its state, so the two cannot disagree.
    fn deadline(&self, timer: Timer) -> Option<Timestamp> {
        match timer {
            Timer::Tasks => self.queues.next_due().filter(|_| self.storage.queues_loaded() && self.has_capacity()),
            Timer::Failover => [self.gates.next_due(), self.handovers.next_due(), self.confirmations.next_due()]
                .into_iter()
                .flatten()
                .min(),
            Timer::Quarantine => self.quarantine.next_due(),
            Timer::Outbound => self.outbound.next_due().into_iter().chain(self.archiving.next_due()).min(),
            Timer::Tombstones => self.tombstones.next_due(),
            Timer::WorkflowRetry => self.workflows.next_due(),
            // An acknowledgement reports what is quarantined, and the peer relies on that to confirm writes.
            Timer::Ack => {
                self.timers.get(timer).filter(|_| self.storage.queues_loaded() && self.quarantine.is_counted())
            }
            Timer::Frontier | Timer::Barriers | Timer::LostTargets | Timer::EarlierWrites => {
                self.timers.get(timer).filter(|_| self.storage.queues_loaded())
            }
            Timer::Acquire
            | Timer::QueueRead
            | Timer::Reapply
            | Timer::Recovery
            | Timer::ResyncRetry
            | Timer::UnknownNamespaces
            | Timer::KeepAlive
            | Timer::Send
            | Timer::OwnershipProof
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
            Timer::QueueRead => self.advance_queues(now),
            Timer::Failover => {
                self.open_expired_gates(now);
                self.expire_pauses(now);
                self.expire_held_replies(now);
            }
            Timer::Quarantine => self.retry_due_quarantined(now),
            Timer::Outbound => self.retry_outbound(now),
            Timer::Tombstones => self.expire_tombstones(now),
            Timer::Reapply => self.retry_reapplications(now),
            Timer::WorkflowRetry => self.retry_workflows(now),
            Timer::Recovery => self.finish_recoveries(now),
            Timer::ResyncRetry => self.retry_unreadable_runs(now),
            Timer::UnknownNamespaces => self.expire_unknown_namespaces(now),
            Timer::KeepAlive => self.keep_streams_alive(now),
            Timer::Ack => self.receiver.send_acks(
                now,
                &|id| self.recoveries.is_recovering(id),
                &self.quarantine,
                &self.meta,
                &mut self.storage,
                &mut self.timers,
            ),
            Timer::Send => self.schedule_send(now),
            Timer::Frontier => self.sender.announce_frontier(&self.meta, &mut self.storage),
            Timer::Barriers => self.advance_barriers(now),
            Timer::EarlierWrites => self.check_earlier_writes(now),
            Timer::LostTargets => self.recheck_callers(now),
            Timer::OwnershipProof if self.awaits_ownership_proof() => self.prove_ownership(now),
            Timer::OwnershipProof => {}
            Timer::StoreAcks => self.timers.set_no_later_than(Timer::Record, now),
            Timer::Record => {
                self.write_record(now);
                // Only one record write is in flight at a time, so this one may have to wait.
                self.timers.replace(timer, self.timers.get(timer).map(|due| due.max(now + RETRY_DELAY)));
            }
        }
    }
}
