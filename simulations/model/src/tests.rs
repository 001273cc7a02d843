//! The configurations that are checked. `--nocapture` shows their numbers of states, and the counterexamples.

#![allow(clippy::print_stdout, reason = "--nocapture shows what was counted")]

use stateright::{Checker, HasDiscoveries, Model};

use crate::{Bounds, Replication, Rule};

const NONE: Bounds = Bounds { writes: 0, failovers: 0, backups: 0, restores: 0, rounds: 0, row_losses: 0 };
const CONFLICTS: (usize, Bounds) = (2, Bounds { writes: 3, failovers: 2, rounds: 1, ..NONE });
const THIRD_CLUSTER: (usize, Bounds) = (3, Bounds { writes: 3, failovers: 1, rounds: 1, ..NONE });
const RESTORES: (usize, Bounds) = (2, Bounds { writes: 3, backups: 1, restores: 2, rounds: 1, ..NONE });
const TWO_BACKUPS: (usize, Bounds) = (2, Bounds { writes: 3, backups: 2, restores: 2, rounds: 1, ..NONE });
const RESTORE_IN_CONFLICT: (usize, Bounds) =
    (2, Bounds { writes: 3, failovers: 1, backups: 1, restores: 1, rounds: 1, ..NONE });
const RESTORE_OF_THREE: (usize, Bounds) = (3, Bounds { writes: 2, backups: 1, restores: 1, rounds: 1, ..NONE });
const LOST_ROWS: (usize, Bounds) = (2, Bounds { writes: 4, row_losses: 2, ..NONE });

/// The properties that have a counterexample.
fn violated((clusters, bounds): (usize, Bounds), omitted: Option<Rule>) -> Vec<&'static str> {
    let checker =
        Replication::new(clusters, bounds, omitted).checker().finish_when(HasDiscoveries::Any).spawn_bfs().join();
    println!("{clusters} clusters, {bounds:?}, without {omitted:?}: {} states", checker.unique_state_count());
    let found = checker.discoveries().into_iter().map(|(property, path)| {
        println!("  not \"{property}\": {:?}", path.into_actions());
        property
    });
    found.collect()
}

#[test]
fn the_rules_have_no_counterexample() {
    let all = [CONFLICTS, THIRD_CLUSTER, RESTORES, TWO_BACKUPS, RESTORE_IN_CONFLICT, RESTORE_OF_THREE, LOST_ROWS];
    assert_eq!(all.map(|configuration| violated(configuration, None)).concat(), [""; 0]);
}

#[test]
fn each_rule_is_needed() {
    for (rule, configuration, property) in [
        (Rule::VersionFloor, RESTORES, "an id and a version name one event"),
        (Rule::Stability, CONFLICTS, "erasing changes no outcome"),
        (Rule::SecondBarrier, CONFLICTS, "erasing changes no outcome"),
        (Rule::Sweep, RESTORES, "erasing changes no outcome"),
        (Rule::Vector, RESTORES, "erasing changes no outcome"),
        (Rule::Gaps, TWO_BACKUPS, "a vector never overstates"),
        (Rule::Acknowledgement, TWO_BACKUPS, "erasing changes no outcome"),
        (Rule::ResyncOfPeers, RESTORE_OF_THREE, "members converge"),
        (Rule::AntiEntropy, LOST_ROWS, "erasing changes no outcome"),
    ] {
        assert!(violated(configuration, Some(rule)).contains(&property), "without {rule:?}");
    }
}
