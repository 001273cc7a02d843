//! The health that this cluster reports to the quorum: whether its store accepts writes at its usual latency, whether
//! its shards are running, and what keeps it from taking over a namespace.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quorum::{Partner, Standing, Tenure, Trouble};
use replicator::{ids::NamespaceId, version::ClusterName};
use store::Store;
use tokio::{sync::watch, time::timeout};

use super::{Quorum, SteadyClock, driver::Event};
use crate::{multi_host::AllShards, ports::Spawner};

/// Starts the health checks. They run while the quorum governs at least one namespace.
pub(crate) fn start(quorum: &Quorum, store: Arc<dyn Store>, shards: AllShards, spawn: &Spawner) {
    let (tenure, events, steady) = (quorum.tenure.clone(), quorum.events.clone(), quorum.steady.clone());
    let pulse = Pulse { store, steady, version: None, usual: VecDeque::new(), failing_since: None };
    spawn(Box::pin(async move {
        let (mut pulse, mut tenure, mut shards_failing_since) = (pulse, tenure, None);
        while wait_for_work(&mut tenure).await {
            let (of_store, now) = (pulse.feel().await, (pulse.steady)());
            let failing = shards.here.trouble();
            shards_failing_since = failing.as_ref().map(|_| shards_failing_since.unwrap_or(now));
            // The cause may be a run, which would follow its namespace in a failover. So the policy's minimum stay must
            // apply.
            let of_shards = failing.zip(shards_failing_since);
            let of_shards =
                of_shards.map(|(text, since)| Trouble { text, lasted: now.saturating_sub(since), is_down: false });
            let trouble = of_store.or(of_shards);
            let namespaces: Vec<_> = tenure.borrow().decisions.namespaces.keys().copied().collect();
            let standings = standings(&shards, namespaces).await;
            if events.send(Event::State(trouble, standings)).is_err() {
                return;
            }
            tokio::time::sleep(BEAT).await;
        }
    }));
}

/// Waits until the quorum governs a namespace. Returns whether the member is still running.
async fn wait_for_work(tenure: &mut watch::Receiver<Arc<Tenure>>) -> bool {
    tenure.wait_for(|tenure| !tenure.decisions.namespaces.is_empty()).await.is_ok()
}

/// The synchronous replica that all shards wait for, and the clusters that are nearly caught up in every shard.
async fn confirmation(shards: &AllShards, namespace: NamespaceId) -> (Option<Partner>, BTreeSet<ClusterName>) {
    let all = shards.here.confirmations(namespace).await;
    let is_everywhere = all.len() == shards.here.shard_count() as usize;
    let Some(first) = all.values().next().filter(|_| is_everywhere) else { return Default::default() };
    let near = first.near.iter().filter(|name| all.values().all(|one| one.near.contains(name))).cloned().collect();
    let name = first.partner.clone().filter(|_| all.values().all(|one| one.partner == first.partner));
    let partner = name.map(|name| Partner {
        name,
        is_complete: all.values().all(|one| one.is_complete),
        is_late: all.values().any(|one| LATE < one.waits),
    });
    (partner, near)
}

async fn standings(shards: &AllShards, namespaces: Vec<NamespaceId>) -> BTreeMap<NamespaceId, Standing> {
    let kept = shards.quarantined().await;
    let mut standings = BTreeMap::new();
    for namespace in namespaces {
        let kept = kept.values().flatten().filter(|task| task.run.workflow.namespace == namespace).count();
        let lacking = shards.lacking(namespace).await;
        let obstacle = match (kept, lacking.untold.len()) {
            (0, 0) => None,
            (0, shards) => Some(format!("it still needs a resync in {shards} shards")),
            (kept, _) => Some(format!("it has {kept} quarantined tasks of the namespace")),
        };
        let (partner, near) = confirmation(shards, namespace).await;
        standings.insert(namespace, Standing { obstacle, partner, near });
    }
    standings
}

/// Probes the store with repeated small writes, like those of callers.
struct Pulse {
    store: Arc<dyn Store>,
    steady: SteadyClock,
    version: Option<i64>,
    /// The latencies of recent writes that were not slow.
    usual: VecDeque<Duration>,
    failing_since: Option<Duration>,
}

