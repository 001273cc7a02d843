//! The workers that sent a heartbeat recently, and those that are shutting down. Both are kept only in memory, since
//! workers send a heartbeat every minute.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use prost::Message;
use proto::temporal::api::{enums::v1::WorkerStatus, worker::v1::WorkerHeartbeat};
use replicator::{ids::NamespaceId, time::Timestamp};

/// A namespace and a worker's instance key.
pub(crate) type Key = (NamespaceId, String);

/// The workers known to this host.
pub(crate) struct Workers {
    reports: Mutex<Reports>,
    /// The workers that most recently announced their shutdown.
    leaving: watch::Sender<VecDeque<Key>>,
}

/// `by_age` has exactly one entry for each entry of `by_key`.
#[derive(Default)]
struct Reports {
    by_key: BTreeMap<Key, (Timestamp, Arc<WorkerHeartbeat>)>,
    by_age: BTreeSet<(Timestamp, Key)>,
    bytes: usize,
}

impl Default for Workers {
    fn default() -> Self {
        Self { reports: Mutex::default(), leaving: watch::Sender::new(VecDeque::new()) }
    }
}

impl Workers {
    /// Records a worker's heartbeat.
    pub(crate) fn hear(&self, now: Timestamp, namespace: NamespaceId, heartbeat: WorkerHeartbeat) {
        let (mut reports, key) = (self.fresh(now), (namespace, heartbeat.worker_instance_key.clone()));
        reports.remove(&key);
        if heartbeat.status() != WorkerStatus::Shutdown {
            reports.bytes += weight(&heartbeat);
            reports.by_age.insert((now, key.clone()));
            reports.by_key.insert(key, (now, Arc::new(heartbeat)));
        }
    }

    /// The last heartbeat of a worker.
    pub(crate) fn get(&self, now: Timestamp, key: &Key) -> Option<Arc<WorkerHeartbeat>> {
        self.fresh(now).by_key.get(key).map(|(_, heartbeat)| heartbeat.clone())
    }

    /// The workers of a namespace, starting at the given key.
    pub(crate) fn list(&self, now: Timestamp, first: &Key) -> Vec<Arc<WorkerHeartbeat>> {
        let reports = self.fresh(now);
        let ours = reports.by_key.range(first..).take_while(|((namespace, _), _)| *namespace == first.0);
        ours.map(|(_, (_, heartbeat))| heartbeat.clone()).collect()
    }

    fn fresh(&self, now: Timestamp) -> MutexGuard<'_, Reports> {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some((heard, key)) = reports.by_age.first().cloned()
            && (MEMORY < now.since(heard) || MOST_BYTES < reports.bytes)
        {
            reports.remove(&key);
        }
        reports
    }

    /// Records that a worker is shutting down.
    pub(crate) fn see_off(&self, key: Key) {
        self.leaving.send_modify(|leaving| {
            leaving.truncate(MOST_LEAVING);
            leaving.push_front(key);
        });
    }

    /// Waits until a worker has announced its shutdown.
    pub(crate) async fn leaves(&self, key: &Key) {
        // The sender lives as long as `self`.
        let _ = self.leaving.subscribe().wait_for(|leaving| leaving.contains(key)).await;
    }
}

impl Reports {
    fn remove(&mut self, key: &Key) {
        if let Some((key, (heard, heartbeat))) = self.by_key.remove_entry(key) {
            self.by_age.remove(&(heard, key));
            self.bytes -= weight(&heartbeat);
        }
    }
}

fn weight(heartbeat: &WorkerHeartbeat) -> usize {
    size_of::<WorkerHeartbeat>() + heartbeat.encoded_len()
}

/// How long a heartbeat is kept.
const MEMORY: Duration = Duration::from_secs(300);

/// Above this total size, the oldest heartbeats are evicted.
const MOST_BYTES: usize = 128 << 20;

/// How many shutdowns are remembered. They are needed only for polls that were in flight.
const MOST_LEAVING: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_is_listed_in_its_namespace_for_five_minutes_after_its_last_report() {
        let (workers, at) = (Workers::default(), |seconds: i64| Timestamp::from_millis(seconds * 1000));
        let [ours, theirs] = [1, 2].map(|number| NamespaceId::from_bytes([number; 16]));
        for (time, namespace, key) in [(0, ours, "a"), (0, ours, "b"), (100, ours, "b"), (100, theirs, "c")] {
            workers.hear(
                at(time),
                namespace,
                WorkerHeartbeat { worker_instance_key: key.into(), ..Default::default() },
            );
        }
        assert_eq!([300, 301, 401].map(|time| workers.list(at(time), &(ours, String::new())).len()), [2, 1, 0]);
        assert_eq!(workers.fresh(at(401)).bytes, 0);
    }
}
