//! Which shards this host has, and how they start and end.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak},
};

use futures_util::FutureExt as _;
use proto::temporal::api::enums::v1::ResourceExhaustedCause;
use replicator::{
    ids::{NamespaceId, ShardId, shard_of},
    io::{Failure, Reply, Request},
    namespace::Namespace,
    shard::Shard,
    workflow::transaction::limits::Limits,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};
use tracing::{Level, Span};

use crate::{
    driver::{CALLS, Driver},
    event::Event,
    neighbours::{CallHere, Neighbours},
    ports::Ports,
    recent::Recent,
    restarts::Panics,
    room::{Room, Share},
    streams,
    watches::Watches,
};

/// The shards of one host.
pub(crate) struct Shards {
    count: u32,
    ports: Ports,
    watches: Arc<Watches>,
    room: Arc<Room>,
    state: RwLock<State>,
    /// Shards call each other for their workflows.
    myself: Weak<Self>,
}

/// What only one caller at a time may change.
#[derive(Default)]
struct State {
    held: BTreeMap<ShardId, Arc<Handle>>,
    /// For each shard that is leaving, a channel that closes when its last write is finished.
    leaving: BTreeMap<ShardId, watch::Receiver<()>>,
    /// For shards that come later.
    namespaces: BTreeMap<NamespaceId, Namespace>,
    /// The same.
    limits: Arc<Limits>,
    /// How often each shard started here. No two of its lives may draw the same ids.
    lives: BTreeMap<ShardId, u64>,
    /// Of shards whose task has panicked.
    panics: BTreeMap<ShardId, Panics>,
    /// All panics since the process started.
    panic_count: u64,
    /// The process is about to end, so no shard starts again.
    is_stopping: bool,
}

/// One shard, as seen from outside its task.
pub(crate) struct Handle {
    pub(crate) events: mpsc::UnboundedSender<Event>,
    pub(crate) recent: Arc<Mutex<Recent>>,
    /// Closes when its task has ended.
    ended: watch::Receiver<()>,
}

impl Shards {
    pub(crate) fn new(count: u32, ports: Ports, watches: Arc<Watches>) -> Arc<Self> {
        let state = State { limits: Arc::new(ports.run_limits.clone()), ..State::default() };
        let (room, state) = (Arc::new(Room::new()), RwLock::new(state));
        Arc::new_cyclic(|myself| Self { count, ports, watches, room, state, myself: myself.clone() })
    }

    /// Send a request to the workflow's shard and wait for the answer ([`crate::History::call`]).
    pub(crate) async fn call(&self, request: Request) -> Reply {
        let (answer, reply) = oneshot::channel();
        let (namespace, workflow) = (request.workflow.namespace, &request.workflow.workflow);
        let handle = self.get(shard_of(namespace, workflow, self.count)).ok_or(Failure::Moved)?;
        let Some(waiting) = self.room.admit(request.weight()) else {
            let message = "too many requests wait for their answers on this host".into();
            return Err(Failure::ResourceExhausted { message, cause: ResourceExhaustedCause::SystemOverloaded.into() });
        };
        let span = if tracing::enabled!(target: CALLS, Level::INFO) { Span::current() } else { Span::none() };
        // It closes when this call ends or is dropped.
        let (_waits, gone) = oneshot::channel();
        let gone = request.call.may_wait().then_some(gone);
        let sent = handle.events.send(Event::Request(Box::new(request), answer, waiting, span, gone));
        sent.map_err(|_| Failure::Moved)?;
        reply.await.unwrap_or_else(|_| Err(Failure::Unavailable("the shard is shutting down".into())))
    }

    /// [`Self::call`] for the shards themselves. It does not keep them alive.
    fn call_here(&self) -> CallHere {
        let myself = self.myself.clone();
        Arc::new(move |request| {
            let myself = myself.clone();
            Box::pin(async move {
                let shards = myself.upgrade()?;
                Some(shards.call(request).await)
            })
        })
    }

    /// The memory that they share.
    pub(crate) fn room(&self) -> &Arc<Room> {
        &self.room
    }

    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// A shard, if this host has it.
    pub(crate) fn get(&self, shard: ShardId) -> Option<Arc<Handle>> {
        self.read().held.get(&shard).cloned()
    }

    /// All shards of this host.
    pub(crate) fn all(&self) -> BTreeMap<ShardId, Arc<Handle>> {
        let state = self.read();
        let held = state.held.iter().filter(|(_, handle)| !handle.events.is_closed());
        held.map(|(shard, handle)| (*shard, Arc::clone(handle))).collect()
    }

    /// Have these shards and no others.
    pub(crate) fn hold(&self, wanted: &BTreeSet<ShardId>) {
        let mut state = self.write();
        let unwanted: Vec<_> = state.held.extract_if(.., |shard, _| !wanted.contains(shard)).collect();
        for (shard, handle) in unwanted {
            // It may have ended by itself.
            let _ = handle.events.send(Event::Release);
            state.leaving.insert(shard, handle.ended.clone());
        }
        for shard in wanted {
            // If another host took the shard, its task has ended by itself.
            let is_backing_off = state.panics.get(shard).is_some_and(|panics| Instant::now() < panics.restart);
            if state.held.get(shard).is_none_or(|handle| handle.events.is_closed() && !is_backing_off) {
                self.begin(&mut state, *shard);
            }
        }
    }

