//! Makes a drill end even if the process that runs it dies: each report postpones the deadline of the drill's temporary move.

use std::{collections::BTreeSet, time::Duration};

use procedures::drills::{
    evidence::{Evidence, State as Outcome},
    execution,
    progress::LIVENESS_TIMEOUT,
};
use proto::meridian::{
    drill::v1::{Drill, State},
    shares::v1::{MovedPart, TemporaryMove, TemporaryMoveState},
};
use replicator::placement::IdSet;
use tokio::time::timeout;
use tonic::{Code, Status, service::Routes};

use crate::drills::{Drills, unavailable};

impl Drills {
    /// Records what a report says of the drill's move. Returns whether the drill may go on.
    pub(crate) async fn record_move(&self, drill: &Drill, mut parts: Vec<MovedPart>) -> Result<bool, Status> {
        let (moves, owner) = (&self.scheduler.moves, format!("drill {}", drill.id));
        if drill.namespaces.len() < parts.len() || parts.iter().any(|it| IdSet::from_wire(&it.ids).is_none()) {
            return Err(Status::invalid_argument("parts must have at most one valid set of IDs for each namespace"));
        }
        match drill.state() {
            State::Running => {
                for part in &mut parts {
                    let namespace = self.scheduler.metadata.namespaces().get(&part.namespace);
                    part.failover_version = namespace.map_or(0, |it| it.placement.highest().version.0);
                }
                let moved = TemporaryMove { parts, drill_id: drill.id.clone(), ..TemporaryMove::default() };
                moves.renew(&self.scheduler.renewals, &owner, moved, (self.scheduler.clock)()).await
            }
            State::Passed => moves.end(&owner).await.map(|()| true),
            _ => moves.finish(&owner, TemporaryMoveState::Returning).await.map(|()| true),
        }
    }

    /// Ends the records of the drills that have let their deadline pass. Runs for as long as the process does.
    pub async fn end_abandoned(self, services: Routes) {
        let (mut changes, mut ended) = (self.scheduler.moves.subscribe(), BTreeSet::new());
        loop {
            let all = changes.borrow_and_update().clone();
            let abandoned = all.by_owner.values().filter(|it| it.state() == TemporaryMoveState::Abandoned);
            let abandoned = BTreeSet::from_iter(abandoned.map(|it| it.drill_id.clone()).filter(|id| !id.is_empty()));
            ended.retain(|id| abandoned.contains(id));
            for id in &abandoned {
                if !ended.contains(id) && self.scheduler.moves.is_owner() && self.end(id, &services).await.is_ok() {
                    ended.insert(id.clone());
                }
            }
            _ = timeout(if ended == abandoned { Duration::MAX } else { LIVENESS_TIMEOUT }, changes.changed()).await;
        }
    }

    /// The clusters return the IDs of an ordinary drill by themselves. An evacuation is undone by the cluster that it has emptied.
    async fn end(&self, id: &str, services: &Routes) -> Result<(), Status> {
        let drill = match self.find(id).await {
            Ok(drill) if drill.state() == State::Running => drill,
            Err(status) if status.code() != Code::NotFound => return Err(status),
            _ => return Ok(()),
        };
        let Ok(mut evidence) = serde_json::from_slice::<Evidence>(&drill.evidence) else { return Ok(()) };
        if let Some(cluster) = &evidence.evacuated {
            if cluster.as_str() == self.clusters.own().name.as_str() {
                execution::clean_up(&self.scheduler.sites(services), evidence, execution::PROCESS_LOST).await;
            }
            return Ok(());
        }
        (evidence.state, evidence.finding) = (Outcome::Aborted, Some(execution::PROCESS_LOST.into()));
        let evidence = serde_json::to_vec(&evidence).expect("evidence is serializable").into();
        let aborted =
            Drill { state: State::Aborted.into(), finding: execution::PROCESS_LOST.into(), evidence, ..drill };
        let abort = |stored: Option<Drill>| stored.filter(|it| it.state() == State::Running).map(|_| aborted.clone());
        self.write(id, abort).await.map(drop).map_err(unavailable)
    }
}
