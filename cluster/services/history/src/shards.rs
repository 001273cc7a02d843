//! Which shards this host owns, and how they start and stop.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak, atomic::AtomicUsize},
    time::Duration,
};

use futures_util::FutureExt as _;
use replicator::{
    ids::{NamespaceId, ShardId, WorkflowKey, shard_of},
    io::{Failure, QuarantinedTask, Reply, Request},
    namespace::{Namespace, NamespaceSnapshot},
    shard::{PeerReplicationStatus, Shard},
    stability::Waiting,
    time::Timestamp,
    workflow::transaction::limits::Limits,
};
use store::Store;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, sleep_until},
};
use tracing::{Level, Span};

use crate::{
    admission::{self, Admission, Permit},
    byte_budget::Reservation,
    driver::{CALLS, Driver, Ending},
    event::{Event, Waiter},
    health::KeptHealth,
    inbox::{Inbox, Kept},
    memory::{MemoryBudget, MemoryShare},
    ports::Ports,
    recent::RecentBatches,
    restarts::Panics,
    router::{LocalCall, ShardRouter},
    scans::Scans,
    streams::{self, Calls},
    watches::Watches,
};

/// The shards of one host.
pub(crate) struct Shards {
    count: u32,
    ports: Arc<Ports>,
    calls: Arc<Calls>,
    watches: Arc<Watches>,
    budget: Arc<MemoryBudget>,
    scans: Arc<Scans>,
    pub(crate) admission: Admission,
    pub(crate) written: Arc<AtomicUsize>,
    /// The links to the peers, which the shards share.
    links: Arc<crate::streams::Permits>,
    state: RwLock<State>,
    /// Shards call each other on behalf of their workflows.
    myself: Weak<Self>,
}

/// The mutable state, behind a lock.
#[derive(Default)]
struct State {
    held: BTreeMap<ShardId, Arc<Handle>>,
    /// For each shard that is leaving, a channel that closes when its last write is finished.
    leaving: BTreeMap<ShardId, watch::Receiver<()>>,
    /// Kept for shards that start later.
    namespaces: NamespaceSnapshot,
    /// The new namespaces among them that running shards have not been given.
    unpublished: BTreeSet<NamespaceId>,
    /// Also kept for shards that start later.
    limits: Arc<Limits>,
    /// How often each shard has started on this host. No two starts may generate the same ids.
    starts: BTreeMap<ShardId, u64>,
    /// The recent panics of each shard that had any.
    panics: BTreeMap<ShardId, Panics>,
    /// All panics since the process started.
    panic_count: u64,
    /// The process is about to end, so no shard restarts.
    is_stopping: bool,
}

/// One shard, as seen from outside its task.
pub(crate) struct Handle {
    pub(crate) events: Inbox,
    pub(crate) kept: KeptAnswers,
    pub(crate) recent: Arc<Mutex<RecentBatches>>,
    /// Closes when its task has ended.
    ended: watch::Receiver<()>,
}

/// A shard's answers to the questions that are asked regularly.
#[derive(Default)]
pub(crate) struct KeptAnswers {
    pub(crate) health: Kept<KeptHealth>,
    pub(crate) lags: Kept<Vec<PeerReplicationStatus>>,
    pub(crate) quarantined: Kept<Vec<QuarantinedTask>>,
    pub(crate) unarchived: Kept<Vec<(NamespaceId, usize, Timestamp)>>,
    pub(crate) unstable_runs: Kept<Vec<(NamespaceId, Waiting)>>,
}

/// A request that a shard has. Dropping it before the reply cancels it.
struct Pending<'a> {
    reply: oneshot::Receiver<Reply>,
    events: &'a Inbox,
    workflow: Option<WorkflowKey>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some(workflow) = self.workflow.take() {
            self.reply.close();
            // The shard may have stopped.
            let _ = self.events.send(Event::Cancelled(workflow));
        }
    }
}

impl State {
    /// Gives every shard the namespaces that it does not have yet.
    fn publish(&mut self) {
        let changed = Arc::<[_]>::from_iter(std::mem::take(&mut self.unpublished));
        for handle in self.held.values().filter(|_| !changed.is_empty()) {
            // The shard may have stopped.
            let _ = handle.events.send(Event::Namespaces(self.namespaces.clone(), changed.clone()));
        }
    }
}

