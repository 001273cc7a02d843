//! Evaluates whether a namespace should fail over, and to which cluster. The leader does this continuously.

use std::time::Duration;

use replicator_types::{ids::NamespaceId, time::Timestamp, version::ClusterName};

use crate::{
    decisions::{Decisions, Governed},
    policy::Mode,
    reports::{ClusterFault, Reports},
    timing::MonotonicTime,
};

/// The finding that a namespace should fail over.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Finding {
    /// The namespace's id.
    pub namespace: NamespaceId,
    /// The namespace's name.
    pub name: String,
    /// Why the namespace should leave its active cluster.
    pub reason: String,
    /// The target cluster, or why there is none.
    pub to: Result<ClusterName, String>,
    /// Whether this is a failback, for which the active cluster can do a graceful handover.
    pub is_failback: bool,
}

/// The inputs of one evaluation.
pub(crate) struct Evaluator<'a> {
    pub(crate) decisions: &'a Decisions,
    pub(crate) reports: &'a Reports,
    pub(crate) voters: &'a [u64],
    pub(crate) now: MonotonicTime,
    pub(crate) wall: Timestamp,
    /// When this member became leader. It may have missed reports before that.
    pub(crate) leader_since: MonotonicTime,
}

impl Evaluator<'_> {
    /// All findings.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        if self.decisions.is_paused {
            return Vec::new();
        }
        let judged = self.decisions.namespaces.iter().filter(|(_, governed)| !governed.is_paused);
        judged.filter_map(|(id, governed)| self.evaluate(*id, governed)).collect()
    }

    fn evaluate(&self, namespace: NamespaceId, governed: &Governed) -> Option<Finding> {
        let active_cluster = &governed.active_cluster;
        let found = |reason: String, to, is_failback| {
            Some(Finding { namespace, name: governed.name.clone(), reason, to, is_failback })
        };
        let stay = self.wall.since(governed.since);
        if let Some((fault, is_down)) = self.fault(active_cluster, governed.policy.fault_timeout(), stay) {
            let to = match is_down || governed.policy.minimum_stay <= stay {
                true => self.successor(namespace, governed),
                false => Err(format!("it became active in cluster {active_cluster} only {} s ago", stay.as_secs())),
            };
            return found(fault, to, false);
        }
        let policy = &governed.policy;
        let first = policy.order.first().filter(|first| policy.fails_back && *first != active_cluster)?;
        let is_time = policy.minimum_stay <= stay && self.replica_problem(namespace, governed, first).is_none();
        is_time.then(|| found(format!("cluster {first} is well again"), Ok(first.clone()), true)).flatten()
    }

    /// A cluster's fault, once it has lasted for `timeout`, and whether the cluster is down.
    fn fault(&self, cluster: &ClusterName, timeout: Duration, stay: Duration) -> Option<(String, bool)> {
        let peer = self.decisions.cluster(cluster)?;
        let (report, ago) = match self.reports.latest(peer.id, self.now) {
            Some((report, ago)) => (Some(report), ago),
            None => (None, self.now.since(self.leader_since.max(self.reports.known_since(peer.id)))),
        };
        if timeout <= ago && self.reports.is_lease_expired(cluster, self.voters, self.now) {
            return Some((format!("cluster {cluster} has not answered for {} s", ago.as_secs()), true));
        }
        let ClusterFault { text, lasted, is_down } = report?.fault.as_ref()?;
        // A cluster that has just accepted the namespace has completed a write to do so. Its report may be older than
        // that.
        (timeout <= *lasted + ago).then(|| (format!("cluster {cluster}: {text}"), *is_down && timeout <= stay))
    }

    fn successor(&self, namespace: NamespaceId, governed: &Governed) -> Result<ClusterName, String> {
        let mut obstacles = Vec::new();
        for cluster in governed.policy.order.iter().filter(|cluster| **cluster != governed.active_cluster) {
            match self.obstacle(namespace, governed, cluster) {
                None => return Ok(cluster.clone()),
                Some(obstacle) => obstacles.push(format!("{cluster}: {obstacle}")),
            }
        }
        Err(obstacles.join("; "))
    }

    /// Why a cluster cannot become active at all. A cluster that does not know that the quorum governs the namespace
    /// would serve it without a lease.
    pub(crate) fn ineligibility(&self, governed: &Governed, cluster: &ClusterName) -> Option<String> {
        let Some(peer) = self.decisions.cluster(cluster) else { return Some("it has no member in the quorum".into()) };
        let Some(report) = self.reports.fresh(peer.id, self.now) else { return Some("it does not respond".into()) };
        (report.applied < governed.governed_from).then(|| "it does not know the policy yet".into())
    }

    /// What prevents a cluster from taking over a namespace.
    fn obstacle(&self, namespace: NamespaceId, governed: &Governed, cluster: &ClusterName) -> Option<String> {
        if !governed.is_safe_in(cluster) {
            return Some("it may lack acknowledged writes".into());
        }
        self.replica_problem(namespace, governed, cluster)
    }

    /// What prevents a cluster from being a reliable replica.
    pub(crate) fn replica_problem(
        &self,
        namespace: NamespaceId,
        governed: &Governed,
        cluster: &ClusterName,
    ) -> Option<String> {
        if let Some(ineligibility) = self.ineligibility(governed, cluster) {
            return Some(ineligibility);
        }
        let report = self.reports.fresh(self.decisions.cluster(cluster)?.id, self.now)?;
        if let Some(fault) = &report.fault {
            return Some(fault.text.clone());
        }
        match report.statuses.get(&namespace) {
            None => Some("it does not know the namespace".into()),
            Some(status) => status.obstacle.clone(),
        }
    }
}

impl Finding {
    /// Formats the finding as a sentence.
    #[must_use]
    pub fn sentence(&self, mode: Mode) -> String {
        let Self { name, reason, to, .. } = self;
        match (to, mode) {
            (Ok(to), Mode::Automatic) => format!("namespace {name} is failing over to {to}: {reason}"),
            (Ok(to), _) => format!("namespace {name} should fail over to {to}: {reason}"),
            (Err(obstacles), _) => format!("namespace {name} cannot fail over: {reason}. {obstacles}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use replicator_types::ids::ClusterId;

    use super::*;
    use crate::{
        decisions::{MemberId, Peer, Versions},
        reports::Report,
    };

    #[test]
    fn a_new_member_is_silent_only_since_it_joined() {
        let at = |seconds| MonotonicTime(Duration::from_secs(seconds));
        let versions = Some(Versions { initial: ClusterId(1), increment: 10 });
        let new = Peer { id: MemberId(9), name: "a".into(), address: String::new(), versions, joined: 7 };
        let decisions = Decisions { members: [(new.id, new)].into(), ..Decisions::default() };
        let fault_at = |now| {
            let mut reports = Reports::default();
            reports.set_members(&decisions.members, at(20));
            reports.record(MemberId(1), now, Report::default());
            let wall = Timestamp::ZERO;
            let evaluator =
                Evaluator { decisions: &decisions, reports: &reports, voters: &[1], now, wall, leader_since: at(0) };
            evaluator.fault(&"a".into(), Duration::from_secs(5), Duration::ZERO).map(|(text, _)| text)
        };
        assert_eq!(fault_at(at(21)), None);
        assert_eq!(fault_at(at(25)).unwrap(), "cluster a has not answered for 5 s");
    }
}
