//! Everything that a cluster needs to take a namespace over, apart from the tasks on the active cluster's streams.
//!
//! The handover, the failover plan and the verification all check this one list.

use std::collections::BTreeSet;

use proto::meridian::failover::v1::{NamespaceMetadata, Readiness, UnmetRequirement};
use replicator::{
    ids::ShardId,
    namespace::{Archival, Namespace},
    placement::VersionMap,
    version::ClusterName,
};
use reports::shards::format_shards;
use tonic::{Code, Status};

/// Something that a cluster needs to serve a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Requirement {
    /// The cluster responds, and it and its shards have the namespace at the current failover version.
    NamespaceRecord,
    /// No task of the namespace is in quarantine.
    Quarantine,
    /// Every shard has received the existing runs.
    Resync,
    /// Every shard has a host.
    Shards,
    /// The last writes of third clusters have arrived. Each cluster replicates only its own.
    ThirdClusterWrites,
    /// The cluster has its lease, and reaches the cluster that is to be its standby. After an outage, that takes seconds longer than
    /// receiving the missing events.
    Contact,
    /// The namespace's settings. They include its search attributes, which need no change in a visibility store.
    NamespaceSettings,
    /// The worker deployments and their versions.
    WorkerDeployments,
    /// The versioning rules and rate limits of task queues.
    TaskQueueSettings,
    /// The workflow rules.
    WorkflowRules,
    /// The Nexus endpoints whose target is the namespace.
    NexusEndpoints,
    /// All other Nexus endpoints. It is unknown whether the namespace calls them.
    OtherNexusEndpoints,
    /// A provider for the namespace's history archive.
    HistoryArchive,
    /// A provider for the namespace's visibility archive.
    VisibilityArchive,
}

/// What an unmet requirement does to a handover.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Effect {
    /// The handover is rejected, because only an operator can meet the requirement.
    Reject,
    /// The handover waits, while all calls are served.
    Wait,
    /// The handover proceeds.
    Warn,
}

/// A requirement that a cluster does not meet.
#[derive(Debug)]
pub struct Unmet {
    requirement: Requirement,
    /// What it means for a failover.
    pub effect: Effect,
    /// One sentence for operators.
    pub text: String,
}

/// What the target of a handover is allowed to lack.
#[derive(Clone, Debug, Default)]
pub struct Waivers {
    /// Third clusters that are lost.
    pub lost_clusters: BTreeSet<ClusterName>,
    /// Whether the quorum requested the handover. The active cluster may then be failing, so only the requirements
    /// that protect runs block it.
    pub is_automatic: bool,
}

/// The facts against which the requirements are checked.
pub struct Takeover<'a> {
    /// The namespace that is to move.
    pub namespace: &'a Namespace,
    /// The cluster that is to take the namespace over.
    pub to: &'a ClusterName,
    /// Its readiness.
    pub target: &'a Readiness,
    /// The readiness of the active cluster, if it responds. The target need not have what that cluster lacks, too.
    pub active: Option<&'a Readiness>,
    /// The requirements that do not apply.
    pub waivers: &'a Waivers,
}

/// The result of one check; `None` if the requirement is met.
type Finding = Option<(Effect, String)>;

impl Requirement {
    const ALL: [Self; 14] = [
        Self::NamespaceRecord,
        Self::Quarantine,
        Self::Resync,
        Self::Shards,
        Self::ThirdClusterWrites,
        Self::Contact,
        Self::NamespaceSettings,
        Self::WorkerDeployments,
        Self::TaskQueueSettings,
        Self::WorkflowRules,
        Self::NexusEndpoints,
        Self::OtherNexusEndpoints,
        Self::HistoryArchive,
        Self::VisibilityArchive,
    ];

