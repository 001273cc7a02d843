//! The handle through which a cluster uses its task queues.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use environment::Clock;
use proto::{
    meridian::nexus::v1::dispatch_response::Answer as NexusAnswer,
    temporal::api::{
        nexus::v1::Request as NexusRequest, query::v1::WorkflowQuery,
        workflowservice::v1::RespondQueryTaskCompletedRequest,
    },
};
use replicator_types::{
    ids::{EventId, NamespaceId, RunKey},
    io::{DirectQuery, Dispatch, StoredBacklog},
    routing::Routing,
    time::Timestamp,
};
use tokio::{
    select,
    sync::{Notify, oneshot},
    time::sleep,
};

use crate::{
    demand::HostId,
    ids::{PollerId, QueryId, TaskName},
    key::{QueueKey, QueueKind},
    pollers::Poller,
    queue::Description,
    stripe::Stripe,
    task_queues::{DispatchedTask, Matched, Output, PollRefused, Sharing, TaskQueues},
};

/// A worker's response to a query.
pub type QueryTaskResponse = Box<RespondQueryTaskCompletedRequest>;

/// Matches tasks and queries with the polls of workers. Clones share all state.
///
/// [`run`](Self::run) must always be running: rate-limited and deferred tasks depend on it.
#[derive(Clone)]
pub struct Matching {
    shared: Arc<Shared>,
}

struct Shared {
    now: Clock,
    /// By [`Stripe`]. No two are locked at once.
    stripes: Vec<Mutex<State>>,
    /// Signals that `run` must wake earlier than planned.
    wake_earlier: Notify,
    /// Signals that a queue's poller demand must be announced to other hosts.
    demand_changes: Notify,
}

#[derive(Default)]
struct State {
    queues: TaskQueues,
    /// The response channel of each poll that waits in `queues`.
    polls: BTreeMap<PollerId, oneshot::Sender<PollResult>>,
    /// Each query in `queues`, with its response channel.
    queries: BTreeMap<QueryId, PendingQuery>,
    /// When `run` wakes next, at the latest.
    armed: Option<Timestamp>,
    is_shut_down: bool,
}

/// The result of a poll's wait.
type PollResult = Result<Match, PollRefused>;

struct PendingQuery {
    namespace: NamespaceId,
    request: Arc<WorkerQuery>,
    response: oneshot::Sender<Result<WorkerResponse, QueryError>>,
}

/// A worker's response.
enum WorkerResponse {
    Query(QueryTaskResponse),
    Nexus(Box<NexusAnswer>),
}

/// A query for a worker.
#[derive(Clone, Debug, PartialEq)]
pub enum WorkerQuery {
    /// A query about a run.
    Run(WorkflowQuery, Box<DirectQuery>),
    /// A query that another host has already encoded for the worker.
    Encoded {
        /// An encoded `PollWorkflowTaskQueueResponse` without its token.
        response: Bytes,
        /// The queue that the run was started on.
        normal: String,
    },
    /// A request to a Nexus handler, with its caller's deadline.
    Nexus(Box<NexusRequest>, Timestamp),
}

impl WorkerQuery {
    /// The queue that the run was started on, whose owning host holds the query. Empty if the request is not about a
    /// run.
    #[must_use]
    pub fn normal(&self) -> &str {
        match self {
            Self::Run(_, direct) => &direct.task_queue,
            Self::Encoded { normal, .. } => normal,
            Self::Nexus(..) => "",
        }
    }
}

/// The result of a poll.
#[derive(Debug)]
pub enum Match {
    /// A task to start.
    Task(MatchedTask),
    /// A query for the worker.
    Query(QueryTask),
}

/// Why a query got no response.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum QueryError {
    /// No worker has polled the queue recently.
    NoPoller,
    /// No response arrived in time.
    Timeout,
    /// The queue is on another host, or the caller has withdrawn the request before a worker got it.
    Moved,
}

impl Matching {
    /// Creates an instance with no tasks or pollers.
    #[must_use]
    pub fn new(now: Clock) -> Self {
        // Query responses may arrive long after a restart, so this process's ids start above those of every earlier
        // process.
        let first_id = u64::try_from(now().0).unwrap_or(0);
        let state = |Stripe(index)| {
            Mutex::new(State { queues: TaskQueues::one_of(Stripe::COUNT, index, first_id), ..State::default() })
        };
        let stripes = Stripe::all().map(state).collect();
        Self { shared: Arc::new(Shared { now, stripes, wake_earlier: Notify::new(), demand_changes: Notify::new() }) }
    }

