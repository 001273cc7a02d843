//! The task that owns a shard.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::Pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use futures_util::{StreamExt as _, future::OptionFuture, stream::FuturesUnordered};
use replicator::{
    clock_trust::ClockTrust,
    ids::{NamespaceId, WorkflowKey},
    io::{
        self, Call, CallId, CommitOutcome, Delivery, Failure, HistoryWrite, Load, LoadId, Loaded, OutboundId, Output,
        Reply, RequestId, StreamEvent, StreamKey, Transaction, TransactionId,
    },
    shard::Shard,
    stream::pacing::Pacing,
    task::TaskKey,
    time::Timestamp,
    version::Topology,
};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{Instrument, Span, info_span};

use crate::{
    admission,
    byte_budget::Reservation,
    event::{Event, QuarantineRequest, RepairRequest, Waiter},
    health,
    inbox::Activity,
    memory::MemoryShare,
    peer_history::peer_history,
    ports::{AcquireReason, Ports},
    recent::RecentBatches,
    router::ShardRouter,
    scans::Scans,
    stream_wire::FrameSink,
    streams::{Permit, Permits},
    watches::Watches,
};

/// The result of an asynchronous operation: a response from the store or a peer, or the departure of a caller.
enum Completion {
    /// The result of a read.
    Loaded(LoadId, Loaded),
    /// The outcome of a write.
    Committed(TransactionId, CommitOutcome),
    /// The store has written nothing, for this reason.
    Refused(TransactionId, String),
    /// The link has room for the stream with this number.
    Permitted(StreamKey, u64, Permit),
    /// The shard belongs to another host.
    NotOwner,
    /// The caller of a query has stopped waiting.
    CallerGone(WorkflowKey, RequestId),
    /// Whether a run was archived.
    Archived(NamespaceId, TaskKey, bool),
    /// The outcome of an external request to another workflow.
    Called(CallId, Option<io::CallOutcome>),
    /// The result of a request to a Nexus handler or a callback receiver.
    Delivered(OutboundId, Box<Delivery>),
}

/// Whether the shard stays on this host.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ShardOwnership {
    /// The shard is owned or about to be acquired. The value is the reason for the next acquisition.
    Owned(AcquireReason),
    /// The shard is being released: it decides nothing more, and finishes the writes in flight.
    Releasing,
}

/// Performs the I/O of one shard.
pub(crate) struct Driver {
    shard: Shard,
    ports: Arc<Ports>,
    /// Has changed if the shard lacks the latest value.
    clock_trust: watch::Receiver<Arc<ClockTrust>>,
    /// Reads and writes in flight, and callers that may stop waiting. The shard's task polls them itself. The store's
    /// threads do the work, so a completion needs neither its own task nor a second wake-up.
    in_flight: FuturesUnordered<Pin<Box<dyn Future<Output = Completion> + Send>>>,
    recent: Arc<Mutex<RecentBatches>>,
    watches: Arc<Watches>,
    callers: BTreeMap<RequestId, (oneshot::Sender<Reply>, Option<Reservation>)>,
    /// The slots of the calls that may wait for a worker, until their workflows have decided them.
    undecided: Vec<(RequestId, WorkflowKey, admission::Permit)>,
    /// Traced calls, with their workflows.
    traced: BTreeMap<RequestId, (WorkflowKey, Span)>,
    share: MemoryShare,
    scans: Arc<Scans>,
    router: ShardRouter,
    /// See [`crate::History::written_slots`].
    pub(crate) written: Arc<AtomicUsize>,
    streams: BTreeMap<StreamKey, (u64, FrameSink)>,
    /// The links of the host.
    pub(crate) links: Arc<Permits>,
    /// The permits of each outbound stream whose tasks are in flight, oldest first.
    permits: BTreeMap<StreamKey, VecDeque<Permit>>,
    /// The history batches of the writes in flight.
    writing: BTreeMap<TransactionId, Vec<HistoryWrite>>,
    next_request: u64,
    ownership: ShardOwnership,
    /// Whether the shard is being released because a peer's shard count has changed.
    is_outdated: bool,
    /// What the process knows of the shard without asking it.
    pub(crate) activity: Arc<Activity>,
    /// Whether health checks may have skipped the shard since its last input.
    is_steady: bool,
}

