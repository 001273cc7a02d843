//! Evaluates whether a share of a namespace should fail over, and to which cluster. The leader does this continuously.
//!
//! Of a group, only the first member is judged by its policy, and its target must suit all, unless its cluster is down and
//! none does. Each other member follows once the one before it has arrived.

use std::{collections::BTreeMap, time::Duration};

use replicator_types::{ids::NamespaceId, placement::IdSet, version::ClusterName};

use crate::{
    decisions::Decisions,
    governed::{Governed, Ownership, Share, describe},
    observed::Observed,
    policy::Mode,
    reports::{ClusterFault, NamespaceStatus, Obstacle, Report, Reports},
    timing::MonotonicTime,
};

/// The finding that a namespace should fail over.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Finding {
    /// The namespace's id.
    pub namespace: NamespaceId,
    /// The namespace's name.
    pub name: String,
    /// The workflow IDs. They are all active in one cluster.
    pub ids: IdSet,
    /// Why the namespace should leave its active cluster.
    pub reason: String,
    /// The target cluster, or why there is none.
    pub to: Result<ClusterName, String>,
    /// Whether the active cluster is healthy, and can do a graceful handover.
    pub is_graceful: bool,
}

/// A share that the quorum judges, or a part of one.
#[derive(Clone, Copy)]
pub(crate) struct Judged<'a> {
    pub(crate) namespace: NamespaceId,
    pub(crate) governed: &'a Governed,
    pub(crate) share: &'a Share,
}

impl<'a> Judged<'a> {
    /// Each share of a namespace.
    pub(crate) fn shares((id, governed): (&NamespaceId, &'a Governed)) -> impl Iterator<Item = Self> + use<'a> {
        let namespace = *id;
        governed.shares.values().map(move |share| Self { namespace, governed, share })
    }

    fn finding(self, reason: String, to: Result<ClusterName, String>, is_graceful: bool) -> Finding {
        let (name, ids) = (self.governed.name.clone(), self.share.ids.clone());
        Finding { namespace: self.namespace, name, ids, reason, to, is_graceful }
    }
}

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
        let running = self.decisions.namespaces.iter().filter(|(_, governed)| !governed.is_paused);
        let (mut findings, mut groups) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for judged in running.flat_map(Judged::shares) {
            let may_be_grouped = judged.governed.policy.mode == Mode::Automatic
                && judged.share.ids.is_all()
                && judged.share.lost.is_empty();
            let group = self.statuses(judged).next().and_then(|status| status.group.as_ref());
            match group.filter(|_| may_be_grouped && !self.is_stuck(judged)) {
                Some(it) => groups.entry(&it.group).or_default().push((it.position, judged)),
                None => findings.extend(
                    judged.share.parts().filter_map(|share| self.evaluate_share(Judged { share: &share, ..judged })),
                ),
            }
        }
        for (name, mut members) in groups {
            members.sort_by_key(|(position, it)| (*position, &it.governed.name));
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
    fn statuses(&self, Judged { namespace, share, .. }: Judged<'_>) -> impl Iterator<Item = &NamespaceStatus> {
        let active = self.decisions.cluster(&share.cluster).and_then(|peer| self.reports.latest(peer.id, self.now));
        let recent = self.decisions.members.keys().filter_map(|id| self.reports.fresh(*id, self.now));
        active
            .map(|(report, _)| report)
            .into_iter()
            .chain(recent)
            .filter_map(move |report| report.statuses.get(&namespace))
    }

    /// The clusters of the policy, best first. The named placement of a share has the first word.
    pub(crate) fn order<'a>(&self, Judged { namespace, governed, share }: Judged<'a>) -> Vec<&'a ClusterName> {
        let active = self.decisions.cluster(&share.cluster).and_then(|peer| self.reports.latest(peer.id, self.now));
        let named = active.and_then(|(report, _)| report.statuses.get(&namespace)).map_or(&[][..], |it| &it.order);
        let mut order = Vec::from_iter(&governed.policy.order);
        order.sort_by_key(|cluster| named.iter().position(|it| it == *cluster).unwrap_or(usize::MAX));
        order
    }

    /// Whether the active cluster fell silent between a change of policy and its first lease. It cannot be fenced.
    pub(crate) fn is_stuck(&self, Judged { governed, share, .. }: Judged<'_>) -> bool {
        let is_silent =
            self.decisions.cluster(&share.cluster).is_some_and(|it| self.reports.fresh(it.id, self.now).is_none());
        governed.policy.mode == Mode::Automatic && share.ownership == Ownership::Unleased && is_silent
    }

    /// If a share cannot leave as a whole, its replica may still take the IDs whose writes it has, and so may each old side.
    fn evaluate_share(&self, judged: Judged<'_>) -> Option<Finding> {
        let whole = self.evaluate(&[judged])?;
        if whole.to.is_ok() {
            return Some(whole);
        }
        let confirmed = (!judged.share.unconfirmed.is_empty()).then(|| judged.share.unconfirmed.complement());
        let parts = confirmed.iter().chain(judged.share.old_sides.values()).map(|ids| judged.share.only(ids));
        let mut findings = parts.filter_map(|share| self.evaluate(&[Judged { share: &share, ..judged }]));
        findings.find(|part| part.to.is_ok()).or(Some(whole))
    }

