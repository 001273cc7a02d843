//! Clusters write while they are disconnected, and receive each other's tasks in any order and any number of times.
//! They converge to the same histories, current branch, current run and state, and every acknowledged signal is in the
//! winning histories exactly once.

use std::{collections::BTreeSet, format, string::String, vec, vec::Vec};

use proptest::prelude::*;

use super::world::{World, activity, continue_as_new, done, timer};
use crate::{
    io::{Call, Report},
    workflow::state::execution::Phase,
};

#[derive(Clone, Debug)]
enum Step {
    Start(usize),
    Signal(usize),
    Cancel(usize),
    Terminate(usize),
    Reset(usize),
    Poll(usize),
    Work(usize, u8),
    StartActivity(usize),
    EndActivity(usize, u8),
    Failover(usize, u8),
    LearnNamespace(u8),
    Deliver(usize),
    Repeat(usize),
    Restart(usize),
    Tick(u64),
}

fn steps(clusters: usize) -> impl Strategy<Value = Vec<Step>> {
    let cluster = 0..clusters;
    let step = prop_oneof![
        2 => cluster.clone().prop_map(Step::Start),
        6 => cluster.clone().prop_map(Step::Signal),
        1 => cluster.clone().prop_map(Step::Cancel),
        1 => cluster.clone().prop_map(Step::Terminate),
        1 => cluster.clone().prop_map(Step::Reset),
        2 => cluster.clone().prop_map(Step::Poll),
        4 => (cluster.clone(), any::<u8>()).prop_map(|(cluster, choice)| Step::Work(cluster, choice)),
        2 => cluster.clone().prop_map(Step::StartActivity),
        2 => (cluster.clone(), any::<u8>()).prop_map(|(cluster, outcome)| Step::EndActivity(cluster, outcome)),
        3 => (cluster.clone(), any::<u8>()).prop_map(|(cluster, mask)| Step::Failover(cluster, mask)),
        2 => any::<u8>().prop_map(Step::LearnNamespace),
        8 => any::<usize>().prop_map(Step::Deliver),
        2 => any::<usize>().prop_map(Step::Repeat),
        1 => cluster.prop_map(Step::Restart),
        1 => (1u64..12).prop_map(Step::Tick),
    ];
    prop::collection::vec(step, 1..MAX_STEPS)
}

/// 60 cases per property. `CONVERGENCE_CASES` changes their number.
fn config() -> ProptestConfig {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    ProptestConfig {
        cases: number("CONVERGENCE_CASES").and_then(|cases| u32::try_from(cases).ok()).unwrap_or(60),
        ..ProptestConfig::default()
    }
}

/// The maximum number of steps in a case.
const MAX_STEPS: usize = 60;

proptest! {
    #![proptest_config(config())]

    #[test]
    fn two_clusters_converge(steps in steps(2), order in any::<u64>()) {
        run(2, &steps, order, Network::InOrder);
    }

    #[test]
    fn three_clusters_converge(steps in steps(3), order in any::<u64>()) {
        run(3, &steps, order, Network::InOrder);
    }

    #[test]
    fn two_clusters_converge_despite_reordering(steps in steps(2), order in any::<u64>()) {
        run(2, &steps, order, Network::Any);
    }

    #[test]
    fn three_clusters_converge_despite_reordering(steps in steps(3), order in any::<u64>()) {
        run(3, &steps, order, Network::Any);
    }

    #[test]
    fn five_clusters_converge(steps in steps(5), order in any::<u64>()) {
        run(5, &steps, order, Network::InOrder);
    }

    #[test]
    fn five_clusters_converge_despite_reordering(steps in steps(5), order in any::<u64>()) {
        run(5, &steps, order, Network::Any);
    }
}

/// The order in which tasks are delivered.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Network {
    /// Tasks of one stream stay in order. Streams may overtake each other.
    InOrder,
    /// In any order.
    Any,
}

#[track_caller]
fn run(clusters: usize, steps: &[Step], mut order: u64, network: Network) {
    let mut world = World::new(clusters);
    // One cluster has no cache capacity.
    world.clusters[clusters - 1].shard.set_cache_limit(0);
    let mut acknowledged: Vec<String> = Vec::new();
    world.start(0, 0);
    for (index, step) in steps.iter().enumerate() {
        run_step(&mut world, clusters, network, index, step, &mut acknowledged);
    }
    world.deliver_namespace(&(0..clusters).collect::<Vec<_>>());
    let pick = |count: usize| {
        order = order.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        (order >> 33) as usize % count
    };
    world.deliver_in(network == Network::InOrder, pick);
    // Allow time for workflow tasks to time out and for quarantined tasks to be retried.
    for _ in 0..3 {
        world.tick(11_000);
        world.deliver_all();
    }
    world.assert_converged_except_attempts();
    let quarantined: Vec<_> = world.clusters.iter().map(|cluster| cluster.shard.quarantined().count()).collect();
    assert_eq!(quarantined, vec![0; clusters], "nothing is kept");
    check_signals(&world, &acknowledged);
}

