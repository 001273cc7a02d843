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
    heartbeats: Mutex<Heartbeats>,
    /// Above this total size, heartbeats are evicted.
    max_bytes: usize,
    /// The workers that most recently announced their shutdown.
    shutting_down: watch::Sender<VecDeque<Key>>,
}

/// `by_age` has exactly one entry for each entry of `by_key`.
#[derive(Default)]
struct Heartbeats {
    by_key: BTreeMap<Key, (Timestamp, Arc<WorkerHeartbeat>)>,
    by_age: BTreeSet<(Timestamp, Key)>,
    bytes: usize,
    /// Has no zeros.
    bytes_by_namespace: BTreeMap<NamespaceId, usize>,
}

impl Workers {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { heartbeats: Mutex::default(), max_bytes, shutting_down: watch::Sender::new(VecDeque::new()) }
    }

    /// The estimated size of all heartbeats.
    pub(crate) fn bytes(&self) -> usize {
        self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner).bytes
    }

    /// Records a worker's heartbeat.
    pub(crate) fn record_heartbeat(&self, now: Timestamp, namespace: NamespaceId, heartbeat: WorkerHeartbeat) {
        let (mut heartbeats, key) = (self.lock_and_evict(now), (namespace, heartbeat.worker_instance_key.clone()));
        heartbeats.remove(&key);
        if heartbeat.status() != WorkerStatus::Shutdown {
            let size = estimated_size(&heartbeat);
            heartbeats.bytes += size;
            *heartbeats.bytes_by_namespace.entry(namespace).or_default() += size;
            heartbeats.by_age.insert((now, key.clone()));
            heartbeats.by_key.insert(key, (now, Arc::new(heartbeat)));
        }
    }

    /// The last heartbeat of a worker.
    pub(crate) fn get(&self, now: Timestamp, key: &Key) -> Option<Arc<WorkerHeartbeat>> {
        self.lock_and_evict(now).by_key.get(key).map(|(_, heartbeat)| heartbeat.clone())
    }

    /// The workers of a namespace, starting at the given key.
    pub(crate) fn list(&self, now: Timestamp, first: &Key) -> Vec<Arc<WorkerHeartbeat>> {
        let heartbeats = self.lock_and_evict(now);
        let ours = heartbeats.by_key.range(first..).take_while(|((namespace, _), _)| *namespace == first.0);
        ours.map(|(_, (_, heartbeat))| heartbeat.clone()).collect()
    }

    fn lock_and_evict(&self, now: Timestamp) -> MutexGuard<'_, Heartbeats> {
        let mut heartbeats = self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some((received_at, key)) = heartbeats.by_age.first().cloned()
            && HEARTBEAT_TTL < now.since(received_at)
        {
            heartbeats.remove(&key);
        }
        while self.max_bytes < heartbeats.bytes
            && let Some(key) = heartbeats.oldest_of_largest_namespace()
        {
            heartbeats.remove(&key);
        }
        heartbeats
    }

    /// Records that a worker is shutting down.
    pub(crate) fn record_shutdown(&self, key: Key) {
        self.shutting_down.send_modify(|shutting_down| {
            shutting_down.truncate(MAX_SHUTDOWNS);
            shutting_down.push_front(key);
        });
    }

    /// Waits until a worker has announced its shutdown.
    pub(crate) async fn wait_for_shutdown(&self, key: &Key) {
        // The sender lives as long as `self`.
        let _ = self.shutting_down.subscribe().wait_for(|shutting_down| shutting_down.contains(key)).await;
    }
}

impl Heartbeats {
    fn remove(&mut self, key: &Key) {
        if let Some((key, (received_at, heartbeat))) = self.by_key.remove_entry(key) {
            let namespace = key.0;
            self.by_age.remove(&(received_at, key));
            let size = estimated_size(&heartbeat);
            self.bytes -= size;
            let left = self.bytes_by_namespace.get_mut(&namespace).expect("the heartbeat was counted");
            *left -= size;
            if *left == 0 {
                self.bytes_by_namespace.remove(&namespace);
            }
        }
    }

    /// The heartbeat to evict, so that one namespace cannot displace the workers of the others.
    fn oldest_of_largest_namespace(&self) -> Option<Key> {
        let (largest, _) = self.bytes_by_namespace.iter().max_by_key(|(_, bytes)| **bytes)?;
        self.by_age.iter().map(|(_, key)| key).find(|(namespace, _)| namespace == largest).cloned()
    }
}

fn estimated_size(heartbeat: &WorkerHeartbeat) -> usize {
    // Both indexes have a copy of the key.
    let lists = size_of_val(heartbeat.plugins.as_slice()) + size_of_val(heartbeat.drivers.as_slice());
    size_of::<WorkerHeartbeat>() + heartbeat.encoded_len() + lists + 2 * heartbeat.worker_instance_key.len()
}

/// How long a heartbeat is kept.
const HEARTBEAT_TTL: Duration = Duration::from_secs(300);

/// How many shutdowns are remembered. They are needed only for polls that were in flight.
const MAX_SHUTDOWNS: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_is_listed_in_its_namespace_for_five_minutes_after_its_last_heartbeat() {
        let (workers, at) = (Workers::new(1 << 20), |seconds: i64| Timestamp::from_millis(seconds * 1000));
        let [ours, theirs] = [1, 2].map(|number| NamespaceId::from_bytes([number; 16]));
        for (time, namespace, key) in [(0, ours, "a"), (0, ours, "b"), (100, ours, "b"), (100, theirs, "c")] {
            workers.record_heartbeat(
                at(time),
                namespace,
                WorkerHeartbeat { worker_instance_key: key.into(), ..Default::default() },
            );
        }
        assert_eq!([300, 301, 401].map(|time| workers.list(at(time), &(ours, String::new())).len()), [2, 1, 0]);
        assert_eq!(workers.lock_and_evict(at(401)).bytes, 0);
    }

    #[test]
    fn a_namespace_with_many_workers_evicts_only_its_own() {
        let workers = Workers::new(100_000);
        let [quiet, busy] = [1, 2].map(|number| NamespaceId::from_bytes([number; 16]));
        for (number, namespace) in [quiet].into_iter().chain([busy; 1_000]).enumerate() {
            let heartbeat = WorkerHeartbeat { worker_instance_key: number.to_string(), ..Default::default() };
            workers.record_heartbeat(Timestamp::ZERO, namespace, heartbeat);
        }
        assert_eq!(workers.list(Timestamp::ZERO, &(quiet, String::new())).len(), 1);
        assert!(workers.bytes() <= 100_000);
    }
}
