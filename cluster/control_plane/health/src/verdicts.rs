//! Whether a cluster is up, whether a namespace is served, and what this cluster can do with a call.

use std::time::Duration;

use proto::meridian::{
    doctor::v1::{Availability, ClusterHealth, ClusterState, Heartbeat, NamespaceHealth},
    quorum::v1::{Governed, Mode, Tenancy, Unprotected},
};
use replicator_types::{
    namespace::Namespace,
    time::{duration, proto_duration},
    version::ClusterName,
};
use reports::evacuation::is_running;

use crate::{Contact, Observations, departed};

/// What this cluster does with a write to a namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Route {
    /// It serves it.
    Local,
    /// It forwards it to this cluster, which answers.
    Forwarded(ClusterName),
    /// It refuses it by its configuration, because this other cluster is active.
    NotForwarded(ClusterName),
    /// It holds it, because a failover is expected to remove this obstacle.
    FailingOver(String),
    /// It can neither serve nor forward it, for this reason.
    Unavailable(String),
}

impl Observations {
    /// What this cluster does with a write to a namespace.
    #[must_use]
    pub fn route(&self, namespace: &Namespace) -> Route {
        let active = &namespace.home().cluster;
        match self.obstacle(namespace) {
            _ if *active != self.here && self.unforwarded.contains(&namespace.id) => {
                Route::NotForwarded(active.clone())
            }
            Some(reason) if self.expects_takeover(namespace) => Route::FailingOver(reason),
            Some(reason) => Route::Unavailable(reason),
            None if *active != self.here => Route::Forwarded(active.clone()),
            None => self.new_refusals.get(&namespace.name).cloned().map_or(Route::Local, Route::FailingOver),
        }
    }

    /// Whether a proxy should send applications to this cluster: for one namespace, or for any. A cluster passes during
    /// a takeover, because it holds the calls.
    ///
    /// # Errors
    ///
    /// The reason why it should not, as a clause.
    pub fn check_routable(&self, only: Option<&str>) -> Result<(), String> {
        self.problem(&self.here).map_or(Ok(()), Err)?;
        if self.own.has_expired_certificate {
            return Err("this cluster's certificate has expired".into());
        }
        let deciding: Vec<_> = match only {
            Some(name) => self.all_namespaces().filter(|it| it.name == name).collect(),
            None if self.namespaces.is_empty() => self.unreplicated.iter().collect(),
            None => self.namespaces.iter().collect(),
        };
        let mut verdict = Err("this cluster has no namespace to serve".to_owned());
        for namespace in deciding {
            let route = match self.route(namespace) {
                Route::Unavailable(reason) if self.lacks_majority_for(namespace) => return Err(reason),
                Route::Unavailable(reason) => Err(reason),
                Route::NotForwarded(active) => Err(format!("cluster {active} is active, and calls are not forwarded")),
                Route::Local | Route::Forwarded(_) | Route::FailingOver(_) => Ok(()),
            };
            verdict = verdict.or(route);
        }
        verdict
    }

    pub(crate) fn namespace_health(&self, namespace: &Namespace) -> NamespaceHealth {
        let active = &namespace.home().cluster;
        // Without its lease, a cluster that the majority does not hear serves nothing. Any other may well be serving.
        let is_fenced = || self.is_leased(namespace) && self.is_down(active);
        let obstacle = self.obstacle(namespace).or_else(|| self.partial_outage(&namespace.name));
        let (availability, reason) = match (obstacle, self.new_refusals.get(&namespace.name)) {
            _ if namespace.is_soft_deleted() => (Availability::NotServed, "it is soft-deleted".into()),
            (Some(reason), _) if self.lacks_majority_for(namespace) => (Availability::Unspecified, reason),
            (Some(reason), _) if self.state(active) == ClusterState::Unspecified && !is_fenced() => {
                (Availability::Unspecified, reason)
            }
            (Some(reason), _) => (Availability::NotServed, reason),
            (None, Some(reason)) => (Availability::Unspecified, reason.clone()),
            (None, None) if namespace.replication_state.pause().is_some() => {
                (Availability::Unspecified, "a graceful failover has paused writes".into())
            }
            (None, None) if self.report(active).is_some() => (Availability::Served, String::new()),
            (None, None) => {
                (Availability::Unspecified, format!("cluster {active} answers, but does not report its health"))
            }
        };
        NamespaceHealth { name: namespace.name.clone(), availability: availability.into(), reason, verify_time: None }
    }

