//! Decides whether this process's clock may hide and erase runs.
//!
//! Retention is the one use of the clock that cannot be undone. It waits while the clock has jumped ahead of the monotonic clock, or
//! is ahead of a member that answers. The first reading of a cluster with peers counts as a jump. A member that does not answer has
//! no say, so an outage holds retention up for no longer than the probation.
//!
//! A clock that is behind makes stamps from which retention counts. So each disagreement is recorded as a [`Skew`], for all
//! clusters, before the clock is trusted again.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use documents::{
    clock_skews,
    document::{Document, Replicated as _},
};
use futures_util::future::BoxFuture;
use health::{HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT};
use proto::meridian::documents::v1::ClockSkews;
use replicator::{
    clock_trust::{CLOCK_TOLERANCE, ClockTrust, Skew},
    time::Timestamp,
};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::lags::Lags;

/// Why the clock is distrusted, if it is. Clones share it.
#[derive(Clone, Default)]
pub struct ClockDoubt(Arc<Mutex<Option<String>>>);

impl ClockDoubt {
    /// The reason, as a clause.
    #[must_use]
    pub fn get(&self) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Tells the shards how far the clocks are trusted, for as long as the process runs.
    pub fn follow(self, here: Lags, record: Document<ClockSkews>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // A process may start with a wrong clock, which only the members can tell.
            let started = Instant::now();
            while started.elapsed() < 2 * HEARTBEAT_TIMEOUT && here.has_unheard_peer() {
                sleep(Duration::from_millis(100)).await;
            }
            let (mut clock, mut unrecorded, mut changes) = (Clock::default(), Vec::new(), record.subscribe());
            loop {
                let (now, at, members) = ((here.now)(), Instant::now(), here.times_of_members());
                unrecorded.extend(clock.skews(now, at, &members));
                let doubt = clock.observe(now, at, &members);
                if doubt.is_some() {
                    // The store may be slow.
                    let known = ClockTrust::clone(&here.shards.local.clock_trust());
                    here.shards.local.set_clock_trust(now, ClockTrust { limit: ClockTrust::NONE.limit, ..known });
                }
                store(&record, &mut unrecorded).await;
                let is_on_probation = here.has_meridian_peer() && clock.is_unconfirmed(at);
                let is_trusted = doubt.is_none() && !is_on_probation && unrecorded.is_empty();
                if is_trusted && here.shards.local.clock_trust().doubts(now) {
                    // A member may have seen a skew that this process has missed.
                    record.synchronize().await;
                }
                // The shards compare each reading with the limit, so they notice a jump before this task does.
                let limit = if is_trusted { now + CLOCK_TOLERANCE } else { ClockTrust::NONE.limit };
                let skews = clock_skews::skews(&changes.borrow_and_update());
                here.shards.local.set_clock_trust(now, ClockTrust { limit, skews, detection: Some(2 * INTERVAL) });
                self.set(doubt);
                _ = timeout(if is_trusted { INTERVAL } else { HEARTBEAT_INTERVAL }, changes.changed()).await;
            }
        })
    }

    fn set(&self, doubt: Option<String>) {
        let before = std::mem::replace(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner), doubt.clone());
        match (before, doubt) {
            (None, Some(reason)) => warn!(reason, "the clock is distrusted: no run is hidden or erased"),
            (Some(_), None) => info!("the clock is trusted again"),
            _ => {}
        }
    }
}

/// Records skews, and leaves those that the store has not taken.
async fn store(record: &Document<ClockSkews>, unrecorded: &mut Vec<Skew>) {
    let mut all = ClockSkews::clone(&record.get());
    // Of the sightings of one skew, this keeps one a minute.
    unrecorded.retain(|seen| {
        let Some(entry) = clock_skews::entry_for(&all, *seen) else { return false };
        all.merge_copy(ClockSkews { skews: vec![entry] });
        true
    });
    if !unrecorded.is_empty() && matches!(timeout(INTERVAL, record.merge(all)).await, Ok(Ok(()))) {
        unrecorded.clear();
    }
}

impl Lags {
    fn has_meridian_peer(&self) -> bool {
        self.metadata.clusters().view().peers.values().any(|peer| peer.temporal.is_none())
    }

    fn has_unheard_peer(&self) -> bool {
        let view = self.metadata.clusters().view();
        view.peers
            .values()
            .map(|peer| self.heartbeats.contact(peer))
            .any(|it| it.last_answer.is_none() && !it.has_failed)
    }

    /// The time by the clock of each member that answers. Temporal does not tell its time.
    fn times_of_members(&self) -> Vec<(String, Timestamp)> {
        let view = self.metadata.clusters().view();
        let times = view.peers.values().filter_map(|peer| {
            let contact = Some(self.heartbeats.contact(peer)).filter(health::Contact::is_answering)?;
            Some((peer.name.to_string(), Timestamp::from(contact.heartbeat?.time?) + contact.last_answer?))
        });
        times.collect()
    }
}

/// What is known of the clock's past.
#[derive(Default)]
struct Clock {
    /// The last reading that was trusted.
    trusted: Option<(Timestamp, Instant)>,
    /// The last reading.
    last: Option<(Timestamp, Instant)>,
    /// When the first reading was taken.
    started: Option<Instant>,
    /// Whether a member has agreed with any reading.
    is_confirmed: bool,
}