impl Shards {
    pub(crate) fn new(count: u32, ports: Ports, watches: Arc<Watches>) -> Arc<Self> {
        let state = State { limits: Arc::new(ports.run_limits.clone()), ..State::default() };
        let (budget, state) = (Arc::new(MemoryBudget::new(ports.budgets)), RwLock::new(state));
        let scans = Arc::new(Scans::new(Arc::clone(&ports.store), (!ports.lists_runs_by_shard).then_some(count)));
        let (ports, calls) = (Arc::new(ports), Arc::default());
        Arc::new_cyclic(|myself| Self {
            count,
            ports,
            calls,
            watches,
            budget,
            scans,
            admission: Admission::with_limit(admission::MAX_SLOTS),
            written: Arc::default(),
            links: Arc::default(),
            state,
            myself: myself.clone(),
        })
    }

    /// Sends a request to the workflow's shard and waits for the reply ([`crate::History::call`]).
    pub(crate) async fn call(&self, request: Request) -> Reply {
        let (namespace, bytes) = (request.workflow.namespace, request.estimated_size());
        let shard = shard_of(namespace, &request.workflow.workflow, self.count);
        self.get(shard).ok_or(Failure::ShardMoved)?;
        let reservation = self.budget.requests.reserve((namespace, admission::kind(&request.call)), bytes)?;
        let mut permit = match admission::priority(&request.call) {
            Some(priority) => Some(self.admission.admit(namespace, priority, bytes).await?),
            None => None,
        };
        // Waiting for a worker is no load. Only the shard knows when that begins, so it releases the slots.
        let until_decided = permit.take_if(|_| request.call.may_wait());
        let began = admission::is_plain_write(&request.call).then(Instant::now);
        let response = self.send(shard, request, reservation, until_decided).await?;
        if let Some(waited) = admission::task_wait(&response) {
            self.admission.record_task(namespace, waited);
        }
        if let Some(began) = began {
            let replica = self.read().namespaces.get(&namespace).and_then(|it| it.sync_replica.clone());
            let hold = self.admission.record_write(began, replica);
            if !hold.is_zero() {
                (self.ports.spawn)(Box::pin(sleep(hold).map(|()| drop(permit))));
            }
        }
        Ok(response)
    }

    async fn send(&self, shard: ShardId, request: Request, reservation: Reservation, permit: Option<Permit>) -> Reply {
        self.publish_if_new(request.workflow.namespace);
        let ((reply_to, reply), handle) = (oneshot::channel(), self.get(shard).ok_or(Failure::ShardMoved)?);
        let mut pending = Pending { reply, events: &handle.events, workflow: Some(request.workflow.clone()) };
        let span = if tracing::enabled!(target: CALLS, Level::INFO) { Span::current() } else { Span::none() };
        // The channel closes when this call returns or is dropped.
        let (_waits, gone) = oneshot::channel();
        let waiter = request.call.may_wait().then(|| Box::new(Waiter { gone, permit }));
        let sent = handle.events.send(Event::Request(Box::new(request), reply_to, reservation, span, waiter));
        sent.map_err(|_| Failure::ShardMoved)?;
        let reply = (&mut pending.reply).await;
        pending.workflow = None;
        reply.unwrap_or_else(|_| Err(Failure::Unavailable("the shard is shutting down".into())))
    }

    /// [`Self::call`] for the shards themselves. It does not keep them alive.
    fn local_call(&self) -> LocalCall {
        let myself = self.myself.clone();
        Arc::new(move |request| {
            let myself = myself.clone();
            Box::pin(async move {
                let shards = myself.upgrade()?;
                Some(shards.call(request).await)
            })
        })
    }

    /// The memory budget that the shards share.
    pub(crate) fn budget(&self) -> &Arc<MemoryBudget> {
        &self.budget
    }

    /// The scans that the shards share.
    pub(crate) fn scans(&self) -> &Scans {
        &self.scans
    }