    /// Drives the timers of polls and tasks. Never returns.
    pub async fn run(&self) {
        loop {
            let timers = Stripe::all().filter_map(|stripe| {
                let mut state = self.lock(stripe);
                state.armed = state.queues.poll_timeout();
                Some((state.armed?, stripe))
            });
            match timers.min_by_key(|(moment, _)| *moment) {
                None => self.shared.wake_earlier.notified().await,
                Some((moment, stripe)) => select! {
                    biased;
                    () = sleep(moment.sleep_duration(self.now())) => {
                        self.change(stripe, |state, now| state.queues.handle_timeout(now));
                    }
                    () = self.shared.wake_earlier.notified() => {}
                },
            }
        }
    }

    /// Offers a shard's task to a partition of its queue. Offers may be repeated.
    pub fn offer(&self, dispatch: Dispatch, partition: u32) {
        self.change(Stripe::of_task(&dispatch), |state, now| state.queues.offer(now, dispatch, partition));
    }

    /// See [`TaskQueues::would_match`].
    #[must_use]
    pub fn would_match(&self, task: &Dispatch) -> bool {
        self.lock(Stripe::of_task(task)).queues.would_match(self.now(), task)
    }

    /// See [`TaskQueues::keeps_poll`].
    #[must_use]
    pub fn keeps_poll(&self, queue: &QueueKey) -> bool {
        self.lock(Stripe::of(queue)).queues.keeps_poll(queue)
    }

    /// Records how many tasks wait in a shard's store behind one that it has offered.
    pub fn set_stored(&self, backlog: StoredBacklog) {
        self.change(Stripe::of_task(&backlog.task), |state, now| state.queues.set_stored(now, backlog));
    }

    /// Withdraws a shard's task.
    pub fn withdraw(&self, run: RunKey, scheduled: EventId) {
        let name = TaskName { run, scheduled };
        for kind in [QueueKind::Workflow, QueueKind::Activity] {
            self.change(Stripe::new(name.run.workflow.namespace, kind), |state, _| state.queues.withdraw(&name));
        }
    }

    /// Handles a change of task queue ownership: see [`TaskQueues::retain`].
    pub fn retain(
        &self,
        is_task_kept: impl Fn(NamespaceId, &str, u32) -> bool,
        is_kept: impl Fn(NamespaceId, &str) -> bool,
        is_host_kept: impl Fn(HostId) -> bool,
    ) {
        self.change_all(|state| state.queues.retain(&is_task_kept, &is_kept, &is_host_kept));
    }

    /// Sets whether other hosts also own partitions of the queues: see [`TaskQueues::set_shared`].
    pub fn set_shared(&self, is_shared: bool) {
        self.change_all(|state| state.queues.set_shared(is_shared));
    }

    /// Announces the local poller demand to other hosts again, because the set of hosts has changed.
    pub fn reannounce_demand(&self) {
        self.change_all(|state| state.queues.reannounce_demand());
    }

    /// Waits until the [poller demand](Self::lacking) of some queues must be announced to other hosts. Returns those
    /// queues.
    pub async fn demand_changes(&self) -> Vec<Arc<QueueKey>> {
        loop {
            let mut demand_changes = Vec::new();
            for mut state in self.states() {
                demand_changes.extend(std::iter::from_fn(|| state.queues.poll_demand_change()));
            }
            if !demand_changes.is_empty() {
                return demand_changes;
            }
            self.shared.demand_changes.notified().await;
        }
    }

    /// How many more pollers of a queue would get work here immediately.
    #[must_use]
    pub fn poller_demand(&self, queue: &QueueKey) -> usize {
        self.lock(Stripe::of(queue)).queues.poller_demand(queue)
    }

    /// Records the poller demand of a queue on another host.
    pub fn set_remote_demand(&self, queue: QueueKey, host: HostId, count: usize) {
        self.change(Stripe::of(&queue), |state, now| state.queues.set_remote_demand(now, queue, host, count));
    }

