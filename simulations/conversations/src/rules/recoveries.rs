//! A cluster whose store was restored decides nothing until it has caught up, and it does catch up.

use replicator::{
    io::{Failure, Output, Reply},
    namespace::Namespace,
};
use simulations::{
    checkers::verdict::{Verdict, require},
    world::is_decided_here,
};

use super::{Moment, Rule, Scene, Trouble};

pub(super) struct Recoveries;

impl Rule for Recoveries {
    fn promise(&self) -> &'static str {
        "a restored cluster catches up before it decides"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let (here, me) = (scene.here(), scene.here().federation.topology.current());
        if !scene.past.restored.contains(&scene.at) {
            return Ok(());
        }
        // Without a new version, its events could reuse the ids of lost ones.
        let waits = |record: &Namespace| {
            record.is_global && record.is_active_in(me) && record.resumed_in != Some(here.store.life())
        };
        match *moment {
            Moment::Said(Output::Reply(id, reply)) if says_something(reply) && here.shard.is_recovering() => {
                let record =
                    scene.past.asked.get(id).and_then(|asked| here.records.get(&asked.request.workflow.namespace));
                require(!record.is_some_and(waits), "it responds to no caller")
            }
            Moment::Committed(transaction, _)
                if !transaction.history.is_empty() && !scene.past.had(&[Trouble::Change]) =>
            {
                let mut own =
                    transaction.runs.iter().filter(|write| is_decided_here(scene.at, transaction, &write.run));
                require(
                    !own.any(|write| here.records.get(&write.run.workflow.namespace).is_some_and(waits)),
                    "it writes no event",
                )
            }
            Moment::Settled => {
                let patience = if here.shard.quarantined().next().is_some() { 10_500 } else { 1_000 };
                let has_had_time = scene.is_calm(
                    &[Trouble::Restore, Trouble::Restart, Trouble::Cut, Trouble::Valve, Trouble::Change],
                    patience,
                );
                let is_known = |record: &Namespace| {
                    scene
                        .stage
                        .clusters
                        .iter()
                        .all(|other| other.records.get(&record.id).is_some_and(|it| it.clusters == record.clusters))
                };
                let may_end = has_had_time && here.records.values().all(|record| !waits(record) && is_known(record));
                require(!may_end || !here.shard.is_recovering(), "it has caught up")
            }
            _ => Ok(()),
        }
    }
}

/// Whether a response reveals anything about a run. `NotFound` does.
fn says_something(reply: &Reply) -> bool {
    matches!(reply, Ok(_) | Err(Failure::NotFound(_)))
}
