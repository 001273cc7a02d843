//! Stores namespace records, and replicates them to other clusters.

use proto::temporal::server::api::replication::v1::{NamespaceTaskAttributes, replication_task::Attributes};
use replicator::namespace::{
    Change, Refusal,
    merge::{self, ExistingNamespaces},
    replication, stored,
};
use simulations::trace::name;

use super::Testbed;
use crate::rules::{ClusterEvent, NamespaceRequest, RequestKind};

impl Testbed {
    /// Stores a change, and notifies the shard and the peers.
    pub(crate) fn change(&mut self, at: usize, change: Change) {
        let here = &mut self.clusters[at];
        let record = stored::decode(&stored::encode(&change.namespace)).expect("a record can be read back");
        assert_eq!(record, change.namespace, "a record is read as it was written");
        let task = change.publish.and_then(|operation| replication::task(&record, operation).attributes);
        if let Some(Attributes::NamespaceTaskAttributes(task)) = task {
            here.published.insert(record.id, *task);
        }
        here.records.insert(record.id, record.clone());
        here.shard.handle_namespace(self.now, record);
        self.notify_rules(at, &ClusterEvent::NamespaceChanged);
        self.replicate_records();
    }

    /// Every cluster reads what its peers have published, and skips the records that it refuses.
    pub(crate) fn replicate_records(&mut self) {
        for (from, to) in self.links.clone() {
            if self.clusters[to].interceptors.get("namespaces").is_some_and(|interceptor| interceptor.held.is_some()) {
                continue;
            }
            for task in self.clusters[from].published.clone().values() {
                if let Ok(Some(change)) = self.merged(to, task) {
                    self.change(to, change);
                }
            }
        }
    }

    /// The result of merging a peer's record in a cluster.
    pub(crate) fn merged(&self, at: usize, task: &NamespaceTaskAttributes) -> Result<Option<Change>, Refusal> {
        let all = || self.clusters[at].records.values();
        let by_id = all().find(|record| record.id.to_string() == task.id);
        let by_name = all().find(|record| task.info.as_ref().is_some_and(|info| info.name == record.name));
        let change = |namespace| Change { publish: merge::operation_to_forward(by_id, &namespace), namespace };
        let result = merge::merge(ExistingNamespaces { by_id, by_name }, task, &name(at).into())
            .map(|merged| merged.map(change));
        self.notify_rules(
            at,
            &ClusterEvent::NamespaceRequested(&NamespaceRequest {
                old: by_id,
                kind: RequestKind::Merge(task),
                result: &result,
            }),
        );
        result
    }
}