/// Why a shard's task has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Ending {
    /// The process is stopping, or the shard has moved to another host.
    Stopped,
    /// A peer's shard count has changed, so the shard must start again.
    Outdated,
}

impl Driver {
    pub(crate) fn new(
        shard: Shard,
        ports: Arc<Ports>,
        recent: Arc<Mutex<RecentBatches>>,
        watches: Arc<Watches>,
        share: MemoryShare,
        scans: Arc<Scans>,
        router: ShardRouter,
    ) -> Self {
        let mut clock_trust = ports.clock_trust.subscribe();
        clock_trust.mark_changed();
        Self {
            shard,
            ports,
            clock_trust,
            in_flight: FuturesUnordered::new(),
            recent,
            watches,
            callers: BTreeMap::new(),
            undecided: Vec::new(),
            traced: BTreeMap::new(),
            share,
            scans,
            router,
            written: Arc::default(),
            streams: BTreeMap::new(),
            links: Arc::default(),
            permits: BTreeMap::new(),
            writing: BTreeMap::new(),
            next_request: 0,
            is_outdated: false,
            activity: Arc::default(),
            is_steady: false,
            ownership: ShardOwnership::Owned(AcquireReason::Assigned),
        }
    }

    /// Runs the shard until the process stops, the shard moves to another host, or a peer's shard count changes.
    pub(crate) async fn run(mut self: Box<Self>, mut inbox: mpsc::UnboundedReceiver<Event>) -> Ending {
        let mut clusters = self.ports.clusters.clone();
        // Handle the known namespaces first. If the store was restored from a backup, the shard has to know which
        // clusters to ask.
        while let Ok(event) = inbox.try_recv() {
            match event {
                Event::Stop => return Ending::Stopped,
                event => self.handle(event),
            }
        }
        self.apply_memory_limits();
        self.shard.set_routings((self.ports.routings)());
        self.shard.acquire();
        self.drain();
        loop {
            let timeout = self.shard.poll_timeout();
            let clock = Arc::clone(&self.ports.clock);
            let sleep = async move {
                match timeout {
                    Some(due) => tokio::time::sleep(due.sleep_duration(clock())).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(answer) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                    self.begin_input();
                    self.handle_completion(answer);
                }
                event = inbox.recv() => match event {
                    None | Some(Event::Stop) => return Ending::Stopped,
                    Some(event) => self.handle(event),
                },
                Ok(()) = clusters.changed() => {
                    self.begin_input();
                    let view = clusters.borrow_and_update().clone();
                    if !self.is_outdated {
                        self.handle_topology(&view.federation.topology);
                    }
                }
                () = self.share.under_pressure() => {
                    self.begin_input();
                    self.apply_memory_limits();
                    self.shard.trim_cache();
                }
                () = sleep => {
                    self.begin_input();
                    let now = self.now();
                    self.shard.handle_timeout(now);
                }
            }
            self.drain();
            self.activity.set_range(self.shard.range());
            self.undecided
                .retain(|(id, workflow, _)| self.callers.contains_key(id) && self.shard.is_busy_with(workflow));
            self.apply_memory_limits();
            if self.ownership == ShardOwnership::Releasing && !self.shard.is_writing() {
                let ending = if self.is_outdated { Ending::Outdated } else { Ending::Stopped };
                self.end(inbox);
                return ending;
            }
        }
    }

    /// Must precede every input of the shard, so that a shard that gets stuck in the input is not taken for idle.
    fn begin_input(&mut self) {
        self.activity.count_input();
        if std::mem::take(&mut self.is_steady) {
            self.shard.sample_write_time((self.ports.clock)());
        }
    }

