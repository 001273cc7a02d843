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

/// Tells the time.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// A worker's answer to a query.
pub type QueryAnswer = Box<RespondQueryTaskCompletedRequest>;

/// Matches tasks and queries with the polls of workers. Clones share everything.
///
/// [`run`](Self::run) must run all the time: rate-limited and deferred tasks wait for it.
#[derive(Clone)]
pub struct Matching {
    shared: Arc<Shared>,
}

struct Shared {
    now: Clock,
    state: Mutex<State>,
    /// `run` has to wake earlier than planned.
    earlier: Notify,
    /// Other hosts have to be told how many pollers a queue lacks.
    untold: Notify,
}

#[derive(Default)]
struct State {
    queues: TaskQueues,
    /// Where the answer of each poll goes. These are the polls that wait in `queues`.
    polls: BTreeMap<PollerId, oneshot::Sender<Found>>,
    /// Each query, and where its answer goes. These are the queries in `queues`.
    queries: BTreeMap<QueryId, PendingQuery>,
    /// When `run` wakes next.
    armed: Option<Timestamp>,
    is_shut_down: bool,
}

/// The end of a poll's wait.
type Found = Result<Match, PollRefused>;

struct PendingQuery {
    namespace: NamespaceId,
    asked: Arc<Question>,
    answer: oneshot::Sender<Result<Answer, QueryError>>,
}

/// What a worker answers.
enum Answer {
    Query(QueryAnswer),
    Nexus(Box<NexusAnswer>),
}

/// A query for a worker.
#[derive(Clone, Debug, PartialEq)]
pub enum Question {
    /// This query, about this run.
    Run(WorkflowQuery, Box<DirectQuery>),
    /// One that another host has encoded for the worker.
    Written {
        /// An encoded `PollWorkflowTaskQueueResponse` without its token.
        response: Bytes,
        /// The queue that the run was started on.
        normal: String,
    },
    /// A request to a Nexus handler, whose caller waits until then.
    Nexus(Box<NexusRequest>, Timestamp),
}

impl Question {
    /// The queue that the run was started on, whose host has the query. Empty if it is about no run.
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

/// Why a query has no answer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum QueryError {
    /// No worker has polled the queue lately.
    NoPoller,
    /// No answer came in time.
    Timeout,
    /// The queue is on another host.
    Moved,
}

impl Matching {
    /// Without any task or poller.
    #[must_use]
    pub fn new(now: Clock) -> Self {
        // Answers to queries may come long after a restart. So ids of this process are higher than those of every
        // earlier one.
        let queues = TaskQueues::starting_at(u64::try_from(now().0).unwrap_or(0));
        let state = Mutex::new(State { queues, ..State::default() });
        Self { shared: Arc::new(Shared { now, state, earlier: Notify::new(), untold: Notify::new() }) }
    }

    /// Wake polls and tasks that wait for a moment. Never ends.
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

    /// A shard offers a task for a worker, and says which partition of its queue gets it. Offers may repeat.
    pub fn offer(&self, dispatch: Dispatch, partition: u32) {
        self.change(|state, now| state.queues.offer(now, dispatch, partition));
    }

    /// A shard withdraws a task.
    pub fn withdraw(&self, run: RunKey, scheduled: EventId) {
        self.change(|state, _| state.queues.withdraw(&TaskName { run, scheduled }));
    }

    /// Task queues have moved between hosts: see [`TaskQueues::keep`].
    pub fn keep(
        &self,
        is_task_kept: impl Fn(NamespaceId, &str, u32) -> bool,
        is_kept: impl Fn(NamespaceId, &str) -> bool,
        is_host_kept: impl Fn(HostId) -> bool,
    ) {
        self.change(|state, _| state.queues.keep(is_task_kept, is_kept, is_host_kept));
    }

    /// Whether other hosts also have parts of the queues: see [`TaskQueues::share`].
    pub fn share(&self, is_shared: bool) {
        self.change(|state, _| state.queues.share(is_shared));
    }

    /// Tell other hosts again which pollers are lacking here, because the set of hosts has changed.
    pub fn tell_again(&self) {
        self.change(|state, _| state.queues.tell_again());
    }

    /// Wait until other hosts have to be told how many pollers queues [lack](Self::lacking). Answers which queues.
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

    /// How many more pollers of a queue would get work here at once.
    #[must_use]
    pub fn lacking(&self, queue: &QueueKey) -> usize {
        self.lock().queues.lacking(queue)
    }

    /// A queue on another host lacks so many pollers.
    pub fn want(&self, queue: QueueKey, host: HostId, count: usize) {
        self.change(|state, now| state.queues.want(now, queue, host, count));
    }

