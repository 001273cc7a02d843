//! A write changes something, and leaves its run within the limits.

use std::collections::BTreeSet;

use prost::Message;
use replicator::{io::Transaction, workflow::MutableState};
use simulations::{
    checkers::verdict::{Verdict, require, same},
    world::is_decided_here,
};

use super::{Moment, Rule, Scene, Trouble};

pub(super) struct Writes;

impl Rule for Writes {
    fn promise(&self) -> &'static str {
        "a write changes something, within the limits"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let Moment::Committed(transaction, before) = *moment else { return Ok(()) };
        // Where other hosts may take the shard, an empty write proves that none has.
        let is_empty = *transaction == Transaction::of(transaction.id, transaction.shard, transaction.range);
        require(!is_empty || scene.stage.settings.has_rivals, "a write has something in it")?;
        for (old, run) in scene.written(transaction, before) {
            check_limits(run)?;
            let Some(old) = old else { continue };
            check_counted(scene, old, run)?;
            if is_decided_here(scene.at, transaction, &run.run) && old.next_event_id() < run.next_event_id() {
                let is_behind = |(_, activity): (_, &replicator::workflow::activity::Activity)| {
                    run.last_write_version() < activity.version
                };
                let is_ended_by_peer = run.execution.close().is_some_and(|close| close.lost);
                let is_flushed = !old.local.buffered.is_empty();
                require(
                    is_ended_by_peer || is_flushed || !old.activities.table.iter().any(is_behind),
                    "it does not write to a run that has heard of a later failover",
                )?;
            }
        }
        Ok(())
    }
}

fn check_limits(run: &MutableState) -> Verdict {
    let buffered = &run.local.buffered;
    let bytes: usize = buffered.iter().map(Message::encoded_len).sum();
    require(buffered.len() <= MOST_BUFFERED && bytes <= MOST_BUFFERED_BYTES, "only so much waits for a workflow task")?;
    let open = run.updates.table.iter().filter(|(_, update)| !update.is_completed());
    same(
        "its updates without an outcome",
        run.updates.open.values().collect(),
        BTreeSet::from_iter(open.map(|it| it.0)),
    )
}

/// Callers see how often a run has changed.
fn check_counted(scene: Scene<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let counted = run.local.state_transitions - old.local.state_transitions;
    if old.histories.current().versions != run.histories.current().versions {
        return same("the transitions that new events count as", counted, 1);
    }
    let mut same_again = run.clone();
    (same_again.local.record, same_again.local.state_transitions) = (old.local.record, old.local.state_transitions);
    // The active cluster also writes a run for what it has only in memory.
    let may_be_same = scene.is_active(run.run.workflow.namespace) || scene.past.had(&[Trouble::Valve, Trouble::Change]);
    require(same_again != *old || may_be_same, "a standby writes a run only if it has changed")?;
    // What a cluster notes for itself is no transition.
    let local = &mut same_again.local;
    let is_paid = local.owed != old.local.owed && old.histories == run.histories;
    (local.owed, local.fates, local.reset_run) = (old.local.owed.clone(), old.local.fates.clone(), old.local.reset_run);
    local.outstanding.reapply = old.local.outstanding.reapply;
    let is_noted = is_paid && old.local.owed.lost == run.local.owed.lost || old.local.reset_run != run.local.reset_run;
    require(counted == 0 || !is_noted || same_again != *old, "a note is no transition")
}

const MOST_BUFFERED: usize = 100;
const MOST_BUFFERED_BYTES: usize = 2 << 20;