    fn handle_topology(&mut self, topology: &Topology) {
        if self.shard.is_outdated_by(topology) {
            self.is_outdated = true;
            self.release();
        } else {
            self.shard.handle_topology((self.ports.clock)(), topology.clone());
        }
    }

    /// The shard has moved to another host: waiting callers must retry there. Their requests had no effect here.
    fn end(mut self, mut inbox: mpsc::UnboundedReceiver<Event>) {
        inbox.close();
        while let Ok(event) = inbox.try_recv() {
            if let Event::Request(_, caller, ..) | Event::Apply(.., caller) = event {
                let _ = caller.send(Err(Failure::ShardMoved));
            }
        }
        for (caller, _) in std::mem::take(&mut self.callers).into_values() {
            let _ = caller.send(Err(Failure::ShardMoved));
        }
        self.watches.end(self.shard.id());
        tracing::info!(shard = self.shard.id().0, "shard released");
    }

    /// Reports the shard's memory use, and applies its current limits.
    fn apply_memory_limits(&mut self) {
        let limit = self.share.set((self.ports.clock)(), self.shard.cache_stats());
        self.shard.set_cache_limit(limit);
        self.shard.set_tail_limit(self.share.batch_limit());
        self.shard.set_queue_limits(self.share.queue_limits());
        self.shard.share_tables(|| self.share.tables());
    }

    fn release(&mut self) {
        self.shard.release();
        self.ownership = ShardOwnership::Releasing;
    }

    fn handle_completion(&mut self, answer: Completion) {
        let now = self.now();
        match answer {
            Completion::Permitted(key, number, permit) if self.is_open(key, number) => {
                self.permits.entry(key).or_default().push_back(permit);
                self.shard.handle_permit(now, key);
            }
            Completion::Permitted(..) => {}
            Completion::Loaded(id, loaded) => self.shard.handle_loaded(now, id, loaded),
            Completion::Committed(id, outcome) => {
                let batches = self.writing.remove(&id).unwrap_or_default();
                if outcome == CommitOutcome::Committed {
                    self.written.fetch_add(batches.iter().map(|it| admission::slots(it.events.len())).sum(), Relaxed);
                    let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
                    batches.iter().for_each(|batch| recent.add(batch, self.share.batch_limit()));
                }
                if let ShardOwnership::Owned(reason) = &mut self.ownership
                    && outcome == CommitOutcome::ShardOwnershipLost
                {
                    *reason = AcquireReason::Lost;
                }
                self.shard.handle_commit(now, id, outcome);
            }
            Completion::Refused(id, cause) => {
                self.writing.remove(&id);
                self.shard.handle_refused_write(now, id, &cause);
            }
            Completion::NotOwner => self.release(),
            Completion::Archived(namespace, key, is_archived) => {
                self.shard.handle_archived(now, namespace, key, is_archived)
            }
            Completion::Called(id, answer) => self.shard.handle_call_outcome(now, id, answer),
            Completion::Delivered(id, delivery) => self.shard.handle_delivery(now, id, *delivery),
            Completion::CallerGone(workflow, id) => {
                self.traced.remove(&id);
                if self.callers.remove(&id).is_some() {
                    self.shard.handle_caller_gone(&workflow, id);
                }
            }
        }
    }

