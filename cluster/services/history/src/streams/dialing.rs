//! Keeps the streams of a local shard open.

use std::{sync::Arc, time::Duration};

use environment::Backoff;
use metadata::Peer;
use replicator::ids::ShardId;
use tokio::time::Instant;

use super::{
    calls::{Calls, Group, Pair},
    ends::Events,
};
use crate::ports::Ports;

/// Until the local shard has stopped: dials clusters that are new or have a new address, and closes the streams to
/// those that were removed.
pub(crate) async fn follow_clusters(
    ports: Arc<Ports>,
    calls: Arc<Calls>,
    shard: ShardId,
    count: u32,
    events: Events,
    mut ended: watch::Receiver<()>,
) {
    let mut clusters = ports.clusters.clone();
    let mut followed: Vec<(Arc<Peer>, watch::Sender<bool>)> = Vec::new();
    loop {
        let view = clusters.borrow_and_update().clone();
        let is_same =
            |old: &Peer, new: &Peer| old.address == new.address && old.temporal.is_some() == new.temporal.is_some();
        followed.retain(|(old, _)| view.replicating_peer(old.id).is_some_and(|new| is_same(old, new)));
        for peer in view.peers.values().filter(|peer| view.check_format(&peer.name).is_ok()) {
            if followed.iter().any(|(known, _)| known.id == peer.id) {
                continue;
            }
            let ((alive, gone), peer) = (watch::channel(true), Arc::new(peer.clone()));
            for theirs in paired_with(shard, count, peer.shard_count) {
                let (ports, peer, events) = (Arc::clone(&ports), Arc::clone(&peer), events.clone());
                let (group, spawn) = (calls.group(&peer, theirs, ports.claim.is_some()), Arc::clone(&ports.spawn));
                spawn(Box::pin(follow(Pair { ports, peer, ours: shard, theirs, events }, group, gone.clone())));
            }
            followed.push((peer, alive));
        }
        tokio::select! {
            biased;
            _ = ended.changed() => return,
            changed = clusters.changed() => if changed.is_err() { return },
        }
    }
}

/// The peer's shards that have a stream with a local one: those that are congruent to it modulo the smaller count.
fn paired_with(shard: ShardId, ours: u32, theirs: u32) -> impl Iterator<Item = ShardId> {
    let fewer = ours.min(theirs).max(1);
    ((shard.0 - 1) % fewer + 1..=theirs).step_by(fewer as usize).map(ShardId)
}

/// Keeps a stream open until the peer or the shard is gone.
async fn follow(pair: Pair, group: Arc<Group>, mut gone: watch::Receiver<bool>) {
    let redial = async {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        // The shortest delay is only for a stream that has lasted.
        backoff.next_delay();
        loop {
            // Boxed, because it is large and short-lived.
            let has_lasted = match Box::pin(group.open(&pair)).await {
                Ok(attachment) => {
                    let opened = Instant::now();
                    attachment.ended().await;
                    MAX_BACKOFF <= opened.elapsed()
                }
                Err(status) => {
                    let (peer, shard) = (&pair.peer.name, pair.ours.0);
                    tracing::debug!(%peer, shard, reason = status.message(), "no replication stream");
                    false
                }
            };
            // If a stream breaks at once, opening it may be what overloads the peer.
            if has_lasted {
                backoff.reset();
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    };
    tokio::select! {
        biased;
        _ = gone.changed() => {}
        () = redial => {}
    }
}

/// Initial backoff before a broken stream is dialled again. It grows while dialling fails or streams break at once.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
/// The maximum backoff, and so the longest time for which the return of a peer goes unnoticed.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_pair_up_when_one_count_divides_the_other() {
        check(2, 2, &[(1, 1), (2, 2)]);
        check(2, 4, &[(1, 1), (1, 3), (2, 2), (2, 4)]);
        check(4, 2, &[(1, 1), (2, 2), (3, 1), (4, 2)]);
    }

    #[track_caller]
    fn check(ours: u32, theirs: u32, expected: &[(u32, u32)]) {
        let of = |shard| paired_with(ShardId(shard), ours, theirs).map(move |other| (shard, other.0));
        assert_eq!(Vec::from_iter((1..=ours).flat_map(of)), expected);
    }
}
