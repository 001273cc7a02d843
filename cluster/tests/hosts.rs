//! Tests a multi-host cluster: every host gives the same response, and hosts join and leave.

#![allow(clippy::disallowed_methods, reason = "a test brings its own world")]

mod world;

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use http::uri::PathAndQuery;
use membership::Service::{Frontend, History, Matching, Worker};
use prost::Message;
use proto::{
    meridian::{
        divergence::v1::{DescribeDivergenceRequest, divergence_service_client::DivergenceServiceClient},
        failover::v1::{
            HandOverRequest, HandoverResult, failover_service_client::FailoverServiceClient, handover_progress::Stage,
        },
        internal::v1::{Change, Kind, OfferRequest, Run, Task, change, host_service_client::HostServiceClient},
        membership::v1::{SetDrainingRequest, SetDrainingResponse, membership_service_client::MembershipServiceClient},
        status::v1::{GetReplicationStatusRequest, status_service_client::StatusServiceClient},
        verification::v1::{ListBatchDigestsRequest, verification_service_client::VerificationServiceClient},
    },
    temporal::api::{enums::v1::EventType, workflowservice::v1::DescribeTaskQueueResponse},
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Response, Status, client::Grpc, metadata::MetadataValue};

use self::world::{Client, Host, LONG, NAMESPACE, World};

/// The history of a one-activity workflow, without retries.
const EXPECTED_HISTORY: [EventType; 11] = [
    EventType::WorkflowExecutionStarted,
    EventType::WorkflowTaskScheduled,
    EventType::WorkflowTaskStarted,
    EventType::WorkflowTaskCompleted,
    EventType::ActivityTaskScheduled,
    EventType::ActivityTaskStarted,
    EventType::ActivityTaskCompleted,
    EventType::WorkflowTaskScheduled,
    EventType::WorkflowTaskStarted,
    EventType::WorkflowTaskCompleted,
    EventType::WorkflowExecutionCompleted,
];

/// Eight shards on two hosts, task queues on a third, frontends on a fourth and fifth.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_on_separate_hosts_form_one_cluster() {
    let world = World::new().await;
    let frontends = [world.start(&[Frontend]).await, world.start(&[Frontend]).await];
    let others = [
        world.start(&[History]).await,
        world.start(&[History]).await,
        world.start(&[Matching]).await,
        world.start(&[Worker]).await,
    ];
    for host in frontends.iter().chain(&others) {
        host.sees(6).await;
    }
    let [here, there] = frontends.each_ref().map(|host| host.client());
    // All hosts know the namespace once the call returns.
    here.register().await;
    let _workers = [here.work(), there.work()];
    begin(&there, 0..20).await;
    finish(&here, 0..20).await;

    let said = timeout(LONG, there.query("w3")).await.expect("in time").expect("a worker answers");
    assert_eq!(said, "state of 11 events");
}

/// A host that runs all services dies under load, and a new one replaces it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_dies_and_another_one_comes() {
    let all = [Frontend, History, Matching, Worker];
    let world = World::new().await;
    let (one, two, three) = (world.start(&all).await, world.start(&all).await, world.start(&all).await);
    for host in [&one, &two, &three] {
        host.sees(3).await;
    }
    let client = one.client();
    client.register().await;
    let _workers = [client.work(), client.work()];
    begin(&client, 0..40).await;
    two.kill();
    begin(&client, 40..80).await;
    one.sees(2).await;
    let _four = world.start(&all).await;
    one.sees(3).await;
    begin(&client, 80..120).await;
    three.kill();
    finish(&client, 0..120).await;
}

/// An operator drains a host. The cluster is unaffected, the host keeps serving calls, and it takes its share back when
/// resumed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_is_drained_and_resumed() {
    let all = [Frontend, History, Matching, Worker];
    let world = World::new().await;
    let (one, two) = (world.start(&all).await, world.start(&all).await);
    for host in [&one, &two] {
        host.sees(2).await;
    }
    let client = two.client();
    client.register().await;
    let _workers = [client.work(), client.work()];
    begin(&client, 0..20).await;
    let [here, there] = [&one, &two].map(|host| host.cluster.membership().view().me().address.clone());
    // Either host can receive the request.
    for (asked, process) in [(&one, "host-2"), (&two, &here)] {
        let response = set_draining(asked, process, true).await.expect("it drains");
        assert!(response.member.expect("a member").is_draining);
        assert_eq!(response.shard_ids, [0u32; 0]);
        begin(&client, 20..30).await;
        let refused = set_draining(asked, if process == "host-2" { &here } else { &there }, true).await;
        let refused = refused.expect_err("the last one");
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
        let response = set_draining(asked, process, false).await.expect("it resumes");
        assert!(!response.member.expect("a member").is_draining);
    }
    finish(&client, 0..30).await;

    for (process, code) in [("", Code::InvalidArgument), ("host-3", Code::NotFound)] {
        assert_eq!(set_draining(&one, process, true).await.map_err(|status| status.code()), Err(code), "{process}");
    }
}

