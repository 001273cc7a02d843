//! Namespaces and failovers. Each cluster has its own records, which reach peers late and out of order.

use std::time::Duration;

use proto::temporal::{
    api::{replication::v1::ClusterReplicationConfig, workflowservice::v1::UpdateNamespaceRequest},
    server::api::{
        enums::v1::NamespaceOperation,
        replication::v1::{NamespaceTaskAttributes, replication_task::Attributes},
    },
};
use replicator::{
    ids::NamespaceId,
    namespace::{
        Federation, Namespace,
        merge::{ExistingNamespaces, merge, operation_to_forward},
        moves, replication,
        update::update,
    },
    placement::{Assignment, IdSet, Placement},
    version::ClusterName,
};

use super::{Cluster, Event, TrackedNamespace, World, first_version};
use crate::{
    checkers::{Finding, Observation},
    network::SendOutcome,
    plan::{FailoverKind, namespace_name},
    trace::{Place, name},
};

impl World {
    /// Registers a namespace in its first cluster.
    pub(super) fn register(&mut self, number: usize) {
        let (id, first_cluster) = (self.namespaces[number].id, self.namespaces[number].active);
        if !self.clusters[first_cluster].is_up || self.late.contains(&first_cluster) {
            self.after(OPERATOR_PAUSE, Event::Publish(first_cluster, first_cluster, number));
            return;
        }
        self.namespaces[number].is_registered = true;
        let retention = self.plan.retention.map_or(RETENTION, Duration::from_millis);
        // The first cluster in the list is active.
        let all = (0..self.clusters.len()).map(|cluster| (first_cluster + cluster) % self.clusters.len());
        let there = all.filter(|cluster| !self.late.contains(cluster));
        let clusters: Vec<ClusterName> = there.map(|cluster| name(cluster).into()).collect();
        let mut record =
            Namespace::global(id, namespace_name(number as u32), clusters, first_version(first_cluster), retention);
        if self.plan.archives {
            record.extra_config.history_archival = super::archive::enabled();
        }
        if self.plan.retries_activities {
            record.data.insert(Namespace::RETRY_ACTIVITIES_KEY.into(), "true".into());
        }
        // As in the server, every member must be a Meridian cluster.
        if self.plan.has_initial_members && self.plan.temporal.is_none() {
            self.coverage.hit("path: namespace with initial members");
            let members = self.clusters.iter().enumerate().filter(|(cluster, _)| !self.late.contains(cluster));
            record.initial_members =
                members.map(|(_, it)| (it.topology.current_id(), it.store.store_incarnation())).collect();
        }
        // As in the server, a new namespace needs no recovery.
        let store_incarnation = self.clusters[first_cluster].store.store_incarnation();
        record.resumed_in = Some(store_incarnation).filter(|it| it.is_restored());
        self.clusters[first_cluster].records.insert(id, record);
        self.announce(first_cluster, id);
        self.publish(first_cluster, number);
    }

    /// Replicates a namespace record to every peer.
    pub(super) fn publish(&mut self, from: usize, number: usize) {
        let all: Vec<usize> = (0..self.clusters.len()).filter(|to| *to != from && !self.late.contains(to)).collect();
        for to in all {
            self.after(Duration::ZERO, Event::Publish(from, to, number));
        }
    }

    pub(super) fn on_publish(&mut self, from: usize, to: usize, number: usize) {
        if from == to {
            return self.register(number);
        }
        let id = self.namespaces[number].id;
        let record = self.clusters[from].records.get(&id).filter(|_| self.clusters[from].is_up);
        let Some(record) = record else {
            return self.after(RETRY_DELAY, Event::Publish(from, to, number));
        };
        let replicated = attributes(record);
        if self.are_disconnected(from, to) {
            return self.after(RETRY_DELAY, Event::Publish(from, to, number));
        }
        match self.network.send(self.now, from, to) {
            SendOutcome::Lose => self.after(RETRY_DELAY, Event::Publish(from, to, number)),
            SendOutcome::Deliver(time) => self.after(time, Event::Published(from, to, Box::new(replicated))),
        }
    }

    pub(super) fn on_published(&mut self, from: usize, to: usize, task: Box<NamespaceTaskAttributes>) {
        let id = NamespaceId::parse(&task.id).expect("the task comes from a simulated cluster");
        let number = self.namespace_number(id).expect("a known namespace");
        if !self.clusters[to].is_up || self.network.is_cut(self.now, from, to) {
            return self.after(RETRY_DELAY, Event::Publish(from, to, number));
        }
        self.learn(to, &task);
    }

