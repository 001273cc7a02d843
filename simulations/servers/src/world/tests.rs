//! Single situations of a quorum, in simulated time.

use std::path::Path;

use proto::meridian::failover::v1::{PlanFailoverRequest, failover_service_client::FailoverServiceClient};
use scenario::{Fault, Target};
use scenario_runner::{Balancer, until_ready};

use super::{claims::start_workflow, *};

/// Two clusters and a witness protect every namespace with a synchronous replica. The first is `shop`, and all are active in `a`.
async fn prepared(processes: usize, shards: u32, namespaces: usize) -> Arc<World> {
    let cluster = format!("{{processes: {processes}, shards: {shards}}}");
    let names = ["shop".into()].into_iter().chain((1..namespaces).map(|number| format!("idle-{number}")));
    let policies = String::from_iter(names.map(|name: String| format!("  {name}: {{mode: automatic}}\n")));
    let text = format!("clusters: {{a: {cluster}, b: {cluster}}}\nwitnesses: [w]\nrtt: 4ms\nnamespaces:\n{policies}");
    let scenario = Scenario::parse(&text, Path::new("")).expect("a scenario");
    let world = World::start(&scenario, 1);
    let testbed: Arc<dyn Testbed> = world.clone();
    until_ready(&Balancer::start(&testbed), &scenario.deployment).await.expect("a quorum");
    world
}

/// The active cluster of `shop`, as a cluster has stored it.
fn stored_active(world: &World, cluster: &str) -> String {
    let namespaces = world.members[world.index(cluster)].storage.tables().namespaces();
    namespaces.iter().find(|it| it.name == "shop").expect("it is stored").placement.home().cluster.to_string()
}

fn has_workflow(world: &World, cluster: &str, id: &str) -> bool {
    world.members[world.index(cluster)].storage.tables().rows.runs().any(|run| run.workflow.workflow.as_str() == id)
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_a_forced_failover_does_not_wait_for_a_silent_cluster() {
    let world = prepared(1, 2, 1).await;
    world.set_faults(&Faults(vec![Fault::CutOneWay(["a".into(), "b".into()])]));
    let request =
        PlanFailoverRequest { namespace: "shop".into(), to_cluster: "b".into(), is_urgent: true, ids: Vec::new() };
    let began = Instant::now();
    let plan = FailoverServiceClient::new(world.channel("b")).plan_failover(request).await.expect("a plan");
    assert_eq!((plan.into_inner().outage.is_some(), began.elapsed().as_secs()), (true, 1));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_disk_is_full_forwards_to_the_one_that_has_taken_over() {
    let world = prepared(1, 2, 1).await;
    world.set_faults(&Faults(vec![Fault::FullDatabase("a".into())]));
    sleep(RECOVERY_TIME).await;
    start_workflow(world.channel("a"), "shop", "forwarded").await.expect("b takes it");
    assert!(has_workflow(&world, "b", "forwarded"));
    assert_eq!(stored_active(&world, "a"), "a", "a could not record the failover");
}

#[tokio::test(start_paused = true)]
async fn members_keep_their_connections() {
    let world = prepared(1, 2, 1).await;
    sleep(Duration::from_secs(3)).await;
    let before = world.network.trace().connections;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(world.network.trace().connections, before);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_goes_back_in_time_under_its_process_is_recovered() {
    let world = prepared(1, 2, 1).await;
    let storage = &world.members[0].storage;
    let snapshot = storage.tables().clone();
    start_workflow(world.channel("a"), "shop", "acknowledged").await.expect("started");
    *storage.tables() = snapshot;
    sleep(Duration::from_secs(2)).await;
    assert!(world.ledger.log().iter().any(|(_, line)| line == "a-0 restarts itself"), "it is detected");
    sleep(RECOVERY_TIME).await;
    assert_eq!(stored_active(&world, "a"), "b");
    assert!(has_workflow(&world, "a", "acknowledged"));
}

/// The task wake-ups, store reads and store writes of one idle minute, with three processes in each cluster.
async fn idle_minute(shards: u32, namespaces: usize) -> [u64; 3] {
    let world = prepared(3, shards, namespaces).await;
    // The load balancer's health checks are not the deployment's work.
    world.background.kill();
    // After a start, the scrubber reads every shard, and each namespace is compared with the peer. Both are paced.
    sleep(Duration::from_secs(45) + Duration::from_millis(1_100) * namespaces as u32).await;

    let counts = || {
        let disks = world.members.iter().map(|it| it.storage.reads_and_writes());
        let (reads, writes) = disks.fold((0, 0), |sum, disk| (sum.0 + disk.0, sum.1 + disk.1));
        [world.ledger.wake_ups(), reads, writes]
    };
    let before = counts();
    sleep(Duration::from_secs(60)).await;
    let after = counts();

    // The shards were quiet, and their silence must not hide the loss of their region.
    world.set_faults(&Faults(vec![Fault::Kill(Target::whole("a"))]));
    sleep(RECOVERY_TIME).await;
    let decisions = lock(&world.checks).decisions().expect("a log");
    assert_eq!(decisions.namespaces.values().filter(|it| it.home().cluster.as_str() == "b").count(), namespaces);
    start_workflow(world.channel("b"), "shop", "after").await.expect("b serves");
    assert_eq!(world.violation().map(|it| it.to_string()), None);
    world.members.iter().flat_map(|it| &it.hosts).for_each(Host::crash);
    std::array::from_fn(|at| after[at] - before[at])
}

#[expect(clippy::print_stdout, reason = "the manual quotes the counts")]
async fn assert_costs_no_more(shards: u32, namespaces: usize) {
    let (small, large) = (idle_minute(8, 1).await, idle_minute(shards, namespaces).await);
    let counts = format!("wake-ups, reads and writes: {small:?} for 8 and 1, {large:?} for {shards} and {namespaces}");
    println!("{counts}");
    assert!(small.iter().zip(large).all(|(small, large)| 0 < *small && large <= 2 * small), "{counts}");
}

#[tokio::test(start_paused = true)]
async fn idle_shards_cost_nothing() {
    assert_costs_no_more(512, 1).await;
}

#[tokio::test(start_paused = true)]
async fn forty_idle_namespaces_cost_nothing() {
    assert_costs_no_more(8, 40).await;
}

#[tokio::test(start_paused = true)]
async fn five_hundred_idle_namespaces_cost_nothing() {
    assert_costs_no_more(8, 500).await;
}

const RECOVERY_TIME: Duration = Duration::from_secs(17);