    pub(crate) fn store(&self) -> &dyn Store {
        &*self.ports.store
    }

    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// A shard, if this host owns it.
    pub(crate) fn get(&self, shard: ShardId) -> Option<Arc<Handle>> {
        self.read().held.get(&shard).cloned()
    }

    /// All shards of this host.
    pub(crate) fn all(&self) -> BTreeMap<ShardId, Arc<Handle>> {
        let state = self.read();
        let held = state.held.iter().filter(|(_, handle)| !handle.events.is_closed());
        held.map(|(shard, handle)| (*shard, Arc::clone(handle))).collect()
    }

    /// Sets the shards that this host owns.
    pub(crate) fn hold(&self, desired: &BTreeSet<ShardId>) {
        let mut state = self.write();
        let to_release: Vec<_> = state.held.extract_if(.., |shard, _| !desired.contains(shard)).collect();
        for (shard, handle) in to_release {
            // The shard may have stopped by itself.
            let _ = handle.events.send(Event::Release);
            state.leaving.insert(shard, handle.ended.clone());
        }
        for shard in desired {
            // If another host acquired the shard, its task has ended by itself.
            let is_backing_off = state.panics.get(shard).is_some_and(|panics| Instant::now() < panics.restart);
            if state.held.get(shard).is_none_or(|handle| handle.events.is_closed() && !is_backing_off) {
                self.start(&mut state, *shard);
            }
        }
    }

    /// Restarts a shard whose task has panicked, after a backoff and from the stored state.
    fn restart(&self, id: ShardId) {
        self.watches.end(id);
        let mut state = self.write();
        let panics = Panics::after(state.panics.get(&id).copied(), Instant::now());
        state.panics.insert(id, panics);
        state.panic_count += 1;
        drop(state);
        tracing::error!(
            shard = id.0,
            backoff_seconds = (panics.restart - Instant::now()).as_secs_f64(),
            "a shard panicked and will restart"
        );
        let myself = self.myself.clone();
        (self.ports.spawn)(Box::pin(async move {
            sleep_until(panics.restart).await;
            myself.upgrade().inspect(|shards| shards.start_again(id));
        }));
    }

    /// Starts a shard whose task has ended, if this host still owns it.
    fn start_again(&self, id: ShardId) {
        let mut state = self.write();
        if !state.is_stopping && state.held.get(&id).is_some_and(|handle| handle.events.is_closed()) {
            self.start(&mut state, id);
        }
    }

    /// The shards of this host that panic repeatedly.
    pub(crate) fn failing(&self) -> Vec<ShardId> {
        let (state, now) = (self.read(), Instant::now());
        let failing = state.panics.iter().filter(|(id, panics)| panics.is_failing(now) && state.held.contains_key(id));
        failing.map(|(id, _)| *id).collect()
    }

    pub(crate) fn panic_count(&self) -> u64 {
        self.read().panic_count
    }

    /// Stops every shard, because the process is ending.
    pub(crate) fn stop(&self) {
        self.write().is_stopping = true;
        self.broadcast(|| Event::Stop);
    }

