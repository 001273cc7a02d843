//! The input of the checks, and the form of their findings.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use proto::meridian::{
    doctor::v1::{Facts, Finding, Severity},
    evacuation::v1::Evacuations,
    failover::v1::UnmetRequirement,
    quorum::v1::{GetQuorumResponse, Member, Mode},
    status::v1::PeerStatus,
};
use replicator::{ids::NamespaceId, namespace::Namespace, time::Timestamp};

/// What a cluster has found out about the deployment.
#[derive(Default)]
pub(super) struct Observations {
    pub(super) now: Timestamp,
    pub(super) here: String,
    /// Its replicated namespaces, by name.
    pub(super) namespaces: Vec<Arc<Namespace>>,
    /// Of itself, and of the peers that were asked and have responded.
    pub(super) facts: BTreeMap<String, Facts>,
    /// Of the witnesses that were asked and have responded.
    pub(super) witness_facts: BTreeMap<String, Facts>,
    /// The number of tasks in its own quarantine.
    pub(super) quarantined: BTreeMap<NamespaceId, usize>,
    pub(super) quorum: GetQuorumResponse,
    pub(super) evacuations: Arc<Evacuations>,
    pub(super) skews: BTreeMap<String, Skew>,
    /// What clusters lack to take over a namespace, with its name.
    pub(super) unmet: Vec<(String, UnmetRequirement)>,
    /// The namespaces that have passed a drill within `max_drill_age`.
    pub(super) drilled: BTreeSet<String>,
    pub(super) max_drill_age: Duration,
}

/// At least how far the clock of a peer or witness is from this cluster's.
#[derive(Clone, Copy, Default)]
pub(super) struct Skew {
    pub(super) ahead: Duration,
    pub(super) behind: Duration,
}

impl Observations {
    /// The names of the namespaces for which a condition holds.
    pub(super) fn names(&self, is_concerned: impl Fn(&Namespace) -> bool) -> Vec<String> {
        self.namespaces.iter().filter(|it| is_concerned(it)).map(|it| it.name.clone()).collect()
    }

    /// The names of the namespaces that all of these clusters have.
    pub(super) fn shared_by(&self, clusters: &[&str]) -> Vec<String> {
        self.names(|it| clusters.iter().all(|cluster| it.is_on(&(*cluster).into())))
    }

    pub(super) fn witnesses(&self) -> impl Iterator<Item = &Member> {
        self.quorum.decisions.iter().flat_map(|it| &it.members).filter(|member| member.is_witness)
    }

    pub(super) fn is_witness(&self, name: &str) -> bool {
        self.witnesses().any(|witness| witness.name == name)
    }

    /// The names of the namespaces with automatic failover.
    pub(super) fn automatic(&self) -> Vec<String> {
        let governed = self.quorum.decisions.iter().flat_map(|it| &it.namespaces);
        let automatic = governed.filter(|it| it.policy.as_ref().is_some_and(|policy| policy.mode() == Mode::Automatic));
        automatic.map(|it| it.name.clone()).collect()
    }

    /// The names of the namespaces whose failover depends on a cluster or a witness.
    pub(super) fn dependents_of(&self, member: &str) -> Vec<String> {
        if self.is_witness(member) { self.automatic() } else { self.shared_by(&[member]) }
    }

    /// The replication from each cluster to each of its peers.
    pub(super) fn links(&self) -> impl Iterator<Item = (&String, &PeerStatus)> {
        self.facts
            .iter()
            .flat_map(|(from, facts)| facts.replication.iter().flat_map(|it| &it.peers).map(move |peer| (from, peer)))
    }
}

/// A finding that concerns a cluster, or none if its name is empty.
pub(super) fn warning(check: &str, cluster: &str, namespaces: Vec<String>, text: String, advice: &str) -> Finding {
    let (check, cluster, advice) = (check.into(), cluster.into(), advice.into());
    Finding { severity: Severity::Warning.into(), check, cluster, namespaces, text, advice, ..Finding::default() }
}

/// Like [`warning`], if callers are not served.
pub(super) fn critical(check: &str, cluster: &str, namespaces: Vec<String>, text: String, advice: &str) -> Finding {
    Finding { severity: Severity::Critical.into(), ..warning(check, cluster, namespaces, text, advice) }
}

/// The setting that says which calls a standby forwards.
pub(super) const FORWARDING_KEY: &str = "dcRedirectionPolicy.policy";
