//! Evaluates whether a namespace should fail over, and to which cluster. The leader does this continuously.
//!
//! Of a group, only the first member is judged by its policy, and its target must suit all, unless its cluster is down and
//! none does. Each other member follows once the one before it has arrived.

use std::{collections::BTreeMap, time::Duration};

use replicator_types::{ids::NamespaceId, time::Timestamp, version::ClusterName};

use crate::{
    decisions::{Decisions, Governed, Ownership},
    policy::Mode,
    reports::{ClusterFault, NamespaceStatus, Reports},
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
    /// Whether the active cluster is healthy, and can do a graceful handover.
    pub is_graceful: bool,
}

/// A namespace that the quorum judges.
type Judged<'a> = (NamespaceId, &'a Governed);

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
        let (mut findings, mut groups) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (id, governed) in judged {
            let mut statuses = self.statuses((*id, governed)).filter(|_| governed.policy.mode == Mode::Automatic);
            match statuses.next().and_then(|status| status.group.as_ref()).filter(|_| !self.is_stuck(governed)) {
                Some(it) => groups.entry(&it.group).or_default().push((it.position, (*id, governed))),
                None => findings.extend(self.evaluate(&[(*id, governed)])),
            }
        }
        for (name, mut members) in groups {
            members.sort_by_key(|(position, (_, governed))| (*position, &governed.name));
            let members = Vec::from_iter(members.into_iter().map(|(_, member)| member));
            let first = self.evaluate(&members);
            let is_stranded = first.as_ref().is_some_and(|finding| finding.to.is_err());
            findings.extend(first.into_iter().chain(self.follow(name, &members)));
            if is_stranded {
                findings.extend(self.leave_first_behind(&members));
            }
        }
        findings
    }

    /// What clusters report of a namespace: the last report of the active cluster, then the recent ones of the others.
    fn statuses(&self, (namespace, governed): Judged<'_>) -> impl Iterator<Item = &NamespaceStatus> {
        let active =
            self.decisions.cluster(&governed.active_cluster).and_then(|peer| self.reports.latest(peer.id, self.now));
        let recent = self.decisions.members.keys().filter_map(|id| self.reports.fresh(*id, self.now));
        active
            .map(|(report, _)| report)
            .into_iter()
            .chain(recent)
            .filter_map(move |report| report.statuses.get(&namespace))
    }

    /// Whether the active cluster fell silent between a change of policy and its first lease. It cannot be fenced.
    fn is_stuck(&self, governed: &Governed) -> bool {
        let is_silent = self
            .decisions
            .cluster(&governed.active_cluster)
            .is_some_and(|it| self.reports.fresh(it.id, self.now).is_none());
        governed.policy.mode == Mode::Automatic && governed.ownership == Ownership::Unleased && is_silent
    }

    /// Evaluates the first of some namespaces that move together.
    fn evaluate(&self, members: &[Judged<'_>]) -> Option<Finding> {
        let (namespace, governed) = *members.first()?;
        let active_cluster = &governed.active_cluster;
        let found = |reason: String, to, is_graceful| {
            Some(Finding { namespace, name: governed.name.clone(), reason, to, is_graceful })
        };
        let stay = self.wall.since(governed.since);
        if let Some((fault, is_down)) = self.fault(active_cluster, governed.policy.fault_timeout(), stay) {
            let to = match is_down || governed.policy.minimum_stay <= stay {
                true if self.is_stuck(governed) => Err("It has not taken a lease yet, and may still be serving".into()),
                // The members may have different synchronous replicas. They gather again once they are served.
                true if is_down => self.successor(members).or_else(|_| self.successor(&members[..1])),
                true => self.successor(members),
                false => Err(format!("it became active in cluster {active_cluster} only {} s ago", stay.as_secs())),
            };
            return found(fault, to, false);
        }
        let policy = &governed.policy;
        let first = policy.order.first().filter(|first| policy.fails_back && *first != active_cluster)?;
        let is_time = policy.minimum_stay <= stay && members.iter().all(|it| self.unsuitability(*it, first).is_none());
        is_time.then(|| found(format!("cluster {first} is well again"), Ok(first.clone()), true)).flatten()
    }

    /// The findings about the members of a group that are not where its first member is. One moves at a time, but none stays
    /// in a cluster that is down because another is slow to move, or because the group's cluster cannot take it.
    fn follow(&self, group: &str, members: &[Judged<'_>]) -> Vec<Finding> {
        let (mut findings, (_, first)) = (Vec::new(), members[0]);
        let to = &first.active_cluster;
        for member @ (namespace, governed) in members.iter().copied().filter(|(_, it)| it.active_cluster != *to) {
            let fault = self.fault(&governed.active_cluster, first.policy.fault_timeout(), Duration::MAX);
            let obstacle = if fault.is_some() { self.obstacle(member, to) } else { self.unsuitability(member, to) };
            let (reason, to) = match (&fault, obstacle) {
                (None, _) if !findings.is_empty() => continue,
                (Some(_), Some(_)) => {
                    findings.extend(self.evaluate(&[member]));
                    continue;
                }
                (_, obstacle) => (
                    format!("its group {group} is active in cluster {to}"),
                    obstacle.map_or_else(|| Ok(to.clone()), |obstacle| Err(format!("{to}: {obstacle}"))),
                ),
            };
            findings.push(Finding { namespace, name: governed.name.clone(), reason, to, is_graceful: fault.is_none() });
            if fault.is_some() {
                break;
            }
        }
        findings
    }

    /// If a group's first member cannot leave a cluster that is down, evaluates the other members there one by one.
    fn leave_first_behind(&self, members: &[Judged<'_>]) -> Vec<Finding> {
        let cluster = &members[0].1.active_cluster;
        let is_down = |governed: &Governed| {
            let fault = self.fault(cluster, governed.policy.fault_timeout(), self.wall.since(governed.since));
            governed.active_cluster == *cluster && fault.is_some_and(|(_, is_down)| is_down)
        };
        members[1..].iter().filter(|(_, it)| is_down(it)).filter_map(|member| self.evaluate(&[*member])).collect()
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

    fn successor(&self, members: &[Judged<'_>]) -> Result<ClusterName, String> {
        let (mut obstacles, (first, governed)) = (Vec::new(), members[0]);
        for cluster in governed.policy.order.iter().filter(|cluster| **cluster != governed.active_cluster) {
            let mut moving = members.iter().filter(|(_, it)| it.active_cluster != *cluster);
            match moving.find_map(|member| Some((member, self.obstacle(*member, cluster)?))) {
                None => return Ok(cluster.clone()),
                Some(((id, _), obstacle)) if *id == first => obstacles.push(format!("{cluster}: {obstacle}")),
                Some(((_, other), obstacle)) => {
                    obstacles.push(format!("{cluster}: for {} of its group, {obstacle}", other.name))
                }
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

    /// What prevents a cluster from taking over a namespace by force.
    fn obstacle(&self, member: Judged<'_>, cluster: &ClusterName) -> Option<String> {
        if !member.1.is_safe_in(cluster) {
            return Some("it may lack acknowledged writes".into());
        }
        self.unsuitability(member, cluster)
    }

    /// Why the quorum does not move a namespace to a cluster, not even gracefully. An evacuated cluster may not know that it is.
    fn unsuitability(&self, member @ (namespace, governed): Judged<'_>, cluster: &ClusterName) -> Option<String> {
        if self.statuses(member).any(|status| status.evacuated.contains(cluster)) {
            return Some("it is evacuated".into());
        }
        if !governed.policy.order.contains(cluster) {
            return Some("it is not in the policy's order".into());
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