    /// Waits for work from a queue until `deadline`, or until `cancelled` completes. Returns `None` if no work
    /// arrived, or if the worker or this host is shutting down.
    ///
    /// Work that was matched just before the poll was cancelled is still returned.
    ///
    /// Cancel-safe: if the future is dropped, whatever it was about to return is requeued.
    ///
    /// # Errors
    ///
    /// [`PollRefused`], immediately or when the queue moves to another host.
    pub async fn poll(
        &self,
        queue: QueueKey,
        poller: Poller,
        deadline: Timestamp,
        cancelled: impl Future<Output = ()>,
    ) -> Result<Option<Match>, PollRefused> {
        // Declared first and so dropped last: the poller has left the queue before a match in the channel is requeued.
        let (sender, mut receiver) = oneshot::channel();
        let (key, stripe) = (queue.clone(), Stripe::of(&queue));
        let id = self.change(stripe, |state, now| {
            if state.is_shut_down {
                return Ok(None);
            }
            let id = state.queues.poll(now, queue, poller)?;
            state.polls.insert(id, sender);
            Ok(Some(id))
        })?;
        let Some(id) = id else { return Ok(None) };
        let guard = PollGuard { matching: self, id, key: Some(key) };
        let over = async {
            select! {
                () = sleep(deadline.since(self.now())) => {}
                () = cancelled => {}
            }
        };
        let response = select! {
            biased;
            response = &mut receiver => response,
            () = over => {
                let still_waited = self.change(stripe, |state, now| {
                    state.polls.remove(&id);
                    state.queues.leave(now, id)
                });
                // Otherwise the response has left `queues` and is about to arrive.
                if still_waited { guard.disarm(); return Ok(None) }
                receiver.await
            }
        };
        guard.disarm();
        // If the sender was dropped, there is no work.
        response.ok().transpose()
    }

    /// Sends a query to the workers of one queue, and waits for the response until `deadline`. A worker may still
    /// appear after it or this host has restarted, so a missing poller is reported only shortly before the deadline.
    ///
    /// # Errors
    ///
    /// [`QueryError`]. After a timeout a worker may still be processing the query. Its response is then dropped.
    pub async fn query(
        &self,
        queue: QueueKey,
        request: WorkerQuery,
        deadline: Timestamp,
    ) -> Result<QueryTaskResponse, QueryError> {
        match self.send_to_worker(queue, request, deadline, std::future::pending()).await? {
            WorkerResponse::Query(response) => Ok(response),
            WorkerResponse::Nexus(_) => Err(QueryError::Timeout),
        }
    }

    /// Like [`Self::query`], for a request to a Nexus handler. When `withdrawn` completes, the request ends unless a worker has it.
    ///
    /// # Errors
    ///
    /// As [`Self::query`].
    pub async fn dispatch(
        &self,
        queue: QueueKey,
        request: NexusRequest,
        deadline: Timestamp,
        withdrawn: impl Future<Output = ()>,
    ) -> Result<NexusAnswer, QueryError> {
        match self.send_to_worker(queue, WorkerQuery::Nexus(Box::new(request), deadline), deadline, withdrawn).await? {
            WorkerResponse::Nexus(response) => Ok(*response),
            WorkerResponse::Query(_) => Err(QueryError::Timeout),
        }
    }

    async fn send_to_worker(
        &self,
        queue: QueueKey,
        question: WorkerQuery,
        deadline: Timestamp,
        withdrawn: impl Future<Output = ()>,
    ) -> Result<WorkerResponse, QueryError> {
        let (response, mut receiver) = oneshot::channel();
        let (namespace, stripe) = (queue.namespace, Stripe::of(&queue));
        let request = Arc::new(question);
        let id = self.change(stripe, |state, now| {
            let id = if state.is_shut_down { None } else { state.queues.query(now, queue) }?;
            state.queries.insert(id, PendingQuery { namespace, request, response });
            Some(id)
        });
        let id = id.ok_or(QueryError::NoPoller)?;
        let _guard = QueryGuard { matching: self, stripe, id };
        let wait = deadline.since(self.now());
        let withdrawal = async {
            withdrawn.await;
            self.change(stripe, |state, _| state.queues.withdraw_query(id))
        };
        select! {
            biased;
            response = &mut receiver => return response.unwrap_or(Err(QueryError::NoPoller)),
            true = withdrawal => return Err(QueryError::Moved),
            () = sleep(wait.saturating_sub(NO_POLLER_MARGIN)) => {}
        }
        if self.lock(stripe).queues.has_no_poller(self.now(), id) {
            return Err(QueryError::NoPoller);
        }
        select! {
            biased;
            response = receiver => response.unwrap_or(Err(QueryError::NoPoller)),
            () = sleep(wait.min(NO_POLLER_MARGIN)) => Err(QueryError::Timeout),
        }
    }

