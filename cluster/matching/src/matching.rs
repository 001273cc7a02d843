//! The handle through which a cluster uses its task queues.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use proto::{
    meridian::nexus::v1::dispatch_response::Answer as NexusAnswer,
    temporal::api::{
        nexus::v1::Request as NexusRequest, query::v1::WorkflowQuery,
        workflowservice::v1::RespondQueryTaskCompletedRequest,
    },
};
use replicator_types::{
    ids::{EventId, NamespaceId, RunKey},
    io::{DirectQuery, Dispatch},
    routing::Routing,
    time::Timestamp,
};
use tokio::{
    select,
    sync::{Notify, oneshot},
    time::sleep,
};

use crate::{
    key::QueueKey,
    pollers::Poller,
    queue::Description,
    task_queues::{HandedTask, Matched, Output, PollRefused, PollerId, QueryId, TaskName, TaskQueues},
    wants::HostId,
};

/// Returns the current time.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// A worker's response to a query.
pub type QueryAnswer = Box<RespondQueryTaskCompletedRequest>;

/// Matches tasks and queries with the polls of workers. Clones share all state.
///
/// [`run`](Self::run) must always be running: rate-limited and deferred tasks depend on it.
#[derive(Clone)]
pub struct Matching {
    shared: Arc<Shared>,
}

struct Shared {
    now: Clock,
    state: Mutex<State>,
    /// Signals that `run` must wake earlier than planned.
    earlier: Notify,
    /// Signals that a queue's poller demand must be announced to other hosts.
    untold: Notify,
}

#[derive(Default)]
struct State {
    queues: TaskQueues,
    /// The response channel of each poll that waits in `queues`.
    polls: BTreeMap<PollerId, oneshot::Sender<Found>>,
    /// Each query in `queues`, with its response channel.
    queries: BTreeMap<QueryId, PendingQuery>,
    /// When `run` wakes next.
    armed: Option<Timestamp>,
    is_shut_down: bool,
}

/// The result of a poll's wait.
type Found = Result<Match, PollRefused>;

struct PendingQuery {
    namespace: NamespaceId,
    asked: Arc<Question>,
    answer: oneshot::Sender<Result<Answer, QueryError>>,
}

/// A worker's response.
enum Answer {
    Query(QueryAnswer),
    Nexus(Box<NexusAnswer>),
}

/// A query for a worker.
#[derive(Clone, Debug, PartialEq)]
pub enum Question {
    /// A query about a run.
    Run(WorkflowQuery, Box<DirectQuery>),
    /// A query that another host has already encoded for the worker.
    Written {
        /// An encoded `PollWorkflowTaskQueueResponse` without its token.
        response: Bytes,
        /// The queue that the run was started on.
        normal: String,
    },
    /// A request to a Nexus handler, with its caller's deadline.
    Nexus(Box<NexusRequest>, Timestamp),
}

