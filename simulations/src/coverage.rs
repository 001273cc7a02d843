//! Counts the faults and rare paths that a run exercised.

use std::collections::BTreeMap;

use crate::exemption::Exemptions;

/// Counts by name.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Coverage {
    counts: BTreeMap<&'static str, u64>,
    /// How often each exemption was used. These counts are not in the table, and none is expected.
    pub exemptions: Exemptions,
}

impl Coverage {
    /// Counts one occurrence.
    pub fn hit(&mut self, name: &'static str) {
        *self.counts.entry(name).or_default() += 1;
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (name, count) in &other.counts {
            *self.counts.entry(name).or_default() += count;
        }
        self.exemptions.add(&other.exemptions);
    }

    /// The count for a name.
    #[must_use]
    pub fn of(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }

    /// All counts by name, including the expected ones that are zero.
    pub fn table(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        let mut all: BTreeMap<&'static str, u64> = EXPECTED.iter().map(|name| (*name, 0)).collect();
        all.extend(&self.counts);
        all.into_iter()
    }
}

/// What many runs together must exercise. A count that stays at zero is a gap in the generated worlds.
pub const EXPECTED: &[&str] = &[
    "fault: another backup chosen",
    "fault: clock drifts",
    "fault: clock jumps",
    "fault: cluster crashes",
    "fault: cluster pauses",
    "fault: cluster unhealthy",
    "fault: clusters disconnected",
    "fault: host declared dead",
    "fault: matching loses its tasks",
    "fault: link congested",
    "fault: link cut",
    "fault: link cut at a switchover",
    "fault: link slow",
    "fault: quorum's link congested",
    "fault: quorum's link cut",
    "fault: quorum's member crashes",
    "fault: quorum's member restored from a backup",
    "fault: quorum's member pauses",
    "fault: quorum's member loses its store",
    "fault: shard moves",
    "fault: store restored from a backup",
    "fault: store full",
    "fault: store stalls",
    "fault: streams break",
    "fault: unsynced writes lost",
    "path: Temporal asks to verify a state",
    "path: Temporal backfills a branch",
    "path: Temporal sends a state",
    "path: Temporal sends in two lanes",
    "path: quorum failover of a group",
    "path: run copied from Temporal",
    "path: runs imported",
    "path: activity attempt lost",
    "path: activity cancelled",
    "path: activity heartbeat recorded",
    "path: queried",
    "path: started eagerly",
    "path: update rejected",
    "path: activity retried",
    "path: activity dispatched eagerly",
    "path: activity timed out",
    "path: backlog read",
    "path: bank transaction retried",
    "path: branch forked",
    "path: cancelled",
    "path: closed run opened by its other branch",
    "path: cluster joined late",
    "path: cluster left",
    "path: commit in doubt, not written",
    "path: commit in doubt, written",
    "path: commit in doubt, written late",
    "path: commit ownership lost",
    "path: commit unavailable",
    "path: commits out of order",
    "path: continued as new",
    "path: events kept on a branch that lost",
    "path: failover, forced",
    "path: failover, forced while connected",
    "path: frame lost",
    "path: handover, abandoned",
    "path: handover, completed",
    "path: handover, superseded",
    "path: handover, taken back",
    "path: input reapplied",
    "path: bank transaction booked",
    "path: namespace edited",
    "path: namespace fetched from a peer",
    "path: task dispatched twice",
    "path: other branch became current",
    "path: other branch of a zombie became current",
    "path: peer history fetched",
    "path: request withdrawn",
    "path: restored share suspended",
    "path: replication gap announced",
    "path: quorum asked to hand over",
    "path: quorum asked to move a share",
    "path: quorum failover",
    "path: quorum rejected a proposal",
    "path: quorum survives a lost member",
    "path: quorum re-added a member",
    "path: read failed",
    "path: request repeated",
    "path: run became a zombie",
    "path: run created as current",
    "path: run created as zombie",
    "path: losing run terminated",
    "path: run deleted",
    "path: run removed that another cluster may have open",
    "path: run reset",
    "path: run with three branches",
    "path: signal sent by an activity",
    "path: start refused",
    "path: stream reconnected",
    "path: terminated",
    "path: workflow calls another namespace",
    "path: workflow calls another one",
    "path: Nexus operation started",
    "path: Nexus operation cancel requested",
    "path: standalone Nexus operation started",
    "path: callback sent",
    "path: run archived",
    "path: run pinned by an operator",
    "path: worker has another branch in its cache",
    "path: workflow task timed out",
    "path: zombie closed",
    "path: zombie revived",
    "path: zombie updated",
    "path: write confirmed by another cluster",
    "path: quorum sets a sync replica",
    "path: quorum failover with sync replica",
];
