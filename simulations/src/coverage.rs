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
    "fault: clock drifts",
    "fault: clock jumps",
    "fault: cluster crashes",
    "fault: cluster pauses",
    "fault: cluster in trouble",
    "fault: clusters disconnected",
    "fault: host taken for dead",
    "fault: matching forgets",
    "fault: link clogs",
    "fault: link cut",
    "fault: link cut at a switch",
    "fault: link slow",
    "fault: quorum's link clogs",
    "fault: quorum's link cut",
    "fault: quorum's member crashes",
    "fault: quorum's member restored from a backup",
    "fault: quorum's member sleeps",
    "fault: quorum's member loses its store",
    "fault: shard moves",
    "fault: store brought back from a backup",
    "fault: store full",
    "fault: store stalls",
    "fault: streams break",
    "fault: unsynced writes lost",
    "path: Temporal asks to verify a state",
    "path: Temporal backfills a branch",
    "path: Temporal sends a state",
    "path: Temporal sends in two lanes",
    "path: quorum moves a group",
    "path: run copied from Temporal",
    "path: runs imported",
    "path: activity attempt lost",
    "path: activity cancelled",
    "path: activity goes on after a heartbeat",
    "path: queried",
    "path: started eagerly",
    "path: update rejected",
    "path: activity retried",
    "path: activity taken eagerly",
    "path: activity timed out",
    "path: backlog read",
    "path: bank asked again",
    "path: branch forked",
    "path: cancelled",
    "path: closed run opened by its other branch",
    "path: cluster came late",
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
    "path: failover, heard",
    "path: frame lost",
    "path: handover, kept",
    "path: handover, moved",
    "path: handover, overtaken",
    "path: handover, taken back",
    "path: input put into the winner",
    "path: money moved",
    "path: namespace edited",
    "path: namespace fetched from a peer",
    "path: offer repeated",
    "path: other branch became current",
    "path: other branch of a zombie became current",
    "path: peer history fetched",
    "path: peer told anew",
    "path: quorum asked to hand over",
    "path: quorum moved a namespace",
    "path: quorum refused a wish",
    "path: quorum serves after a death",
    "path: quorum took a member back",
    "path: read failed",
    "path: request repeated",
    "path: run became a zombie",
    "path: run created as current",
    "path: run created as zombie",
    "path: run ended because it lost",
    "path: run deleted",
    "path: run removed that another cluster may have open",
    "path: run reset",
    "path: run with three branches",
    "path: signal passed on",
    "path: start refused",
    "path: stream reconnected",
    "path: terminated",
    "path: wire without our newest fields",
    "path: workflow calls another namespace",
    "path: workflow calls another one",
    "path: Nexus operation started",
    "path: Nexus operation asked to stop",
    "path: Nexus operation started without a workflow",
    "path: callback sent",
    "path: run archived",
    "path: run pinned by an operator",
    "path: worker has another branch in its cache",
    "path: workflow task timed out",
    "path: zombie closed",
    "path: zombie revived",
    "path: zombie updated",
    "path: write confirmed by another cluster",
    "path: quorum pairs clusters",
    "path: quorum moved a paired namespace",
];