    fn start(&self, state: &mut State, id: ShardId) {
        let (events, inbox) = Inbox::new();
        let (alive, ended) = watch::channel(());
        let recent = Arc::new(Mutex::new(RecentBatches::default()));
        let topology = self.ports.clusters.borrow().federation.topology.clone();
        let start_count = state.starts.entry(id).or_default();
        let seed = self.ports.seed ^ u64::from(id.0).rotate_left(32) ^ start_count.wrapping_mul(SEED_MULTIPLIER);
        *start_count += 1;
        let shard = Shard::new(id, topology, seed).with_backlog_limit(self.ports.backlog_limit).with_pacing();
        let shard = if self.ports.claim.is_some() { shard.with_multiple_hosts() } else { shard };
        let (watches, share) = (Arc::clone(&self.watches), MemoryShare::new(Arc::clone(&self.budget)));
        let router = ShardRouter { local: self.local_call(), remote: self.ports.remote_call.clone() };
        // A future would have room for the driver at each place that it is moved to.
        let mut driver = Box::new(Driver::new(
            shard,
            Arc::clone(&self.ports),
            Arc::clone(&recent),
            watches,
            share,
            Arc::clone(&self.scans),
            router,
        ));
        (driver.written, driver.links) = (Arc::clone(&self.written), Arc::clone(&self.links));
        driver.activity = Arc::clone(&events.activity);
        // The shard's task has not started, so this cannot fail.
        let _ = events.send(Event::Namespaces(state.namespaces.clone(), state.namespaces.keys().copied().collect()));
        let _ = events.send(Event::Limits(Arc::clone(&state.limits)));
        let (before, myself) = (state.leaving.remove(&id), self.myself.clone());
        (self.ports.spawn)(Box::pin(async move {
            if let Some(mut before) = before {
                // The earlier task may still write, but only under the range id that this one is about to replace.
                let _ = before.changed().await;
            }
            let ended = AssertUnwindSafe(driver.run(inbox)).catch_unwind().await;
            drop(alive);
            match ended {
                Ok(Ending::Stopped) => {}
                Ok(Ending::Outdated) => _ = myself.upgrade().inspect(|shards| shards.start_again(id)),
                Err(panic) => {
                    myself.upgrade().inspect(|shards| shards.restart(id));
                    // The spawner sees the panic, too. In the simulator it violates an invariant.
                    resume_unwind(panic);
                }
            }
        }));
        let (ports, calls) = (Arc::clone(&self.ports), Arc::clone(&self.calls));
        let follow = streams::follow_clusters(ports, calls, id, self.count, events.clone(), ended.clone());
        (self.ports.spawn)(Box::pin(follow));
        state.held.insert(id, Arc::new(Handle { events, kept: KeptAnswers::default(), recent, ended }));
    }

    /// Waits until this host no longer owns a shard, and the shard's writes have finished.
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
    pub(crate) fn broadcast(&self, event: impl Fn() -> Event) {
        for handle in self.read().held.values() {
            // The shard may have stopped.
            let _ = handle.events.send(event());
        }
    }

    /// Gives the current record of a namespace to every shard, including those that start later. With many shards, new
    /// namespaces are collected first, because each shard resyncs them and rewrites its record.
    pub(crate) fn put_namespace(&self, namespace: &Namespace) {
        let mut state = self.write();
        let is_new = !state.namespaces.contains_key(&namespace.id);
        if state.unpublished.contains(&namespace.id) {
            state.publish();
        }
        state.namespaces = state.namespaces.with(namespace.clone());
        state.unpublished.insert(namespace.id);
        if !is_new || state.held.len() < MANY_SHARDS {
            state.publish();
        } else if state.unpublished.len() == 1 {
            (self.ports.spawn)(Box::pin(Self::publish_later(self.myself.clone())));
        }
    }

    /// Publishes the new namespaces when no more arrive, or after a few seconds.
    async fn publish_later(myself: Weak<Self>) {
        let mut seen = 1;
        for rounds_left in (0..MAX_PUBLISH_DELAYS).rev() {
            sleep(PUBLISH_DELAY).await;
            let Some(shards) = myself.upgrade() else { return };
            let mut state = shards.write();
            if state.unpublished.len() <= seen || rounds_left == 0 {
                return state.publish();
            }
            seen = state.unpublished.len();
        }
    }

    /// A namespace that is used does not wait for others.
    pub(crate) fn publish_if_new(&self, id: NamespaceId) {
        if self.read().unpublished.contains(&id) {
            self.write().publish();
        }
    }

    /// The current run limits.
    pub(crate) fn limits(&self) -> Arc<Limits> {
        Arc::clone(&self.read().limits)
    }

    /// Gives the run limits to every shard, including those that start later.
    pub(crate) fn put_limits(&self, limits: Arc<Limits>) {
        let mut state = self.write();
        for handle in state.held.values() {
            // The shard may have stopped.
            let _ = handle.events.send(Event::Limits(Arc::clone(&limits)));
        }
        state.limits = limits;
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        // A panic cannot leave the state half updated.
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes the random seed of one start of a shard differ from that of the next.
const SEED_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

const MANY_SHARDS: usize = 64;
const PUBLISH_DELAY: Duration = Duration::from_millis(250);
const MAX_PUBLISH_DELAYS: u32 = 20;
