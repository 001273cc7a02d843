//! Counts how the tasks end that the workers of this process report. Comparing the counts of clusters shows a region whose workers fail.
//!
//! A result is counted where its worker is connected, whichever cluster is active.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use replicator::{ids::NamespaceId, namespace::Namespace, time::Timestamp};

use crate::{caller::Caller, claim::Claim, rpc::TaskResult, tokens};

/// The results of the last half minute, or up to twice that. Clones share them.
#[derive(Clone, Default)]
pub struct TaskResults(Arc<Mutex<Periods>>);

/// How many tasks have completed and how many have failed, for each kind of work in a namespace, such as `activity charge`.
type Counts = BTreeMap<(NamespaceId, String), [u64; 2]>;

#[derive(Default)]
struct Periods {
    current_since: Timestamp,
    current: Counts,
    previous: Counts,
}

impl TaskResults {
    /// Counts a call that has succeeded, if it is a worker's report about a task of a replicated namespace.
    pub(crate) fn record(&self, caller: &Caller, namespace: &Namespace, now: Timestamp) {
        let Some(result) = caller.rpc.task_result.filter(|_| namespace.is_replicated() && !caller.was_forwarded())
        else {
            return;
        };
        let Some(work) = Claim::read(caller.rpc, &caller.request).ok().and_then(|it| tokens::work_of(&it.token)) else {
            return;
        };
        let (current, key) = (&mut self.periods(now).current, (namespace.id, work));
        if current.len() < MAX_KINDS || current.contains_key(&key) {
            current.entry(key).or_default()[usize::from(result == TaskResult::Failed)] += 1;
        }
    }

    /// The recent counts of the work for which `is_wanted` holds.
    pub fn recent(
        &self,
        now: Timestamp,
        is_wanted: impl Fn(&(NamespaceId, String), [u64; 2]) -> bool,
    ) -> BTreeMap<(NamespaceId, String), [u64; 2]> {
        let periods = self.periods(now);
        let both = [&periods.current, &periods.previous];
        let sum = |key| [0, 1].map(|kind| both.iter().filter_map(|it| it.get(key)).map(|counts| counts[kind]).sum());
        let keys = both.iter().flat_map(|counts| counts.keys());
        keys.map(|key| (key, sum(key)))
            .filter(|(key, sum)| is_wanted(key, *sum))
            .map(|(key, sum)| (key.clone(), sum))
            .collect()
    }

    fn periods(&self, now: Timestamp) -> MutexGuard<'_, Periods> {
        let mut periods = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let age = now.since(periods.current_since);
        if PERIOD <= age || now < periods.current_since - PERIOD {
            let ended = std::mem::take(&mut periods.current);
            (periods.current_since, periods.previous) = (now, if age < 2 * PERIOD { ended } else { Counts::new() });
        }
        periods
    }
}

const PERIOD: Duration = Duration::from_secs(30);
const MAX_KINDS: usize = 2_000;