    /// Merges a replicated namespace record into a cluster's own.
    pub(super) fn learn(&mut self, cluster: usize, task: &NamespaceTaskAttributes) {
        let id = NamespaceId::parse(&task.id).expect("the task comes from a simulated cluster");
        let here = &mut self.clusters[cluster];
        let old = here.records.get(&id);
        let merged = merge(ExistingNamespaces { by_id: old, by_name: old }, task, &name(cluster).into());
        if let Some(new) = merged.expect("the task comes from a simulated cluster") {
            let placement = new.placement.clone();
            let is_forwarded = operation_to_forward(old, &new).is_some();
            let has_left = !new.is_on(&name(cluster).into());
            self.namespaces.iter_mut().filter(|it| it.id == id).for_each(|it| it.is_removed |= new.is_removed());
            here.records.insert(id, new);
            if has_left {
                // The cluster may learn only now of a departure that the others have already undone.
                here.incomplete_at = self.now;
                self.observe(&Observation::Membership { cluster, is_complete: false });
            }
            if let Some(number) = self.namespace_number(id).filter(|_| is_forwarded) {
                self.publish(cluster, number);
            }
            self.note(Place::Cluster(cluster), "learns", None, format_args!("{}", describe(&placement)));
            self.announce(cluster, id);
            self.resume_if_fetched(cluster, id);
            if let Some(number) = self.namespace_number(id).filter(|number| self.namespaces[*number].is_removed) {
                self.after(Duration::ZERO, Event::Sweep(cluster, number));
            }
        }
    }

    pub(super) fn on_refresh(&mut self, cluster: usize, from: usize, id: NamespaceId) {
        if !self.clusters[cluster].is_up {
            return;
        }
        let there = self.network.send(self.now, cluster, from);
        let back = self.network.send(self.now, from, cluster);
        let record = self.clusters[from].records.get(&id).filter(|_| self.clusters[from].is_up);
        match (there, back, record) {
            (SendOutcome::Deliver(there), SendOutcome::Deliver(back), Some(record)) => {
                let replicated = attributes(record);
                self.after(there + back, Event::Published(from, cluster, Box::new(replicated)));
            }
            _ => self.after(RETRY_DELAY, Event::Refresh(cluster, from, id)),
        }
    }

    /// An operator updates a namespace's settings.
    pub(super) fn edit(&mut self, number: usize, by: usize) {
        let id = self.namespaces[number].id;
        let here = &self.clusters[by];
        // If a cluster was removed while it made itself active, the operator must first fail the namespace over or add
        // the cluster again.
        let is_whole = |record: &Namespace| lists_active_clusters(record) && !record.is_removed();
        if !here.is_up || !here.records.get(&id).is_some_and(is_whole) {
            return;
        }
        self.coverage.hit("path: namespace edited");
        let mut request = UpdateNamespaceRequest::default();
        request.update_info.get_or_insert_default().description = format!("as of {}", self.now.0);
        self.update(by, id, &request);
        if self.plan.is_varied {
            self.change_settings(by, id);
        }
        self.announce(by, id);
        self.publish(by, number);
    }

    /// Operators add a cluster to every namespace.
    pub(super) fn join(&mut self, cluster: usize) {
        if self.late.remove(&cluster) {
            self.coverage.hit("path: cluster joined late");
            for number in 0..self.namespaces.len() {
                self.join_one(cluster, number);
                // The cluster reads every other cluster's namespace queue from the beginning.
                for from in (0..self.clusters.len()).filter(|from| *from != cluster) {
                    self.after(Duration::ZERO, Event::Publish(from, cluster, number));
                }
            }
        }
    }

