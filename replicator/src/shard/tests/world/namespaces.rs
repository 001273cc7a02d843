//! Creates, pauses, fails over and updates namespaces.

use core::time::Duration;
use std::{string::ToString, vec::Vec};

use super::{WORKFLOW, World, name};
use crate::{
    entropy::Entropy,
    ids::{NamespaceId, WorkflowKey},
    io::HandoverProgress,
    namespace::{Namespace, Pause, ReplicationState},
    placement::{IdSet, Placement},
};

impl World {
    /// Pauses writes for a handover to a cluster, for at most `seconds`. `a` learns of it.
    pub(in crate::shard::tests) fn pause(&mut self, to: usize, seconds: u64) {
        let pause =
            Pause { to: Some(name(to).into()), until: self.now + Duration::from_secs(seconds), ids: IdSet::ALL };
        self.namespace.replication_state = ReplicationState::Handover(pause);
        self.deliver_namespace_to_a();
    }

    /// Resumes writes. `a` learns of it.
    pub(in crate::shard::tests) fn resume_writes(&mut self) {
        self.namespace.replication_state = ReplicationState::Normal;
        self.deliver_namespace_to_a();
    }

    /// Sets or clears the synchronous replica of `a`.
    pub(in crate::shard::tests) fn set_sync_replica(&mut self, with: Option<usize>) {
        self.namespace.sync_replica = with.map(|cluster| name(cluster).into());
        self.deliver_namespace_to_a();
    }

    /// Delivers the namespace record to `a`, without advancing the clock.
    fn deliver_namespace_to_a(&mut self) {
        let namespace = self.namespace.clone();
        self.clusters[0].shard.handle_namespace(self.now, namespace);
        self.run_outputs(0);
    }

    /// Makes `a` report when a cluster has nearly caught up.
    pub(in crate::shard::tests) fn watch(&mut self, to: usize) {
        let id = self.namespace.id;
        self.clusters[0].shard.watch_handover(id, name(to).into());
        self.run_outputs(0);
    }

    /// The handover progress that `a` has reported since the last call.
    pub(in crate::shard::tests) fn progress(&mut self) -> Vec<HandoverProgress> {
        core::mem::take(&mut self.clusters[0].progress)
    }

    /// Creates another namespace like the first, in every cluster. Returns one of its workflows.
    pub(in crate::shard::tests) fn another_namespace(&mut self) -> WorkflowKey {
        let id = NamespaceId(Entropy::new(2).uuid());
        for index in 0..self.count() {
            let namespace = Namespace { id, name: "other".into(), ..self.namespace.clone() };
            self.clusters[index].shard.handle_namespace(self.now, namespace);
            self.run_outputs(index);
        }
        WorkflowKey { namespace: id, workflow: WORKFLOW.into() }
    }

    /// Creates a namespace that is local to `a`. Returns one of its workflows.
    pub(in crate::shard::tests) fn local_namespace(&mut self) -> WorkflowKey {
        let id = NamespaceId(Entropy::new(3).uuid());
        let namespace = Namespace::local(id, "grown", "a".into(), self.namespace.retention);
        self.clusters[0].shard.handle_namespace(self.now, namespace);
        self.run_outputs(0);
        WorkflowKey { namespace: id, workflow: WORKFLOW.into() }
    }

    /// Makes a workflow's namespace global, shared by all clusters and active in `a`.
    pub(in crate::shard::tests) fn promote_namespace(&mut self, workflow: &WorkflowKey) {
        for index in 0..self.count() {
            let (id, name) = (workflow.namespace, "grown".into());
            let namespace = Namespace { id, name, ..self.namespace.clone() };
            self.clusters[index].shard.handle_namespace(self.now, namespace);
            self.run_outputs(index);
        }
    }

    /// The namespace fails over to a cluster, and these clusters learn of it.
    pub(in crate::shard::tests) fn failover(&mut self, to: usize, known_to: &[usize]) {
        let name = name(to);
        let version = self.topology.next_version(&name.into(), self.namespace.home().version).unwrap();
        self.namespace.placement = Placement::whole(name.into(), version);
        self.namespace.replication_state = ReplicationState::Normal;
        self.deliver_namespace(known_to);
    }

    /// Sets an entry of the namespace's data in every cluster.
    pub(in crate::shard::tests) fn set_data(&mut self, key: &str, value: &str) {
        self.namespace.data.insert(key.to_string(), value.to_string());
        let all: Vec<usize> = (0..self.count()).collect();
        self.deliver_namespace(&all);
    }

    /// Enables history archival for the namespace.
    pub(in crate::shard::tests) fn enable_archival(&mut self) {
        self.namespace.extra_config.history_archival.state = proto::temporal::api::enums::v1::ArchivalState::Enabled;
        self.deliver_namespace(&(0..self.count()).collect::<Vec<_>>());
    }

    /// Delivers the namespace record to these clusters.
    pub(in crate::shard::tests) fn deliver_namespace(&mut self, clusters: &[usize]) {
        for index in clusters {
            let namespace = self.namespace.clone();
            self.clusters[*index].shard.handle_namespace(self.now, namespace);
            self.run_outputs(*index);
        }
        // Let any gate time out.
        self.tick(300);
    }
}