    /// Wait for work from a queue until `deadline`, or until the poll is `called_back`. `None` when none came, the
    /// worker shuts down, or this host does.
    ///
    /// If work was found just before the poll was called back, it is still the answer.
    ///
    /// If the future is dropped, nothing is lost: what it was about to return is offered again.
    ///
    /// # Errors
    ///
    /// [`PollRefused`], at once or when the queue moves to another host.
    pub async fn poll(
        &self,
        queue: QueueKey,
        poller: Poller,
        deadline: Timestamp,
        called_back: impl Future<Output = ()>,
    ) -> Result<Option<Match>, PollRefused> {
        // Declared first and so dropped last: the poller has left before what is in it goes back.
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
                // Otherwise the answer has left `queues` and is about to arrive.
                if still_waited { caller.stays(); return Ok(None) }
                receiver.await
            }
        };
        caller.stays();
        // If our end was dropped, there is no answer.
        answer.ok().transpose()
    }

    /// Send a query to the workers of one queue, and wait for the answer until `deadline`. A worker may still come,
    /// after a restart of it or of this host. So the caller is told only shortly before the deadline that there is
    /// none.
    ///
    /// # Errors
    ///
    /// [`QueryError`]. After a timeout a worker may still be working on the query. Its answer is then dropped.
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

    /// The same for a request to a Nexus handler.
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

    /// A worker answers a query of a namespace. Returns whether a caller waited for it.
    pub fn answer_query(&self, namespace: NamespaceId, id: QueryId, answer: QueryAnswer) -> bool {
        self.answer(namespace, id, Answer::Query(answer))
    }

    /// The same for a request to a Nexus handler.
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

    /// The worker of a sticky queue shuts down: what waits there moves to the normal queues at once.
    pub fn shutdown_worker(&self, namespace: NamespaceId, sticky: &str) {
        self.change(|state, now| state.queues.shutdown_worker(now, namespace, sticky));
    }

    /// This host shuts down: every poll ends without work, and every query without a worker.
    pub fn shutdown(&self) {
        self.change(|state, _| {
            state.is_shut_down = true;
            state.queues.shutdown();
        });
    }

    /// What an operator sees of a queue.
    #[must_use]
    pub fn describe(&self, queue: &QueueKey) -> Description {
        self.change(|state, now| state.queues.describe(now, queue))
    }

    /// The loaded queues of all versions of a queue.
    #[must_use]
    pub fn versions(&self, queue: &QueueKey) -> Vec<Arc<QueueKey>> {
        self.lock().queues.versions(queue)
    }

    /// A namespace has another routing: see [`TaskQueues::route`].
    pub fn route(&self, namespace: NamespaceId, routing: Arc<Routing>) {
        self.change(|state, now| state.queues.route(now, namespace, routing));
    }

    /// How many queues are loaded, how many polls wait, and how many tasks wait or are handed out; for metrics.
    #[must_use]
    pub fn counts(&self) -> (usize, usize, usize) {
        let state = self.lock();
        (state.queues.loaded(), state.queues.pending_polls(), state.queues.pending_tasks())
    }

    /// The present time, by the clock of the deadlines.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        (self.shared.now)()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic under the lock leaves nothing half changed, except for the caller's own wait.
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Change the state, then carry out what follows from it.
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
        // After the lock is released: an answer that nobody takes is dropped here, and goes back to its queue.
        for (poll, answer) in answers {
            drop(poll.send(answer));
        }
        result
    }
}

impl State {
    /// The caller of an output. Callers without a result learn that when their channel is dropped.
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
                let poll = self.polls.remove(&id).expect("a poll that waits is waited for");
                let matching = matching.clone();
                let answer = match matched {
                    Matched::Nothing => return None,
                    Matched::Moved => Err(PollRefused::Moved),
                    Matched::Wanted(host) => Err(PollRefused::Wanted(host)),
                    Matched::Task(handed) => Ok(Match::Task(MatchedTask { matching, handed, is_ours: true })),
                    Matched::Query(id, queue) => {
                        let asked = self.queries.get(&id).expect("a query that is handed out is asked").asked.clone();
                        Ok(Match::Query(QueryTask { matching, id, queue, asked, is_ours: true }))
                    }
                };
                Some((poll, answer))
            }
        }
    }
}

/// A poll that waits. If it is dropped, it leaves the queue.
struct Caller<'a> {
    matching: &'a Matching,
    id: PollerId,
    key: Option<QueueKey>,
}

impl Caller<'_> {
    /// The poll got its answer.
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

/// A caller that waits for the answer to a query.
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

/// A task that was handed out. If it is dropped, it is offered again. So call one of its methods when the outcome is
/// known.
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

    /// The run it belongs to.
    #[must_use]
    pub fn run(&self) -> &RunKey {
        &self.handed.name.run
    }

    /// The event that scheduled it.
    #[must_use]
    pub fn scheduled(&self) -> EventId {
        self.handed.name.scheduled
    }

    /// Attempt that was offered.
    #[must_use]
    pub fn attempt(&self) -> i32 {
        self.handed.attempt
    }

    /// The queue it came through.
    #[must_use]
    pub fn queue(&self) -> &QueueKey {
        &self.handed.queue
    }

    /// The worker's start of it is durable.
    pub fn taken(mut self) {
        self.is_ours = false;
        self.matching.change(|state, now| state.queues.let_go(now, &self.handed, true));
    }

    /// The task's shard says that it is over, or that another worker has it. It does not count against the queue's rate
    /// limit.
    pub fn stale(mut self) {
        self.is_ours = false;
        self.matching.change(|state, now| state.queues.let_go(now, &self.handed, false));
    }

    /// The task's shard cannot answer now. Offer the task again after `after`.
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

/// A query that was handed out. If it is dropped, another worker gets it.
pub struct QueryTask {
    matching: Matching,
    id: QueryId,
    queue: Arc<QueueKey>,
    asked: Arc<Question>,
    is_ours: bool,
}

impl QueryTask {
    /// Its id for [`Matching::answer_query`].
    #[must_use]
    pub fn id(&self) -> QueryId {
        self.id
    }

    /// The queue it came through. A sticky worker needs no history; any other worker needs all of it.
    #[must_use]
    pub fn queue(&self) -> &QueueKey {
        &self.queue
    }

    /// The query.
    #[must_use]
    pub fn question(&self) -> &Question {
        &self.asked
    }

    /// A worker has it.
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

/// How long before the deadline a caller is told that there is no worker. Otherwise it would only see a timeout.
const LAST_WORD: Duration = Duration::from_secs(1);