impl Question {
    /// The queue that the run was started on, whose owning host holds the query. Empty if the request is not about a
    /// run.
    #[must_use]
    pub fn normal(&self) -> &str {
        match self {
            Self::Run(_, direct) => &direct.task_queue,
            Self::Written { normal, .. } => normal,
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
    /// The queue is on another host.
    Moved,
}

impl Matching {
    /// Creates an instance with no tasks or pollers.
    #[must_use]
    pub fn new(now: Clock) -> Self {
        // Query responses may arrive long after a restart, so this process's ids start above those of every earlier
        // process.
        let queues = TaskQueues::starting_at(u64::try_from(now().0).unwrap_or(0));
        let state = Mutex::new(State { queues, ..State::default() });
        Self { shared: Arc::new(Shared { now, state, earlier: Notify::new(), untold: Notify::new() }) }
    }

    /// Drives the timers of polls and tasks. Never returns.
    pub async fn run(&self) {
        loop {
            let next = {
                let mut state = self.lock();
                state.armed = state.queues.poll_timeout();
                state.armed
            };
            match next {
                None => self.shared.earlier.notified().await,
                Some(moment) => select! {
                    biased;
                    () = sleep(moment.next_look(self.now())) => self.change(|state, now| state.queues.handle_timeout(now)),
                    () = self.shared.earlier.notified() => {}
                },
            }
        }
    }

    /// Offers a shard's task to a partition of its queue. Offers may be repeated.
    pub fn offer(&self, dispatch: Dispatch, partition: u32) {
        self.change(|state, now| state.queues.offer(now, dispatch, partition));
    }

    /// Withdraws a shard's task.
    pub fn withdraw(&self, run: RunKey, scheduled: EventId) {
        self.change(|state, _| state.queues.withdraw(&TaskName { run, scheduled }));
    }

    /// Handles a change of task queue ownership: see [`TaskQueues::keep`].
    pub fn keep(
        &self,
        is_task_kept: impl Fn(NamespaceId, &str, u32) -> bool,
        is_kept: impl Fn(NamespaceId, &str) -> bool,
        is_host_kept: impl Fn(HostId) -> bool,
    ) {
        self.change(|state, _| state.queues.keep(is_task_kept, is_kept, is_host_kept));
    }

    /// Sets whether other hosts also own partitions of the queues: see [`TaskQueues::share`].
    pub fn share(&self, is_shared: bool) {
        self.change(|state, _| state.queues.share(is_shared));
    }

    /// Announces the local poller demand to other hosts again, because the set of hosts has changed.
    pub fn tell_again(&self) {
        self.change(|state, _| state.queues.tell_again());
    }

    /// Waits until the [poller demand](Self::lacking) of some queues must be announced to other hosts. Returns those
    /// queues.
    pub async fn untold(&self) -> Vec<Arc<QueueKey>> {
        loop {
            let untold: Vec<_> = {
                let mut state = self.lock();
                std::iter::from_fn(|| state.queues.poll_untold()).collect()
            };
            if !untold.is_empty() {
                return untold;
            }
            self.shared.untold.notified().await;
        }
    }

    /// How many more pollers of a queue would get work here immediately.
    #[must_use]
    pub fn lacking(&self, queue: &QueueKey) -> usize {
        self.lock().queues.lacking(queue)
    }

    /// Records the poller demand of a queue on another host.
    pub fn want(&self, queue: QueueKey, host: HostId, count: usize) {
        self.change(|state, now| state.queues.want(now, queue, host, count));
    }

    /// Waits for work from a queue until `deadline`, or until `called_back` completes. Returns `None` if no work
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
        called_back: impl Future<Output = ()>,
    ) -> Result<Option<Match>, PollRefused> {
        // Declared first and so dropped last: the poller has left the queue before a match in the channel is requeued.
        let (sender, mut receiver) = oneshot::channel();
        let key = queue.clone();
        let id = self.change(|state, now| {
            if state.is_shut_down {
                return Ok(None);
            }
            let id = state.queues.poll(now, queue, poller)?;
            state.polls.insert(id, sender);
            Ok(Some(id))
        })?;
        let Some(id) = id else { return Ok(None) };
        let caller = Caller { matching: self, id, key: Some(key) };
        let over = async {
            select! {
                () = sleep(deadline.since(self.now())) => {}
                () = called_back => {}
            }
        };
        let answer = select! {
            biased;
            answer = &mut receiver => answer,
            () = over => {
                let still_waited = self.change(|state, now| {
                    state.polls.remove(&id);
                    state.queues.leave(now, id)
                });
                // Otherwise the response has left `queues` and is about to arrive.
                if still_waited { caller.stays(); return Ok(None) }
                receiver.await
            }
        };
        caller.stays();
        // If the sender was dropped, there is no work.
        answer.ok().transpose()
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
        question: Question,
        deadline: Timestamp,
    ) -> Result<QueryAnswer, QueryError> {
        match self.ask(queue, question, deadline).await? {
            Answer::Query(answer) => Ok(answer),
            Answer::Nexus(_) => Err(QueryError::Timeout),
        }
    }

    /// Like [`Self::query`], for a request to a Nexus handler.
    ///
    /// # Errors
    ///
    /// As [`Self::query`].
    pub async fn dispatch(
        &self,
        queue: QueueKey,
        request: NexusRequest,
        deadline: Timestamp,
    ) -> Result<NexusAnswer, QueryError> {
        match self.ask(queue, Question::Nexus(Box::new(request), deadline), deadline).await? {
            Answer::Nexus(answer) => Ok(*answer),
            Answer::Query(_) => Err(QueryError::Timeout),
        }
    }

    async fn ask(&self, queue: QueueKey, question: Question, deadline: Timestamp) -> Result<Answer, QueryError> {
        let (answer, mut receiver) = oneshot::channel();
        let namespace = queue.namespace;
        let asked = Arc::new(question);
        let id = self.change(|state, now| {
            let id = if state.is_shut_down { None } else { state.queues.query(now, queue) }?;
            state.queries.insert(id, PendingQuery { namespace, asked, answer });
            Some(id)
        });
        let id = id.ok_or(QueryError::NoPoller)?;
        let _asker = Asker { matching: self, id };
        let wait = deadline.since(self.now());
        select! {
            biased;
            answer = &mut receiver => return answer.unwrap_or(Err(QueryError::NoPoller)),
            () = sleep(wait.saturating_sub(LAST_WORD)) => {}
        }
        if self.lock().queues.is_forlorn(self.now(), id) {
            return Err(QueryError::NoPoller);
        }
        select! {
            biased;
            answer = receiver => answer.unwrap_or(Err(QueryError::NoPoller)),
            () = sleep(wait.min(LAST_WORD)) => Err(QueryError::Timeout),
        }
    }

    /// Delivers a worker's response to a query in a namespace. Returns whether a caller was waiting for it.
    pub fn answer_query(&self, namespace: NamespaceId, id: QueryId, answer: QueryAnswer) -> bool {
        self.answer(namespace, id, Answer::Query(answer))
    }

    /// Like [`Self::answer_query`], for a request to a Nexus handler.
    pub fn answer_dispatch(&self, namespace: NamespaceId, id: QueryId, answer: NexusAnswer) -> bool {
        self.answer(namespace, id, Answer::Nexus(Box::new(answer)))
    }

    fn answer(&self, namespace: NamespaceId, id: QueryId, answer: Answer) -> bool {
        self.change(|state, _| {
            let is_known = state.queries.get(&id).is_some_and(|query| query.namespace == namespace);
            let Some(query) = is_known.then(|| state.queries.remove(&id)).flatten() else { return false };
            state.queues.end_query(id);
            query.answer.send(Ok(answer)).is_ok()
        })
    }

    /// Handles the shutdown of a sticky queue's worker: its backlog moves to the normal queues immediately.
    pub fn shutdown_worker(&self, namespace: NamespaceId, sticky: &str) {
        self.change(|state, now| state.queues.shutdown_worker(now, namespace, sticky));
    }

    /// Handles the shutdown of this host: every poll ends without work, and every query fails for lack of a poller.
    pub fn shutdown(&self) {
        self.change(|state, _| {
            state.is_shut_down = true;
            state.queues.shutdown();
        });
    }

    /// Describes a queue for operators.
    #[must_use]
    pub fn describe(&self, queue: &QueueKey) -> Description {
        self.change(|state, now| state.queues.describe(now, queue))
    }

    /// The loaded queues of all versions of a queue.
    #[must_use]
    pub fn versions(&self, queue: &QueueKey) -> Vec<Arc<QueueKey>> {
        self.lock().queues.versions(queue)
    }

    /// Updates the routing of a namespace: see [`TaskQueues::route`].
    pub fn route(&self, namespace: NamespaceId, routing: Arc<Routing>) {
        self.change(|state, now| state.queues.route(now, namespace, routing));
    }

    /// The numbers of loaded queues, of waiting polls, and of waiting or dispatched tasks; for metrics.
    #[must_use]
    pub fn counts(&self) -> (usize, usize, usize) {
        let state = self.lock();
        (state.queues.loaded(), state.queues.pending_polls(), state.queues.pending_tasks())
    }

    /// The current time, on the clock that deadlines use.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        (self.shared.now)()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic under the lock leaves nothing half updated, except the caller's own wait.
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Mutates the state, then processes the resulting outputs.
    fn change<R>(&self, change: impl FnOnce(&mut State, Timestamp) -> R) -> R {
        let now = self.now();
        let mut answers = Vec::new();
        let (result, is_earlier, has_untold) = {
            let mut state = self.lock();
            let result = change(&mut state, now);
            while let Some(output) = state.queues.poll_output() {
                answers.extend(state.address(output, self));
            }
            let next = state.queues.poll_timeout();
            let is_earlier = next.is_some_and(|next| state.armed.is_none_or(|armed| next < armed));
            if is_earlier {
                state.armed = next;
            }
            (result, is_earlier, state.queues.has_untold())
        };
        if has_untold {
            self.shared.untold.notify_one();
        }
        if is_earlier {
            self.shared.earlier.notify_one();
        }
        // Sent after the lock is released, because an undeliverable response is dropped here, which requeues its work.
        for (poll, answer) in answers {
            drop(poll.send(answer));
        }
        result
    }
}

impl State {
    /// Resolves an output to the waiting caller. Callers that get no result find out when their channel is dropped.
    fn address(&mut self, output: Output, matching: &Matching) -> Option<(oneshot::Sender<Found>, Found)> {
        match output {
            Output::NoPoller(id) => {
                let query = self.queries.remove(&id)?;
                drop(query.answer.send(Err(QueryError::NoPoller)));
                None
            }
            Output::Moved(id) => {
                let query = self.queries.remove(&id)?;
                drop(query.answer.send(Err(QueryError::Moved)));
                None
            }
            Output::Answer(id, matched) => {
                let poll = self.polls.remove(&id).expect("a waiting poll has a response channel");
                let matching = matching.clone();
                let answer = match matched {
                    Matched::Nothing => return None,
                    Matched::Moved => Err(PollRefused::Moved),
                    Matched::Wanted(host) => Err(PollRefused::Wanted(host)),
                    Matched::Task(handed) => Ok(Match::Task(MatchedTask { matching, handed, is_ours: true })),
                    Matched::Query(id, queue) => {
                        let asked = self.queries.get(&id).expect("a dispatched query is pending").asked.clone();
                        Ok(Match::Query(QueryTask { matching, id, queue, asked, is_ours: true }))
                    }
                };
                Some((poll, answer))
            }
        }
    }
}

/// Guards a waiting poll. Dropping it removes the poll from the queue.
struct Caller<'a> {
    matching: &'a Matching,
    id: PollerId,
    key: Option<QueueKey>,
}