/// Checks that no run has a signal twice, and that every acknowledged signal is in a run that did not lose, or on a
/// branch that had closed before it learned that it lost. Otherwise the workflow was closed when the signal was to be
/// reapplied, and that was reported.
#[track_caller]
fn check_signals(world: &World, acknowledged: &[String]) {
    let mut found: BTreeSet<String> = BTreeSet::new();
    for state in world.clusters[0].store.states(&super::world::workflow()) {
        for index in 0..state.histories.all().len() {
            let history = world.branch_history(0, &state, index);
            let signals = World::signals_in(&history).replace('~', "");
            let mut all: Vec<&str> = signals.split_whitespace().collect();
            all.sort_unstable();
            assert!(all.windows(2).all(|pair| pair[0] != pair[1]), "a branch has a signal twice: {signals}");
            let is_current = index == state.histories.current_index();
            let (lost, ended) = match &state.execution.phase {
                Phase::Closed(close) if is_current => (close.lost, true),
                phase => (*phase == Phase::Zombie, false),
            };
            let last = history.rsplit(':').next().unwrap_or_default();
            let ended = ended || ["Completed", "ContinuedAsNew", "Terminated", "TimedOut"].contains(&last);
            if is_current && !lost || !is_current && ended {
                found.extend(all.into_iter().map(String::from));
            }
        }
    }
    let is_loss = |report: &Report| matches!(report, Report::Reapplied { lost, .. } if *lost > 0);
    let some_were_lost = world.clusters.iter().flat_map(|cluster| &cluster.reports).any(is_loss);
    let gone: Vec<_> = acknowledged.iter().filter(|signal| !found.contains(*signal)).collect();
    assert!(gone.is_empty() || some_were_lost, "signals are gone: {gone:?}");
}

fn run_step(
    world: &mut World,
    clusters: usize,
    network: Network,
    index: usize,
    step: &Step,
    acknowledged: &mut Vec<String>,
) {
    let clusters_in = |mask: u8| (0..clusters).filter(|cluster| mask & (1 << cluster) != 0).collect::<Vec<_>>();
    let is_open = |world: &World, cluster: usize| {
        world.current(cluster).is_some_and(|state| state.execution.phase == Phase::Running)
    };
    match step {
        Step::Start(cluster) => _ = world.try_start(*cluster),
        Step::Signal(cluster) => {
            // Every third signal has no request id.
            let name = format!("{}{index}", if index.is_multiple_of(3) { "_" } else { "s" });
            if world.try_signal(*cluster, None, &name).is_ok() {
                acknowledged.push(name);
            }
        }
        Step::Cancel(cluster) => {
            _ = world.call(*cluster, None, Call::RequestCancel(Default::default()));
        }
        Step::Terminate(cluster) => {
            _ = world.call(*cluster, None, Call::Terminate(Default::default()));
        }
        Step::Reset(cluster) => {
            if let Some(state) = world.current(*cluster) {
                let last = state.workflow_task.last_completed.0;
                _ = world.try_reset(*cluster, state.run.run, last, &format!("reset {index}"));
            }
        }
        Step::Poll(cluster) => _ = world.try_poll(*cluster),
        Step::Work(cluster, choice) if is_open(world, *cluster) => {
            if let Some(task) = world.try_poll(*cluster) {
                let commands = match choice % 6 {
                    0 => vec![done()],
                    1 => vec![continue_as_new()],
                    2 => vec![timer(&format!("t{index}"), 5)],
                    3 | 4 => vec![activity(&format!("a{index}"))],
                    _ => vec![],
                };
                _ = world.complete(*cluster, &task, commands);
            }
        }
        Step::StartActivity(cluster) => _ = world.try_start_activity(*cluster),
        Step::EndActivity(cluster, outcome) => _ = world.try_end_activity(*cluster, *outcome),
        Step::Failover(cluster, mask) => world.failover(*cluster, &clusters_in(*mask)),
        Step::LearnNamespace(mask) => world.deliver_namespace(&clusters_in(*mask)),
        Step::Deliver(which) => {
            world.flush();
            if let Some(index) = world.pick(network == Network::InOrder, |count| which % count) {
                let wire = world.wires.remove(index);
                world.deliver(&wire);
            }
        }
        Step::Repeat(which) => {
            world.flush();
            if let Some(index) = world.pick(network == Network::InOrder, |count| which % count) {
                let wire = world.wires[index].clone();
                world.deliver(&wire);
            }
        }
        Step::Restart(cluster) => world.restart(*cluster),
        Step::Tick(seconds) => world.tick(seconds * 1000),
        Step::Work(..) => {}
    }
}

/// `b` has a run that a reset created, and continues it as new before it receives the base run. The reset inherited the
/// base run's signals with the shared events.
#[test]
fn inputs_that_a_reset_shares_with_its_base_are_not_reapplied_to_its_successor() {
    let steps = [
        Step::Signal(0),
        Step::Work(0, 2),
        Step::Signal(0),
        Step::Work(0, 2),
        Step::Reset(0),
        Step::Deliver(1_435_724_628_812),
        Step::Failover(1, 110),
        Step::Reset(0),
        Step::Restart(0),
        Step::Work(1, 1),
    ];
    run(2, &steps, 39_224_920, Network::Any);
}

/// `a` reapplied a signal on its branch of a run. `b` had reset the run on another branch, without the signal. The
/// reset run wins, and gets the signal.
#[test]
fn an_input_on_one_branch_is_reapplied_to_a_reset_of_another_branch() {
    let steps = [
        Step::Start(0),
        Step::Signal(0),
        Step::Failover(1, 2),
        Step::Deliver(0),
        Step::Work(1, 50),
        Step::Reset(1),
        Step::Deliver(2_246_535_747_866_391_941),
        Step::Failover(0, 1),
        Step::Failover(1, 26),
        Step::Signal(1),
        Step::Failover(0, 0),
    ];
    run(2, &steps, 0, Network::InOrder);
}