    /// The task of a shard has panicked. Start it again after a backoff, from what the store has.
    fn restart(&self, id: ShardId) {
        self.watches.end(id);
        let mut state = self.write();
        let panics = Panics::after(state.panics.get(&id).copied(), Instant::now());
        state.panics.insert(id, panics);
        state.panic_count += 1;
        drop(state);
        tracing::error!(shard = id.0, backoff = ?panics.restart - Instant::now(), "a shard panicked, and starts again");
        let myself = self.myself.clone();
        (self.ports.spawn)(Box::pin(async move {
            sleep_until(panics.restart).await;
            let Some(shards) = myself.upgrade() else { return };
            let mut state = shards.write();
            if !state.is_stopping && state.held.get(&id).is_some_and(|handle| handle.events.is_closed()) {
                shards.begin(&mut state, id);
            }
        }));
    }

    /// The shards of this host that panic again and again.
    pub(crate) fn failing(&self) -> Vec<ShardId> {
        let (state, now) = (self.read(), Instant::now());
        let failing = state.panics.iter().filter(|(id, panics)| panics.is_failing(now) && state.held.contains_key(id));
        failing.map(|(id, _)| *id).collect()
    }

    pub(crate) fn panic_count(&self) -> u64 {
        self.read().panic_count
    }

    /// End every shard, because the process ends.
    pub(crate) fn stop(&self) {
        self.write().is_stopping = true;
        self.tell(|| Event::Stop);
    }

    fn begin(&self, state: &mut State, id: ShardId) {
        let (events, inbox) = mpsc::unbounded_channel();
        let (alive, ended) = watch::channel(());
        let recent = Arc::new(Mutex::new(Recent::default()));
        let topology = self.ports.clusters.borrow().federation.topology.clone();
        let life = state.lives.entry(id).or_default();
        let seed = self.ports.seed ^ u64::from(id.0).rotate_left(32) ^ life.wrapping_mul(LIFE);
        *life += 1;
        let shard = Shard::new(id, topology, seed).with_backlog_limit(self.ports.backlog_limit);
        let shard = if self.ports.claim.is_some() { shard.with_rivals() } else { shard };
        let (watches, share) = (Arc::clone(&self.watches), Share::new(Arc::clone(&self.room)));
        let neighbours = Neighbours { here: self.call_here(), elsewhere: self.ports.call_elsewhere.clone() };
        let driver = Driver::new(shard, self.ports.clone(), Arc::clone(&recent), watches, share, neighbours);
        for namespace in state.namespaces.values() {
            // Its task has not begun, so this does not fail.
            let _ = events.send(Event::Namespace(Box::new(namespace.clone())));
        }
        let _ = events.send(Event::Limits(Arc::clone(&state.limits)));
        let (before, myself) = (state.leaving.remove(&id), self.myself.clone());
        (self.ports.spawn)(Box::pin(async move {
            if let Some(mut before) = before {
                // The earlier task may still write, but only under the range that this one is about to replace.
                let _ = before.changed().await;
            }
            let ended = AssertUnwindSafe(driver.run(inbox)).catch_unwind().await;
            drop(alive);
            if let Err(panic) = ended {
                myself.upgrade().inspect(|shards| shards.restart(id));
                // Whoever runs tasks sees it, too. For the simulator it breaks a promise.
                resume_unwind(panic);
            }
        }));
        let follow = streams::follow_clusters(self.ports.clone(), id, self.count, events.clone(), ended.clone());
        (self.ports.spawn)(Box::pin(follow));
        state.held.insert(id, Arc::new(Handle { events, recent, ended }));
    }

    /// Wait until this host does not have a shard, and its writes are finished.
    pub(crate) async fn released(&self, shard: ShardId) {
        loop {
            let ended = {
                let state = self.read();
                let held = state.held.get(&shard).map(|handle| handle.ended.clone());
                held.or_else(|| state.leaving.get(&shard).cloned())
            };
            let Some(mut ended) = ended else { return };
            let _ = ended.changed().await;
            let mut state = self.write();
            if state.leaving.get(&shard).is_some_and(watch::Receiver::is_closed) {
                state.leaving.remove(&shard);
            }
            if state.held.get(&shard).is_none_or(|handle| handle.events.is_closed()) {
                return;
            }
        }
    }

    /// Send an event to every shard.
    pub(crate) fn tell(&self, event: impl Fn() -> Event) {
        for handle in self.read().held.values() {
            // It may have stopped.
            let _ = handle.events.send(event());
        }
    }

    /// Give every shard the present record of a namespace, also those that come later.
    pub(crate) fn put_namespace(&self, namespace: &Namespace) {
        let mut state = self.write();
        state.namespaces.insert(namespace.id, namespace.clone());
        for handle in state.held.values() {
            // It may have stopped.
            let _ = handle.events.send(Event::Namespace(Box::new(namespace.clone())));
        }
    }

    /// Give every shard the limits of runs, also those that come later.
    pub(crate) fn put_limits(&self, limits: Arc<Limits>) {
        let mut state = self.write();
        for handle in state.held.values() {
            // It may have stopped.
            let _ = handle.events.send(Event::Limits(Arc::clone(&limits)));
        }
        state.limits = limits;
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        // A panic leaves nothing half changed.
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes the seeds of one life of a shard differ from those of the next.
const LIFE: u64 = 0x9e37_79b9_7f4a_7c15;