/// A host that is shutting down is not resumed, even if an operator who is unaware of the shutdown requests it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_is_about_to_stop_is_not_resumed() {
    let all = [Frontend, History, Matching, Worker];
    let world = World::new().await;
    let (one, two) = (world.start(&all).await, world.start(&all).await);
    for host in [&one, &two] {
        host.sees(2).await;
    }
    one.cluster.drain().await;
    let refused = set_draining(&two, "host-1", false).await.expect_err("it is about to stop");
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
    let member = one.cluster.membership().view().me().clone();
    assert!(member.is_draining(), "{member:?}");
}

async fn set_draining(asked: &Host, process: &str, is_draining: bool) -> Result<SetDrainingResponse, Status> {
    let mut client = MembershipServiceClient::new(asked.channel());
    let request = SetDrainingRequest { process: process.to_owned(), is_draining };
    client.set_draining(request).await.map(Response::into_inner)
}

/// A host may learn late that it has gained or lost a queue. It rejects the task instead of accepting and then
/// forgetting it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_takes_no_task_of_a_queue_that_is_not_its_own() {
    let world = World::new().await;
    let (one, two) = (world.start(&[Matching]).await, world.start(&[Matching]).await);
    one.sees(2).await;
    two.sees(2).await;
    let task = |number: u32| Task {
        run: Some(Run {
            namespace_id: "00000000-0000-0000-0000-000000000001".into(),
            workflow_id: "w".into(),
            run_id: "00000000-0000-0000-0000-000000000002".into(),
        }),
        scheduled_event_id: 2,
        attempt: 1,
        kind: Kind::Workflow.into(),
        queue: format!("q{number}"),
        scheduled_time: Some(prost_types::Timestamp::default()),
        ..Task::default()
    };
    let offered = |number| Change { change: Some(change::Change::Offered(task(number))) };
    let request = OfferRequest { changes: (0..32).map(offered).collect() };
    let mut refused = Vec::new();
    for host in [&one, &two] {
        let response =
            HostServiceClient::new(host.internal_channel()).offer(request.clone()).await.expect("it answers");
        refused.extend(response.into_inner().elsewhere);
    }
    refused.sort_unstable();
    assert_eq!(refused, (0..32).collect::<Vec<_>>(), "each queue is taken by one of the two");
}

/// All matching hosts serve one queue, whichever of them a worker's few polls reach. The queue's description covers all
/// of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_is_shared_out_among_hosts() {
    let world = World::new().await;
    let front = world.start(&[Frontend, History, Worker]).await;
    let parts = [world.start(&[Matching]).await, world.start(&[Matching]).await, world.start(&[Matching]).await];
    for host in parts.iter().chain([&front]) {
        host.sees(4).await;
    }
    let client = front.client();
    client.register().await;
    // There are no pollers yet, so tasks stay in the partition they were added to.
    begin(&client, 0..40).await;
    let spread = async {
        let mut waiting = [0; 3];
        while waiting.iter().sum::<i64>() < 40 {
            for (host, waiting) in parts.iter().zip(&mut waiting) {
                *waiting = part(host).await.stats.map_or(0, |stats| stats.approximate_backlog_count);
            }
            sleep(Duration::from_millis(20)).await;
        }
        waiting
    };
    let waiting = timeout(LONG, spread).await.expect("all of it is offered");
    assert!(waiting.iter().all(|count| 0 < *count), "{waiting:?}");
    let whole = client.describe().await;
    assert_eq!(whole.stats.map(|stats| stats.approximate_backlog_count), Some(40));
    let partitions = client.partitions().await;
    let keys: Vec<_> = partitions.iter().map(|partition| partition.key.as_str()).collect();
    assert_eq!(keys, ["q", "/_sys/q/1", "/_sys/q/2", "/_sys/q/3"]);
    let owners: BTreeSet<_> = partitions.into_iter().map(|partition| partition.owner_host_name).collect();
    let addresses = parts.each_ref().map(|host| host.cluster.membership().view().me().address.clone());
    assert_eq!(owners, addresses.into());

    // One poll at a time: it is forwarded to a partition with poller demand.
    let _workers = client.work();
    finish(&client, 0..40).await;
    for host in &parts {
        let part = part(host).await;
        assert_eq!(part.stats.map(|stats| stats.approximate_backlog_count), Some(0));
        assert_eq!(part.pollers.len(), 1, "{part:?}");
    }
    assert_eq!(client.describe().await.pollers.len(), 1, "it is the same worker");
    let said = timeout(LONG, client.query("w3")).await.expect("in time").expect("a worker answers");
    assert_eq!(said, "state of 11 events");
}

