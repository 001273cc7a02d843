//! The model of workers' caches.

use proto::temporal::api::history::v1::HistoryEvent;
use replicator::{
    ids::{EventId, RunId},
    version::FailoverVersion,
};
use simulations::world::caches::{Caches, Process};

#[test]
fn a_worker_skips_the_events_that_it_has_seen_until_it_evicts_the_run() {
    let mut caches = Caches::default();
    assert_eq!(complete(&mut caches, &[1, 1, 1]), (None, false));
    assert_eq!(complete(&mut caches, &[1, 1, 1, 1, 1]), (None, false));
    assert_eq!(complete(&mut caches, &[1, 1, 1, 2, 2, 2]), (Some(EventId(4)), false));
    caches.evict(Process::Shared, run());
    assert_eq!(complete(&mut caches, &[1, 1, 1, 2, 2, 2]), (None, false));
    assert_eq!(complete(&mut caches, &[1; 7]), (Some(EventId(4)), true));
}

#[test]
fn a_discarded_task_leaves_nothing_in_the_cache() {
    let mut caches = Caches::default();
    complete(&mut caches, &[1; 6]);
    caches.keep(Process::Shared, run(), Some(EventId(3)));
    assert_eq!(complete(&mut caches, &[1, 1, 1, 1, 2, 2, 2]), (None, false));
}

fn run() -> RunId {
    RunId::from_bytes([1; 16])
}

fn complete(caches: &mut Caches, versions: &[i64]) -> (Option<EventId>, bool) {
    let events = Vec::from_iter(versions.iter().map(|&version| HistoryEvent { version, ..Default::default() }));
    let version = FailoverVersion(*versions.last().unwrap());
    let task = caches.begin(Process::Shared, run(), version, &Vec::from_iter(&events)).unwrap();
    caches.keep(Process::Shared, run(), None);
    (task.differs_at, task.has_gone_back)
}