    /// Delivers a worker's response to a query in a namespace. Returns whether a caller was waiting for it.
    pub fn respond_to_query(&self, namespace: NamespaceId, id: QueryId, response: QueryTaskResponse) -> bool {
        self.respond(namespace, id, WorkerResponse::Query(response))
    }

    /// Like [`Self::respond_to_query`], for a request to a Nexus handler.
    pub fn respond_to_nexus(&self, namespace: NamespaceId, id: QueryId, response: NexusAnswer) -> bool {
        self.respond(namespace, id, WorkerResponse::Nexus(Box::new(response)))
    }

    fn respond(&self, namespace: NamespaceId, id: QueryId, response: WorkerResponse) -> bool {
        let kind = match response {
            WorkerResponse::Query(_) => QueueKind::Workflow,
            WorkerResponse::Nexus(_) => QueueKind::Nexus,
        };
        self.change(Stripe::new(namespace, kind), |state, _| {
            let is_known = state.queries.get(&id).is_some_and(|query| query.namespace == namespace);
            let Some(query) = is_known.then(|| state.queries.remove(&id)).flatten() else { return false };
            state.queues.end_query(id);
            query.response.send(Ok(response)).is_ok()
        })
    }

    /// Handles the shutdown of a sticky queue's worker: its backlog moves to the normal queues immediately.
    pub fn shutdown_worker(&self, namespace: NamespaceId, sticky: &str) {
        let stripe = Stripe::new(namespace, QueueKind::Sticky);
        self.change(stripe, |state, now| state.queues.shutdown_worker(now, namespace, sticky));
    }

    /// Handles the shutdown of this host: every poll ends without work, and every query fails for lack of a poller.
    pub fn shutdown(&self) {
        self.change_all(|state| {
            state.is_shut_down = true;
            state.queues.shutdown();
        });
    }

    /// Describes a queue for operators.
    #[must_use]
    pub fn describe(&self, queue: &QueueKey) -> Description {
        self.change(Stripe::of(queue), |state, now| state.queues.describe(now, queue))
    }

    /// The loaded queues of all versions of a queue.
    #[must_use]
    pub fn versions(&self, queue: &QueueKey) -> Vec<Arc<QueueKey>> {
        self.lock(Stripe::of(queue)).queues.versions(queue)
    }

    /// Updates the routing of a namespace: see [`TaskQueues::route`].
    pub fn route(&self, namespace: NamespaceId, routing: Arc<Routing>) {
        for stripe in Stripe::of_namespace(namespace) {
            self.change(stripe, |state, now| state.queues.route(now, namespace, routing.clone()));
        }
    }

    /// See [`TaskQueues::set_sharing`].
    pub fn set_sharing(&self, namespace: NamespaceId, sharing: Option<&Sharing>) {
        for stripe in Stripe::of_namespace(namespace) {
            self.change(stripe, |state, now| state.queues.set_sharing(now, namespace, sharing.cloned()));
        }
    }

    /// See [`TaskQueues::rate_demands`].
    #[must_use]
    pub fn rate_demands(&self, namespace: NamespaceId) -> Vec<(QueueKey, f64)> {
        let of_stripe = |stripe| self.lock(stripe).queues.rate_demands(self.now(), namespace);
        Stripe::of_namespace(namespace).into_iter().flat_map(of_stripe).collect()
    }

    /// The numbers of loaded queues, of waiting polls, and of waiting or dispatched tasks; for metrics.
    #[must_use]
    pub fn counts(&self) -> (usize, usize, usize) {
        self.states().fold((0, 0, 0), |(loaded, polls, tasks), state| {
            let queues = &state.queues;
            (loaded + queues.loaded(), polls + queues.pending_polls(), tasks.saturating_add(queues.pending_tasks()))
        })
    }

