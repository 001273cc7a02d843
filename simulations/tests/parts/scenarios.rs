//! Runs the written scenarios.

use std::collections::BTreeSet;

use simulations::scenario::{Scenario, all, named};

#[test]
fn every_scenario_has_its_expected_outcome() {
    let violation_of = |scenario: &Scenario| {
        let violation = scenario.run().violation?;
        Some(format!("{}: {}: {} at {:?}", scenario.name, violation.invariant, violation.finding.text, violation.at))
    };
    let broken: Vec<String> = all().filter_map(violation_of).collect();
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}

#[test]
fn names_are_unique() {
    let names: BTreeSet<&str> = all().map(|scenario| scenario.name).collect();
    assert_eq!(names.len(), all().count());
    assert!(named("conflict").is_some() && named("nothing").is_none());
}
