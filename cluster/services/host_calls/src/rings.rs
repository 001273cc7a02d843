//! Ownership of shards, task queues and singleton jobs.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use membership::{Member, Membership, Service, View};
use replicator_types::ids::{NamespaceId, ShardId, WorkflowKey, shard_of};
use tonic::transport::Channel;
use uuid::Uuid;

use crate::{
    host::{Dial, Host},
    keys,
    partition_counts::{PartitionCounts, Partitions, ROOT},
};

/// The hosts of a cluster, with channels to them. Clones share all state.
#[derive(Clone)]
pub struct Hosts {
    membership: Membership,
    shards: u32,
    dial: Dial,
    pub(crate) partitions: Partitions,
    /// Keyed by process id, so that a restarted host gets a new channel.
    channels: Arc<Mutex<BTreeMap<Uuid, Channel>>>,
}

/// The host that owns a key.
#[derive(Clone)]
pub enum Owner {
    /// This host.
    Local,
    /// Another host.
    Remote(Host),
    /// No host runs the required service.
    Unassigned,
}

impl Hosts {
    /// The hosts of a cluster with `shards` shards.
    #[must_use]
    pub fn new(membership: Membership, shards: u32, dial: Dial) -> Self {
        let partitions: Partitions = Arc::new(|_, _| PartitionCounts::default());
        Self { membership, shards, dial, partitions, channels: Arc::default() }
    }

    /// Sets the function that returns the partition counts of task queues.
    #[must_use]
    pub fn with_partitions(self, partitions: Partitions) -> Self {
        Self { partitions, ..self }
    }

    /// The members of the cluster.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The current membership view.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.membership.view()
    }

    /// Whether this host owns a shard.
    #[must_use]
    pub fn is_my_shard(&self, shard: ShardId) -> bool {
        self.view().is_mine(Service::History, &keys::shard(shard))
    }

    /// All shards that this host owns.
    pub fn my_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        let view = self.view();
        (1..=self.shards).map(ShardId).filter(move |shard| view.is_mine(Service::History, &keys::shard(*shard)))
    }

    /// Whether this host owns a singleton job, which one host runs for the whole cluster.
    #[must_use]
    pub fn is_my_singleton(&self, singleton: &str) -> bool {
        let view = self.view();
        view.is_mine(singleton_service(&view), singleton.as_bytes())
    }

    /// The owner of a singleton job.
    #[must_use]
    pub fn singleton_owner(&self, singleton: &str) -> Owner {
        self.owner(singleton_service(&self.view()), singleton.as_bytes())
    }

    /// The owner of a shard.
    #[must_use]
    pub fn shard_owner(&self, shard: ShardId) -> Owner {
        self.owner(Service::History, &keys::shard(shard))
    }

    /// The member that owns a shard; `None` when no host runs history.
    #[must_use]
    pub fn member_of_shard(&self, shard: ShardId) -> Option<Member> {
        self.view().owner(Service::History, &keys::shard(shard)).cloned()
    }

    /// The owner of a workflow.
    #[must_use]
    pub fn workflow_owner(&self, workflow: &WorkflowKey) -> Owner {
        self.shard_owner(shard_of(workflow.namespace, &workflow.workflow, self.shards))
    }

    /// The owner of the root partition of the task queues with this name. Queries wait there, as does work for sticky
    /// queues.
    #[must_use]
    pub fn queue_owner(&self, namespace: NamespaceId, normal: &str) -> Owner {
        self.partition_owner(namespace, normal, ROOT)
    }

    /// The other hosts that run a service, including those that are about to stop.
    #[must_use]
    pub fn others(&self, service: Service) -> Vec<Host> {
        let view = self.view();
        let others = view.members(service).filter(|member| member.id != view.me().id);
        others.map(|member| self.host(member)).collect()
    }

    /// All other hosts.
    #[must_use]
    pub fn all_others(&self) -> Vec<Host> {
        let view = self.view();
        view.all().filter(|member| member.id != view.me().id).map(|member| self.host(member)).collect()
    }

    fn owner(&self, service: Service, key: &[u8]) -> Owner {
        let view = self.view();
        match view.owner(service, key) {
            None => Owner::Unassigned,
            Some(member) => self.route_to(&view, member),
        }
    }

    pub(crate) fn route_to(&self, view: &View, member: &Member) -> Owner {
        if member.id == view.me().id { Owner::Local } else { Owner::Remote(self.host(member)) }
    }

    pub(crate) fn host(&self, member: &Member) -> Host {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        let channel = match channels.get(&member.id) {
            Some(channel) => channel.clone(),
            None => {
                let view = self.view();
                channels.retain(|id, _| view.all().any(|member| member.id == *id));
                let channel = (self.dial)(&member.address);
                channels.insert(member.id, channel.clone());
                channel
            }
        };
        Host { member: member.clone(), channel, views: self.membership.watch() }
    }
}

/// The service whose hosts run singleton jobs: normally the worker service. A cluster often has only one worker host.
/// When that host is gone, history hosts take over, because otherwise no host would receive changes from peers.
fn singleton_service(view: &View) -> Service {
    let has_workers = view.members(Service::Worker).any(|member| !member.is_draining());
    if has_workers { Service::Worker } else { Service::History }
}
