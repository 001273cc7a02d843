//! Carries out the moves whose target is this cluster. One host does that. A move can be repeated, so the host that takes over
//! from a lost one starts again on those that have not ended.

use std::{collections::BTreeSet, time::Duration};

use documents::document::Replicated;
use environment::Backoff;
use failover_client::ForcedCall;
use metadata::service::Requester;
use proto::meridian::{
    evacuation::v1::{Evacuation, EvacuationRequest, Evacuations, Move, MoveState},
    failover::v1::{AbortHandoverRequest, HandOverRequest, failover_service_server::FailoverService},
};
use quorum_driver::Author;
use replicator::{
    namespace::{Force, Namespace},
    placement::IdSet,
    time::duration,
};
use tokio::{
    select,
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tonic::Request;
use tracing::{info, warn};

use super::{
    Evacuator,
    moves::{Order, Setback, Step},
};
use crate::DEFAULT_CATCH_UP;

/// A move: its cluster, the number of its evacuation, and its index.
type MoveKey = (String, i64, usize);

/// What every move of an evacuation needs to know.
#[derive(Clone)]
struct Terms {
    request: EvacuationRequest,
    number: i64,
    author: Author,
}

impl Evacuator {
    /// Runs for as long as the process does.
    pub(super) async fn execute(self) {
        let (mut changes, (sender, mut results)) =
            (self.document.subscribe(), mpsc::unbounded_channel::<(MoveKey, Move)>());
        // The record with this host's progress, which is stored a little later.
        let (mut known, mut running) = (Evacuations::default(), BTreeSet::<MoveKey>::new());
        let mut store_at = Instant::now();
        loop {
            known.merge_copy(Evacuations::clone(&changes.borrow_and_update()));
            let here = self.failovers.driver.metadata.clusters().own().name.to_string();
            let mut has_work = !running.is_empty();
            for (cluster, evacuation) in &mut known.by_cluster {
                let key = |index| (cluster.clone(), evacuation.number, index);
                has_work |= evacuation.moves.iter().any(|it| it.to_cluster == here && !has_ended(it));
                if !self.document.is_owner() {
                    continue;
                }
                let keys = Vec::from_iter((0..evacuation.moves.len()).map(key));
                for index in advance(evacuation, &here, |index| running.contains(&keys[index])) {
                    running.insert(keys[index].clone());
                    let (evacuator, sender, key) = (self.clone(), sender.clone(), keys[index].clone());
                    let (terms, planned) = (Terms::of(evacuation), evacuation.moves[index].clone());
                    (self.failovers.driver.spawn)(Box::pin(async move {
                        _ = sender.send((key, evacuator.carry_out(&terms, planned).await))
                    }));
                }
            }
            let is_unstored = known != *self.document.get();
            if is_unstored && (store_at <= Instant::now() || running.is_empty()) {
                if let Err(status) = self.document.merge(known.clone()).await {
                    warn!(status = status.message(), "cannot store the progress of an evacuation; retrying");
                    sleep(RETRY_INTERVAL).await;
                }
                store_at = Instant::now() + STORE_INTERVAL;
            }
            let first = select! {
                biased;
                result = results.recv() => result,
                _ = changes.changed() => None,
                () = sleep(STORE_INTERVAL), if has_work || is_unstored => None,
            };
            for (key, ended) in first.into_iter().chain(std::iter::from_fn(|| results.try_recv().ok())) {
                running.remove(&key);
                let evacuation = known.by_cluster.get_mut(&key.0).filter(|it| it.number == key.1);
                if let Some(known) =
                    evacuation.and_then(|it| it.moves.get_mut(key.2)).filter(|known| known.state < ended.state)
                {
                    *known = ended;
                }
            }
        }
    }

    /// Returns the move as it has ended. Until `catch_up` has passed, whatever may pass is retried.
    async fn carry_out(&self, terms: &Terms, planned: Move) -> Move {
        let patience = terms.request.catch_up.as_ref().map_or(DEFAULT_CATCH_UP, |it| duration(Some(it)));
        let (deadline, mut backoff) = (Instant::now() + patience, Backoff::new(INITIAL_BACKOFF, RETRY_INTERVAL));
        let order = Order::new(&terms.request, &planned);
        let result = loop {
            let result = self.attempt(terms, &order, &planned).await;
            // A handover that an earlier attempt began may have ended during this one.
            let has_moved = || {
                let namespace = self.failovers.driver.metadata.namespaces().get(&planned.namespace);
                namespace.is_some_and(|it| order.unmoved_ids(&it.placement).is_empty())
            };
            let may_pass = match &result {
                Ok(_) => false,
                Err(Setback::Passing(_)) => true,
                Err(Setback::Lasting(_)) => has_moved(),
            };
            let delay = backoff.next_delay();
            if !may_pass
                || deadline <= Instant::now() + delay
                || timeout(delay, self.until_stopped(terms)).await.is_ok()
            {
                break result;
            }
        };
        let (end_time, cluster) = (Some((self.failovers.driver.clock)().into()), &terms.request.cluster);
        match result {
            Ok(moved) => {
                info!(
                    cluster,
                    namespace = moved.namespace,
                    to = moved.to_cluster,
                    "a move of an evacuation or failback has ended"
                );
                Move { state: MoveState::Moved.into(), end_time, ..moved }
            }
            Err(setback) => {
                warn!(
                    cluster,
                    namespace = planned.namespace,
                    reason = setback.reason(),
                    "a move of an evacuation or failback has failed"
                );
                Move {
                    state: MoveState::Failed.into(),
                    reason: setback.reason().chars().take(MAX_REASON_CHARS).collect(),
                    end_time,
                    ..planned
                }
            }
        }
    }

    async fn attempt(&self, terms: &Terms, order: &Order, planned: &Move) -> Result<Move, Setback> {
        let lacks_record =
            || Setback::Passing(format!("cluster {} lacks the latest record of the namespace", planned.to_cluster));
        let namespace = self.failovers.driver.metadata.namespaces().get(&planned.namespace).ok_or_else(lacks_record)?;
        let moved =
            Move { reason: String::new(), new_version: namespace.placement.highest().version.0, ..planned.clone() };
        match order.next_step(&namespace.placement) {
            Step::AwaitRecord => Err(lacks_record()),
            Step::Done => Ok(moved),
            Step::Overtaken(active) => {
                Ok(Move { reason: format!("another failover has moved it to {active}"), ..moved })
            }
            Step::HandOver(_) | Step::Force(_) if self.is_stopped(terms) => Err(Setback::Lasting(ABORTED.into())),
            Step::HandOver(ids) => self.hand_over(terms, &namespace.view_of(&ids), &ids, moved).await,
            Step::Force(ids) => self.force(terms, &ids, moved).await,
        }
    }

    async fn force(&self, terms: &Terms, ids: &IdSet, moved: Move) -> Result<Move, Setback> {
        let new_version = match failover_client::Move::new(&moved.namespace, ids, &moved.to_cluster).forced_call() {
            ForcedCall::WholeNamespace(request) => {
                let name = Some(terms.author.as_str().into());
                self.namespaces
                    .update_by(*request, Requester { name, force: Force::IfTargetIsHeard, timeout: None })
                    .await?
                    .failover_version
            }
            ForcedCall::SomeIds(request) => {
                let by = (&terms.author, request.purpose());
                self.failovers
                    .force_move(&request.namespace, ids, &request.to_cluster, by, Force::IfTargetIsHeard)
                    .await?
                    .placement
                    .version_of(ids)
                    .0
            }
        };
        Ok(Move { new_version, ..moved })
    }

    async fn hand_over(&self, terms: &Terms, namespace: &Namespace, ids: &IdSet, moved: Move) -> Result<Move, Setback> {
        let mut without_clusters = terms.request.without_clusters.clone();
        without_clusters.retain(|it| {
            namespace.is_on(&it.as_str().into())
                && ![namespace.home().cluster.as_str(), &moved.to_cluster].contains(&it.as_str())
        });
        let request = HandOverRequest {
            max_pause: terms.request.max_pause,
            catch_up: terms.request.catch_up,
            without_clusters,
            ..failover_client::Move::new(&namespace.name, ids, &moved.to_cluster).handover_request()
        };
        let mut handover = self.failovers.begin_handover(&terms.author, request).await?;
        let ended = select! {
            biased;
            ended = handover.end() => ended,
            () = self.until_stopped(terms) => {
                let abort = AbortHandoverRequest { namespace: namespace.name.clone() };
                // The handover reports how it has ended in any case.
                _ = self.failovers.abort_handover(Request::new(abort)).await;
                handover.end().await
            }
        };
        let ended = ended.map_err(|not_moved| Setback::Passing(not_moved.to_string()))?;
        Ok(Move { new_version: ended.new_version, writes_paused: ended.writes_paused, ..moved })
    }

    /// Whether an evacuation was aborted, or a later one has replaced it.
    fn is_stopped(&self, terms: &Terms) -> bool {
        self.document
            .get()
            .by_cluster
            .get(&terms.request.cluster)
            .is_none_or(|it| it.is_aborted || it.number != terms.number)
    }

    async fn until_stopped(&self, terms: &Terms) {
        let mut changes = self.document.subscribe();
        while !self.is_stopped(terms) && changes.changed().await.is_ok() {}
    }
}

impl Terms {
    fn of(evacuation: &Evacuation) -> Self {
        let request = evacuation.request.clone().unwrap_or_default();
        Self { request, number: evacuation.number, author: Author::named(Some(evacuation.author.clone())) }
    }
}

/// Marks the moves to a cluster that can start now, and returns their indices. Ends those that never will.
fn advance(evacuation: &mut Evacuation, here: &str, is_running: impl Fn(usize) -> bool) -> Vec<usize> {
    let parallel = match evacuation.request.as_ref().map_or((0, false), |it| (it.parallel, it.is_forced)) {
        (..=0, false) => GRACEFUL_PARALLEL,
        (..=0, true) => FORCED_PARALLEL,
        (parallel, _) => parallel.unsigned_abs() as usize,
    };
    let free = parallel.saturating_sub((0..evacuation.moves.len()).filter(|index| is_running(*index)).count());
    let mut starting = Vec::new();
    for index in 0..evacuation.moves.len() {
        let (earlier, [next, ..]) = evacuation.moves.split_at_mut(index) else { break };
        if next.to_cluster != here || has_ended(next) || is_running(index) {
            continue;
        }
        let before = earlier.last().filter(|it| !it.group.is_empty() && it.group == next.group);
        let failure = match before {
            _ if evacuation.is_aborted && next.state() == MoveState::Unspecified => Some(ABORTED.to_owned()),
            Some(before) if before.state() == MoveState::Failed => {
                Some(format!("{} of its group has not moved", before.namespace))
            }
            _ => None,
        };
        if let Some(reason) = failure {
            (next.state, next.reason) = (MoveState::Failed.into(), reason);
        } else if before.is_none_or(has_ended) && starting.len() < free {
            next.set_state(MoveState::Moving);
            starting.push(index);
        }
    }
    starting
}

fn has_ended(planned: &Move) -> bool {
    MoveState::Moving < planned.state()
}

const ABORTED: &str = "an operator aborted it";
/// A handover pauses writes for longer the more of them compete. A forced failover is one write.
const GRACEFUL_PARALLEL: usize = 16;
const FORCED_PARALLEL: usize = 64;
const MAX_REASON_CHARS: usize = 200;
const STORE_INTERVAL: Duration = Duration::from_millis(250);
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Moves to `b` of the groups with these letters; a dot is no group.
    fn evacuation(groups: &str, parallel: i32) -> Evacuation {
        let planned = |(number, group): (usize, char)| Move {
            namespace: format!("n{number}"),
            group: group.to_string().replace('.', ""),
            to_cluster: "b".into(),
            ..Move::default()
        };
        let request = Some(EvacuationRequest { parallel, ..EvacuationRequest::default() });
        Evacuation { request, moves: groups.chars().enumerate().map(planned).collect(), ..Evacuation::default() }
    }

    #[test]
    fn a_few_move_at_a_time_and_a_group_in_order() {
        let mut it = evacuation("ggg...", 3);
        assert_eq!(advance(&mut it, "c", |_| false), [0; 0]);
        assert_eq!(advance(&mut it, "b", |_| false), [0, 3, 4]);
        it.moves[0].set_state(MoveState::Moved);
        assert_eq!(advance(&mut it, "b", |index| [3, 4].contains(&index)), [1]);
        it.moves[1].set_state(MoveState::Failed);
        assert_eq!(advance(&mut it, "b", |index| [3, 4].contains(&index)), [5]);
        assert_eq!(
            (it.moves[2].state(), it.moves[2].reason.as_str()),
            (MoveState::Failed, "n1 of its group has not moved")
        );
    }

    #[test]
    fn another_host_repeats_the_moves_that_had_begun_and_an_abort_ends_the_others() {
        let mut it = evacuation("...", 2);
        assert_eq!(advance(&mut it, "b", |_| false), [0, 1]);
        it.is_aborted = true;
        assert_eq!(advance(&mut it, "b", |_| false), [0, 1]);
        assert_eq!((it.moves[2].state(), it.moves[2].reason.as_str()), (MoveState::Failed, ABORTED));
    }
}
