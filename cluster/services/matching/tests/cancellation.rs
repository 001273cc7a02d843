//! No work is lost when a caller goes away, at whatever point.

#![allow(clippy::disallowed_methods, reason = "a test brings its own world")]

use std::{
    future::{Future, pending},
    pin::pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use environment::Clock;
use matching::{Match, MatchedTask, Matching, PollRefused, Poller, QueryError, QueueKey, QueueKind, WorkerQuery};
use proto::temporal::api::{query::v1::WorkflowQuery, workflowservice::v1::RespondQueryTaskCompletedRequest};
use replicator_types::{
    entropy::Entropy,
    history::Branch,
    ids::{EventId, NamespaceId, RunId, RunKey, WorkflowKey},
    io::{DirectQuery, Dispatch, DispatchQueue, RunView},
    time::Timestamp,
    version::{FailoverVersion, VersionHistories, VersionHistory, VersionHistoryItem},
};
use tokio::{
    spawn,
    task::yield_now,
    time::{Instant, sleep},
};
use uuid::Uuid;

const NAMESPACE: NamespaceId = NamespaceId(Uuid::from_u128(1));

/// A handle that uses the runtime's clock, with a task that drives it.
fn matching() -> Matching {
    let start = Instant::now();
    let clock: Clock = Arc::new(move || Timestamp::from_millis(1_000_000) + start.elapsed());
    let matching = Matching::new(clock);
    let runs = matching.clone();
    spawn(async move { runs.run().await });
    matching
}

fn queue(kind: QueueKind) -> QueueKey {
    QueueKey::new(NAMESPACE, kind, if kind == QueueKind::Sticky { "s" } else { "q" })
}

fn run(id: &str) -> RunKey {
    let workflow = WorkflowKey { namespace: NAMESPACE, workflow: id.into() };
    RunKey { workflow, run: RunId(Uuid::from_u128(2)) }
}

fn task(id: &str, queue: DispatchQueue) -> Dispatch {
    Dispatch {
        run: run(id),
        scheduled: EventId(2),
        attempt: 1,
        queue,
        scheduled_time: Timestamp::ZERO,
        directive: Default::default(),
    }
}

fn normal(id: &str) -> Dispatch {
    task(id, DispatchQueue::Workflow("q".into()))
}

fn direct() -> DirectQuery {
    let item = VersionHistoryItem { event_id: EventId(4), version: FailoverVersion(1) };
    let history = VersionHistory::new(item);
    let view = RunView {
        serialization_context: None,
        run: run("a"),
        first_run: RunId(Uuid::from_u128(2)),
        start_request_id: String::new(),
        reset_request_id: String::new(),
        chain_record: Default::default(),
        is_open: true,
        status: 1,
        histories: VersionHistories::new(Branch::root(RunId(Uuid::from_u128(2)), &mut Entropy::new(1)), history),
        next_event_id: EventId(5),
        last_batch: EventId(3),
        transient: Vec::new(),
    };
    DirectQuery {
        affinity: Default::default(),
        view,
        workflow_type: "type".into(),
        task_queue: "q".into(),
        previous_started: EventId(3),
        sticky: None,
    }
}

/// Poll until `wait` has passed.
async fn poll(matching: &Matching, kind: QueueKind, wait: Duration) -> Option<Match> {
    let deadline = matching.now() + wait;
    matching.poll(queue(kind), Poller::default(), deadline, pending()).await.unwrap()
}

async fn poll_task(matching: &Matching, kind: QueueKind) -> MatchedTask {
    match poll(matching, kind, Duration::from_secs(1)).await {
        Some(Match::Task(task)) => task,
        other => panic!("a task was expected and not {other:?}"),
    }
}

/// Poll a future once; it must not be ready.
async fn begin<F: Future>(future: &mut std::pin::Pin<&mut F>) {
    std::future::poll_fn(|context| {
        assert!(future.as_mut().poll(context).is_pending());
        Poll::Ready(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_poll_ends_with_nothing_at_its_deadline() {
    let matching = matching();
    let start = Instant::now();
    assert!(poll(&matching, QueueKind::Workflow, Duration::from_secs(60)).await.is_none());
    assert_eq!(start.elapsed().as_secs(), 60);
    assert_eq!(matching.counts(), (1, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn queues_behind_different_locks_are_counted_woken_and_withdrawn_from() {
    let matching = matching();
    let activity = |id| task(id, DispatchQueue::Activity("q".into()));
    [normal("a"), activity("b"), activity("withdrawn")].into_iter().for_each(|task| matching.offer(task, 0));
    matching.withdraw(run("withdrawn"), EventId(2));
    assert_eq!(matching.counts(), (2, 0, 2));
    assert_eq!([1, 9].map(|limit| matching.without_workers(limit).len()), [1, 2]);
    poll_task(&matching, QueueKind::Workflow).await.defer(Duration::from_millis(800));
    poll_task(&matching, QueueKind::Activity).await.defer(Duration::from_millis(300));
    let deferred = matching.now();
    for (kind, tenths) in [(QueueKind::Activity, 3), (QueueKind::Workflow, 8)] {
        poll_task(&matching, kind).await.taken();
        assert_eq!(matching.now().since(deferred).as_millis() / 100, tenths);
    }
    assert_eq!(matching.counts(), (2, 0, 0));
}

/// The request id of a task's start is derived from the serial.
#[tokio::test(start_paused = true)]
async fn offers_behind_different_locks_have_different_serials() {
    let (matching, mut serials) = (matching(), std::collections::BTreeSet::new());
    for _ in 0..100 {
        for (kind, queue) in [
            (QueueKind::Workflow, DispatchQueue::Workflow("q".into())),
            (QueueKind::Activity, DispatchQueue::Activity("q".into())),
        ] {
            matching.offer(task("a", queue), 0);
            let found = poll_task(&matching, kind).await;
            assert!(serials.insert(found.dispatched().serial), "{found:?}");
            found.taken();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_poll_ends_with_nothing() {
    let matching = matching();
    let start = Instant::now();
    let (deadline, cancelled) = (matching.now() + Duration::from_secs(60), sleep(Duration::from_secs(3)));
    let found = matching.poll(queue(QueueKind::Workflow), Poller::default(), deadline, cancelled).await.unwrap();
    assert!(found.is_none());
    assert_eq!(start.elapsed().as_secs(), 3);
    assert_eq!(matching.counts(), (1, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_poll_that_is_cancelled_after_its_match_returns_the_task() {
    let matching = matching();
    let deadline = matching.now() + Duration::from_secs(60);
    let (cancel, cancelled) = tokio::sync::oneshot::channel::<()>();
    let cancelled = async { drop(cancelled.await) };
    let mut poll = pin!(matching.poll(queue(QueueKind::Workflow), Poller::default(), deadline, cancelled));
    begin(&mut poll).await;
    matching.offer(normal("a"), 0);
    cancel.send(()).unwrap();
    let Ok(Some(Match::Task(task))) = poll.await else { panic!("its task was expected") };
    assert_eq!(task.run(), &run("a"));
    task.taken();
    assert_eq!(matching.counts(), (1, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_poll_ends_when_a_task_comes() {
    let matching = matching();
    let offers = matching.clone();
    spawn(async move {
        sleep(Duration::from_millis(100)).await;
        offers.offer(normal("a"), 0);
    });
    let start = Instant::now();
    let task = poll_task(&matching, QueueKind::Workflow).await;
    assert_eq!(start.elapsed().as_millis(), 100);
    assert_eq!((task.run(), task.scheduled(), task.attempt()), (&run("a"), EventId(2), 1));
    assert_eq!(task.queue(), &queue(QueueKind::Workflow));
    task.taken();
    assert_eq!(matching.counts(), (1, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_goes_while_it_waits_no_longer_waits() {
    let matching = matching();
    {
        let mut waits = pin!(poll(&matching, QueueKind::Workflow, Duration::from_secs(60)));
        begin(&mut waits).await;
        assert_eq!(matching.counts().1, 1);
    }
    assert_eq!(matching.counts().1, 0);
    matching.offer(normal("a"), 0);
    poll_task(&matching, QueueKind::Workflow).await.taken();
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_goes_at_the_moment_of_its_match_loses_nothing() {
    let matching = matching();
    {
        let mut waits = pin!(poll(&matching, QueueKind::Workflow, Duration::from_secs(60)));
        begin(&mut waits).await;
        matching.offer(normal("a"), 0); // The match is on its way, and nobody looks for it.
        assert_eq!(matching.counts(), (1, 0, 1));
    }
    poll_task(&matching, QueueKind::Workflow).await.taken();
    assert_eq!(matching.counts().2, 0);
}

#[tokio::test(start_paused = true)]
async fn a_match_at_the_moment_of_the_deadline_is_not_lost() {
    let matching = matching();
    let mut waits = pin!(poll(&matching, QueueKind::Workflow, Duration::from_secs(1)));
    begin(&mut waits).await;
    tokio::time::advance(Duration::from_secs(2)).await;
    matching.offer(normal("a"), 0);
    assert!(matches!(waits.await, Some(Match::Task(_))));
    assert_eq!(matching.counts().2, 1);
}

#[tokio::test(start_paused = true)]
async fn the_task_of_a_dropped_poll_reaches_the_next_one_immediately() {
    let matching = matching();
    let next = matching.clone();
    let mut first = Box::pin(poll(&matching, QueueKind::Workflow, Duration::from_secs(60)));
    begin(&mut first.as_mut()).await;
    let next = spawn(async move { poll_task(&next, QueueKind::Workflow).await });
    yield_now().await;
    matching.offer(normal("a"), 0);
    drop(first);
    let start = Instant::now();
    next.await.unwrap().taken();
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_is_dropped_is_offered_again() {
    let matching = matching();
    matching.offer(normal("a"), 0);
    drop(poll_task(&matching, QueueKind::Workflow).await);
    drop(poll_task(&matching, QueueKind::Workflow).await);
    poll_task(&matching, QueueKind::Workflow).await.stale();
    assert_eq!(matching.counts().2, 0);
}

#[tokio::test(start_paused = true)]
async fn a_deferred_task_is_requeued_on_time() {
    let matching = matching();
    matching.offer(normal("a"), 0);
    poll_task(&matching, QueueKind::Workflow).await.defer(Duration::from_millis(200));
    let start = Instant::now();
    poll_task(&matching, QueueKind::Workflow).await.taken();
    assert!((200..=201).contains(&start.elapsed().as_millis()));
}

#[tokio::test(start_paused = true)]
async fn a_limited_queue_wakes_its_pollers() {
    let matching = matching();
    let poller = Poller { max_tasks_per_second: Some(2.0), ..Poller::default() };
    let start = Instant::now();
    for id in ["a", "b", "c", "d"] {
        matching.offer(task(id, DispatchQueue::Activity("q".into())), 0);
    }
    for _ in 0..4 {
        let deadline = matching.now() + Duration::from_secs(10);
        let matched = matching.poll(queue(QueueKind::Activity), poller.clone(), deadline, pending()).await.unwrap();
        let Some(Match::Task(task)) = matched else { panic!("{matched:?}") };
        task.taken();
    }
    assert!((1000..=1010).contains(&start.elapsed().as_millis()), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_sticky_task_of_a_worker_that_died_goes_to_any_worker() {
    let matching = matching();
    {
        let mut waits = pin!(poll(&matching, QueueKind::Sticky, Duration::from_secs(60)));
        begin(&mut waits).await;
        matching.offer(task("a", DispatchQueue::Sticky("s".into(), "q".into())), 0);
    }
    poll_task(&matching, QueueKind::Workflow).await.taken();
}

#[tokio::test(start_paused = true)]
async fn a_query_gets_its_response() {
    let matching = matching();
    let worker = matching.clone();
    spawn(async move {
        let Some(Match::Query(query)) = poll(&worker, QueueKind::Workflow, Duration::from_secs(5)).await else {
            panic!("a query was expected")
        };
        let WorkerQuery::Run(question, _) = query.request() else { panic!("a question about a run") };
        assert_eq!((question.query_type.as_str(), query.request().normal()), ("state", "q"));
        let id = query.id();
        query.taken();
        let response = RespondQueryTaskCompletedRequest { namespace: "n".into(), ..Default::default() };
        let elsewhere = NamespaceId(Uuid::from_u128(9));
        assert!(!worker.respond_to_query(elsewhere, id, Box::new(response.clone())), "it is of another namespace");
        assert!(worker.respond_to_query(NAMESPACE, id, Box::new(response.clone())));
        assert!(!worker.respond_to_query(NAMESPACE, id, Box::new(response)), "it is over");
    });
    yield_now().await;
    let response = ask(&matching, 5).await.unwrap();
    assert_eq!(response.namespace, "n");
}

async fn ask(matching: &Matching, seconds: u64) -> Result<Box<RespondQueryTaskCompletedRequest>, QueryError> {
    let query = WorkflowQuery { query_type: "state".into(), ..Default::default() };
    let deadline = matching.now() + Duration::from_secs(seconds);
    matching.query(queue(QueueKind::Workflow), WorkerQuery::Run(query, Box::new(direct())), deadline).await
}

#[tokio::test(start_paused = true)]
async fn a_query_fails_early_without_a_poller_and_times_out_without_a_response() {
    let matching = matching();
    let start = Instant::now();
    assert_eq!(ask(&matching, 5).await, Err(QueryError::NoPoller));
    assert_eq!(start.elapsed(), Duration::from_secs(4));
    poll(&matching, QueueKind::Workflow, Duration::from_secs(1)).await;
    assert_eq!(ask(&matching, 5).await, Err(QueryError::Timeout));
    assert_eq!(start.elapsed().as_secs(), 10);
}

#[tokio::test(start_paused = true)]
async fn an_undelivered_query_goes_to_the_next_poller() {
    let matching = matching();
    let asks = matching.clone();
    let mut waits = Box::pin(poll(&matching, QueueKind::Workflow, Duration::from_secs(60)));
    begin(&mut waits.as_mut()).await;
    let asked = spawn(async move { ask(&asks, 5).await });
    yield_now().await;
    drop(waits);
    let Some(Match::Query(query)) = poll(&matching, QueueKind::Workflow, Duration::from_secs(1)).await else {
        panic!("a query was expected")
    };
    let id = query.id();
    query.taken();
    assert!(matching.respond_to_query(NAMESPACE, id, Box::default()));
    assert!(asked.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_query_whose_caller_is_gone_is_not_dispatched() {
    let matching = matching();
    poll(&matching, QueueKind::Workflow, Duration::from_millis(1)).await;
    {
        let mut asks = pin!(ask(&matching, 5));
        begin(&mut asks).await;
    }
    assert!(poll(&matching, QueueKind::Workflow, Duration::from_secs(1)).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn shutting_down_ends_polls_with_nothing_and_keeps_tasks() {
    let matching = matching();
    let waits = matching.clone();
    let waits = spawn(async move { poll(&waits, QueueKind::Workflow, Duration::from_secs(60)).await });
    yield_now().await;
    let start = Instant::now();
    matching.shutdown();
    assert!(waits.await.unwrap().is_none());
    assert!(poll(&matching, QueueKind::Workflow, Duration::from_secs(60)).await.is_none());
    assert_eq!(ask(&matching, 5).await, Err(QueryError::NoPoller));
    assert_eq!(start.elapsed(), Duration::ZERO);
}

/// Another host joins and becomes the queue's owner. Waiting callers are redirected there. Waiting tasks are dropped,
/// because their shard offers them to the new owner.
#[tokio::test(start_paused = true)]
async fn a_queue_goes_to_another_host() {
    let matching = matching();
    let worker = matching.clone();
    let waiting = spawn(async move {
        let deadline = worker.now() + Duration::from_secs(60);
        let activities = QueueKey::new(NAMESPACE, QueueKind::Activity, "q");
        worker.poll(activities, Poller::default(), deadline, pending()).await.map(|found| found.is_some())
    });
    let asker = matching.clone();
    let asking = spawn(async move { ask(&asker, 60).await });
    matching.offer(task("a", DispatchQueue::Sticky("mine".into(), "q".into())), 0);
    matching.offer(task("b", DispatchQueue::Activity("other".into())), 0);
    yield_now().await;
    let is_kept = |namespace, queue: &str| namespace == NAMESPACE && queue == "other";
    matching.retain(|namespace, queue, _| is_kept(namespace, queue), is_kept, |_| true);
    assert_eq!(waiting.await.unwrap(), Err(PollRefused::Moved));
    assert_eq!(asking.await.unwrap(), Err(QueryError::Moved));
    assert_eq!(matching.counts().2, 1, "the other queue stays");
}
