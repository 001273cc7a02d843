//! The whole result as one JSON document.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use simulations::exemption::Exemption;

use super::replay_command;
use crate::tally::Tally;

/// Builds the document.
pub(crate) fn document(tally: &Tally) -> Value {
    let (median, pace) = (tally.median(), tally.throughput());
    let violations = tally.violations().map(|(world, violation)| {
        json!({
            "group": world.case.group(),
            "name": world.case.name(),
            "at_seconds": violation.at.as_secs_f64(),
            "promise": violation.invariant,
            "found": violation.finding.text,
            "about": violation.finding.subject.as_ref().map(|subject| subject.as_str()),
            "replay": replay_command(world),
        })
    });
    let ends = |group: &str| {
        let mut of_group = tally.worlds.iter().filter(|world| world.case.group() == group);
        let first = of_group.next().map(|world| world.case.name());
        let last = of_group.next_back().map(|world| world.case.name()).or_else(|| first.clone());
        json!({"first": first, "last": last})
    };
    let exemptions = Exemption::ALL.iter().map(|&exemption| {
        let entry = json!({
            "worlds": tally.exempted_worlds.of(exemption),
            "uses": tally.coverage.exemptions.of(exemption),
            "class": exemption.reason().class(),
            "reason": exemption.reason().text(),
            "description": exemption.description(),
        });
        (exemption.name().to_owned(), entry)
    });
    let exercised = BTreeMap::from_iter(tally.coverage.table());
    let never = BTreeSet::from_iter(tally.unexercised());
    json!({
        "worlds": tally.worlds.len(),
        "fresh": ends("fresh"),
        "broken": violations.collect::<Vec<Value>>(),
        "took_seconds": tally.took.as_secs_f64(),
        "simulated_seconds": tally.simulated().as_secs_f64(),
        "seeds_per_minute": pace.seeds_per_minute,
        "simulated_seconds_per_core_second": pace.simulated_per_core_second,
        "median": {
            "happenings": median.events,
            "failovers": median.failovers,
            "kinds_of_fault": median.faults,
        },
        "exercised": exercised,
        "never": never,
        "exemptions": exemptions.collect::<serde_json::Map<String, Value>>(),
        "trace": format!("{:016x}", tally.hash()),
    })
}
