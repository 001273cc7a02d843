//! Lock striping: divides the task queues of a host among locks.

use replicator_types::{
    ids::NamespaceId,
    io::{Dispatch, DispatchQueue},
};

use crate::key::{QueueKey, QueueKind};

/// The number of a lock. The queues of one namespace and kind share it, and so do sticky and workflow queues: tasks move
/// between those, and their polls have a common limit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Stripe(pub(crate) usize);

impl Stripe {
    /// How many there are.
    pub(crate) const COUNT: usize = GROUPS * KINDS.len();

    pub(crate) fn new(namespace: NamespaceId, kind: QueueKind) -> Self {
        let group = namespace.as_bytes().iter().map(|byte| usize::from(*byte)).sum::<usize>() % GROUPS;
        let offset = match kind {
            QueueKind::Workflow | QueueKind::Sticky => 0,
            QueueKind::Activity => 1,
            QueueKind::Nexus => 2,
        };
        Self(group * KINDS.len() + offset)
    }

    pub(crate) fn of(queue: &QueueKey) -> Self {
        Self::new(queue.namespace, queue.kind)
    }

    pub(crate) fn of_task(task: &Dispatch) -> Self {
        let kind = match task.queue {
            DispatchQueue::Workflow(_) | DispatchQueue::Sticky(..) => QueueKind::Workflow,
            DispatchQueue::Activity(_) => QueueKind::Activity,
        };
        Self::new(task.run.workflow.namespace, kind)
    }

    pub(crate) fn of_namespace(namespace: NamespaceId) -> [Self; KINDS.len()] {
        KINDS.map(|kind| Self::new(namespace, kind))
    }

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT).map(Self)
    }
}

/// Namespaces are hashed into this many groups.
const GROUPS: usize = 16;
const KINDS: [QueueKind; 3] = [QueueKind::Workflow, QueueKind::Activity, QueueKind::Nexus];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_and_kinds_use_every_stripe_and_sticky_queues_stay_with_their_normal_ones() {
        let mut used = Vec::new();
        for last in 0..GROUPS as u128 {
            let namespace = NamespaceId::from_bytes(last.to_be_bytes());
            assert_eq!(Stripe::new(namespace, QueueKind::Sticky), Stripe::new(namespace, QueueKind::Workflow));
            used.extend(Stripe::of_namespace(namespace));
        }
        assert_eq!(used, Vec::from_iter(Stripe::all()));
    }
}