impl Pulse {
    /// Probes once. Returns the fault, if any, and how long it has lasted.
    async fn feel(&mut self) -> Option<Trouble> {
        let began = (self.steady)();
        let written = timeout(LONGEST, self.store.put_document(DOCUMENT, self.version, Bytes::new())).await;
        let took = (self.steady)().saturating_sub(began);
        let is_down = !matches!(written, Ok(Ok(_)));
        let trouble = match written {
            Ok(Ok(Some(version))) => {
                self.version = Some(version);
                self.judge(took)
            }
            Ok(Ok(None)) => {
                // An earlier process wrote the document, or a write succeeded and its response was lost.
                let known = timeout(LONGEST, self.store.document(DOCUMENT)).await;
                self.version = known.ok().and_then(Result::ok).flatten().map(|(version, _)| version);
                self.judge(took)
            }
            Ok(Err(cause)) => Some(format!("its store refuses writes: {cause}")),
            Err(_) => Some("its store does not answer".to_owned()),
        };
        match trouble {
            None => {
                self.failing_since = None;
                None
            }
            Some(text) => {
                let since = *self.failing_since.get_or_insert(began);
                Some(Trouble { text, lasted: (self.steady)().saturating_sub(since), is_down })
            }
        }
    }

    /// Describes the fault if a write took much longer than usual, or exceeded the absolute limit.
    fn judge(&mut self, took: Duration) -> Option<String> {
        let mut sorted: Vec<_> = self.usual.iter().copied().collect();
        sorted.sort_unstable();
        let usual = sorted.get(sorted.len() / 2).copied();
        if let Some(usual) = usual.filter(|usual| SLOW.max(*usual * SLOWER) < took) {
            let (took, usual) = (took.as_millis(), usual.as_millis().max(1));
            return Some(format!("its store takes {took} ms for a write, and usually {usual} ms"));
        }
        if SLOWEST < took {
            let (took, limit) = (took.as_millis(), SLOWEST.as_millis());
            return Some(format!("its store takes {took} ms for a write, and the limit is {limit} ms"));
        }
        self.usual.push_back(took);
        if REMEMBERED < self.usual.len() {
            self.usual.pop_front();
        }
        None
    }
}

/// The name of the document that the probe writes.
const DOCUMENT: &str = "pulse";

/// A synchronous replica that has not confirmed a write within this time is dropped, if that is allowed.
const LATE: Duration = Duration::from_millis(1_500);

/// The interval between health checks.
const BEAT: Duration = Duration::from_millis(500);

/// A write that takes longer counts as timed out.
const LONGEST: Duration = Duration::from_secs(1);

/// A write is slow if it takes longer than both this and `SLOWER` times the median latency.
const SLOW: Duration = Duration::from_millis(50);
const SLOWER: u32 = 20;

/// The absolute limit. A store that was always slow, or slowed down gradually, has no useful baseline.
const SLOWEST: Duration = Duration::from_millis(250);

/// The number of writes in the baseline.
const REMEMBERED: usize = 120;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn slow_is_what_takes_much_longer_than_usual() {
        #[expect(clippy::disallowed_methods, reason = "a test is a world of its own")]
        let spawn: store::Spawner = Arc::new(|task| drop(tokio::spawn(task)));
        let store = Arc::new(store::sqlite::open(&store::sqlite::Location::Memory, &spawn).await.unwrap());
        let mut pulse = Pulse {
            store,
            steady: Arc::new(|| Duration::ZERO),
            version: None,
            usual: VecDeque::new(),
            failing_since: None,
        };
        let millis = Duration::from_millis;
        let always = pulse.judge(millis(400));
        assert_eq!(always.unwrap(), "its store takes 400 ms for a write, and the limit is 250 ms");
        let first_slow = (1..900).find(|took| pulse.judge(millis(*took)).is_some());
        assert_eq!(first_slow, Some(251), "it slows down step by step");
        pulse.usual.clear();
        for _ in 0..9 {
            assert_eq!(pulse.judge(millis(3)), None);
        }
        assert_eq!(pulse.judge(millis(59)), None, "some writes are slow");
        assert_eq!(pulse.judge(millis(300)).unwrap(), "its store takes 300 ms for a write, and usually 3 ms");
        assert_eq!(pulse.feel().await, None);
    }
}
