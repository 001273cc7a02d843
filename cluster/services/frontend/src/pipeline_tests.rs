use std::{
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use config::Setting;
use metadata::{PeerChannel, Signature};
use prost::Message;
use proto::temporal::api::{
    common::v1::{WorkflowExecution, WorkflowType},
    enums::v1::QueryResultType,
    query::v1::WorkflowQuery,
    taskqueue::v1::TaskQueue,
    update::v1 as update,
    workflowservice::v1 as api,
};
use replicator::{
    ids::{EventId, NamespaceId, RunKey, WorkflowKey},
    io::{
        Call, DirectQuery, Dispatch, DispatchQueue, Failure, Reply, Request, Response, RunView, StartedActivity,
        StartedWorkflowTask, TaskClaim,
    },
    namespace::{Namespace, NamespaceState},
    placement::Placement,
    time::Timestamp,
    version::FailoverVersion,
};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status, transport::Channel};

use crate::{
    Limits, NoLease, Peers, Policy,
    errors::active_cluster,
    fake::{Empty, FakeRun, FakeShards, RUN, World, namespace, serve},
    rpc::Scope,
    rpcs::WORKFLOW,
    tokens::{TaskRef, TaskToken},
};

#[tokio::test(start_paused = true)]
async fn the_namespace_is_checked_first() {
    let world = World::standalone(|_, _| Ok(Response::Done));
    let mut old = namespace("old");
    old.state = NamespaceState::Deprecated;
    world.namespaces.put(old);
    let check = async |method: &str, request: Vec<u8>, code: Code, text: &str| {
        let found = world.refusal(method, request).await;
        assert_eq!((found.0, found.1.as_str()), (code, text), "{method}");
    };
    let (invalid, missing) = (Code::InvalidArgument, Code::NotFound);

    let start = |namespace: &str| {
        api::StartWorkflowExecutionRequest { namespace: namespace.into(), ..Default::default() }.encode_to_vec()
    };
    let method = "StartWorkflowExecution";
    check(method, start(""), invalid, "Namespace is empty.").await;
    check(method, start(&"x".repeat(1001)), invalid, "Namespace length exceeds limit.").await;
    check(method, start("nope"), missing, "Namespace nope is not found.").await;
    check(method, start("orders"), invalid, "WorkflowId is not set on request.").await;
    let deprecated = "Namespace has invalid state: Deprecated. Must be Registered.";
    check(method, start("old"), Code::FailedPrecondition, deprecated).await;
    let signal = api::SignalWorkflowExecutionRequest { namespace: "old".into(), ..Default::default() };
    check("SignalWorkflowExecution", signal.encode_to_vec(), invalid, "Execution is not set on request.").await;

    let complete = |namespace: &str, token: &Bytes| {
        let (namespace, task_token) = (namespace.into(), token.clone());
        api::RespondWorkflowTaskCompletedRequest { namespace, task_token, ..Default::default() }.encode_to_vec()
    };
    let token = |namespace: &str, task| TaskToken { workflow: key(namespace), run: RUN, task }.encode();
    let (none, nonsense, task) = (Bytes::new(), Bytes::from_static(b"abc"), token("orders", workflow_task()));
    let method = "RespondWorkflowTaskCompleted";
    check(method, complete("", &none), invalid, "Task token not set on request.").await;
    check(method, complete("orders", &none), invalid, "Task token not set on request.").await;
    check(method, complete("orders", &nonsense), invalid, "Error deserializing task token.").await;
    check(method, complete("nope", &none), missing, "Namespace nope is not found.").await;
    let other = "Operation requested with a token from a different namespace.";
    check(method, complete("old", &task), invalid, other).await;
    let gone = format!("Namespace {} is not found.", namespace("gone").id);
    check(method, complete("", &token("gone", workflow_task())), missing, &gone).await;
    check(method, complete("", &token("orders", activity())), missing, "Workflow task not found.").await;
}

#[tokio::test(start_paused = true)]
async fn every_method_of_the_table_has_a_handler() {
    let world = World::standalone(|_, _| Ok(Response::Done));
    let on_namespace = api::SignalWorkflowExecutionRequest { namespace: "orders".into(), ..Default::default() };
    for rpc in WORKFLOW.rpcs() {
        let request = if rpc.scope == Scope::Cluster { Vec::new() } else { on_namespace.encode_to_vec() };
        let (code, message) = world.refusal(rpc.name, request).await;
        assert_ne!(code, Code::Internal, "{}: {message}", rpc.name);
        assert!(code != Code::Unimplemented || message.contains("is disabled"), "{}: {message}", rpc.name);
    }
}