impl Clock {
    /// The skews that the reading `now` shows: against each member's clock, and against this clock before a jump ahead.
    fn skews(&mut self, now: Timestamp, at: Instant, members: &[(String, Timestamp)]) -> Vec<Skew> {
        let expected = self.last.replace((now, at)).map(|(then, since)| then + (at - since));
        let others = members.iter().map(|(_, theirs)| *theirs).chain(expected.filter(|expected| *expected < now));
        let skews = others.map(|other| Skew { until: now.min(other), by: now.max(other).since(now.min(other)) });
        skews.filter(|skew| CLOCK_TOLERANCE < skew.by).collect()
    }

    /// Why the reading `now` is distrusted, if it is.
    fn observe(&mut self, now: Timestamp, at: Instant, members: &[(String, Timestamp)]) -> Option<String> {
        self.started.get_or_insert(at);
        let minutes = |lead: Duration| lead.as_secs() / 60;
        if let Some((member, theirs)) = members.iter().find(|(_, theirs)| CLOCK_TOLERANCE < now.since(*theirs)) {
            return Some(format!("is {} minutes ahead of that of cluster {member}", minutes(now.since(*theirs))));
        }
        // A jump may be a correction. A member that agrees shows that; without one, an operator gets time to notice.
        if let Some((then, since)) = self.trusted.filter(|(_, since)| members.is_empty() && at - *since < PROBATION)
            && CLOCK_TOLERANCE < now.since(then + (at - since))
        {
            return Some(format!("has jumped {} minutes ahead", minutes(now.since(then + (at - since)))));
        }
        self.trusted = Some((now, at));
        self.is_confirmed |= !members.is_empty();
        None
    }

    /// Whether the clock may have been ahead from the start. That is no finding: a start during a peer's outage is normal.
    fn is_unconfirmed(&self, at: Instant) -> bool {
        !self.is_confirmed && self.started.is_none_or(|started| at - started < PROBATION)
    }
}

/// How long a jump, or a first reading, that no member confirms is distrusted.
const PROBATION: Duration = Duration::from_secs(3600);
const INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    /// Readings as minutes: of the monotonic clock, of the wall clock, and of a member's clock.
    #[track_caller]
    fn check(readings: &[(u64, u64, Option<u64>)], expected: Option<&str>) {
        let (start, mut clock) = (Instant::now(), Clock::default());
        let minutes = |count: u64| Duration::from_secs(60 * count);
        let doubts = readings.iter().map(|(elapsed, own, member)| {
            let members = Vec::from_iter(member.map(|time| ("b".to_owned(), Timestamp::ZERO + minutes(time))));
            clock.observe(Timestamp::ZERO + minutes(*own), start + minutes(*elapsed), &members)
        });
        assert_eq!(Vec::from_iter(doubts).pop().flatten().as_deref(), expected);
    }

    #[test]
    fn a_jump_is_distrusted_until_it_is_undone_confirmed_or_old() {
        let (first, jump) = ((0, 0, None), (1, 101, None));
        check(&[first, jump], Some("has jumped 100 minutes ahead"));
        check(&[first, jump, (59, 159, None)], Some("has jumped 100 minutes ahead"));
        check(&[first, jump, (2, 2, None)], None);
        check(&[first, jump, (2, 102, Some(102))], None);
        check(&[first, jump, (60, 160, None)], None);
    }

    #[test]
    fn a_first_reading_is_unconfirmed_until_a_member_agrees_or_it_is_old() {
        let minutes = |count: u64| Duration::from_secs(60 * count);
        for (elapsed, member, expected) in
            [(59, None, true), (60, None, false), (1, Some(101), false), (1, Some(1), true)]
        {
            let (start, mut clock) = (Instant::now(), Clock::default());
            assert_eq!(clock.observe(Timestamp::ZERO + minutes(100), start, &[]), None, "it is no finding");
            let members = Vec::from_iter(member.map(|time| ("b".to_owned(), Timestamp::ZERO + minutes(time))));
            let at = start + minutes(elapsed);
            clock.observe(Timestamp::ZERO + minutes(100 + elapsed), at, &members);
            assert_eq!(clock.is_unconfirmed(at), expected, "after {elapsed} minutes, with {member:?}");
        }
    }

    #[test]
    fn a_skew_is_seen_from_both_sides_and_in_a_jump_ahead() {
        let time = |minutes: u64| Timestamp::ZERO + Duration::from_secs(60 * minutes);
        let (start, mut clock) = (Instant::now(), Clock::default());
        for (own, member, expected, why) in [
            (100, Some(104), None, "the clocks agree"),
            (100, Some(160), Some((100, 160)), "this clock is behind"),
            (100, Some(40), Some((40, 100)), "the member's is"),
            (200, None, Some((100, 200)), "this clock has jumped ahead"),
            (200, None, None, "a jump is seen once"),
            (100, None, None, "this clock has jumped back"),
        ] {
            let members = Vec::from_iter(member.map(|it| ("b".to_owned(), time(it))));
            let expected =
                expected.map(|(behind, ahead)| Skew { until: time(behind), by: time(ahead).since(time(behind)) });
            assert_eq!(clock.skews(time(own), start, &members), Vec::from_iter(expected), "{why}");
        }
    }

    #[test]
    fn only_a_clock_that_is_ahead_of_a_member_is_distrusted() {
        check(&[(0, 100, Some(0))], Some("is 100 minutes ahead of that of cluster b"));
        check(&[(0, 100, Some(0)), (90, 190, Some(90))], Some("is 100 minutes ahead of that of cluster b"));
        check(&[(0, 0, Some(100))], None);
        check(&[(0, 4, Some(0))], None);
    }
}
