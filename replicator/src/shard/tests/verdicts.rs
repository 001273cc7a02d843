//! Two clusters work on one workflow without knowing of each other. In whatever order their tasks arrive, the active cluster
//! marks as lost exactly the runs that [`lost_runs`] names.

use std::{collections::BTreeSet, format, vec::Vec};

use super::world::{A, B, C, World, continue_as_new, permutations, workflow};
use crate::ndc::lost_runs::lost_runs;

#[derive(Clone, Copy, Debug)]
enum Act {
    Signal,
    Continue,
    Terminate,
    Start,
    Reset,
}

/// What one side does while it is active.
const SIDES: [&[Act]; 7] = [
    &[Act::Signal],
    &[Act::Terminate],
    &[Act::Continue],
    &[Act::Reset],
    &[Act::Terminate, Act::Start],
    &[Act::Continue, Act::Terminate],
    &[Act::Continue, Act::Continue],
];

/// More tasks have too many orders.
const MAX_TASKS: usize = 5;

#[derive(Clone, Copy, Debug)]
enum Ending {
    /// `b` stays active, and receives the tasks of `a`.
    SecondStays,
    /// `a` takes over again and writes, so that the side with the lower version wins.
    FirstReturns,
    /// `c` takes over, and receives the tasks of both sides.
    ThirdTakesOver,
}

#[test]
fn the_second_cluster_finds_the_lost_runs_in_every_order() {
    compare_in_every_order(Ending::SecondStays);
}

#[test]
fn a_cluster_that_returns_finds_the_lost_runs_in_every_order() {
    compare_in_every_order(Ending::FirstReturns);
}

#[test]
fn a_third_cluster_finds_the_lost_runs_in_every_order() {
    compare_in_every_order(Ending::ThirdTakesOver);
}

fn compare_in_every_order(ending: Ending) {
    let mut conflicts_with_losers = 0;
    let mut differences = Vec::new();
    for first in SIDES {
        for second in SIDES {
            let (world, active) = conflict(first, second, ending);
            let tasks = world.wires.iter().filter(|wire| wire.to == active).count();
            if MAX_TASKS < tasks {
                continue;
            }
            let mut has_losers = false;
            for order in permutations(tasks) {
                let (mut world, _) = conflict(first, second, ending);
                let wires: Vec<_> = world.wires.extract_if(.., |wire| wire.to == active).collect();
                order.iter().for_each(|index| world.deliver(&wires[*index]));
                // The reapplication of a termination waits for the last writes of its cluster.
                for _ in 0..3 {
                    world.deliver_all();
                    world.tick_far(30);
                }
                let runs = world.clusters[active].store.states(&workflow());
                let marked: BTreeSet<_> = runs.iter().filter(|run| run.has_lost()).map(|run| run.run.run).collect();
                let expected = lost_runs(&runs);
                has_losers |= !expected.is_empty();
                if marked != expected {
                    differences
                        .push(format!("{first:?} and {second:?} in order {order:?}: {marked:?}, not {expected:?}"));
                    break;
                }
            }
            conflicts_with_losers += usize::from(has_losers);
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(10 <= conflicts_with_losers, "only {conflicts_with_losers} conflicts have a loser");
}

/// A world in which all tasks of the conflict are in transit, and its active cluster.
fn conflict(first: &[Act], second: &[Act], ending: Ending) -> (World, usize) {
    let mut world = World::new(if matches!(ending, Ending::ThirdTakesOver) { 3 } else { 2 });
    world.start(A, 0);
    world.work(A, Vec::new());
    world.signal(A, "shared");
    world.deliver_all();
    act(&mut world, A, first);
    world.failover(B, &[B]);
    act(&mut world, B, second);
    let active = match ending {
        Ending::SecondStays => {
            world.deliver_namespace(&[A]);
            B
        }
        Ending::FirstReturns => {
            world.failover(A, &[A, B]);
            // The workflow may be closed.
            _ = world.try_signal(A, None, "returned");
            A
        }
        Ending::ThirdTakesOver => {
            world.failover(C, &[A, B, C]);
            C
        }
    };
    world.flush();
    (world, active)
}

fn act(world: &mut World, cluster: usize, acts: &[Act]) {
    for act in acts {
        match act {
            Act::Signal => world.signal(cluster, &format!("to{cluster}")),
            Act::Continue => {
                // The first task of a successor waits for a second.
                world.tick(1_100);
                world.work(cluster, [continue_as_new()].into());
            }
            Act::Terminate => world.terminate(cluster),
            Act::Start => _ = world.start(cluster, 0),
            Act::Reset => {
                let run = world.current(cluster).expect("the workflow exists").run.run;
                world.reset(cluster, run, 4);
            }
        }
    }
}