    /// Evaluates the first of some shares that move together.
    fn evaluate(&self, members: &[Judged<'_>]) -> Option<Finding> {
        let first @ Judged { namespace, governed, share } = *members.first()?;
        let (policy, stay) = (&governed.policy, self.observed.stay(namespace, &share.cluster, self.now));
        if let Some((fault, is_down)) = self.active_fault(first) {
            let to = match is_down || policy.minimum_stay <= stay {
                true if policy.mode == Mode::Automatic && self.voters.len() < 3 => {
                    Err("Automatic failover takes effect once the quorum has three voters".into())
                }
                true if self.is_stuck(first) => Err("It has not taken a lease yet, and may still be serving".into()),
                // The members may have different synchronous replicas. They gather again once they are served.
                true if is_down => self
                    .successor(members)
                    .or_else(|_| self.successor(&members[..1]))
                    .or_else(|obstacles| self.evacuated_replica(first).cloned().ok_or(obstacles)),
                true => self.successor(members),
                false => Err(format!("it became active in cluster {} only {} s ago", share.cluster, stay.as_secs())),
            };
            return Some(first.finding(fault, to, false));
        }
        if !policy.fails_back || stay < policy.minimum_stay {
            return None;
        }
        let suits = |to: &ClusterName| members.iter().all(|it| self.unsuitability(*it, to).is_none());
        let (to, share) = governed.failbacks(share).into_iter().find(|(to, _)| suits(to))?;
        Some(Judged { share: &share, ..first }.finding(format!("cluster {to} is well again"), Ok(to), true))
    }

    /// The findings about the members of a group that are not where its first member is. One moves at a time, but none stays
    /// in a cluster that is down because another is slow to move, or because the group's cluster cannot take it.
    fn follow(&self, group: &str, members: &[Judged<'_>]) -> Vec<Finding> {
        let (mut findings, to) = (Vec::new(), &members[0].share.cluster);
        for member in members.iter().copied().filter(|it| it.share.cluster != *to) {
            let timeout = members[0].governed.policy.fault_timeout();
            let fault =
                self.restore_fault(member).or_else(|| self.fault(&member.share.cluster, timeout, Duration::MAX));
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
            findings.push(member.finding(reason, to, fault.is_none()));
            if fault.is_some() {
                break;
            }
        }
        findings
    }

    /// If a group's first member cannot leave a cluster that is down, evaluates the other members there one by one.
    fn leave_first_behind(&self, members: &[Judged<'_>]) -> Vec<Finding> {
        let cluster = &members[0].share.cluster;
        let is_down = |member: &&Judged<'_>| {
            member.share.cluster == *cluster && self.active_fault(**member).is_some_and(|(_, is_down)| is_down)
        };
        members[1..].iter().filter(is_down).filter_map(|member| self.evaluate(&[*member])).collect()
    }

    /// The fault of a share's cluster, and whether it serves nothing.
    pub(crate) fn active_fault(&self, judged: Judged<'_>) -> Option<(String, bool)> {
        let (cluster, timeout) = (&judged.share.cluster, judged.governed.policy.fault_timeout());
        self.restore_fault(judged)
            .or_else(|| self.fault(cluster, timeout, self.observed.stay(judged.namespace, cluster, self.now)))
    }

    fn restore_fault(&self, Judged { governed, share, .. }: Judged<'_>) -> Option<(String, bool)> {
        let has_lost_writes = !share.lost.is_empty() || self.decisions.has_lost_share(governed, &share.cluster);
        has_lost_writes.then(|| (format!("cluster {} was restored from a backup", share.cluster), true))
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
    fn lag(&self, Judged { namespace, governed, share }: Judged<'_>, cluster: &ClusterName) -> Option<Duration> {
        if self.decisions.is_in_sync(share, cluster) {
            return Some(Duration::ZERO);
        }
        let active = self.decisions.cluster(&share.cluster)?;
        let (report, ago) = self.reports.latest(active.id, self.now)?;
        let versions = governed.placement.versions().only(&share.ids);
        let status = report.statuses.get(&namespace).filter(|it| it.active_versions.only(&share.ids) == versions)?;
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
        let (mut obstacles, mut eligible, first) = (Vec::new(), Vec::new(), members[0]);
        for cluster in self.order(first).into_iter().filter(|cluster| **cluster != first.share.cluster) {
            let mut moving = members.iter().filter(|it| it.share.cluster != *cluster);
            match moving.find_map(|member| Some((member, self.obstacle(*member, cluster)?))) {
                None if self.decisions.is_in_sync(first.share, cluster) => return Ok(cluster.clone()),
                None => eligible.push((self.lag(first, cluster).unwrap_or(Duration::MAX), cluster)),
                Some((it, obstacle)) if it.namespace == first.namespace => {
                    obstacles.push(format!("{cluster}: {obstacle}"))
                }
                Some((other, obstacle)) => {
                    obstacles.push(format!("{cluster}: for {} of its group, {obstacle}", other.governed.name))
                }
            }
        }
        let least = eligible.iter().map(|(lag, _)| *lag).min().unwrap_or_default();
        let best = eligible.into_iter().find(|(lag, _)| *lag <= least.saturating_add(LAG_TOLERANCE));
        best.map(|(_, cluster)| cluster.clone()).ok_or_else(|| obstacles.join("; "))
    }

    /// An evacuated cluster that alone is in sync, although another cluster is fit to succeed it as the replica. The active cluster
    /// was lost before that change. Only through the evacuated cluster can the other one get the share without a loss.
    fn evacuated_replica<'a>(&self, judged: Judged<'a>) -> Option<&'a ClusterName> {
        let Judged { governed, share, .. } = judged;
        let standbys = Vec::from_iter(self.order(judged).into_iter().filter(|it| **it != share.cluster));
        let is_fit = |cluster: &ClusterName| self.unfitness(judged, cluster).is_none();
        let has_successor = standbys.iter().any(|it| is_fit(it) && !self.is_evacuated(judged, it));
        let replica = standbys.into_iter().find(|it| is_fit(it) && self.decisions.is_in_sync(share, it))?;
        (governed.policy.is_lossless() && has_successor).then_some(replica)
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
        if !self.decisions.may_promote(member.governed, member.share, cluster) {
            return Some("it may lack acknowledged writes".into());
        }
        if let Some(limit) = member.governed.policy.max_lag {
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
    fn unsuitability(&self, member: Judged<'_>, cluster: &ClusterName) -> Option<String> {
        let governed = member.governed;
        // The evacuation of a share waits for a restored cluster until the restored cluster's own share has left it. If that
        // share waited for the end of the evacuation in turn, neither would ever move.
        let ends_deadlock = self.restore_fault(member).is_some()
            && governed.shares.contains_key(cluster)
            && self.decisions.is_in_sync(member.share, cluster);
        if !ends_deadlock && self.is_evacuated(member, cluster) {
            return Some("it is evacuated".into());
        }
        self.unfitness(member, cluster)
    }

    /// The same, apart from evacuations.
    fn unfitness(&self, member: Judged<'_>, cluster: &ClusterName) -> Option<String> {
        let Judged { namespace, governed, .. } = member;
        if !governed.policy.order.contains(cluster) {
            return Some("it is not in the policy's order".into());
        }
        if !governed.lists(cluster) && !self.decisions.is_in_sync(member.share, cluster) {
            return Some("it is not in the namespace's list of clusters".into());
        }
        if self.decisions.has_lost_share(governed, cluster) {
            return Some("it was restored from a backup, and its own share has not left it yet".into());
        }
        // A policy that accepts a loss must not keep every workflow down for the sake of the few in quarantine.
        let accepts_loss =
            !governed.policy.is_lossless() && self.active_fault(member).is_some_and(|(_, is_down)| is_down);
        match self.problem(namespace, governed, cluster)? {
            Obstacle::Quarantine(_) if accepts_loss => None,
            obstacle => Some(obstacle.to_string()),
        }
    }

    /// The latest evacuation or failback counts. The last report of an active cluster that is lost may be from before a failback.
    fn is_evacuated(&self, member: Judged<'_>, cluster: &ClusterName) -> bool {
        let latest = self.statuses(member).filter_map(|status| status.evacuation_numbers.get(cluster)).max();
        let is_outdated =
            |status: &NamespaceStatus| status.evacuation_numbers.get(cluster).is_some_and(|it| Some(it) < latest);
        self.statuses(member).any(|status| status.evacuated.contains(cluster) && !is_outdated(status))
    }

    /// What prevents a cluster from being a reliable replica.
    pub(crate) fn replica_problem(
        &self,
        namespace: NamespaceId,
        governed: &Governed,
        cluster: &ClusterName,
    ) -> Option<String> {
        self.problem(namespace, governed, cluster).map(|obstacle| obstacle.to_string())
    }

    fn problem(&self, namespace: NamespaceId, governed: &Governed, cluster: &ClusterName) -> Option<Obstacle> {
        if let Some(ineligibility) = self.ineligibility(governed, cluster) {
            return Some(Obstacle::Namespace(ineligibility));
        }
        let report = self.report_of(cluster)?;
        if let Some(fault) = &report.fault {
            return Some(Obstacle::Namespace(fault.text.clone()));
        }
        match report.statuses.get(&namespace) {
            None => Some(Obstacle::Namespace("it does not know the namespace".into())),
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
        let Self { name, ids, reason, to, .. } = self;
        let subject = describe(name, ids);
        match (to, mode) {
            (Ok(to), Mode::Automatic) => format!("{subject} is failing over to {to}: {reason}"),
            (Ok(to), _) => format!("{subject} should fail over to {to}: {reason}"),
            (Err(obstacles), _) => format!("{subject} cannot fail over: {reason}. {obstacles}"),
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
