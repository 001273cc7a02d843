//! Applies the quorum's decisions to the namespace records of this cluster.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use environment::Spawner;
use metadata::Namespaces;
use quorum::{Enforced, Governed, LeaseState};
use replicator::{
    ids::NamespaceId,
    namespace::{Change, Federation, Namespace, handover::change},
    placement::Placement,
};
use tokio::{sync::watch, time::sleep};
use tracing::warn;

use crate::local_member::{Event, LocalMember};

/// Connects the namespace records to the member, whenever this process runs it. Clones share all state.
#[derive(Clone)]
pub(super) struct Follower {
    namespaces: Namespaces,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Where each global namespace is active.
    records: BTreeMap<NamespaceId, Placement>,
    member: Option<LocalMember>,
}

impl Follower {
    pub(super) async fn new(namespaces: &Namespaces) -> Self {
        let state = Arc::<Mutex<State>>::default();
        let follower = Self { namespaces: namespaces.clone(), state: state.clone() };
        let listener = move |namespace: &Arc<Namespace>| {
            if namespace.is_global {
                let mut state = lock(&state);
                state.records.insert(namespace.id, namespace.placement.clone());
                state.member.iter().for_each(|it| it.send(Event::Record(namespace.id, namespace.placement.clone())));
            }
        };
        namespaces.listen(Box::new(listener)).await;
        follower
    }

    /// Starts reporting the records to a member, and applying the failovers that the quorum decides.
    pub(super) fn attach(&self, member: &LocalMember, spawn: &Spawner) {
        let mut state = lock(&self.state);
        for (id, placement) in &state.records {
            member.send(Event::Record(*id, placement.clone()));
        }
        state.member = Some(member.clone());
        spawn(Box::pin(follow(member.lease_state.clone(), self.namespaces.clone())));
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn follow(mut lease_state: watch::Receiver<Arc<LeaseState>>, namespaces: Namespaces) {
    let mut seen = 0;
    loop {
        let decisions = lease_state.borrow_and_update().decisions.clone();
        let is_behind = |(id, governed): &(&NamespaceId, &Governed)| {
            seen < decisions.index
                && namespaces.get_by_id(**id).is_some_and(|it| !it.placement.covers(&governed.placement))
        };
        let behind = decisions.namespaces.iter().filter(is_behind).map(|(id, governed)| (*id, governed.clone()));
        if let Err(status) = namespaces.change_each(&behind.collect(), apply_decision).await {
            warn!(status = status.message(), "cannot record a quorum decision yet");
            sleep(WRITE_RETRY_INTERVAL).await;
            continue;
        }
        seen = decisions.index;
        if lease_state.changed().await.is_err() {
            return;
        }
    }
}

/// Sets or clears the synchronous replicas of namespaces: the clusters that must have every write before it is acknowledged.
pub(super) async fn set_sync_replicas(
    namespaces: Namespaces,
    member: LocalMember,
    all: BTreeMap<NamespaceId, Enforced>,
) {
    let decide = |old: &Namespace, it: &Enforced, _: &Federation| {
        change::set_sync_replica(old, it.replica.as_ref(), it.next.as_ref())
    };
    while let Err(status) = namespaces.change_each(&all, decide).await {
        warn!(status = status.message(), "cannot record the synchronous replica; retrying");
        sleep(WRITE_RETRY_INTERVAL).await;
    }
    all.into_keys().for_each(|id| member.send(Event::SyncReplicaSet(id)));
}

fn apply_decision(old: &Namespace, governed: &Governed, federation: &Federation) -> Option<Change> {
    let at = governed.shares.values().map(|share| share.since).max().unwrap_or_default();
    change::quorum_failover(old, &governed.placement, at, federation)
}

/// The delay before a failed write is retried.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_millis(100);
