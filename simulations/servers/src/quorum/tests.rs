//! Single situations of a quorum, in simulated time.

use config::Redirection;
use proto::meridian::failover::v1::{PlanFailoverRequest, failover_service_client::FailoverServiceClient};

use super::*;

/// Two clusters of one process each, and a witness. The namespace is active in `a`.
async fn prepared(durability: Durability) -> World {
    let world = World::of(Plan {
        clusters: 2,
        ordered: 2,
        founder: 0,
        members: vec![0, 1, 3],
        hosts: [1; CLUSTERS],
        far: Range::millis(1, 4),
        redirection: Redirection::AllApis,
        durability,
        allows_data_loss: false,
        max_lag: None,
        ..Plan::from_seed(1)
    });
    world.machines.values().flat_map(|(hosts, _)| hosts).for_each(Host::start);
    world.prepare().await.expect("a quorum");
    world
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_a_forced_failover_does_not_wait_for_a_silent_cluster() {
    let world = prepared(Durability::Unspecified).await;
    world.network.cut(Site::Host(0, 0), Site::Host(1, 0), Duration::from_secs(60));
    let request = PlanFailoverRequest {
        namespace: crate::client::NAMESPACE.into(),
        to_cluster: "b".into(),
        is_urgent: true,
        ids: Vec::new(),
    };
    let began = Instant::now();
    let plan = FailoverServiceClient::new(world.calls.0[1].clone()).plan_failover(request).await.expect("a plan");
    assert_eq!((plan.into_inner().outage.is_some(), began.elapsed().as_secs()), (true, 1));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_disk_is_full_forwards_to_the_one_that_has_taken_over() {
    let world = prepared(Durability::Remote).await;
    world.machines[&0].1.fill(Duration::from_secs(3_600));
    sleep(RECOVERY_BOUND).await;
    world.api(0).start("forwarded", "idle").await.expect("b takes it");
    world.api(0).describe("forwarded").await.expect("b has it");
    assert_eq!(world.calls.active_cluster(0).await, Ok(("a".into(), 1)), "a could not record the failover");
}

#[tokio::test(start_paused = true)]
async fn members_keep_their_connections() {
    let world = prepared(Durability::Remote).await;
    sleep(Duration::from_secs(3)).await;
    let before = world.network.trace().connections;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(world.network.trace().connections, before);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_goes_back_in_time_under_its_process_is_recovered() {
    let world = prepared(Durability::Remote).await;
    let (hosts, disk) = &world.machines[&0];
    let snapshot = disk.tables().clone();
    world.api(0).start("acknowledged", "idle").await.expect("started");
    *disk.tables() = snapshot;
    tokio::time::timeout(Duration::from_secs(2), hosts[0].serve_restart()).await.expect("it is detected");
    sleep(RECOVERY_BOUND).await;
    assert_eq!(world.calls.active_cluster(0).await, Ok(("b".into(), 2)));
    world.api(0).describe("acknowledged").await.expect("it has survived");
}
