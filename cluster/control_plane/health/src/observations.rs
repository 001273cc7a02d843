//! The input of the checks, and the form of their findings.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use proto::meridian::{
    doctor::v1::{Facts, Finding, Heartbeat, Severity},
    evacuation::v1::Evacuations,
    failover::v1::UnmetRequirement,
    quorum::v1::{GetQuorumResponse, Member, MemberStatus, Mode, Unadmitted},
    status::v1::PeerStatus,
    timeline::v1::FailoverLog,
    verification::v1::{Scrubs, Verifications},
};
use replicator_types::{
    ids::NamespaceId,
    namespace::Namespace,
    placement::IdSet,
    time::{Timestamp, duration},
    version::ClusterName,
};

use crate::Contact;

/// What a cluster has found out about the deployment.
#[derive(Default)]
pub struct Observations {
    /// The time by its clock.
    pub now: Timestamp,
    /// Its name.
    pub here: ClusterName,
    /// Its replicated namespaces, by name. Of a split one, there is [a view](Namespace::view_of) for each share.
    pub namespaces: Vec<Arc<Namespace>>,
    /// Its namespaces that no other cluster has.
    pub unreplicated: Vec<Arc<Namespace>>,
    /// What it answers to heartbeats.
    pub own: Heartbeat,
    /// The namespaces that it has just begun to refuse, as in every failover, each with the reason.
    pub new_refusals: BTreeMap<String, String>,
    /// The namespaces whose stored record still names it as active, although the quorum has moved them.
    pub outdated: BTreeSet<NamespaceId>,
    /// The namespaces of which it does not forward all calls.
    pub unforwarded: BTreeSet<NamespaceId>,
    /// A cluster that has lately said that it knows this one with another database.
    pub disowned_by: Option<ClusterName>,
    /// What keeps it from setting up the deployment that its configuration declares.
    pub setup_obstacle: Option<String>,
    /// The refusals of its database by other members, and its own refusals of other databases.
    pub unadmitted: Vec<Unadmitted>,
    /// When its database last went on under a new primary without a restore.
    pub last_switchover: Option<Timestamp>,
    /// Its connected peers.
    pub peers: BTreeMap<ClusterName, Contact>,
    /// The quorum as its member sees it.
    pub quorum: GetQuorumResponse,
    /// The latest evacuation or failback of each cluster.
    pub evacuations: Arc<Evacuations>,
    /// The latest failovers.
    pub failovers: Arc<FailoverLog>,
    /// The temporary moves that should have ended, and have not.
    pub overdue_moves: Vec<OverdueMove>,
    /// The latest background comparisons.
    pub verifications: Arc<Verifications>,
    /// What the scrubbers have found.
    pub scrubs: Arc<Scrubs>,
    /// The number of tasks in its own quarantine.
    pub quarantined: BTreeMap<NamespaceId, usize>,
    /// Of itself, and of the peers that were asked and have responded.
    pub facts: BTreeMap<ClusterName, Facts>,
    /// Whether peers and witnesses were asked. Only then are the following fields set.
    pub has_asked_peers: bool,
    /// Of the witnesses that have responded.
    pub witness_facts: BTreeMap<ClusterName, Facts>,
    /// Of all that have responded.
    pub skews: BTreeMap<ClusterName, Skew>,
    /// What clusters lack to take over a namespace, with its name.
    pub unmet: Vec<(String, UnmetRequirement)>,
    /// The namespaces that have passed a drill within `max_drill_age`.
    pub drilled: BTreeSet<String>,
    /// How long a passed drill counts.
    pub max_drill_age: Duration,
}

/// Workflow IDs that a canary or a drill has left in a cluster to which they do not belong.
pub struct OverdueMove {
    /// Who has moved them, such as "drill 20270104-101500-000".
    pub owner: String,
    /// The name of their namespace.
    pub namespace: String,
    /// The IDs.
    pub ids: IdSet,
    /// The cluster to which they return.
    pub to: ClusterName,
}