    fn handle(&mut self, event: Event) {
        if !event.is_question() {
            self.begin_input();
        }
        let now = self.now();
        match event {
            // The caller may have stopped waiting.
            Event::Request(_, caller, ..) | Event::Apply(.., caller) if self.ownership == ShardOwnership::Releasing => {
                drop(caller.send(Err(Failure::ShardMoved)))
            }
            Event::Request(request, caller, ..) if caller.is_closed() && !request.call.is_from_worker() => {}
            Event::Request(request, caller, reservation, span, waiter) => {
                let id = self.expect_reply(caller, Some(reservation));
                if let Some(Waiter { gone, permit }) = waiter.map(|waiter| *waiter) {
                    let workflow = request.workflow.clone();
                    self.undecided.extend(permit.map(|permit| (id, workflow.clone(), permit)));
                    self.in_flight.push(Box::pin(async move {
                        let _ = gone.await;
                        Completion::CallerGone(workflow, id)
                    }));
                }
                if !span.is_disabled() {
                    self.traced.insert(id, (request.workflow.clone(), span));
                }
                if let (Call::CompleteWorkflowTask(..) | Call::StartOperation(_), Some(sender)) =
                    (&request.call, &self.ports.outbound_sender)
                {
                    self.shard.set_endpoints(sender.endpoints());
                }
                self.shard.set_routings((self.ports.routings)());
                self.shard.handle_request(now, id, *request);
            }
            Event::Repair(request) => self.handle_repair(now, request),
            Event::ClockTrusted => self.shard.handle_clock_trusted(now),
            Event::Apply(from, task, caller) => {
                let id = self.expect_reply(caller, None);
                self.shard.apply_task(now, id, from, &task);
            }
            Event::Namespaces(snapshot, changed) => self.shard.handle_namespaces(now, &snapshot, &changed),
            Event::Routings => self.shard.handle_routings(now, (self.ports.routings)()),
            Event::Limits(limits) => self.shard.set_run_limits(limits),
            // The stream may connect shards that the topology of this one does not pair. The peer opens it again.
            Event::StreamOpened(..) if self.shard.is_outdated_by(&self.ports.clusters.borrow().federation.topology) => {
            }
            Event::StreamOpened(key, number, frames) => {
                self.streams.insert(key, (number, frames));
                self.permits.remove(&key);
                self.shard.handle_stream(now, key, StreamEvent::Opened);
            }
            Event::StreamFrame(key, number, frame) if self.is_open(key, number) => {
                self.shard.handle_stream(now, key, StreamEvent::Frame(frame));
            }
            Event::StreamClosed(key, number) if self.is_open(key, number) => {
                self.streams.remove(&key);
                self.permits.remove(&key);
                self.shard.handle_stream(now, key, StreamEvent::Closed);
            }
            // A newer stream has replaced this one.
            Event::StreamFrame(..) | Event::StreamClosed(..) => {}
            Event::WatchHandover(namespace, to) => self.shard.watch_handover(namespace, to),
            Event::ReplicationLag(caller) => {
                let _ = caller.send(self.shard.peer_statuses().collect());
            }
            // The shard cannot know before it has read its record, so it does not reply.
            Event::IsResynced(namespace, caller) if self.shard.is_ready() => {
                let _ = caller.send(self.shard.is_synced(namespace));
            }
            Event::IsResynced(..) => {}
            Event::Health(namespaces, caller) if self.shard.is_ready() => {
                let answer = health::check(&mut self.shard, now, &namespaces);
                self.is_steady |= answer.is_steady;
                let _ = caller.send(answer);
            }
            Event::Health(..) => {}
            Event::Cancelled(workflow) => {
                for (id, _) in self
                    .callers
                    .extract_if(.., |id, (caller, _)| caller.is_closed() && self.shard.withdraw_request(&workflow, *id))
                {
                    self.traced.remove(&id);
                }
            }
            Event::NamespaceStatus(namespace, caller) => _ = caller.send(self.shard.namespace_status(namespace)),
            Event::MissingWriters(namespace, caller) => {
                let _ = caller.send(self.shard.unquiesced_peers(namespace));
            }
            Event::Unarchived(caller) => drop(caller.send(self.shard.archival_backlog().collect())),
            Event::UnstableRuns(caller) => drop(caller.send(self.shard.unstable_runs().collect())),
            Event::Quarantine(ask) => self.handle_quarantine(now, ask),
            Event::OfferAgain => self.shard.redispatch_tasks(now),
            Event::StoredRange(stored) => self.shard.handle_stored_range(now, stored),
            Event::Reacquire => self.shard.reacquire(now),
            Event::Release => self.release(),
            Event::Stop => {}
        }
    }