    /// The size and the age of the backlog of each queue of workflow tasks or activities; for metrics.
    #[must_use]
    pub fn backlogs(&self) -> BTreeMap<QueueKey, crate::queue::Load> {
        let (now, mut all) = (self.now(), BTreeMap::new());
        self.states().for_each(|state| state.queues.add_backlogs(now, &mut all));
        all
    }

    /// Up to `limit` queues in which tasks wait and that no worker has polled lately; for metrics.
    #[must_use]
    pub fn without_workers(&self, limit: usize) -> Vec<QueueKey> {
        let (now, mut found) = (self.now(), Vec::new());
        for state in self.states() {
            let room = limit - found.len();
            found.extend(state.queues.without_workers(now).take(room).cloned());
        }
        found
    }

    /// The namespace's queues in which work waits for a poll.
    #[must_use]
    pub fn awaiting_polls(&self, namespace: NamespaceId) -> Vec<QueueKey> {
        self.states().flat_map(|state| Vec::from_iter(state.queues.awaiting_polls(namespace).cloned())).collect()
    }

    /// The current time, on the clock that deadlines use.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        (self.shared.now)()
    }

    fn lock(&self, stripe: Stripe) -> MutexGuard<'_, State> {
        // A panic under the lock leaves nothing half updated, except the caller's own wait.
        self.shared.stripes[stripe.0].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks one stripe after the other.
    fn states(&self) -> impl Iterator<Item = MutexGuard<'_, State>> {
        Stripe::all().map(|stripe| self.lock(stripe))
    }

    fn change_all(&self, change: impl Fn(&mut State)) {
        Stripe::all().for_each(|stripe| self.change(stripe, |state, _| change(state)));
    }

    /// Mutates the state of a stripe, then processes the resulting outputs.
    fn change<R>(&self, stripe: Stripe, change: impl FnOnce(&mut State, Timestamp) -> R) -> R {
        let now = self.now();
        let mut responses = Vec::new();
        let (result, is_earlier, has_demand_changes) = {
            let mut state = self.lock(stripe);
            let result = change(&mut state, now);
            while let Some(output) = state.queues.poll_output() {
                responses.extend(state.resolve(output, self));
            }
            let next = state.queues.poll_timeout();
            let is_earlier = next.is_some_and(|next| state.armed.is_none_or(|armed| next < armed));
            if is_earlier {
                state.armed = next;
            }
            (result, is_earlier, state.queues.has_demand_changes())
        };
        if has_demand_changes {
            self.shared.demand_changes.notify_one();
        }
        if is_earlier {
            self.shared.wake_earlier.notify_one();
        }
        // Sent after the lock is released, because an undeliverable response is dropped here, which requeues its work.
        for (poll, response) in responses {
            drop(poll.send(response));
        }
        result
    }
}

impl State {
    /// Resolves an output to the waiting caller. Callers that get no result find out when their channel is dropped.
    fn resolve(&mut self, output: Output, matching: &Matching) -> Option<(oneshot::Sender<PollResult>, PollResult)> {
        match output {
            Output::NoPoller(id) => {
                let query = self.queries.remove(&id)?;
                drop(query.response.send(Err(QueryError::NoPoller)));
                None
            }
            Output::Moved(id) => {
                let query = self.queries.remove(&id)?;
                drop(query.response.send(Err(QueryError::Moved)));
                None
            }
            Output::PollCompleted(id, matched) => {
                let poll = self.polls.remove(&id).expect("a waiting poll has a response channel");
                let matching = matching.clone();
                let response = match matched {
                    Matched::Nothing => return None,
                    Matched::Moved => Err(PollRefused::Moved),
                    Matched::Redirected(host) => Err(PollRefused::Redirected(host)),
                    Matched::Task(dispatched) => {
                        Ok(Match::Task(MatchedTask { matching, dispatched, requeue_on_drop: true }))
                    }
                    Matched::Query(id, queue) => {
                        let request = self.queries.get(&id).expect("a dispatched query is pending").request.clone();
                        Ok(Match::Query(QueryTask { matching, id, queue, request, requeue_on_drop: true }))
                    }
                };
                Some((poll, response))
            }
        }
    }
}

/// Guards a waiting poll. Dropping it removes the poll from the queue.
struct PollGuard<'a> {
    matching: &'a Matching,
    id: PollerId,
    key: Option<QueueKey>,
}

