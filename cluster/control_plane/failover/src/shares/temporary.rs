//! Ends the temporary moves whose owner has died or has given up.
//!
//! Each cluster hands back the IDs that are active in it, gracefully. Nothing is forced on a deadline: while a handover is not possible,
//! the IDs stay where they are, and `status` has a finding.

use std::time::Duration;

use documents::temporary_moves::{is_superseded, parts_to_return, stranded};
use futures_util::{StreamExt as _, stream};
use proto::meridian::{
    failover::v1::HandOverRequest,
    placement::v1::Purpose,
    shares::v1::{MovedPart, TemporaryMove, TemporaryMoveState as State, TemporaryMoves},
    timeline::v1::{FailoverEntry, FailoverLog},
};
use quorum_driver::Author;
use replicator::{namespace::Namespace, placement::IdSet, version::ClusterName};
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::Shares;

impl Shares {
    /// Runs for as long as the process does.
    pub(super) async fn end_temporary_moves(self) {
        let (moves, here) = (&self.documents.temporary_moves, self.here());
        let (renewals, mut changes) = (&self.failovers.monitor.renewals, moves.subscribe());
        loop {
            let all = changes.borrow_and_update().clone();
            // Every process times the renewals, because any may become the owner of the document.
            let is_any_over = !renewals.over(&all, here.as_str(), Instant::now()).is_empty();
            if (is_any_over || !self.overtaken(&all).is_empty()) && moves.is_owner() {
                // The owner may have renewed the move in another cluster.
                moves.synchronize().await;
                let all = moves.get();
                for (owner, moved) in
                    [renewals.over(&all, here.as_str(), Instant::now()), self.overtaken(&all)].concat()
                {
                    if let Err(status) = self.end_move(owner, moved).await {
                        tracing::debug!(owner, status = status.message(), "a temporary move cannot end yet");
                    }
                }
            }
            let is_idle = all.by_owner.values().all(|moved| moved.is_ended);
            _ = timeout(if is_idle { Duration::MAX } else { INTERVAL }, changes.changed()).await;
        }
    }

    /// The moves that this cluster has seen settled, and whose hand-back has then brought IDs here although the rest of their
    /// namespace had left. A move does not count if an operator has brought its IDs here since.
    fn overtaken<'a>(&self, all: &'a TemporaryMoves) -> Vec<(&'a String, &'a TemporaryMove)> {
        let here = self.here();
        let is_overtaken = |owner: &str, part: &MovedPart| {
            let Ok(namespace) = self.failovers.resolve(&part.namespace) else { return false };
            let Some((ids, _)) = self.stranded(part, &namespace) else { return false };
            let log = self.documents.failovers.get();
            let arrivals =
                log.entries.iter().filter(|it| it.namespace == namespace.name && it.to_cluster == here.as_str());
            let last_arrival = arrivals.max_by_key(|it| it.failover_version);
            ids.overlaps(&namespace.share_of(&here)) && last_arrival.is_some_and(|it| it.author == owner)
        };
        let settled = all.by_owner.iter().filter(|(_, moved)| moved.settled_by.iter().any(|it| it == here.as_str()));
        settled.filter(|(owner, moved)| parts_to_return(all, moved).any(|part| is_overtaken(owner, part))).collect()
    }

    fn stranded(&self, part: &MovedPart, namespace: &Namespace) -> Option<(IdSet, ClusterName)> {
        let increment = self.failovers.driver.metadata.clusters().own().failover_version_increment;
        stranded(part, namespace, &self.documents.evacuations.get(), increment)
    }

    async fn end_move(&self, owner: &str, moved: &TemporaryMove) -> Result<(), Status> {
        let (moves, here) = (&self.documents.temporary_moves, self.here());
        let namespaces =
            moved.parts.iter().filter_map(|part| Some((part, self.failovers.resolve(&part.namespace).ok()?)));
        let namespaces = Vec::from_iter(namespaces.filter(|(part, _)| !is_superseded(&moves.get(), moved, part)));
        if moved.state() == State::Unspecified {
            // A cluster that serves none of the IDs may only be cut off from their owner.
            if !namespaces.is_empty() && namespaces.iter().all(|(_, it)| !it.has_share_in(&here)) {
                return Ok(());
            }
            tracing::warn!(owner, "the owner of a temporary move is gone: returning what it has moved");
            moves.finish(owner, State::Abandoned).await?;
        }
        let steps = namespaces.iter().map(|(part, namespace)| self.end_part(owner, moved.state(), part, namespace));
        let results = stream::iter(Vec::from_iter(steps)).buffered(CONCURRENCY).collect::<Vec<_>>().await;
        results.into_iter().collect::<Result<(), _>>()?;
        moves.settle(owner, here.as_str()).await
    }

    /// Succeeds if the IDs of a part are where they belong.
    async fn end_part(&self, owner: &str, state: State, part: &MovedPart, namespace: &Namespace) -> Result<(), Status> {
        let (driver, here) = (&self.failovers.driver, self.here());
        if state != State::Kept
            && let Some((ids, to)) = self.stranded(part, namespace)
        {
            let own = ids.intersection(&namespace.share_of(&here));
            if !own.is_empty() {
                self.hand_back(owner, namespace, &own, &to).await?;
            }
            return Err(Status::unavailable(format!("namespace {} was not in {to} yet", namespace.name)));
        }
        if namespace.home().cluster != here {
            return Ok(());
        }
        if state != State::Kept {
            self.mark_as_temporary(part).await?;
        }
        driver.quorum.end_temporary_move(namespace.id, owner).await
    }

    async fn hand_back(&self, owner: &str, namespace: &Namespace, ids: &IdSet, to: &ClusterName) -> Result<(), Status> {
        let request = HandOverRequest {
            namespace: namespace.name.clone(),
            to_cluster: to.to_string(),
            ids: ids.to_wire(),
            purpose: Purpose::Return.into(),
            ..HandOverRequest::default()
        };
        self.run_handover(Author::named(Some(owner.into())), request).await.map_err(Status::unavailable)
    }

    /// If the rest of the namespace has followed the IDs because of a fault, a failback must take them along.
    async fn mark_as_temporary(&self, part: &MovedPart) -> Result<(), Status> {
        let (log, ids) = (
            documents::failover_log::by_name(
                self.documents.failovers.get(),
                self.failovers.driver.metadata.namespaces(),
            ),
            IdSet::from_wire(&part.ids).unwrap_or_default(),
        );
        let is_of_part = |it: &&FailoverEntry| {
            (&it.namespace, &it.from_cluster, &it.to_cluster) == (&part.namespace, &part.from_cluster, &part.to_cluster)
                && part.failover_version < it.failover_version
                && IdSet::from_wire(&it.ids).is_some_and(|moved| ids.includes(&moved))
        };
        let entries =
            log.entries.iter().filter(is_of_part).map(|it| FailoverEntry { is_temporary: true, ..it.clone() });
        self.documents.failovers.merge(FailoverLog { entries: entries.collect() }).await
    }
}

const INTERVAL: Duration = Duration::from_secs(1);

/// How many namespaces of one move are handed back at a time.
const CONCURRENCY: usize = 16;
