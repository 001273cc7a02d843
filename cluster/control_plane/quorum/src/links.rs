//! Which links between members work, and who relays the packets of a broken one.
//!
//! Raft alone does not survive every partial partition: a cluster that cannot reach the leader keeps its lease through
//! a third member, but can propose nothing. So a packet for a broken link is also sent through a third member.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    peer::MemberId,
    reports::Reports,
    timing::{LINK_TIMEOUT, MonotonicTime},
};

/// When a packet of each member last arrived directly.
#[derive(Debug, Default)]
pub(crate) struct Links(BTreeMap<MemberId, MonotonicTime>);

impl Links {
    pub(crate) fn record(&mut self, from: MemberId, now: MonotonicTime) {
        self.0.retain(|_, at| now.since(*at) <= LINK_TIMEOUT);
        self.0.insert(from, now);
    }

    /// The members whose links to this one work.
    pub(crate) fn heard(&self, now: MonotonicTime) -> BTreeSet<MemberId> {
        self.0.iter().filter(|(_, at)| now.since(**at) <= LINK_TIMEOUT).map(|(id, _)| *id).collect()
    }

    /// The member that should relay a packet from this one, if the direct link is in doubt.
    pub(crate) fn relay(&self, me: MemberId, to: MemberId, reports: &Reports, now: MonotonicTime) -> Option<MemberId> {
        let heard_by = |id| reports.fresh(id, now).map(|report| &report.heard).filter(|heard| !heard.is_empty());
        let may_reach = |from| heard_by(to).is_none_or(|heard| heard.contains(&from));
        let heard = self.heard(now);
        if heard.contains(&to) && may_reach(me) {
            return None;
        }
        let hears_both = |via| heard_by(via).is_some_and(|heard| heard.contains(&me) && heard.contains(&to));
        heard.into_iter().find(|via| hears_both(*via) && may_reach(*via))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::Report;

    /// The relay from member 1 to member 2, if these links of three members are broken.
    fn relay(broken: &[(u64, u64)]) -> Option<u64> {
        let (mut links, mut reports, now) = (Links::default(), Reports::default(), MonotonicTime::default());
        let heard_by = |to| (1..=3).filter(move |from| *from != to && !broken.contains(&(*from, to))).map(MemberId);
        for from in heard_by(1) {
            links.record(from, now);
            reports.record(from, now, Report { heard: heard_by(from.0).collect(), ..Report::default() });
        }
        links.relay(MemberId(1), MemberId(2), &reports, now).map(|id| id.0)
    }

    #[test]
    fn a_third_member_relays_only_for_a_broken_link() {
        assert_eq!(relay(&[]), None);
        assert_eq!(relay(&[(1, 2)]), Some(3));
        assert_eq!(relay(&[(1, 2), (2, 1)]), Some(3));
        assert_eq!(relay(&[(2, 1), (2, 3)]), None, "nobody hears it");
    }
}