impl PollGuard<'_> {
    /// Disarms the guard, because the poll has completed.
    fn disarm(mut self) {
        self.key = None;
    }
}

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key.take() {
            self.matching.change(Stripe::of(&key), |state, now| {
                state.polls.remove(&self.id);
                state.queues.handle_disconnect(now, self.id, &key);
            });
        }
    }
}

/// Guards a caller's wait for a query response.
struct QueryGuard<'a> {
    matching: &'a Matching,
    stripe: Stripe,
    id: QueryId,
}

impl Drop for QueryGuard<'_> {
    fn drop(&mut self) {
        self.matching.change(self.stripe, |state, _| {
            state.queries.remove(&self.id);
            state.queues.end_query(self.id);
        });
    }
}

/// A dispatched task. Dropping it requeues the task, so call one of its methods once the outcome is known.
pub struct MatchedTask {
    matching: Matching,
    dispatched: DispatchedTask,
    requeue_on_drop: bool,
}

impl MatchedTask {
    /// The task.
    #[must_use]
    pub fn dispatched(&self) -> &DispatchedTask {
        &self.dispatched
    }

    /// The run that the task belongs to.
    #[must_use]
    pub fn run(&self) -> &RunKey {
        &self.dispatched.name.run
    }

    /// The event that scheduled the task.
    #[must_use]
    pub fn scheduled(&self) -> EventId {
        self.dispatched.name.scheduled
    }

    /// Attempt that was offered.
    #[must_use]
    pub fn attempt(&self) -> i32 {
        self.dispatched.attempt
    }

    /// The queue that the task was dispatched from.
    #[must_use]
    pub fn queue(&self) -> &QueueKey {
        &self.dispatched.queue
    }

    /// Reports that the worker's start of the task is durable.
    pub fn taken(mut self) {
        self.settle(|queues, now, task| queues.release(now, task, true));
    }

    /// Reports that, according to its shard, the task is finished or held by another worker. The task does not count
    /// against the queue's rate limit.
    pub fn stale(mut self) {
        self.settle(|queues, now, task| queues.release(now, task, false));
    }

    /// Requeues the task after `after`, because its shard cannot respond at the moment.
    pub fn defer(mut self, after: Duration) {
        self.settle(|queues, now, task| queues.requeue(now, task, after));
    }

    /// Reports the task's outcome to its queue.
    fn settle(&mut self, report: impl FnOnce(&mut TaskQueues, Timestamp, &DispatchedTask)) {
        self.requeue_on_drop = false;
        self.matching.change(Stripe::of(self.queue()), |state, now| report(&mut state.queues, now, &self.dispatched));
    }
}

impl Drop for MatchedTask {
    fn drop(&mut self) {
        if self.requeue_on_drop {
            self.settle(|queues, now, task| queues.requeue(now, task, Duration::ZERO));
        }
    }
}

impl fmt::Debug for MatchedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MatchedTask").field(&self.dispatched).finish()
    }
}

/// A dispatched query. If it is dropped, another worker gets it.
pub struct QueryTask {
    matching: Matching,
    id: QueryId,
    queue: Arc<QueueKey>,
    request: Arc<WorkerQuery>,
    requeue_on_drop: bool,
}

impl QueryTask {
    /// The query's id for [`Matching::respond_to_query`].
    #[must_use]
    pub fn id(&self) -> QueryId {
        self.id
    }

    /// The queue that the query was dispatched from. A sticky worker needs no history; any other worker needs all of
    /// it.
    #[must_use]
    pub fn queue(&self) -> &QueueKey {
        &self.queue
    }

    /// The query.
    #[must_use]
    pub fn request(&self) -> &WorkerQuery {
        &self.request
    }

    /// Reports that a worker has received the query.
    pub fn taken(mut self) {
        self.requeue_on_drop = false;
    }
}

impl Drop for QueryTask {
    fn drop(&mut self) {
        if self.requeue_on_drop {
            self.matching.change(Stripe::of(self.queue()), |state, now| state.queues.requeue_query(now, self.id));
        }
    }
}

impl fmt::Debug for QueryTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("QueryTask").field(&self.id).field(&self.queue).field(&self.request).finish()
    }
}

/// How long before its deadline a caller is notified that there is no poller. Otherwise it would only see a timeout.
const NO_POLLER_MARGIN: Duration = Duration::from_secs(1);