/// At least how far the clock of a peer or witness is from this cluster's.
#[derive(Clone, Copy, Default)]
pub struct Skew {
    /// Zero unless it is ahead.
    pub ahead: Duration,
    /// Zero unless it is behind.
    pub behind: Duration,
}

impl Observations {
    /// The cluster's namespaces, replicated or not.
    pub fn all_namespaces(&self) -> impl Iterator<Item = &Arc<Namespace>> {
        self.namespaces.iter().chain(&self.unreplicated)
    }

    /// This cluster, and then its peers.
    pub(crate) fn cluster_names(&self) -> impl Iterator<Item = &ClusterName> {
        [&self.here].into_iter().chain(self.peers.keys())
    }

    /// Whether the reports of a member of the quorum arrive, directly or through a third member.
    pub(crate) fn hears(&self, member: &MemberStatus) -> bool {
        member.heard.is_some_and(|age| duration(Some(&age)) < MAX_REPORT_AGE)
    }

    /// The names of the namespaces for which a condition holds.
    pub(crate) fn names(&self, is_concerned: impl Fn(&Namespace) -> bool) -> Vec<String> {
        let mut names: Vec<String> =
            self.namespaces.iter().filter(|it| is_concerned(it)).map(|it| it.name.clone()).collect();
        names.dedup();
        names
    }

    /// The names of the namespaces that all of these clusters have.
    pub(crate) fn shared_by(&self, clusters: &[&ClusterName]) -> Vec<String> {
        self.names(|it| clusters.iter().all(|cluster| it.is_on(cluster)))
    }

    /// The members of the quorum that are no clusters.
    pub fn witnesses(&self) -> impl Iterator<Item = &Member> {
        self.quorum.decisions.iter().flat_map(|it| &it.members).filter(|member| member.is_witness)
    }

    pub(crate) fn is_witness(&self, name: &ClusterName) -> bool {
        self.witnesses().any(|witness| witness.name == name.as_str())
    }

    /// The names of the namespaces with automatic failover.
    pub(crate) fn automatic(&self) -> Vec<String> {
        let governed = self.quorum.decisions.iter().flat_map(|it| &it.namespaces);
        let automatic = governed.filter(|it| it.policy.as_ref().is_some_and(|policy| policy.mode() == Mode::Automatic));
        automatic.map(|it| it.name.clone()).collect()
    }

    /// The names of the namespaces whose failover depends on a cluster or a witness.
    pub(crate) fn dependents_of(&self, member: &ClusterName) -> Vec<String> {
        if self.is_witness(member) { self.automatic() } else { self.shared_by(&[member]) }
    }

    /// The replication from each cluster to each of its peers.
    pub(crate) fn links(&self) -> impl Iterator<Item = (&ClusterName, &PeerStatus)> {
        self.facts
            .iter()
            .flat_map(|(from, facts)| facts.replication.iter().flat_map(|it| &it.peers).map(move |peer| (from, peer)))
    }
}

/// A finding that concerns a cluster, or none if its name is empty.
pub(crate) fn warning(
    check: &str,
    cluster: impl fmt::Display,
    namespaces: Vec<String>,
    text: String,
    advice: &str,
) -> Finding {
    let (check, cluster, advice) = (check.into(), cluster.to_string(), advice.into());
    Finding { severity: Severity::Warning.into(), check, cluster, namespaces, text, advice, ..Finding::default() }
}

/// Like [`warning`], if callers are not served.
pub(crate) fn critical(
    check: &str,
    cluster: impl fmt::Display,
    namespaces: Vec<String>,
    text: String,
    advice: &str,
) -> Finding {
    Finding { severity: Severity::Critical.into(), ..warning(check, cluster, namespaces, text, advice) }
}

/// The setting that says which calls a standby forwards.
pub const FORWARDING_KEY: &str = "dcRedirectionPolicy.policy";

/// Members report twice a second. A cluster that is cut off should know it before its lease of three seconds ends.
const MAX_REPORT_AGE: Duration = Duration::from_millis(2_500);