impl Caller<'_> {
    /// Disarms the guard, because the poll has completed.
    fn stays(mut self) {
        self.key = None;
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key.take() {
            self.matching.change(|state, now| {
                state.polls.remove(&self.id);
                state.queues.lose(now, self.id, &key);
            });
        }
    }
}

/// Guards a caller's wait for a query response.
struct Asker<'a> {
    matching: &'a Matching,
    id: QueryId,
}

impl Drop for Asker<'_> {
    fn drop(&mut self) {
        self.matching.change(|state, _| {
            state.queries.remove(&self.id);
            state.queues.end_query(self.id);
        });
    }
}

/// A dispatched task. Dropping it requeues the task, so call one of its methods once the outcome is known.
pub struct MatchedTask {
    matching: Matching,
    handed: HandedTask,
    is_ours: bool,
}

impl MatchedTask {
    /// The task.
    #[must_use]
    pub fn handed(&self) -> &HandedTask {
        &self.handed
    }

    /// The run that the task belongs to.
    #[must_use]
    pub fn run(&self) -> &RunKey {
        &self.handed.name.run
    }

    /// The event that scheduled the task.
    #[must_use]
    pub fn scheduled(&self) -> EventId {
        self.handed.name.scheduled
    }

    /// Attempt that was offered.
    #[must_use]
    pub fn attempt(&self) -> i32 {
        self.handed.attempt
    }