    pub(crate) fn cluster_health(&self, name: &ClusterName) -> ClusterHealth {
        let (contact, evacuation) = (self.peers.get(name), self.evacuations.by_cluster.get(name.as_str()));
        let can_act = self.state(&self.here) == ClusterState::Up
            && contact.is_none_or(|it| !it.is_temporal)
            && !evacuation.is_some_and(is_running);
        let mut movable = self.namespaces.iter().filter(|it| !self.lacks_majority_for(it));
        let left = departed(name.as_str(), &self.evacuations, &self.failovers);
        let is_awaited = evacuation.is_some_and(|it| it.is_cluster_evacuated)
            || movable.clone().any(|it| it.home().cluster != *name && it.is_on(name) && left.contains(&it.name));
        let report = contact.map_or(Some(&self.own), |it| it.heartbeat.as_ref());
        let scrubbed_at = self.scrubs.passes.iter().find(|it| it.cluster == name.as_str()).and_then(|it| it.end_time);
        ClusterHealth {
            name: name.to_string(),
            state: self.state(name).into(),
            last_answer: contact.map_or(Some(Duration::ZERO), |it| it.last_answer).map(proto_duration),
            round_trip: contact.map_or(Some(Duration::ZERO), |it| it.round_trip).map(proto_duration),
            forwarding: report.map(|it| it.forwarding.clone()).unwrap_or_default(),
            can_evacuate: can_act
                && !self.is_link_cut(name)
                && movable.any(|it| it.home().cluster == *name && self.healthy_standbys(it).next().is_some()),
            since_scrub: scrubbed_at.map(|time| proto_duration(self.now.since(time.into()))),
            can_fail_back: can_act && is_awaited && self.state(name) == ClusterState::Up,
        }
    }

    pub(crate) fn state(&self, cluster: &ClusterName) -> ClusterState {
        match *cluster == self.here {
            true if self.disowned_by.is_some() => ClusterState::OtherDatabase,
            true if self.own.fault.is_empty() => ClusterState::Up,
            true => ClusterState::Faulty,
            false => self.peers.get(cluster).map_or(ClusterState::Unspecified, Contact::state),
        }
    }

    /// Why a cluster is not up, as a clause.
    #[must_use]
    pub fn problem(&self, cluster: &ClusterName) -> Option<String> {
        match (self.peers.get(cluster), &self.disowned_by) {
            (Some(contact), _) => contact.problem(cluster.as_str()),
            _ if *cluster != self.here => Some(format!("cluster {cluster} is not connected")),
            (_, Some(peer)) => Some(format!("cluster {cluster} has another database than the one that {peer} knows")),
            _ => (!self.own.fault.is_empty()).then(|| format!("cluster {cluster} cannot write: {}", self.own.fault)),
        }
    }

    /// Why a write to a namespace through this cluster would fail.
    pub(crate) fn obstacle(&self, namespace: &Namespace) -> Option<String> {
        let (active, name) = (&namespace.home().cluster, &namespace.name);
        let refusal = || self.report(active)?.refusals.get(name).cloned();
        let isolation = || self.new_refusals.get(name).filter(|_| self.lacks_majority_for(namespace)).cloned();
        let blocked = || Some(self.blocked(name).filter(|it| !it.is_partial)?.reason.clone());
        let recovery = || {
            let catching_up = &self.facts.get(active)?.replication.as_ref()?.catching_up;
            catching_up
                .iter()
                .any(|it| it.namespace == *name)
                .then(|| format!("cluster {active} is catching up after a restore"))
        };
        self.problem(active).or_else(refusal).or_else(isolation).or_else(blocked).or_else(recovery)
    }

    /// Why some workflow IDs of a namespace take no writes, although [`Self::route`] may find the others served.
    #[must_use]
    pub fn partial_outage(&self, name: &str) -> Option<String> {
        Some(self.blocked(name).filter(|it| it.is_partial)?.reason.clone())
    }

    /// The quorum's verdict, if any workflow ID of a namespace takes no writes.
    fn blocked(&self, name: &str) -> Option<&Unprotected> {
        self.quorum.unprotected.iter().find(|it| it.blocks_writes && it.namespace == name)
    }

    pub(crate) fn report(&self, cluster: &ClusterName) -> Option<&Heartbeat> {
        if *cluster == self.here { Some(&self.own) } else { self.peers.get(cluster)?.report() }
    }

    pub(crate) fn healthy_standbys<'a>(&'a self, namespace: &'a Namespace) -> impl Iterator<Item = &'a ClusterName> {
        let standbys = namespace.members().filter(|it| **it != namespace.home().cluster);
        standbys.filter(|it| self.state(it) == ClusterState::Up)
    }