    /// The name in JSON output.
    fn name(self) -> &'static str {
        match self {
            Self::NamespaceRecord => "namespace-record",
            Self::Quarantine => "quarantine",
            Self::Resync => "resync",
            Self::Shards => "shards",
            Self::ThirdClusterWrites => "third-cluster-writes",
            Self::Contact => "contact",
            Self::NamespaceSettings => "namespace-settings",
            Self::WorkerDeployments => "worker-deployments",
            Self::TaskQueueSettings => "task-queue-settings",
            Self::WorkflowRules => "workflow-rules",
            Self::NexusEndpoints => "nexus-endpoints",
            Self::OtherNexusEndpoints => "other-nexus-endpoints",
            Self::HistoryArchive => "history-archive",
            Self::VisibilityArchive => "visibility-archive",
        }
    }

    /// Whether a failover without it can lose events or cause a conflict.
    fn protects_runs(self) -> bool {
        matches!(
            self,
            Self::NamespaceRecord | Self::Quarantine | Self::Resync | Self::Shards | Self::ThirdClusterWrites
        )
    }

    fn check(self, takeover: &Takeover<'_>) -> Finding {
        let config = &takeover.namespace.extra_config;
        match self {
            Self::NamespaceRecord => takeover.namespace_record(),
            Self::Quarantine => takeover.quarantine(),
            Self::Resync => takeover.resync(),
            Self::Shards => takeover.shards(),
            Self::ThirdClusterWrites => takeover.third_cluster_writes(),
            Self::Contact => takeover.contact(),
            Self::NamespaceSettings => takeover.settings(),
            Self::WorkerDeployments => takeover.same(Effect::Wait, "worker deployments", |it| it.worker_deployments),
            Self::TaskQueueSettings => {
                takeover.same(Effect::Wait, "versioning rules and rate limits of task queues", |it| it.task_queues)
            }
            Self::WorkflowRules => takeover.same(Effect::Wait, "workflow rules", |it| it.workflow_rules),
            Self::NexusEndpoints => {
                takeover.same(Effect::Wait, "Nexus endpoints for the namespace", |it| it.nexus_endpoints)
            }
            Self::OtherNexusEndpoints => {
                takeover.same(Effect::Warn, "Nexus endpoints that workflows may call", |it| it.other_nexus_endpoints)
            }
            Self::HistoryArchive => {
                takeover.archive("history", &config.history_archival, |it| &it.history_archive_schemes)
            }
            Self::VisibilityArchive => {
                takeover.archive("visibility", &config.visibility_archival, |it| &it.visibility_archive_schemes)
            }
        }
    }
}

impl Takeover<'_> {
    /// The requirements that the target does not meet.
    pub fn unmet(&self) -> Vec<Unmet> {
        let check = |requirement: Requirement| {
            let (effect, text) = requirement.check(self)?;
            let is_waived = self.waivers.is_automatic && !requirement.protects_runs();
            Some(Unmet { requirement, effect: if is_waived { Effect::Warn } else { effect }, text })
        };
        Requirement::ALL.into_iter().filter_map(check).collect()
    }

    fn namespace_record(&self) -> Finding {
        let (to, known) = (self.to, VersionMap::from_wire(self.target.failover_version, &self.target.version_map));
        let behind =
            known.zip(&self.namespace.placement, |known, it| (*known < it.version).then_some((*known, it.version)));
        behind.highest().map(|(known, current)| {
            (Effect::Wait, format!("cluster {to} has the namespace at failover version {known}, not {current}"))
        })
    }

    fn quarantine(&self) -> Finding {
        let (to, tasks) = (self.to, self.target.quarantined_tasks);
        (tasks > 0).then(|| (Effect::Reject, format!("cluster {to} has {tasks} quarantined tasks of the namespace")))
    }

    fn resync(&self) -> Finding {
        let (to, shards) = (self.to, listed(&self.target.untold_shards)?);
        Some((Effect::Wait, format!("cluster {to} still needs a resync of the namespace in {shards}")))
    }

    fn shards(&self) -> Finding {
        let (to, shards) = (self.to, listed(&self.target.silent_shards)?);
        Some((Effect::Wait, format!("no host of cluster {to} is currently serving {shards}")))
    }

    fn third_cluster_writes(&self) -> Finding {
        let mut names = self.target.unheard_clusters.clone();
        names.retain(|name| !self.is_lost(name));
        (!names.is_empty()).then(|| {
            let (to, names) = (self.to, names.join(", "));
            (Effect::Wait, format!("cluster {to} may lack writes from {names} (exclude lost clusters with --without)"))
        })
    }

    fn contact(&self) -> Finding {
        let (to, obstacle) = (self.to, &self.target.serving_obstacle);
        (!obstacle.is_empty())
            .then(|| (Effect::Wait, format!("cluster {to} could not serve at once, because {obstacle}")))
    }

    fn settings(&self) -> Finding {
        let (target, active) = self.metadata()?;
        if active.config_version < target.config_version {
            return None;
        }
        self.same(Effect::Wait, "namespace settings and search attributes", |it| it.settings)
    }

    /// Checks that both clusters have the same digest, unless the active cluster has nothing of this kind.
    fn same(&self, effect: Effect, what: &str, digest: fn(&NamespaceMetadata) -> u64) -> Finding {
        let (target, active) = self.metadata()?;
        (digest(active) != 0 && digest(active) != digest(target)).then(|| {
            (effect, format!("cluster {} does not have the same {what} as {}", self.to, self.namespace.home().cluster))
        })
    }

    fn archive(&self, kind: &str, archival: &Archival, schemes: fn(&NamespaceMetadata) -> &Vec<String>) -> Finding {
        let (to, uri) = (self.to, archival.enabled_uri()?);
        let lacks_provider = |readiness: &Readiness| {
            let metadata = readiness.metadata.as_ref();
            metadata.is_some_and(|metadata| !schemes(metadata).iter().any(|scheme| uri.starts_with(scheme)))
        };
        let effect = if self.active.is_some_and(lacks_provider) { Effect::Warn } else { Effect::Reject };
        lacks_provider(self.target).then(|| {
            let advice = "configure one, or disable the namespace's archival";
            (effect, format!("cluster {to} has no provider for the {kind} archive {uri} ({advice})"))
        })
    }

    /// The metadata of the target and of the active cluster, if the active cluster responds.
    fn metadata(&self) -> Option<(&NamespaceMetadata, &NamespaceMetadata)> {
        self.target.metadata.as_ref().zip(self.active?.metadata.as_ref())
    }

    fn is_lost(&self, cluster: &str) -> bool {
        self.waivers.lost_clusters.contains(&ClusterName::from(cluster))
    }
}