/// With one partition, the root is the whole queue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_has_the_configured_number_of_partitions() {
    let mut world = World::new().await;
    world.partitions = Some(1);
    let all = [Frontend, History, Matching, Worker];
    let (one, two) = (world.start(&all).await, world.start(&all).await);
    for host in [&one, &two] {
        host.sees(2).await;
    }
    let client = one.client();
    client.register().await;
    begin(&client, 0..20).await;
    let offered = async {
        while client.describe().await.stats.is_none_or(|stats| stats.approximate_backlog_count < 20) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LONG, offered).await.expect("all of it is offered");
    let mut waiting = Vec::new();
    for host in [&one, &two] {
        waiting.push(part(host).await.stats.map_or(0, |stats| stats.approximate_backlog_count));
    }
    waiting.sort_unstable();
    assert_eq!(waiting, [0, 20]);
    let _workers = [one.client().work(), two.client().work()];
    finish(&client, 0..20).await;
}

/// All matching hosts have a backlog when one dies, and a host that joins takes over a backlog that it never received.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losing_a_partition_loses_no_tasks() {
    let world = World::new().await;
    let front = world.start(&[Frontend, History, Worker]).await;
    let [one, two, three] =
        [world.start(&[Matching]).await, world.start(&[Matching]).await, world.start(&[Matching]).await];
    for host in [&one, &two, &three, &front] {
        host.sees(4).await;
    }
    let client = front.client();
    client.register().await;
    begin(&client, 0..30).await;
    two.kill();
    begin(&client, 30..40).await;
    let _workers = client.work();
    finish(&client, 0..20).await;
    let four = world.start(&[Matching]).await;
    front.sees(4).await;
    begin(&client, 40..60).await;
    one.kill();
    three.kill();
    finish(&client, 20..60).await;
    assert_eq!(part(&four).await.pollers.len(), 1);
}

/// Describes a host's own partitions of the queue.
async fn part(host: &Host) -> DescribeTaskQueueResponse {
    let mut request = Request::new(Bytes::from(world::describe().encode_to_vec()));
    request.metadata_mut().insert("meridian-part", MetadataValue::from_static("true"));
    let mut grpc = Grpc::new(host.internal_channel());
    grpc.ready().await.expect("it is there");
    let path = PathAndQuery::from_static("/meridian.internal.v1.WorkflowService/DescribeTaskQueue");
    let response = grpc.unary(request, path, proto::grpc::BytesCodec).await.expect("it answers").into_inner();
    DescribeTaskQueueResponse::decode(response).expect("an answer")
}

/// Two multi-host clusters replicate, although peers dial only frontends and the shards are on other hosts. Replication
/// continues after a history host is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_reach_shards_on_any_host() {
    let (a, b) = (World::of(0).await, World::of(1).await);
    let (near, far) = (a.start(&[Frontend, Matching, Worker]).await, b.start(&[Frontend, Matching, Worker]).await);
    let (lost, _stays) = (a.start(&[History]).await, a.start(&[History]).await);
    let _others = [b.start(&[History]).await, b.start(&[History]).await];
    near.sees(3).await;
    far.sees(3).await;
    near.cluster.join(&far.address).await.expect("they meet");
    far.cluster.join(&near.address).await.expect("they meet");
    near.cluster.ensure_namespace(NAMESPACE, vec!["a".into(), "b".into()]).await.expect("it is registered");
    far.cluster.wait_for_namespace(NAMESPACE).await;

    let client = near.client();
    let _workers = client.work();
    begin(&client, 0..20).await;
    finish(&far.client().here(), 0..20).await;
    check_operator_requests(&far, 0..20).await;
    lost.kill();
    begin(&client, 20..40).await;
    finish(&far.client().here(), 20..40).await;
    // Ask a host that has no shards, including about shards that have just changed owner.
    check_operator_requests(&near, 0..40).await;
}

