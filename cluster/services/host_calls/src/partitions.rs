//! Task queue partitions.
//!
//! A task queue is spread over several hosts. The hosts are ranked by their score for the queue and are assigned its
//! partitions round-robin. Partition 0, the root, is on the host that would own the queue if it were not partitioned.
//! No host has two partitions while another has none. All partitions of a queue on one host are served as a single
//! local queue.

use membership::{Member, Presence, Service, View, mix64};
use replicator_types::ids::{EventId, NamespaceId, RunKey};
use uuid::Uuid;

use crate::{
    host::Host,
    keys,
    rings::{Hosts, Owner},
};

impl Hosts {
    /// The partition for a task. Every offer of the task gets the same one.
    #[must_use]
    pub fn write_partition(&self, queue: &str, run: &RunKey, scheduled: EventId) -> u32 {
        let (high, low) = run.run.0.as_u64_pair();
        let count = (self.partitions)(run.workflow.namespace, queue).write;
        pick(high ^ low ^ scheduled.0.cast_unsigned(), count)
    }

    /// The partition for a poll. Successive polls spread over all partitions.
    #[must_use]
    pub fn read_partition(&self, namespace: NamespaceId, queue: &str, turn: u64) -> u32 {
        pick(turn, (self.partitions)(namespace, queue).read)
    }

    /// The owner of a partition of the task queues with this name.
    #[must_use]
    pub fn partition_owner(&self, namespace: NamespaceId, queue: &str, partition: u32) -> Owner {
        let view = self.view();
        let owners = view.owners(Service::Matching, &keys::queue(namespace, queue));
        let member = owners.get(owner_rank(partition, owners.len()));
        member.map_or(Owner::Unassigned, |member| self.route_to(&view, member))
    }

    /// A partition of this host that takes both tasks and polls, if it has one.
    #[must_use]
    pub fn local_partition(&self, namespace: NamespaceId, queue: &str) -> Option<u32> {
        let counts = (self.partitions)(namespace, queue);
        u32::try_from(self.rank(&self.view(), namespace, queue)?)
            .ok()
            .filter(|rank| *rank < counts.read.min(counts.write))
    }

    /// Whether this host owns a partition.
    #[must_use]
    pub fn is_my_partition(&self, namespace: NamespaceId, queue: &str, partition: u32) -> bool {
        matches!(self.partition_owner(namespace, queue, partition), Owner::Local)
    }

    /// Whether this host owns any partition of the task queues with this name.
    #[must_use]
    pub fn is_my_queue(&self, namespace: NamespaceId, queue: &str) -> bool {
        let counts = (self.partitions)(namespace, queue);
        self.rank(&self.view(), namespace, queue).is_some_and(|rank| rank < counts.read.max(counts.write) as usize)
    }

    /// This host's fraction of a queue-wide rate limit, in proportion to its read partitions. Never zero, because
    /// pollers with a stale view may still poll here.
    #[must_use]
    pub fn rate_share(&self, namespace: NamespaceId, queue: &str) -> f64 {
        let view = self.view();
        let read = (self.partitions)(namespace, queue).read;
        let hosts = view.owners(Service::Matching, &keys::queue(namespace, queue)).len();
        let mine = match self.rank(&view, namespace, queue) {
            Some(rank) => (0..read).filter(|partition| owner_rank(*partition, hosts) == rank).count(),
            None => 0,
        };
        mine.max(1) as f64 / f64::from(read)
    }

    /// The other hosts that own partitions of the task queues with this name.
    #[must_use]
    pub fn other_partition_owners(&self, namespace: NamespaceId, queue: &str) -> Vec<Host> {
        let view = self.view();
        let counts = (self.partitions)(namespace, queue);
        let owners = view.owners(Service::Matching, &keys::queue(namespace, queue));
        let parts = owners.into_iter().take(counts.read.max(counts.write) as usize);
        parts.filter(|member| member.id != view.me().id).map(|member| self.host(member)).collect()
    }

    /// The owners of all read partitions, by partition number. Empty when no host runs matching.
    #[must_use]
    pub fn owners_of_partitions(&self, namespace: NamespaceId, queue: &str) -> Vec<Member> {
        let view = self.view();
        let owners = view.owners(Service::Matching, &keys::queue(namespace, queue));
        let read = (self.partitions)(namespace, queue).read;
        (0..read).filter_map(|partition| owners.get(owner_rank(partition, owners.len()))).copied().cloned().collect()
    }

    /// The id of this process.
    #[must_use]
    pub fn me(&self) -> Uuid {
        self.view().me().id
    }

    /// Waits until a process announces that it is about to stop, or is gone.
    pub async fn wait_until_leaving(&self, id: Uuid) {
        let presence = |view: &View| view.all().find(|member| member.id == id).map(|member| member.presence);
        let mut views = self.membership().watch();
        // A call from a host may arrive before gossip has announced that host. If the channel is closed, this host is
        // stopping too.
        let _ = views.wait_for(|view| presence(view).is_some()).await;
        let _ = views.wait_for(|view| presence(view).is_none_or(|now| now == Presence::Leaving)).await;
    }

    /// The host with this process id, if it is a member.
    #[must_use]
    pub fn host_by_id(&self, id: Uuid) -> Option<Owner> {
        let view = self.view();
        view.all().find(|member| member.id == id).map(|member| self.route_to(&view, member))
    }

    /// This host's rank among the owners of the task queues with this name. `None` if it does not run matching, is
    /// draining, or is about to stop.
    fn rank(&self, view: &View, namespace: NamespaceId, queue: &str) -> Option<usize> {
        let owners = view.owners(Service::Matching, &keys::queue(namespace, queue));
        owners.iter().position(|member| member.id == view.me().id)
    }
}

/// The rank, among `owners` hosts, of the host that owns a partition.
fn owner_rank(partition: u32, owners: usize) -> usize {
    (partition as usize).checked_rem(owners).unwrap_or_default()
}

/// Maps `number` to one of `count` values, about uniformly.
fn pick(number: u64, count: u32) -> u32 {
    // Without the addition, 0 would always map to 0.
    let z = mix64(number.wrapping_add(0x9e37_79b9_7f4a_7c15));
    u32::try_from(z % u64::from(count.max(1))).expect("less than the count")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_is_picked_about_as_often() {
        for count in [1, 3, 4, 7] {
            let mut picked = vec![0; count as usize];
            for number in 0..1000 * u64::from(count) {
                picked[pick(number, count) as usize] += 1;
            }
            assert!(picked.iter().all(|times| (900..1100).contains(times)), "{picked:?}");
        }
        assert_eq!(pick(7, 0), 0);
    }

    #[test]
    fn no_host_has_two_partitions_while_another_has_none() {
        assert_eq!([0, 1, 2, 3].map(|partition| owner_rank(partition, 3)), [0, 1, 2, 0]);
        assert_eq!([0, 1, 2, 3].map(|partition| owner_rank(partition, 1)), [0; 4]);
        assert_eq!(owner_rank(3, 0), 0);
    }
}