    fn handle_quarantine(&mut self, now: Timestamp, request: QuarantineRequest) {
        match request {
            QuarantineRequest::List(caller) => drop(caller.send(self.shard.quarantined().collect())),
            QuarantineRequest::Retry(task, caller) => drop(caller.send(self.shard.retry_quarantined(now, task))),
            QuarantineRequest::Skip(tasks, caller) => {
                let id = self.expect_reply(caller, None);
                self.shard.skip_quarantined(id, &tasks);
            }
        }
    }

    fn handle_repair(&mut self, now: Timestamp, request: RepairRequest) {
        match request {
            // The caller takes the closed channel for a shard that has moved.
            _ if self.ownership == ShardOwnership::Releasing => {}
            RepairRequest::Run(repair, caller) => {
                let id = self.expect_reply(caller, None);
                self.shard.repair(now, id, *repair);
            }
            RepairRequest::Task(category, key, caller) => {
                let id = self.expect_reply(caller, None);
                self.shard.delete_unreadable_task(id, category, key);
            }
            RepairRequest::Evidence(run, start, caller) if self.shard.is_ready() => {
                _ = caller.send((self.shard.has_applied_all_of(&run.workflow), self.shard.has_had_start(&run, start)));
            }
            RepairRequest::Evidence(..) => {}
        }
    }

    /// Reads the clock, and tells the shard how far the clock is trusted.
    fn now(&mut self) -> Timestamp {
        if self.clock_trust.has_changed().unwrap_or(false) {
            self.shard.set_clock_trust(self.clock_trust.borrow_and_update().clone());
        }
        (self.ports.clock)()
    }

    /// Registers a caller, and returns the id under which the shard will reply.
    fn expect_reply(&mut self, caller: oneshot::Sender<Reply>, reservation: Option<Reservation>) -> RequestId {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.callers.insert(id, (caller, reservation));
        id
    }

    fn is_open(&self, key: StreamKey, number: u64) -> bool {
        self.streams.get(&key).is_some_and(|(open, _)| *open == number)
    }

    /// Executes all of the shard's pending outputs.
    fn drain(&mut self) {
        while let Some(output) = self.shard.poll_output() {
            match output {
                Output::Load(id, load) => self.load(id, load),
                Output::Commit(transaction) => self.commit(*transaction),
                Output::Reply(id, reply) => {
                    self.traced.remove(&id);
                    // The caller may have stopped waiting.
                    if let Some((caller, _)) = self.callers.remove(&id) {
                        let _ = caller.send(*reply);
                    }
                }
                Output::Call(id, request) => {
                    let answer = self.router.call(*request);
                    self.in_flight.push(Box::pin(async move { Completion::Called(id, answer.await) }));
                }
                Output::Outbound(id, request) => {
                    if let Some(sender) = self.ports.outbound_sender.clone() {
                        let delivery = sender.send(id.run.workflow.namespace, request);
                        self.in_flight
                            .push(Box::pin(async move { Completion::Delivered(id, Box::new(delivery.await)) }));
                    }
                }
                Output::Archive(key, run) => {
                    let namespace = run.workflow.namespace;
                    let done =
                        OptionFuture::from(self.ports.archiver.as_ref().map(|archive| archive(self.shard.id(), run)));
                    self.in_flight.push(Box::pin(async move {
                        Completion::Archived(namespace, key, done.await.unwrap_or(true))
                    }));
                }
                Output::Dispatch(dispatch) => self.ports.sink.offer(dispatch),
                Output::StoredBacklog(backlog) => self.ports.sink.set_stored(*backlog),
                Output::Withdraw(run, scheduled) => self.ports.sink.withdraw(run, scheduled),
                Output::Frame(key, frame) => {
                    // A stream that has just closed is reported by a separate event.
                    if let Some((_, frames)) = self.streams.get(&key) {
                        frames.send(frame);
                    }
                }
                Output::Notify(notification) => self.watches.notify(notification),
                Output::Report(report) => (self.ports.report)(self.shard.id(), *report),
                Output::Handover(namespace, progress) => (self.ports.handover)(self.shard.id(), namespace, progress),
                Output::ReinstateFailover(workflow, version) => (self.ports.reinstate_failover)(workflow, version),
                Output::RefreshNamespace { namespace, from } => {
                    let name = self.ports.clusters.borrow().federation.topology.name_of(from).cloned();
                    if let Some(name) = name {
                        (self.ports.refresh_namespace)(namespace, name);
                    }
                }
            }
        }
        while let Some((key, pacing)) = self.shard.poll_pacing() {
            self.pace(key, pacing);
        }
    }