/// Checks that this host serves operator requests about individual runs.
async fn check_operator_requests(host: &Host, workflows: std::ops::Range<usize>) {
    let mut divergence = DivergenceServiceClient::new(host.channel());
    let mut verification = VerificationServiceClient::new(host.channel());
    for number in workflows {
        let (namespace, workflow_id) = (NAMESPACE.to_owned(), format!("w{number}"));
        let request = DescribeDivergenceRequest { namespace: namespace.clone(), workflow_id, ..Default::default() };
        let run = divergence.describe_divergence(request).await.expect("it is told").into_inner().run.expect("a run");
        assert_eq!((run.workflow_id.as_str(), run.conflicts.as_slice()), (format!("w{number}").as_str(), &[][..]));
        let versions: Vec<_> = run.current.iter().map(|item| format!("{}@{}", item.event_id, item.version)).collect();
        let request = ListBatchDigestsRequest {
            namespace,
            workflow_id: run.workflow_id,
            run_id: run.run_id,
            versions: versions.join(" "),
            first_event_id: 1,
        };
        let digests = verification.list_batch_digests(request).await.expect("they are told").into_inner();
        assert!(!digests.batches.is_empty());
    }
}

/// Each cluster has shards on two hosts and a frontend on a third. Every shard reports to the host that drives the
/// handover that it has almost caught up, and then that it is drained. The status shown to operators covers all shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_is_handed_over_by_several_hosts() {
    let (a, b) = (World::of(0).await, World::of(1).await);
    let mut others = Vec::new();
    let mut fronts = Vec::new();
    for world in [&a, &b] {
        fronts.push(world.start(&[Frontend, Matching]).await);
        for services in [&[History][..], &[History], &[Worker]] {
            others.push(world.start(services).await);
        }
    }
    let [near, far] = [&fronts[0], &fronts[1]];
    near.sees(4).await;
    far.sees(4).await;
    near.cluster.join(&far.address).await.expect("they meet");
    far.cluster.join(&near.address).await.expect("they meet");
    near.cluster.ensure_namespace(NAMESPACE, vec!["a".into(), "b".into()]).await.expect("it is registered");
    far.cluster.wait_for_namespace(NAMESPACE).await;
    let _workers = [near.client().work(), far.client().work()];
    begin(&near.client(), 0..10).await;

    let mut operator = StatusServiceClient::new(near.channel());
    let connected = async {
        loop {
            let status = operator.get_replication_status(GetReplicationStatusRequest::default()).await;
            let peers = status.expect("it is answered").into_inner().peers;
            if peers.iter().any(|peer| peer.connected && peer.lag_tasks == Some(0)) {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LONG, connected).await.expect("all shards are connected and have told everything");

    let request = HandOverRequest { namespace: NAMESPACE.into(), to_cluster: "b".into(), ..Default::default() };
    // The target cluster may still be loading the data that it is to take over.
    let begun = async {
        loop {
            match FailoverServiceClient::new(near.channel()).hand_over(request.clone()).await {
                Ok(progress) => return progress.into_inner(),
                Err(status) => assert_eq!(status.code(), Code::FailedPrecondition, "{status}"),
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    let mut progress = timeout(LONG, begun).await.expect("it begins");
    let mut last = None;
    while let Some(message) = timeout(LONG, progress.message()).await.expect("in time").expect("it is told") {
        last = message.stage;
    }
    let Some(Stage::Ended(ended)) = last else { panic!("the last word is {last:?}") };
    assert_eq!(ended.result(), HandoverResult::Moved, "{ended:?}");
    begin(&far.client(), 10..20).await;
    finish(&far.client(), 0..20).await;
}

async fn begin(client: &Client, workflows: std::ops::Range<usize>) {
    for number in workflows {
        client.begin(&format!("w{number}")).await;
    }
}

async fn finish(client: &Client, workflows: std::ops::Range<usize>) {
    for number in workflows {
        let id = format!("w{number}");
        let story = timeout(LONG, client.finished(&id)).await.unwrap_or_else(|_| panic!("{id} is not finished"));
        // Only an attempt that was lost with a host is repeated.
        let count = |event_type: EventType| story.iter().filter(|event| **event == event_type).count();
        for event in
            [EventType::WorkflowExecutionStarted, EventType::ActivityTaskScheduled, *EXPECTED_HISTORY.last().unwrap()]
        {
            assert_eq!(count(event), 1, "{id}: {story:?}");
        }
    }
}
