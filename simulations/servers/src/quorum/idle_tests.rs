//! What a deployment does while nobody uses it. The counts must not grow with its shards or its namespaces.

use config::Redirection;

use super::*;

/// The task wake-ups, store reads and store writes of one idle minute.
///
/// Two clusters of three processes each and a witness protect every namespace with a synchronous replica.
async fn idle_minute(shards: u32, namespaces: usize) -> [u64; 3] {
    let world = World::of(Plan {
        clusters: 2,
        ordered: 2,
        founder: 0,
        members: vec![0, 1, 3],
        hosts: [3; CLUSTERS],
        shards,
        idle_namespaces: namespaces - 1,
        has_initial_members: true,
        far: Range::millis(1, 4),
        redirection: Redirection::AllApis,
        durability: Durability::Remote,
        allows_data_loss: false,
        max_lag: None,
        ..Plan::from_seed(1)
    });
    let hosts = || world.machines.values().flat_map(|(hosts, _)| hosts);
    hosts().for_each(Host::start);
    world.prepare().await.expect("a quorum");
    // After a start, the scrubber reads every shard, and each namespace is compared with the peer. Both are paced.
    sleep(Duration::from_secs(45) + Duration::from_millis(1_100) * namespaces as u32).await;

    let counts = || {
        let disks = world.machines.values().map(|(_, disk)| disk.reads_and_writes());
        let (reads, writes) = disks.fold((0, 0), |sum, disk| (sum.0 + disk.0, sum.1 + disk.1));
        [world.ledger.wake_ups(), reads, writes]
    };
    let before = counts();
    sleep(Duration::from_secs(60)).await;
    let after = counts();

    // The shards were quiet, and their silence must not hide the loss of their region.
    world.machines[&0].0.iter().for_each(Host::crash);
    sleep(RECOVERY_BOUND).await;
    let decisions = world.calls.quorum_at(1).await.expect("b answers").decisions.expect("a log");
    let governed = decisions.namespaces.iter().map(|it| Governed::try_from(it).expect("a namespace"));
    assert_eq!(governed.filter(|it| it.placement.home().cluster.as_str() == "b").count(), namespaces);
    world.api(1).start("after", "idle").await.expect("b serves");
    assert_eq!(world.ledger.violation().map(|it| format!("{it:?}")), None);
    hosts().for_each(Host::crash);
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
