//! Which namespaces must look for children and Nexus handlers that a failover or a restore may have lost.

use super::quiescence::InboundStreams;
use crate::{
    ids::NamespaceId,
    namespace::Namespace,
    shard::{
        metadata::Metadata,
        receiver::Receiver,
        timers::{Timer, Timers},
    },
    time::Timestamp,
    workflow::transaction::draft::was_restored,
};
use alloc::{collections::BTreeSet, vec::Vec};
use core::time::Duration;

/// The namespaces that may have lost workflows for which others wait. The failovers of a whole region share one check.
#[derive(Debug, Default)]
pub(crate) struct LostTargets {
    failed_over: BTreeSet<NamespaceId>,
}

impl LostTargets {
    /// Notes that a namespace has failed over, or that one of its clusters was restored.
    pub(crate) fn schedule(&mut self, now: Timestamp, id: NamespaceId, timers: &mut Timers) {
        self.failed_over.insert(id);
        timers.set_if_unset(Timer::LostTargets, now + RECHECK_DELAY);
    }

    /// Returns the namespaces whose runs must check their targets.
    pub(crate) fn take_callers(&mut self, receiver: &Receiver, meta: &Metadata) -> Vec<NamespaceId> {
        let (streams, has_restored_peer) = (InboundStreams::new(meta, receiver), receiver.has_restored_peer());
        let may_lack_writes = |it| !streams.unquiesced_peers(it).is_empty() || was_restored(it, &meta.topology);
        let mut lacking = core::mem::take(&mut self.failed_over);
        lacking.retain(|id| has_restored_peer || meta.namespaces.get(id).is_some_and(may_lack_writes));
        // A promotion has covered the namespace's own runs, but not those that a restored peer has sent since, nor
        // those that have not moved with their targets.
        let was_split = |it: &Namespace| it.was_split_since(it.placement.lowest().version);
        let is_caller = |id: &NamespaceId| {
            lacking.iter().any(|other| has_restored_peer || other != id || was_split(&meta.namespaces[id]))
        };
        meta.namespaces.keys().copied().filter(|id| is_caller(id) && meta.has_share(*id)).collect()
    }
}

/// By this time after a failover, the clusters that are connected have quiesced.
const RECHECK_DELAY: Duration = Duration::from_secs(2);