    /// Whether the quorum is about to take a namespace from a peer that is not up.
    pub(crate) fn expects_takeover(&self, namespace: &Namespace) -> bool {
        let (active, name) = (&namespace.home().cluster, &namespace.name);
        let is_new_fault =
            |it: &Contact| it.state() != ClusterState::Up && it.last_answer.is_some_and(|age| age < TAKEOVER_TIME);
        self.peers.get(active).is_some_and(is_new_fault)
            && self.is_leased(namespace)
            && !self.lacks_majority()
            && !self.is_link_cut(active)
            && self.healthy_standbys(namespace).any(|it| !self.is_evacuated(it, name))
            && self.blocked(name).is_none_or(|it| it.force_target.is_empty() || it.is_restored)
    }

    pub(crate) fn is_evacuated(&self, cluster: &ClusterName, namespace: &str) -> bool {
        self.evacuations.by_cluster.get(cluster.as_str()).is_some_and(|it| crate::is_evacuated(it, namespace))
    }

    /// Whether the active cluster of a namespace fell silent before it took its first lease. It may be serving without one, so the
    /// quorum takes the namespace from it for nobody, not even for an operator.
    pub(crate) fn cannot_be_fenced(&self, namespace: &Namespace) -> bool {
        let mut governed = self.quorum.decisions.iter().flat_map(|it| &it.namespaces);
        let Some(governed) = governed.find(|it| it.name == namespace.name) else { return false };
        let is_heard = self.quorum.members.iter().any(|it| it.name == governed.holder && self.hears(it));
        self.is_leased(namespace) && governed.tenancy() == Tenancy::Unspecified && !is_heard
    }

    /// Whether a namespace is served only under a lease from the quorum.
    fn is_leased(&self, namespace: &Namespace) -> bool {
        let is_automatic =
            |it: &Governed| !it.is_paused && it.policy.as_ref().is_some_and(|it| it.mode() == Mode::Automatic);
        let decisions = self.quorum.decisions.iter().filter(|it| !it.is_paused);
        decisions.flat_map(|it| &it.namespaces).any(|it| it.name == namespace.name && is_automatic(it))
    }

    pub(crate) fn lacks_majority(&self) -> bool {
        let voters = self.quorum.members.iter().filter(|it| it.is_voter);
        let (heard, all) = (voters.clone().filter(|it| self.hears(it)).count(), voters.count());
        0 < all && heard <= all / 2
    }

    pub(crate) fn lacks_majority_for(&self, namespace: &Namespace) -> bool {
        self.lacks_majority() && self.is_leased(namespace)
    }

    /// Whether neither a peer nor a witness answers.
    pub(crate) fn reaches_nobody(&self) -> bool {
        !self.peers.is_empty()
            && self.peers.values().all(Contact::is_silent)
            && self.quorum.members.iter().all(|it| it.name == self.here.as_str() || !self.hears(it))
    }

    /// Whether a peer is silent here, and a third party hears it.
    pub(crate) fn is_link_cut(&self, cluster: &ClusterName) -> bool {
        let Some(contact) = self.peers.get(cluster).filter(|it| it.is_silent()) else { return false };
        let report_age = self.quorum.members.iter().find(|it| it.name == cluster.as_str()).and_then(|it| it.heard);
        let mut reports = self.peers.values().filter_map(Contact::report);
        report_age.is_some_and(|age| duration(Some(&age)) < MAX_RELAY_AGE)
            || contact.last_answer.is_none_or(|age| HEARSAY_AGE < age)
                && reports.any(|it| it.answering.iter().any(|name| name == cluster.as_str()))
    }

    /// Whether a peer is silent, and nothing suggests that the fault is on this side.
    pub(crate) fn is_down(&self, cluster: &ClusterName) -> bool {
        self.peers.get(cluster).is_some_and(Contact::is_silent)
            && !self.is_link_cut(cluster)
            && !self.reaches_nobody()
            && !self.lacks_majority()
    }
}

/// A takeover that has not happened by then is held up by something.
const TAKEOVER_TIME: Duration = Duration::from_secs(20);

/// A peer counts as silent two seconds after a fault at the earliest, so a younger report was sent after the fault.
const MAX_RELAY_AGE: Duration = Duration::from_millis(1_600);

/// By then a third cluster has noticed the same silence, and has reported it.
pub(crate) const HEARSAY_AGE: Duration = Duration::from_secs(6);