    fn pace(&mut self, key: StreamKey, pacing: Pacing) {
        let Some(&(number, _)) = self.streams.get(&key) else { return };
        match pacing {
            Pacing::Request(bytes) => {
                let permit = self.links.acquire(key.cluster, bytes);
                self.in_flight.push(Box::pin(async move { Completion::Permitted(key, number, permit.await) }));
            }
            Pacing::Delivered => {
                self.permits.get_mut(&key).and_then(VecDeque::pop_front).into_iter().for_each(Permit::delivered)
            }
        }
    }

    fn load(&mut self, id: LoadId, load: Load) {
        let (shard, store) = (self.shard.id(), Arc::clone(&self.ports.store));
        if let (Load::AcquireShard { .. }, Some(claim), ShardOwnership::Owned(reason)) =
            (&load, &self.ports.claim, &mut self.ownership)
        {
            let claimed = claim(shard, std::mem::replace(reason, AcquireReason::Renewal));
            let claim = Arc::clone(claim);
            self.in_flight.push(Box::pin(async move {
                if !claimed.await {
                    return Completion::NotOwner;
                }
                match store.load(shard, load).await {
                    Loaded::Shard { .. } if !claim(shard, AcquireReason::Confirmation).await => Completion::NotOwner,
                    loaded => Completion::Loaded(id, loaded),
                }
            }));
            return;
        }
        if let Load::Runs { namespace, after, limit } = load {
            let scans = Arc::clone(&self.scans);
            let read = async move { Completion::Loaded(id, scans.load(shard, namespace, after, limit).await) };
            return self.in_flight.push(Box::pin(read));
        }
        let ports = Arc::clone(&self.ports);
        let turn = self.shard.is_background_read(id).then(|| self.share.background_read());
        self.in_flight.push(Box::pin(async move {
            let _turn = OptionFuture::from(turn).await;
            let loaded = match load {
                Load::PeerHistory { from, run, after, before } => {
                    Box::pin(peer_history(&ports.metadata, from, &run, after, before)).await
                }
                load => store.load(shard, load).await,
            };
            Completion::Loaded(id, loaded)
        }));
    }

    fn commit(&mut self, transaction: Transaction) {
        let (id, store) = (transaction.id, Arc::clone(&self.ports.store));
        self.writing.insert(id, transaction.history.clone());
        let span = self.write_span(&transaction);
        let write = async move {
            match store.commit(transaction).await {
                Ok(outcome) => Completion::Committed(id, outcome),
                Err(unavailable) => {
                    tracing::warn!(reason = %unavailable, "the store cannot write");
                    Completion::Refused(id, unavailable.0)
                }
            }
        };
        self.in_flight.push(Box::pin(write.instrument(span)));
    }

    /// The span of a write is a child of the first traced caller that waits for its workflow. Other callers served by
    /// the same write get no span.
    fn write_span(&self, transaction: &Transaction) -> Span {
        let run = transaction.runs.first().map(|write| &write.run);
        let is_same_workflow = |(workflow, _): &&(WorkflowKey, Span)| run.is_some_and(|run| run.workflow == *workflow);
        match self.traced.values().find(is_same_workflow) {
            Some((_, caller)) => {
                let (shard, runs) = (self.shard.id().0, transaction.runs.len());
                info_span!(target: CALLS, parent: caller, "write", otel.kind = "client", shard, runs)
            }
            None => Span::none(),
        }
    }
}

/// Tracing target of call spans. The crate `host_calls` uses the same name.
pub(crate) const CALLS: &str = "calls";
