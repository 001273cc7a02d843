//! The barriers to which a shard has yet to respond. They are not stored: a requester repeats its request.

use alloc::{collections::BTreeMap, string::ToString, vec::Vec};

use proto::meridian::replication::v1::{self as wire, BarrierRequest, BarrierResponse};

use super::{
    gaps::Gaps,
    round::{BarrierId, Participants, ShardAddress},
};
use crate::{
    ids::{ClusterId, NamespaceId, StoreIncarnation, TaskId},
    io::TransactionId,
};

/// At most one barrier for each namespace and requester.
#[derive(Debug, Default)]
pub struct Barriers(BTreeMap<(NamespaceId, ShardAddress), PendingBarrier>);

/// A barrier that waits for the members to apply this shard's tasks.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PendingBarrier {
    /// The namespace.
    pub namespace: NamespaceId,
    /// The shard that gets the response.
    pub requester: ShardAddress,
    /// Whose acknowledgements count.
    pub participants: Participants,
    /// The shard's next task id when the request arrived.
    pub below: TaskId,
    /// Its next write at that time. The commit of that or a later one proves that the shard had no other owner.
    pub write: TransactionId,
    id: BarrierId,
}

impl Barriers {
    /// Adds a request, in place of an earlier one. A repeated one keeps its position.
    pub fn on_request(
        &mut self,
        requester: ShardAddress,
        request: &BarrierRequest,
        below: TaskId,
        write: TransactionId,
    ) {
        let Some((namespace, id)) = parse_id(request.id.as_ref()) else { return };
        if self.0.get(&(namespace, requester)).is_none_or(|known| known.id != id) {
            let [members, evicted] =
                [&request.members, &request.evicted].map(|ids| ids.iter().copied().map(ClusterId).collect());
            let participants = Participants { members, evicted };
            self.0.insert(
                (namespace, requester),
                PendingBarrier { namespace, requester, participants, below, write, id },
            );
        }
    }

    /// Takes the responses to the barriers that have been passed. They name the incarnation of this store, and its gaps.
    pub fn take_responses(
        &mut self,
        incarnation: Option<StoreIncarnation>,
        gaps: &Gaps,
        is_passed: impl Fn(&PendingBarrier) -> bool,
    ) -> Vec<(ShardAddress, BarrierResponse)> {
        let passed = self.0.extract_if(.., |_, barrier| is_passed(barrier)).map(|(_, it)| {
            let response = BarrierResponse {
                id: Some(id_to_wire(it.namespace, it.id)),
                below_task_id: it.below.0,
                incarnation: incarnation.map_or(0, StoreIncarnation::number),
                gaps: gaps.to_wire(),
            };
            (it.requester, response)
        });
        passed.collect()
    }

    /// Drops the barriers that `keep` rejects.
    pub fn retain(&mut self, keep: impl Fn(&PendingBarrier) -> bool) {
        self.0.retain(|_, barrier| keep(barrier));
    }

    /// The barriers that wait.
    pub fn pending(&self) -> impl Iterator<Item = &PendingBarrier> {
        self.0.values()
    }
}

pub(super) fn id_to_wire(namespace: NamespaceId, id: BarrierId) -> wire::BarrierId {
    wire::BarrierId { namespace_id: namespace.to_string(), task_id: id.task.0, serial: id.serial }
}

pub(super) fn parse_id(id: Option<&wire::BarrierId>) -> Option<(NamespaceId, BarrierId)> {
    let id = id?;
    Some((NamespaceId::parse(&id.namespace_id).ok()?, BarrierId { task: TaskId(id.task_id), serial: id.serial }))
}