/// Workers read the size limits, and reject larger requests themselves.
#[tokio::test(start_paused = true)]
async fn announced_size_limits_follow_the_settings() {
    let blob = Arc::new(AtomicU32::new(5));
    let configured = blob.clone();
    let world = limited(Arc::new(move |setting, namespace| match (setting, namespace) {
        (Setting::BlobSize, "orders") => Some(configured.load(Relaxed)),
        (Setting::MemoSize, _) => Some(7),
        _ => None,
    }));
    let announced = async |namespace: &str| {
        let request = api::DescribeNamespaceRequest { namespace: namespace.into(), ..Default::default() };
        let response: api::DescribeNamespaceResponse =
            world.call("DescribeNamespace", &request, &[], None).await.unwrap();
        let limits = response.namespace_info.unwrap().limits.unwrap();
        (limits.blob_size_limit_error, limits.memo_size_limit_error)
    };
    assert_eq!((announced("orders").await, announced("other").await), ((5, 7), (2 << 20, 7)));
    blob.store(6, Relaxed);
    assert_eq!(announced("orders").await, (6, 7));
}

#[tokio::test(start_paused = true)]
async fn operators_are_served_when_applications_have_exhausted_the_rate_limit() {
    let world = limited(Arc::new(|setting, _| (setting == Setting::Rps).then_some(1)));
    let call = async |method: &str, headers: &[(&'static str, &str)]| {
        world.call::<Empty>(method, &Empty {}, headers, None).await.map_err(|status| status.code())
    };
    let operator = [("caller-type", "operator")];
    assert!(call("GetSystemInfo", &[]).await.is_ok());
    for method in ["GetClusterInfo", "ListNamespaces", "DescribeNamespace", "UpdateNamespace"] {
        assert_eq!(call(method, &[]).await.err(), Some(Code::ResourceExhausted), "{method}");
        assert!(call(method, &operator).await.is_ok(), "{method}");
    }
    // Claiming to be an operator has no effect on other methods.
    assert_eq!(call("GetSystemInfo", &operator).await.err(), Some(Code::ResourceExhausted));
}

fn limited(limits: Limits) -> World {
    let shards = FakeShards::new(|_, _| Ok(Response::Done));
    World::limited("a", shards, Policy::Noop, Arc::new(|_| None), limits)
}

#[tokio::test(start_paused = true)]
async fn undecodable_requests_are_rejected() {
    let world = World::standalone(|_, _| Ok(Response::Done));
    for rpc in WORKFLOW.rpcs().filter(|rpc| rpc.scope != Scope::Cluster) {
        let (code, _) = world.refusal(rpc.name, vec![0xff; 9]).await;
        assert_eq!(code, Code::Internal, "{}", rpc.name);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_with_its_deadline() {
    let world = World::standalone(|_, _| panic!("nobody answers"));
    let request = api::GetWorkflowExecutionHistoryRequest {
        namespace: "orders".into(),
        execution: execution(),
        wait_new_event: true,
        history_event_filter_type: 2,
        ..Default::default()
    };
    world.shards.put(FakeRun { batches: "1-3".into(), ..Default::default() });
    let short = Some(Duration::ZERO);
    let outcome = world.call::<Empty>("GetWorkflowExecutionHistory", &request, &[], short).await;
    assert_eq!(outcome.unwrap_err().code(), Code::DeadlineExceeded);
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_deadline_has_passed_reaches_no_shard() {
    let world = World::standalone(|_, _| panic!("it was executed"));
    let request = api::TerminateWorkflowExecutionRequest {
        namespace: "orders".into(),
        workflow_execution: execution(),
        ..Default::default()
    };
    let outcome = world.call::<Empty>("TerminateWorkflowExecution", &request, &[], Some(Duration::ZERO)).await;
    assert_eq!(outcome.unwrap_err().code(), Code::DeadlineExceeded);
}

#[tokio::test(start_paused = true)]
async fn polls_are_refused_without_time_to_wait() {
    let world = World::standalone(|_, _| Ok(Response::Done));
    let check = async |timeout: Option<u64>, expected: Result<u128, (Code, &str)>| {
        let began = Instant::now();
        let timeout = timeout.map(Duration::from_millis);
        let outcome = world.call::<Empty>("PollWorkflowTaskQueue", &poll(), &[], timeout).await;
        let outcome = outcome.map(|_| began.elapsed().as_millis());
        let found = outcome.as_ref().map(|elapsed| *elapsed).map_err(|status| (status.code(), status.message()));
        assert_eq!(found, expected);
    };
    check(None, Err((Code::InvalidArgument, "Context timeout is not set."))).await;
    check(Some(1_999), Err((Code::FailedPrecondition, "Context timeout is too short."))).await;
    check(Some(2_200), Ok(1_200)).await;
    check(Some(70_000), Ok(60_000)).await;
}

/// At whatever point a poll is cancelled, the next one gets the task, although the shard accepts only one request id
/// for the start.
#[tokio::test(start_paused = true)]
async fn a_cancelled_poll_loses_no_task() {
    let mut started = 0;
    for polls in 0.. {
        let first = OnceLock::new();
        let world = World::standalone(move |request, view| match &request.call {
            Call::StartWorkflowTask { request_id, .. } if first.get_or_init(|| request_id.clone()) != request_id => {
                Err(Failure::NotFound("started by another".into()))
            }
            _ => shard_reply("order", request, view),
        });
        world.shards.put(FakeRun { batches: "1-2 3-3".into(), ..Default::default() });
        world.matching.offer(dispatch(DispatchQueue::Workflow("q".into())), 0);
        let mut cancelled = Box::pin(polled(&world));
        for _ in 0..polls {
            if futures_util::poll!(&mut cancelled).is_ready() {
                assert!(started > 0, "none was broken off after the start");
                return;
            }
            tokio::task::yield_now().await;
        }
        drop(cancelled);
        started += world.shards.calls().len();
        assert_eq!(polled(&world).await.unwrap().started_event_id, 3, "broken off after {polls} looks");
    }
}

#[tokio::test(start_paused = true)]
async fn a_poll_gets_a_task_with_its_history() {
    let world = World::standalone(|request, view| shard_reply("order", request, view));
    world.shards.put(FakeRun { batches: "1-2 3-3".into(), ..Default::default() });
    world.matching.offer(dispatch(DispatchQueue::Workflow("q".into())), 0);
    let task = polled(&world).await.unwrap();
    let ids: Vec<_> = task.history.unwrap().events.iter().map(|event| event.event_id).collect();
    assert_eq!(ids, [1, 2, 3]);
    assert_eq!((task.started_event_id, task.attempt), (3, 1));
    assert!(task.next_page_token.is_empty());
    let token = TaskToken::decode(&task.task_token).unwrap();
    assert_eq!((token.workflow, token.run, token.task), (key("orders"), RUN, workflow_task()));
}

#[tokio::test(start_paused = true)]
async fn a_long_history_continues_in_pages() {
    let world = World::standalone(|request, view| shard_reply("order", request, view));
    let batches: Vec<_> = (0..60).map(|n| format!("{}-{}", n * 5 + 1, n * 5 + 5)).collect();
    world.shards.put(FakeRun { batches: batches.join(" "), transient: vec![301, 302], ..Default::default() });
    world.matching.offer(dispatch(DispatchQueue::Workflow("q".into())), 0);
    let task = polled(&world).await.unwrap();
    let mut ids: Vec<_> = task.history.unwrap().events.iter().map(|event| event.event_id).collect();
    assert_eq!(ids.len(), 260);
    let request = api::GetWorkflowExecutionHistoryRequest {
        namespace: "orders".into(),
        execution: task.workflow_execution,
        next_page_token: task.next_page_token,
        ..Default::default()
    };
    let page: api::GetWorkflowExecutionHistoryResponse =
        world.call("GetWorkflowExecutionHistory", &request, &[], None).await.unwrap();
    ids.extend(page.history.unwrap().events.iter().map(|event| event.event_id));
    assert!(page.next_page_token.is_empty());
    assert_eq!(ids, (1..=302).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_task_that_cannot_be_started_does_not_end_the_poll() {
    let refusals = Mutex::new(vec![
        Failure::Unavailable("busy".into()),
        Failure::NotFound("stale".into()),
        Failure::NotActive { namespace: "orders".into(), current: "a".into(), active: "b".into() },
    ]);
    let world = World::standalone(move |request, view| match refusals.lock().unwrap().pop() {
        Some(refusal) => Err(refusal),
        None => shard_reply("order", request, view),
    });
    world.shards.put(FakeRun { batches: "1-2 3-3".into(), ..Default::default() });
    let offers = async {
        for _ in 0..3 {
            world.matching.offer(dispatch(DispatchQueue::Workflow("q".into())), 0);
            sleep(Duration::from_secs(1)).await;
        }
        // Not active, then stale, then busy. Matching offers the task of a busy shard again by itself.
        world.matching.run().await;
    };
    let task = tokio::select! {
        task = polled(&world) => task.unwrap(),
        () = offers => unreachable!("it runs for ever"),
    };
    assert!(!task.task_token.is_empty());
    assert_eq!(world.shards.calls().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn activities_come_with_a_token() {
    let world = World::standalone(|_, _| {
        let poll = api::PollActivityTaskQueueResponse {
            activity_id: "a1".into(),
            attempt: 2,
            started_time: Some(Timestamp(7).into()),
            ..Default::default()
        };
        let started = StartedActivity { poll, scheduled: EventId(5), attempt: 2, version: FailoverVersion(1) };
        Ok(Response::ActivityTask(Box::new(started)))
    });
    world.matching.offer(dispatch(DispatchQueue::Activity("q".into())), 0);
    let request =
        api::PollActivityTaskQueueRequest { namespace: "orders".into(), task_queue: queue(), ..Default::default() };
    let task: api::PollActivityTaskQueueResponse =
        world.call("PollActivityTaskQueue", &request, &[], minute()).await.unwrap();
    let token = TaskToken::decode(&task.task_token).unwrap();
    assert_eq!((token.task, task.attempt), (activity(), 2));
}

#[tokio::test(start_paused = true)]
async fn a_query_goes_to_the_worker_that_has_the_run_and_then_to_any() {
    let world = World::standalone(|request, view| match &request.call {
        Call::Query { .. } => Ok(Response::QueryDirectly(Box::new(direct(view, Some("host"))))),
        Call::ResetSticky => Ok(Response::Done),
        call => panic!("{call:?}"),
    });
    world.shards.put(FakeRun { batches: "1-3 4-4".into(), ..Default::default() });
    let asked = query();
    let client = async {
        sleep(Duration::from_secs(1)).await;
        world.call::<api::QueryWorkflowResponse>("QueryWorkflow", &asked, &[], minute()).await
    };
    let worker = async {
        let task = polled(&world).await.unwrap();
        assert_eq!(task.query.as_ref().map(|query| query.query_type.as_str()), Some("state"));
        assert_eq!(task.history.map(|history| history.events.len()), Some(4));
        assert_eq!((task.previous_started_event_id, task.started_event_id), (3, 0));
        let (method, response) = ("RespondQueryTaskCompleted", answered(task.task_token));
        world.call::<Empty>(method, &response, &[], None).await.unwrap();
        let again = world.call::<Empty>(method, &response, &[], None).await.unwrap_err();
        assert_eq!((again.code(), again.message()), (Code::NotFound, "query task not found, or already expired"));
    };
    let (response, ()) = tokio::join!(client, worker);
    assert!(response.unwrap().query_result.is_some());
    assert!(world.shards.calls().iter().any(|request| request.call == Call::ResetSticky));
}

#[tokio::test(start_paused = true)]
async fn a_query_waits_for_a_worker_that_comes_after_it() {
    let world = World::standalone(|_, view| Ok(Response::QueryDirectly(Box::new(direct(view, None)))));
    let request = query();
    let client = world.call::<api::QueryWorkflowResponse>("QueryWorkflow", &request, &[], minute());
    let worker = async {
        sleep(Duration::from_secs(58)).await;
        let task = polled(&world).await.unwrap();
        world.call::<Empty>("RespondQueryTaskCompleted", &answered(task.task_token), &[], None).await.unwrap();
    };
    let (response, ()) = tokio::join!(client, worker);
    assert!(response.unwrap().query_result.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_query_that_nobody_can_answer() {
    let world = World::standalone(|_, view| Ok(Response::QueryDirectly(Box::new(direct(view, None)))));
    let outcome = world.call::<Empty>("QueryWorkflow", &query(), &[], minute()).await.unwrap_err();
    let text = "no poller seen for task queue recently, worker may be down";
    assert_eq!((outcome.code(), outcome.message()), (Code::FailedPrecondition, text));
}

#[tokio::test(start_paused = true)]
async fn a_start_goes_to_the_active_cluster_and_appears_once() {
    let pair = Pair::new(Policy::AllApis);
    pair.set_active("b");
    assert_eq!(pair.start_on_a(&[]).await.unwrap(), "b");
    assert_eq!(pair.calls(), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_caller_can_disable_forwarding() {
    let pair = Pair::new(Policy::AllApis);
    pair.set_active("b");
    let refused = pair.start_on_a(&[("xdc-redirection", "false")]).await.unwrap_err();
    assert_eq!((refused.code(), active_cluster(&refused)), (Code::FailedPrecondition, Some("b".into())));
    assert_eq!(pair.calls(), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn the_noop_policy_forwards_nothing() {
    let pair = Pair::new(Policy::Noop);
    pair.set_active("b");
    assert_eq!(active_cluster(&pair.start_on_a(&[]).await.unwrap_err()), Some("b".into()));
    assert_eq!(pair.calls(), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_that_names_the_other_cluster_is_followed_once() {
    // The frontend of a has an older namespace record than its shards.
    let pair = Pair::new(Policy::AllApis);
    pair.set_active("b");
    pair.a.world.namespaces.put(active_in("a"));
    assert_eq!(pair.start_on_a(&[]).await.unwrap(), "b");
    assert_eq!(pair.calls(), (1, 1));

    // The same in the other direction.
    let pair = Pair::new(Policy::AllApis);
    pair.set_active("a");
    pair.a.world.namespaces.put(active_in("b"));
    assert_eq!(pair.start_on_a(&[]).await.unwrap(), "a");
    assert_eq!(pair.calls(), (1, 1));

    // Each cluster believes that the other is active. SDKs retry `UNAVAILABLE`, but not `FAILED_PRECONDITION`.
    let pair = Pair::new(Policy::AllApis);
    pair.a.believes("b");
    pair.b.believes("a");
    assert_eq!(pair.start_on_a(&[]).await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(pair.calls(), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn an_update_that_a_failover_has_redirected_is_not_refused() {
    let request = api::UpdateWorkflowExecutionRequest {
        namespace: "orders".into(),
        workflow_execution: execution(),
        request: Some(update::Request {
            meta: Some(update::Meta { update_id: "u".into(), ..Default::default() }),
            input: Some(update::Input { name: "add".into(), ..Default::default() }),
            ..Default::default()
        }),
        ..Default::default()
    };
    // In the first case, a worker of a may have accepted the update before a was demoted.
    for (record, expected, calls) in [("a", Code::Unavailable, (1, 1)), ("b", Code::NotFound, (0, 1))] {
        let pair = Pair::new(Policy::AllApis);
        pair.set_active("b");
        pair.a.world.namespaces.put(active_in(record));
        let response: Result<api::UpdateWorkflowExecutionResponse, _> =
            pair.a.world.call("UpdateWorkflowExecution", &request, &[], minute()).await;
        assert_eq!((response.unwrap_err().code(), pair.calls()), (expected, calls));
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_overtakes_the_failover_waits_for_it() {
    let soon = || sleep(Duration::from_millis(20));
    // The call is forwarded to b, which does not know yet that it is active.
    let pair = Pair::new(Policy::AllApis);
    pair.a.believes_in("b", 2);
    pair.b.believes_in("a", 1);
    let failover = async {
        soon().await;
        pair.b.believes_in("b", 2);
    };
    let (started, ()) = tokio::join!(pair.start_on_a(&[]), failover);
    assert_eq!((started.unwrap().as_str(), pair.calls()), ("b", (0, 2)));

    // The call is forwarded to b, which knows that a is active and says so immediately; a learns of it later.
    let pair = Pair::new(Policy::AllApis);
    pair.a.believes_in("b", 2);
    pair.b.believes_in("a", 11);
    let failover = async {
        soon().await;
        pair.a.believes_in("a", 11);
    };
    let (started, ()) = tokio::join!(pair.start_on_a(&[]), failover);
    assert_eq!((started.unwrap().as_str(), pair.calls()), ("a", (2, 1)));
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_active_cluster_makes_a_call_unavailable() {
    let pair = Pair::new(Policy::AllApis);
    pair.set_active("b");
    pair.cut();
    assert_eq!(pair.start_on_a(&[]).await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn a_poll_on_the_standby_gets_the_active_clusters_task() {
    let pair = Pair::new(Policy::AllApis);
    pair.set_active("b");
    let began = Instant::now();
    let later = async {
        sleep(Duration::from_secs(5)).await;
        pair.b.world.matching.offer(dispatch(DispatchQueue::Workflow("q".into())), 0);
    };
    let (task, ()) = tokio::join!(polled(&pair.a.world), later);
    assert_eq!(task.unwrap().workflow_type.unwrap().name, "b");
    assert_eq!(began.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_poll_survives_failovers_in_both_directions() {
    for (before, after, has_quorum) in [("a", "b", false), ("b", "a", false), ("a", "b", true), ("b", "a", true)] {
        let pair = Pair::new(Policy::AllApis);
        pair.a.has_quorum.store(has_quorum, Relaxed);
        pair.b.has_quorum.store(has_quorum, Relaxed);
        pair.set_active(before);
        let began = Instant::now();
        let failover = async {
            sleep(Duration::from_secs(5)).await;
            pair.b.believes(after);
            sleep(Duration::from_millis(20)).await;
            pair.a.believes(after);
            pair.of(after).world.matching.offer(dispatch(DispatchQueue::Workflow("q".into())), 0);
        };
        let (task, ()) = tokio::join!(polled(&pair.a.world), failover);
        assert_eq!(task.unwrap().workflow_type.unwrap().name, after);
        assert!(began.elapsed() < Duration::from_millis(5_200), "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_poll_keeps_waiting_while_the_active_cluster_is_unreachable() {
    let pair = Pair::new(Policy::AllApis);
    pair.set_active("b");
    pair.cut();
    let began = Instant::now();
    let promotion = async {
        sleep(Duration::from_secs(5)).await;
        pair.a.believes("a");
        pair.a.world.matching.offer(dispatch(DispatchQueue::Workflow("q".into())), 0);
    };
    let (task, ()) = tokio::join!(polled(&pair.a.world), promotion);
    assert!(!task.unwrap().task_token.is_empty());
    assert_eq!(began.elapsed().as_secs(), 5);

    pair.a.believes("b");
    let began = Instant::now();
    assert!(polled(&pair.a.world).await.unwrap().task_token.is_empty());
    assert_eq!(began.elapsed().as_secs(), 60);
}

#[tokio::test(start_paused = true)]
async fn a_completion_goes_to_the_active_cluster() {
    let pair = Pair::new(Policy::AllApis);
    pair.set_active("b");
    let task_token = TaskToken { workflow: key("orders"), run: RUN, task: workflow_task() }.encode();
    let request = api::RespondWorkflowTaskCompletedRequest { task_token, ..Default::default() };
    let _: Empty = pair.a.world.call("RespondWorkflowTaskCompleted", &request, &[], minute()).await.unwrap();
    assert_eq!(pair.calls(), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_query_result_is_forwarded_to_the_querying_cluster() {
    let pair = Pair::new(Policy::AllApis);
    pair.set_active("b");
    let (a, b) = (&pair.a.world, &pair.b.world);
    let request = query();
    let client = async {
        sleep(Duration::from_secs(1)).await;
        a.call::<api::QueryWorkflowResponse>("QueryWorkflow", &request, &[], minute()).await
    };
    let worker = async {
        let task = polled(a).await.unwrap();
        let response = answered(task.task_token);
        a.call::<Empty>("RespondQueryTaskCompleted", &response, &[], minute()).await.unwrap();
    };
    let (response, ()) = tokio::join!(client, worker);
    assert!(response.unwrap().query_result.is_some());
    assert_eq!(b.shards.calls().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_call_does_not_land_in_another_namespace_of_the_same_name() {
    let pair = Pair::new(Policy::SelectedApis);
    pair.a.believes("b");
    pair.b.believes("b");
    assert_eq!(pair.start_on_a(&[]).await.unwrap(), "b");
    let other = NamespaceId::from_bytes([9; 16]);
    pair.b.world.namespaces.put(Namespace { id: other, ..active_in("b") });
    let refusal = pair.start_on_a(&[]).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);
    assert!(refusal.message().contains(&format!("here, id {other}")), "{refusal}");
    assert_eq!(pair.calls(), (0, 1), "the second one was not decided");
}

/// Two connected clusters.
struct Pair {
    a: Member,
    b: Member,
    is_cut: Arc<AtomicBool>,
}

/// One cluster of a pair.
struct Member {
    world: World,
    /// The active cluster according to the shards. The frontend's record may be older.
    active: Arc<Mutex<String>>,
    /// Whether only that cluster has a lease.
    has_quorum: Arc<AtomicBool>,
}

impl Pair {
    fn new(policy: Policy) -> Self {
        let is_cut = Arc::new(AtomicBool::new(false));
        let channels: [Arc<OnceLock<Channel>>; 2] = Default::default();
        let member = |name: &'static str, slot: &Arc<OnceLock<Channel>>| {
            let (slot, is_cut) = (slot.clone(), is_cut.clone());
            let unsigned = |channel: &Channel| {
                let only = channel.clone();
                PeerChannel::new(
                    channel::Pool::new(move || only.clone()),
                    Signature::new("peer".into(), Arc::new(|_, _| {})),
                )
            };
            Member::new(name, policy, Arc::new(move |_| slot.get().filter(|_| !is_cut.load(Relaxed)).map(unsigned)))
        };
        let (a, b) = (member("a", &channels[0]), member("b", &channels[1]));
        channels[0].set(serve(b.world.service())).unwrap();
        channels[1].set(serve(a.world.service())).unwrap();
        Self { a, b, is_cut }
    }

    fn of(&self, name: &str) -> &Member {
        if name == "a" { &self.a } else { &self.b }
    }

    fn set_active(&self, active: &str) {
        self.a.believes(active);
        self.b.believes(active);
    }

    fn cut(&self) {
        self.is_cut.store(true, Relaxed);
    }

    fn calls(&self) -> (usize, usize) {
        (self.a.world.shards.calls().len(), self.b.world.shards.calls().len())
    }

    /// Starts a run through a. Returns the name of the cluster that started it.
    async fn start_on_a(&self, headers: &[(&'static str, &str)]) -> Result<String, Status> {
        let request = api::StartWorkflowExecutionRequest {
            namespace: "orders".into(),
            workflow_id: "w".into(),
            workflow_type: Some(WorkflowType { name: "order".into() }),
            task_queue: queue(),
            ..Default::default()
        };
        let world = &self.a.world;
        let started = world.call("StartWorkflowExecution", &request, headers, minute()).await;
        started.map(|started: api::StartWorkflowExecutionResponse| started.run_id)
    }
}

impl Member {
    fn new(name: &'static str, policy: Policy, peers: Peers) -> Self {
        let active = Arc::new(Mutex::new(String::new()));
        let known = active.clone();
        let shards = FakeShards::new(move |request, view| {
            let active = known.lock().unwrap().clone();
            if active == name {
                return shard_reply(name, request, view);
            }
            Err(Failure::NotActive { namespace: "orders".into(), current: name.into(), active })
        });
        shards.put(FakeRun { batches: "1-2 3-3".into(), ..Default::default() });
        let has_quorum = Arc::new(AtomicBool::new(false));
        let (holder, is_leased) = (active.clone(), has_quorum.clone());
        let lease: crate::Lease = Arc::new(move |_, _| match holder.lock().unwrap().as_str() {
            holder if holder != name && is_leased.load(Relaxed) => {
                Err(NoLease { active: Some(holder.into()), text: String::new() })
            }
            _ => Ok(()),
        });
        Self { world: World::leased(name, shards, (policy, peers), Arc::new(|_, _| None), lease), active, has_quorum }
    }

    fn believes(&self, active: &str) {
        self.believes_in(active, 1);
    }

    fn believes_in(&self, active: &str, version: i64) {
        *self.active.lock().unwrap() = active.into();
        self.world.namespaces.put(Namespace {
            placement: Placement::whole(active.into(), FailoverVersion(version)),
            ..namespace("orders")
        });
    }
}

fn active_in(cluster: &str) -> Namespace {
    Namespace { placement: Placement::whole(cluster.into(), namespace("orders").home().version), ..namespace("orders") }
}

/// The replies of a cluster's shards. They carry the cluster's name where a field allows it.
fn shard_reply(name: &str, request: &Request, view: RunView) -> Reply {
    match &request.call {
        Call::Start(_) => {
            let started = api::StartWorkflowExecutionResponse { run_id: name.into(), ..Default::default() };
            Ok(Response::Started(Box::new(started)))
        }
        Call::StartWorkflowTask { .. } => {
            let TaskRef::Workflow(claim) = workflow_task() else { unreachable!() };
            Ok(Response::WorkflowTask(Box::new(StartedWorkflowTask {
                transient: view.transient.clone(),
                view,
                claim,
                workflow_type: name.into(),
                task_queue: "q".into(),
                previous_started: EventId::NONE,
                sticky: false,
                scheduled_time: Timestamp::ZERO,
                queries: Default::default(),
                messages: Default::default(),
            })))
        }
        Call::CompleteWorkflowTask(..) => {
            Ok(Response::WorkflowTaskCompleted { reset_to: None, next: None, activities: Vec::new() })
        }
        Call::Query { .. } => Ok(Response::QueryDirectly(Box::new(direct(view, None)))),
        Call::Update(_) => Err(Failure::NotFound("the run has not been replicated".into())),
        call => panic!("{call:?}"),
    }
}

fn direct(view: RunView, sticky: Option<&str>) -> DirectQuery {
    DirectQuery {
        affinity: Default::default(),
        view,
        workflow_type: "order".into(),
        task_queue: "q".into(),
        previous_started: EventId(3),
        sticky: sticky.map(|name| (name.into(), Duration::from_secs(5))),
    }
}

fn key(namespace_name: &str) -> WorkflowKey {
    WorkflowKey { namespace: namespace(namespace_name).id, workflow: "w".into() }
}

fn workflow_task() -> TaskRef {
    TaskRef::Workflow(TaskClaim {
        scheduled: EventId(2),
        started: EventId(3),
        started_time: Timestamp(5),
        attempt: 1,
        version: FailoverVersion(1),
    })
}

fn activity() -> TaskRef {
    TaskRef::Activity {
        scheduled: EventId(5),
        attempt: 2,
        version: FailoverVersion(1),
        started_time: Some(Timestamp(7)),
        activity_id: "a1".into(),
    }
}

fn dispatch(queue: DispatchQueue) -> Dispatch {
    let run = RunKey { workflow: key("orders"), run: RUN };
    Dispatch {
        run,
        scheduled: EventId(2),
        attempt: 1,
        queue,
        scheduled_time: Timestamp::ZERO,
        directive: Default::default(),
    }
}

fn poll() -> api::PollWorkflowTaskQueueRequest {
    api::PollWorkflowTaskQueueRequest { namespace: "orders".into(), task_queue: queue(), ..Default::default() }
}

async fn polled(world: &World) -> Result<api::PollWorkflowTaskQueueResponse, Status> {
    world.call("PollWorkflowTaskQueue", &poll(), &[], Some(Duration::from_secs(70))).await
}

fn query() -> api::QueryWorkflowRequest {
    api::QueryWorkflowRequest {
        namespace: "orders".into(),
        execution: execution(),
        query: Some(WorkflowQuery { query_type: "state".into(), ..Default::default() }),
        ..Default::default()
    }
}

fn answered(task_token: Bytes) -> api::RespondQueryTaskCompletedRequest {
    api::RespondQueryTaskCompletedRequest {
        task_token,
        completed_type: QueryResultType::Answered.into(),
        query_result: Some(Default::default()),
        ..Default::default()
    }
}

fn queue() -> Option<TaskQueue> {
    Some(TaskQueue { name: "q".into(), ..Default::default() })
}

fn execution() -> Option<WorkflowExecution> {
    Some(WorkflowExecution { workflow_id: "w".into(), run_id: String::new() })
}

fn minute() -> Option<Duration> {
    Some(Duration::from_secs(60))
}

#[tokio::test(start_paused = true)]
async fn a_poll_starts_no_task_after_a_failover_and_is_not_refused() {
    let shards = FakeShards::new(|_, _| Ok(Response::Done));
    let lease: crate::Lease = Arc::new(|_, _| Err(NoLease { active: Some("b".into()), text: String::new() }));
    let world = World::leased("a", shards, (Policy::Noop, Arc::new(|_| None)), Arc::new(|_, _| None), lease);
    world.namespaces.put(namespace("orders"));
    world.matching.offer(dispatch(DispatchQueue::Workflow("q".into())), 0);
    assert!(polled(&world).await.unwrap().task_token.is_empty());
    assert!(world.shards.calls().is_empty());
}