    /// Operators remove a cluster from every namespace that is not active there, until it joins again.
    pub(super) fn leave(&mut self, cluster: usize) {
        let exists = |number: &usize| self.namespaces[*number].is_registered && !self.namespaces[*number].is_removed;
        let all = (0..self.namespaces.len()).filter(exists);
        let (elsewhere, here): (Vec<usize>, Vec<usize>) = all.partition(|number| {
            let TrackedNamespace { id, active, .. } = self.namespaces[*number];
            let record = self.clusters[active].records.get(&id).filter(|_| self.clusters[active].is_up);
            self.namespaces[*number].placement.share_of(&name(cluster).into()).is_empty()
                && record.is_some_and(|record| {
                    record.has_share_in(&name(active).into())
                        && !record.has_share_in(&name(cluster).into())
                        && lists_active_clusters(record)
                })
        });
        if !here.is_empty() || elsewhere.is_empty() || self.late.contains(&cluster) {
            return;
        }
        self.coverage.hit("path: cluster left");
        self.clusters[cluster].incomplete_at = self.now;
        self.observe(&Observation::Membership { cluster, is_complete: false });
        for number in elsewhere {
            let TrackedNamespace { id, active, .. } = self.namespaces[number];
            let record = &self.clusters[active].records[&id];
            let remaining = record.clusters.iter().filter(|member| member.as_str() != name(cluster));
            let remaining = remaining
                .map(|member| ClusterReplicationConfig { cluster_name: member.to_string(), ..Default::default() });
            let mut request = UpdateNamespaceRequest::default();
            request.replication_config.get_or_insert_default().clusters = remaining.collect();
            self.update(active, id, &request);
            self.announce(active, id);
            self.publish(active, number);
            let version = self.clusters[active].records[&id].config_version;
            self.clusters[cluster].left_with.insert(id, version);
        }
        self.late.insert(cluster);
    }

    /// Shows the checkers which clusters have been full members of every namespace for a while. Shards learn of a
    /// namespace's members later than their cluster.
    pub(super) fn show_memberships(&mut self) {
        for cluster in 0..self.clusters.len() {
            let is_member = |id: NamespaceId| {
                let is_listed = |any: &Cluster| any.records.get(&id).is_some_and(|it| it.is_on(&name(cluster).into()));
                let mut shards = self.nodes.values().filter(|node| node.cluster == cluster);
                let Cluster { records, left_with, .. } = &self.clusters[cluster];
                self.clusters.iter().all(is_listed)
                    && left_with.get(&id).is_none_or(|version| *version <= records[&id].config_version)
                    && shards.all(|node| !node.core.is_ready() || node.core.is_synced(id))
            };
            if self.awaits_copy(cluster)
                || !self.namespaces.iter().all(|tracked| tracked.is_removed || is_member(tracked.id))
            {
                self.clusters[cluster].incomplete_at = self.now;
            }
            let is_complete = Duration::from_secs(1) < self.now.since(self.clusters[cluster].incomplete_at);
            self.observe(&Observation::Membership { cluster, is_complete });
        }
    }

    /// Operators add a cluster to a namespace that lacks it. They check again later, because a concurrent edit
    /// elsewhere may undo the change.
    pub(super) fn join_one(&mut self, cluster: usize, number: usize) {
        if self.late.contains(&cluster) {
            return;
        }
        let TrackedNamespace { id, active, is_registered, is_removed, .. } = self.namespaces[number];
        let here = &self.clusters[active];
        match here.records.get(&id).filter(|_| here.is_up) {
            Some(record) if is_registered && !is_removed && !record.is_on(&name(cluster).into()) => {
                let mut request = UpdateNamespaceRequest::default();
                let all = record.members().map(ToString::to_string).chain([name(cluster).to_owned()]);
                let clusters = all.map(|cluster_name| ClusterReplicationConfig { cluster_name, ..Default::default() });
                request.replication_config.get_or_insert_default().clusters = clusters.collect();
                self.update(active, id, &request);
                self.announce(active, id);
                self.publish(active, number);
            }
            _ => {}
        }
        self.after(RECHECK_INTERVAL, Event::Join(cluster, number));
    }

    fn update(&mut self, cluster: usize, id: NamespaceId, request: &UpdateNamespaceRequest) {
        let (now, here) = (self.local_time(cluster), &mut self.clusters[cluster]);
        let record = here.records.get_mut(&id).expect("the caller has checked that the record exists");
        let federation = Federation::standalone(here.topology.clone());
        let new = update(record, request, now, &federation).expect("a valid request").namespace;
        let old = std::mem::replace(record, new.clone());
        self.observe(&Observation::NamespaceUpdated { now, old: &old, new: &new });
    }

