//! The queues hold exactly the tasks that runs list as outstanding: none is obsolete and none is missing.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::{RunKey, ShardId},
    task::{Category, HistoryTask, TaskKey},
};

use super::{Checker, Finding, Observation};
use crate::exemption::Exemptions;

type Place = (ShardId, Category, TaskKey);

/// What each cluster's queues hold, by run.
#[derive(Default)]
pub(super) struct QueuesMatchState {
    by_run: BTreeMap<(usize, RunKey), BTreeSet<Place>>,
    runs: BTreeMap<(usize, Place), RunKey>,
}

impl Checker for QueuesMatchState {
    fn invariant(&self) -> &'static str {
        "queues hold the tasks that runs need, and no others"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        if let Observation::Restored { cluster, store, .. } | Observation::Resharded { cluster, store } = seen {
            self.by_run.retain(|(of, _), _| of != cluster);
            self.runs.retain(|(of, _), _| of != cluster);
            store.tasks().for_each(|(shard, task)| self.add(*cluster, shard, task));
        }
        let Observation::Committed { cluster, transaction, runs, .. } = seen else { return Ok(()) };
        transaction.tasks.iter().for_each(|task| self.add(*cluster, transaction.shard, task));
        for (category, key) in &transaction.completed {
            let place = (transaction.shard, *category, *key);
            if let Some(run) = self.runs.remove(&(*cluster, place)) {
                self.by_run.entry((*cluster, run)).or_default().remove(&place);
            }
        }
        for state in *runs {
            let held = self.by_run.get(&(*cluster, state.run.clone())).cloned().unwrap_or_default();
            let needed: BTreeSet<Place> =
                state.outstanding().map(|(category, key)| (transaction.shard, category, key)).collect();
            if held != needed {
                let (extra, missing) = (held.difference(&needed).next(), needed.difference(&held).next());
                let text = format!("cluster {cluster}: a queue has the extra task {extra:?}, or lacks {missing:?}");
                return Err(Finding::of(&state.run, text));
            }
        }
        Ok(())
    }
}

impl QueuesMatchState {
    fn add(&mut self, cluster: usize, shard: ShardId, task: &HistoryTask) {
        let category = task.kind.category();
        if matches!(category, Category::Transfer | Category::Timer | Category::Divergence) {
            let place = (shard, category, task.key);
            self.by_run.entry((cluster, task.run.clone())).or_default().insert(place);
            self.runs.insert((cluster, place), task.run.clone());
        }
    }
}