impl Unmet {
    /// The only finding about a cluster that does not report its readiness.
    pub(crate) fn no_response(to: &ClusterName, status: &Status) -> Self {
        let text = match status.code() {
            Code::NotFound => format!("cluster {to} does not know the namespace yet"),
            _ => format!("cannot query cluster {to}: {}", status.message()),
        };
        Self { requirement: Requirement::NamespaceRecord, effect: Effect::Wait, text }
    }
}

/// The sentences of the unmet requirements that block a handover.
pub fn blockers(unmet: &[Unmet]) -> Vec<String> {
    unmet.iter().filter(|unmet| unmet.effect != Effect::Warn).map(|unmet| unmet.text.clone()).collect()
}

/// Encodes the requirements that a cluster does not meet.
pub fn to_wire(unmet: Vec<Unmet>, cluster: &ClusterName) -> Vec<UnmetRequirement> {
    let encode = |unmet: Unmet| UnmetRequirement {
        cluster: cluster.to_string(),
        requirement: unmet.requirement.name().into(),
        text: unmet.text,
        blocks_handover: unmet.effect != Effect::Warn,
    };
    unmet.into_iter().map(encode).collect()
}

/// Names shards, if there are any.
fn listed(shards: &[u32]) -> Option<String> {
    (!shards.is_empty()).then(|| format_shards(&shards.iter().copied().map(ShardId).collect()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proto::temporal::api::enums::v1::ArchivalState;
    use replicator::{ids::NamespaceId, version::FailoverVersion};

    use super::*;

    /// A namespace of four clusters that is to move from `a` to `b`.
    struct Facts {
        namespace: Namespace,
        target: Readiness,
        active: Option<Readiness>,
        waivers: Waivers,
    }

    impl Facts {
        fn target(&mut self) -> &mut NamespaceMetadata {
            self.target.metadata.as_mut().unwrap()
        }

        fn active(&mut self) -> &mut NamespaceMetadata {
            self.active.as_mut().unwrap().metadata.as_mut().unwrap()
        }

        fn archive_in_active(&mut self) {
            self.namespace.extra_config.history_archival =
                Archival { state: ArchivalState::Enabled, uri: "s3://runs".into() };
            self.active().history_archive_schemes = vec!["s3://".into()];
        }
    }

    fn unmet(change: impl FnOnce(&mut Facts)) -> Vec<Unmet> {
        let (id, clusters) = (NamespaceId::from_bytes([1; 16]), ["a", "b", "c", "d"].map(ClusterName::from).into());
        let namespace = Namespace::global(id, "orders", clusters, FailoverVersion(3), Duration::from_secs(86_400));
        let metadata = NamespaceMetadata { config_version: 5, settings: 7, ..NamespaceMetadata::default() };
        let ready = Readiness { failover_version: 3, metadata: Some(metadata), ..Readiness::default() };
        let mut facts = Facts { namespace, target: ready.clone(), active: Some(ready), waivers: Waivers::default() };
        change(&mut facts);
        let Facts { namespace, target, active, waivers } = &facts;
        Takeover { namespace, to: &"b".into(), target, active: active.as_ref(), waivers }.unmet()
    }

    #[track_caller]
    fn check(change: impl FnOnce(&mut Facts), expected: &str) {
        let found = unmet(change).into_iter().map(|it| format!("{:?} {}", it.effect, it.requirement.name()));
        assert_eq!(found.collect::<Vec<_>>().join(", "), expected);
    }

    #[test]
    fn what_the_shards_lack_is_named() {
        let check = |change: fn(&mut Readiness), expected: &str| {
            assert_eq!(blockers(&unmet(|facts| change(&mut facts.target))).join("; "), expected);
        };
        check(|_| {}, "");
        check(|it| it.failover_version = 2, "cluster b has the namespace at failover version 2, not 3");
        check(|it| it.quarantined_tasks = 2, "cluster b has 2 quarantined tasks of the namespace");
        check(|it| it.untold_shards = vec![1, 3], "cluster b still needs a resync of the namespace in shards 1, 3");
        check(|it| it.silent_shards = vec![2, 4], "no host of cluster b is currently serving shards 2, 4");
        let writes = "cluster b may lack writes from c, d (exclude lost clusters with --without)";
        check(|it| it.unheard_clusters = vec!["c".into(), "d".into()], writes);
        let text = |status| Unmet::no_response(&"b".into(), &status).text;
        assert_eq!(text(Status::not_found("default")), "cluster b does not know the namespace yet");
        assert_eq!(text(Status::unavailable("gone")), "cannot query cluster b: gone");
    }

    #[test]
    fn a_cluster_that_was_never_heard_blocks_a_handover_unless_it_is_lost() {
        let unheard = |facts: &mut Facts| facts.target.unheard_clusters = vec!["c".into()];
        check(unheard, "Wait third-cluster-writes");
        let lost = |facts: &mut Facts| {
            unheard(facts);
            facts.waivers.lost_clusters.insert("c".into());
        };
        check(lost, "");
    }

    #[test]
    fn metadata_that_the_namespace_uses_is_awaited() {
        check(|facts| facts.active().settings = 8, "Wait namespace-settings");
        check(|facts| (facts.target().settings, facts.target().config_version) = (8, 6), "");
        check(|facts| facts.active().worker_deployments = 1, "Wait worker-deployments");
        check(|facts| facts.target().worker_deployments = 1, "");
        check(|facts| facts.active().task_queues = 1, "Wait task-queue-settings");
        check(|facts| facts.active().workflow_rules = 1, "Wait workflow-rules");
        check(|facts| facts.active().nexus_endpoints = 1, "Wait nexus-endpoints");
        check(|facts| facts.active().other_nexus_endpoints = 1, "Warn other-nexus-endpoints");
    }

    #[test]
    fn an_archive_is_required_only_if_it_is_in_use() {
        let with_archive = |change: fn(&mut Facts)| {
            move |facts: &mut Facts| {
                facts.archive_in_active();
                change(facts);
            }
        };
        check(|facts| facts.active().history_archive_schemes = vec!["s3://".into()], "");
        check(with_archive(|_| {}), "Reject history-archive");
        check(with_archive(|it| it.target().history_archive_schemes = vec!["gs://".into()]), "Reject history-archive");
        check(with_archive(|it| it.target().history_archive_schemes = vec!["s3://".into()]), "");
        check(with_archive(|it| it.active().history_archive_schemes.clear()), "Warn history-archive");
        check(with_archive(|it| it.active = None), "Reject history-archive");
    }

    #[test]
    fn the_quorum_waits_only_for_what_protects_runs() {
        let automatic = |facts: &mut Facts| {
            facts.archive_in_active();
            facts.target.quarantined_tasks = 1;
            facts.waivers.is_automatic = true;
        };
        check(automatic, "Reject quarantine, Warn history-archive");
    }
}