    /// The queue that the task was dispatched from.
    #[must_use]
    pub fn queue(&self) -> &QueueKey {
        &self.handed.queue
    }

    /// Reports that the worker's start of the task is durable.
    pub fn taken(mut self) {
        self.is_ours = false;
        self.matching.change(|state, now| state.queues.let_go(now, &self.handed, true));
    }

    /// Reports that, according to its shard, the task is finished or held by another worker. The task does not count
    /// against the queue's rate limit.
    pub fn stale(mut self) {
        self.is_ours = false;
        self.matching.change(|state, now| state.queues.let_go(now, &self.handed, false));
    }

    /// Requeues the task after `after`, because its shard cannot respond at the moment.
    pub fn put_off(mut self, after: Duration) {
        self.is_ours = false;
        self.matching.change(|state, now| state.queues.give_back(now, &self.handed, after));
    }
}

impl Drop for MatchedTask {
    fn drop(&mut self) {
        if self.is_ours {
            self.matching.change(|state, now| state.queues.give_back(now, &self.handed, Duration::ZERO));
        }
    }
}

impl fmt::Debug for MatchedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MatchedTask").field(&self.handed).finish()
    }
}

/// A dispatched query. If it is dropped, another worker gets it.
pub struct QueryTask {
    matching: Matching,
    id: QueryId,
    queue: Arc<QueueKey>,
    asked: Arc<Question>,
    is_ours: bool,
}

impl QueryTask {
    /// The query's id for [`Matching::answer_query`].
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
    pub fn question(&self) -> &Question {
        &self.asked
    }

    /// Reports that a worker has received the query.
    pub fn taken(mut self) {
        self.is_ours = false;
    }
}

impl Drop for QueryTask {
    fn drop(&mut self) {
        if self.is_ours {
            self.matching.change(|state, now| state.queues.return_query(now, self.id));
        }
    }
}

impl fmt::Debug for QueryTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("QueryTask").field(&self.id).field(&self.queue).field(&self.asked).finish()
    }
}

/// How long before its deadline a caller is notified that there is no poller. Otherwise it would only see a timeout.
const LAST_WORD: Duration = Duration::from_secs(1);
