//! Evaluates whether a namespace should fail over, and to which cluster. The leader does this continuously.
//!
//! Of a group, only the first member is judged by its policy, and its target must suit all, unless its cluster is down and
//! none does. Each other member follows once the one before it has arrived.

use std::{collections::BTreeMap, time::Duration};

use replicator_types::{ids::NamespaceId, version::ClusterName};

use crate::{
    decisions::{Decisions, Governed, Ownership},
    observed::Observed,
    policy::Mode,
    reports::{ClusterFault, NamespaceStatus, Report, Reports},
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
    pub(crate) observed: &'a Observed,
    /// When this member became leader, or else when it started. It may have missed reports before that.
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
        let stay = self.observed.stay(namespace, active_cluster, self.now);
        if let Some((fault, is_down)) = self.active_fault((namespace, governed)) {
            let to = match is_down || governed.policy.minimum_stay <= stay {
                true if governed.policy.mode == Mode::Automatic && self.voters.len() < 3 => {
                    Err("Automatic failover takes effect once the quorum has three voters".into())
                }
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
            let fault = self
                .restore_fault(governed)
                .or_else(|| self.fault(&governed.active_cluster, first.policy.fault_timeout(), Duration::MAX));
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
        let is_down = |member: &&Judged<'_>| {
            member.1.active_cluster == *cluster && self.active_fault(**member).is_some_and(|(_, is_down)| is_down)
        };
        members[1..].iter().filter(is_down).filter_map(|member| self.evaluate(&[*member])).collect()
    }

    /// The fault of a namespace's active cluster, and whether it serves nothing.
    pub(crate) fn active_fault(&self, (namespace, governed): Judged<'_>) -> Option<(String, bool)> {
        let (cluster, timeout) = (&governed.active_cluster, governed.policy.fault_timeout());
        self.restore_fault(governed)
            .or_else(|| self.fault(cluster, timeout, self.observed.stay(namespace, cluster, self.now)))
    }

    fn restore_fault(&self, governed: &Governed) -> Option<(String, bool)> {
        let active = self.decisions.cluster(&governed.active_cluster)?;
        let has_lost_writes = self.decisions.has_lost_writes(governed, active.id);
        has_lost_writes.then(|| (format!("cluster {} was restored from a backup", active.name), true))
    }

    /// A cluster's report, if it is recent.
    pub(crate) fn report_of(&self, cluster: &ClusterName) -> Option<&Report> {
        self.reports.fresh(self.decisions.cluster(cluster)?.id, self.now)
    }

    /// What a cluster has recently reported of a namespace.
    pub(crate) fn status_in(&self, namespace: NamespaceId, cluster: &ClusterName) -> Option<&NamespaceStatus> {
        self.report_of(cluster)?.statuses.get(&namespace)
    }

    /// An upper bound on a standby's lag when the active cluster's last lease ended. Whatever that cluster wrote after
    /// its last report counts as missing.
    fn lag(&self, (namespace, governed): Judged<'_>, cluster: &ClusterName) -> Option<Duration> {
        if self.decisions.is_in_sync(governed, cluster) {
            return Some(Duration::ZERO);
        }
        let active = self.decisions.cluster(&governed.active_cluster)?;
        let (report, ago) = self.reports.latest(active.id, self.now)?;
        let status = report.statuses.get(&namespace).filter(|it| it.active_version == Some(governed.version))?;
        let unreported = self.observed.lease_end(&active.name, self.now).since(self.now - ago);
        Some(status.lags.get(cluster)?.saturating_add(unreported))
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

    /// The most advanced of the clusters that can take over. Among those that are about equal, the order decides.
    fn successor(&self, members: &[Judged<'_>]) -> Result<ClusterName, String> {
        let (mut obstacles, (first, governed)) = (Vec::new(), members[0]);
        let mut eligible = Vec::new();
        for cluster in governed.policy.order.iter().filter(|cluster| **cluster != governed.active_cluster) {
            let mut moving = members.iter().filter(|(_, it)| it.active_cluster != *cluster);
            match moving.find_map(|member| Some((member, self.obstacle(*member, cluster)?))) {
                None if self.decisions.is_in_sync(governed, cluster) => return Ok(cluster.clone()),
                None => eligible.push((self.lag(members[0], cluster).unwrap_or(Duration::MAX), cluster)),
                Some(((id, _), obstacle)) if *id == first => obstacles.push(format!("{cluster}: {obstacle}")),
                Some(((_, other), obstacle)) => {
                    obstacles.push(format!("{cluster}: for {} of its group, {obstacle}", other.name))
                }
            }
        }
        let least = eligible.iter().map(|(lag, _)| *lag).min().unwrap_or_default();
        let best = eligible.into_iter().find(|(lag, _)| *lag <= least.saturating_add(LAG_TOLERANCE));
        best.map(|(_, cluster)| cluster.clone()).ok_or_else(|| obstacles.join("; "))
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
        if !self.decisions.may_promote(member.1, cluster) {
            return Some("it may lack acknowledged writes".into());
        }
        if let Some(limit) = member.1.policy.max_lag {
            match self.lag(member, cluster) {
                None => return Some("its lag is unknown, and the policy has a maximum".into()),
                Some(lag) if limit < lag => {
                    let (lag, limit) = (lag.as_secs_f64(), limit.as_secs_f64());
                    return Some(format!("it may lag by {lag:.1} s, and the policy's maximum is {limit} s"));
                }
                Some(_) => {}
            }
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

/// Lag is sampled twice a second, so a smaller difference says nothing.
const LAG_TOLERANCE: Duration = Duration::from_secs(1);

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
    use crate::peer::{MemberId, Peer, Versions};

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
            let observed = &Observed::default();
            let evaluator = Evaluator {
                decisions: &decisions,
                reports: &reports,
                voters: &[1],
                now,
                observed,
                leader_since: at(0),
            };
            evaluator.fault(&"a".into(), Duration::from_secs(5), Duration::ZERO).map(|(text, _)| text)
        };
        assert_eq!(fault_at(at(21)), None);
        assert_eq!(fault_at(at(25)).unwrap(), "cluster a has not answered for 5 s");
    }
}