    /// An operator fails some or all workflows of a namespace over.
    pub(super) fn fail_over(&mut self, number: usize, ids: &IdSet, to: usize, by: usize) {
        let tracked = &self.namespaces[number];
        let (from, kind) = (tracked.active, self.plan.kind);
        let is_there = ids.without(&tracked.placement.share_of(&name(to).into())).is_empty();
        if !tracked.is_registered
            || tracked.is_removed
            || self.awaits_copy(to)
            || is_there && kind != FailoverKind::Forced
        {
            return;
        }
        // If the plan requires replication to catch up first, it gets the time for that.
        if kind == FailoverKind::ForcedConnected && self.now.since(tracked.failed_over_at) < PROPAGATION_TIME {
            return;
        }
        let is_member = |record: &Namespace| record.clusters.contains(&name(to).into());
        let decides = match kind {
            FailoverKind::ForcedConnected => to,
            FailoverKind::Forced | FailoverKind::HandedOver => by,
        };
        let id = tracked.id;
        let here = &self.clusters[decides];
        if !here.is_up || !here.records.get(&id).is_some_and(is_member) {
            return;
        }
        let before = here.records[&id].placement.clone();
        self.force(decides, id, ids, to);
        let record = &self.clusters[decides].records[&id];
        let version = record.placement.highest().version;
        if (ids.is_all() || record.placement != before) && record.failover_history.iter().all(|(_, it)| *it != version)
        {
            self.report_violation(
                super::edits::INVARIANT,
                Finding::global(format!("the record does not list failover {version}")),
            );
        }
        self.note(
            Place::Cluster(decides),
            "failover",
            None,
            format_args!("of namespace {number} from {} to {} under {version}", name(from), name(to)),
        );
        if kind == FailoverKind::Forced {
            self.observe(&Observation::Forced { namespace: id, version });
        }
        self.announce(decides, id);
        self.coverage.hit(match kind {
            FailoverKind::ForcedConnected => "path: failover, forced while connected",
            FailoverKind::Forced | FailoverKind::HandedOver => "path: failover, forced",
        });
        let tracked = &mut self.namespaces[number];
        tracked.failed_over_at = self.now;
        tracked.track(&self.clusters[decides].records[&id], self.now);
        self.publish(decides, number);
    }

    fn force(&mut self, by: usize, id: NamespaceId, ids: &IdSet, to: usize) {
        if ids.is_all() {
            let mut request = UpdateNamespaceRequest::default();
            request.replication_config.get_or_insert_default().active_cluster_name = name(to).into();
            return self.update(by, id, &request);
        }
        let (now, here) = (self.local_time(by), &mut self.clusters[by]);
        let change = moves::force(
            &here.records[&id],
            ids,
            &name(to).into(),
            now,
            &Federation::standalone(here.topology.clone()),
        );
        here.records.insert(id, change.expect("a valid request").namespace);
    }

    /// An operator gives all workflow IDs one version.
    pub(super) fn coalesce(&mut self, number: usize, by: usize) {
        let (now, id, here) = (self.local_time(by), self.namespaces[number].id, &mut self.clusters[by]);
        let record = here.records.get(&id).filter(|it| here.is_up && !it.is_removed());
        let Some(change) = record.and_then(|it| moves::coalesce(it, now).ok()) else { return };
        self.namespaces[number].track(&change.namespace, self.now);
        here.records.insert(id, change.namespace);
        self.announce(by, id);
        self.publish(by, number);
    }
}

fn lists_active_clusters(record: &Namespace) -> bool {
    record.active_clusters().all(|active| record.clusters.contains(active))
}

/// A placement, for the trace.
pub(super) fn describe(placement: &Placement) -> String {
    let ranges =
        placement.ranges().map(|(prefix, buckets, Assignment { cluster, version })| match placement.as_uniform() {
            Some(_) => format!("active in {cluster} under {version}"),
            None => format!("{prefix:?} {buckets:?} in {cluster} under {version}"),
        });
    Vec::from_iter(ranges).join(", ")
}

/// A namespace record as it is replicated.
pub(super) fn attributes(record: &Namespace) -> NamespaceTaskAttributes {
    match replication::task(record, NamespaceOperation::Update).attributes {
        Some(Attributes::NamespaceTaskAttributes(attributes)) => *attributes,
        _ => unreachable!("a namespace's task is about a namespace"),
    }
}

/// The default retention, longer than any world lasts.
const RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);
/// The delay before an undelivered record is sent again.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// In a well-connected world, every cluster knows of a failover after this long.
const PROPAGATION_TIME: Duration = Duration::from_millis(1_500);
/// How often operators check whether a cluster is still in a namespace.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before an operator retries.
const OPERATOR_PAUSE: Duration = Duration::from_millis(500);
