//! Whether a late confirmation is the fault of the synchronous replica, or of the active cluster's own network.
//!
//! A cluster that is cut off sees its replica as late too. If it proposed to go on alone, the proposal would commit when the link returns.
//! A region that flaps is often lost soon afterwards, and then no cluster could take over. So only time in which a majority has
//! answered the cluster counts against the replica.

use std::time::Duration;

use crate::timing::{LINK_TIMEOUT, MonotonicTime};

/// The grants with which a majority of the voters has last answered a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Answered {
    /// When the cluster asked for them.
    pub(crate) asked_at: MonotonicTime,
    /// When they had arrived.
    pub(crate) heard_at: MonotonicTime,
}

/// A cluster's present, unbroken contact with a majority.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Contact {
    since: MonotonicTime,
    last: Answered,
}

impl Contact {
    /// The contact at `now`, after the one `before`.
    pub(crate) fn at(now: MonotonicTime, before: Option<Self>, answered: Option<Answered>) -> Option<Self> {
        let last = answered.filter(|it| now.since(it.heard_at) <= LINK_TIMEOUT)?;
        // A process that was suspended has seen no moment without contact, and has had a break nevertheless.
        let unbroken = before.filter(|before| last.heard_at.since(before.last.heard_at) <= LINK_TIMEOUT);
        Some(Self { since: unbroken.map_or(last.heard_at, |before| before.since), last })
    }
}

/// Whose fault a wait is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Blame {
    /// The replica has had its whole timeout, and the cluster's own network has worked until afterwards.
    Replica,
    /// The cluster has not heard a majority throughout the timeout.
    OwnNetwork,
    /// Nobody has answered since the wait ran out.
    Unknown,
}

/// Judges a wait for the replica that has exceeded `timeout` since `late_since`.
pub(crate) fn blame(
    now: MonotonicTime,
    late_since: MonotonicTime,
    timeout: Duration,
    contact: Option<Contact>,
) -> Blame {
    match contact {
        Some(contact) if timeout <= now.since(contact.since) && late_since <= contact.last.asked_at => Blame::Replica,
        Some(contact) if timeout <= now.since(contact.since) => Blame::Unknown,
        Some(_) | None => Blame::OwnNetwork,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Grants arrive in these tenths of a second, each a tenth after its request. The wait has been late since `late_since`.
    fn judge(grants: impl IntoIterator<Item = u64>, late_since: u64, now: u64) -> Blame {
        let (time, grants) = (|tenths| MonotonicTime(Duration::from_millis(100 * tenths)), Vec::from_iter(grants));
        let (mut contact, mut answered) = (None, None);
        for tick in 1..=now {
            if grants.contains(&tick) {
                answered = Some(Answered { asked_at: time(tick - 1), heard_at: time(tick) });
            }
            contact = Contact::at(time(tick), contact, answered);
        }
        blame(time(now), time(late_since), Duration::from_secs(2), contact)
    }

    #[test]
    fn only_time_in_which_a_majority_has_answered_counts_against_the_replica() {
        let steady = |tenths: std::ops::RangeInclusive<u64>| tenths.step_by(5);
        let flapping = || steady(5..=50).chain(steady(75..=200));
        assert_eq!(judge(steady(5..=200), 70, 75), Blame::Replica);
        assert_eq!(judge(steady(5..=70), 71, 72), Blame::Unknown, "the cluster may just have been cut off");
        assert_eq!(judge(flapping(), 70, 72), Blame::OwnNetwork, "it is cut off");
        assert_eq!(judge(flapping(), 70, 94), Blame::OwnNetwork, "the replica gets its timeout again");
        assert_eq!(judge(flapping(), 70, 95), Blame::Replica);
        assert_eq!(judge([], 70, 200), Blame::OwnNetwork);
    }
}
