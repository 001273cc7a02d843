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
    let exercised = BTreeMap::from_iter(tally.coverage.table().map(|(name, count)| (coverage_key(name), count)));
    let never = BTreeSet::from_iter(tally.unexercised().into_iter().map(coverage_key));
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

/// The JSON key of a coverage point.
fn coverage_key(name: &str) -> &str {
    COVERAGE_KEYS.iter().find(|(known, _)| *known == name).map_or(name, |(_, key)| key)
}

/// The coverage points whose key differs from their name. Programs read the keys, so they must not change.
const COVERAGE_KEYS: &[(&str, &str)] = &[
    ("fault: cluster unhealthy", "fault: cluster in trouble"),
    ("fault: host declared dead", "fault: host taken for dead"),
    ("fault: link congested", "fault: link clogs"),
    ("fault: link cut at a switchover", "fault: link cut at a switch"),
    ("fault: matching loses its tasks", "fault: matching forgets"),
    ("fault: quorum's link congested", "fault: quorum's link clogs"),
    ("fault: quorum's member pauses", "fault: quorum's member sleeps"),
    ("fault: store restored from a backup", "fault: store brought back from a backup"),
    ("path: Nexus operation cancel requested", "path: Nexus operation asked to stop"),
    ("path: activities reset", "path: activities begun anew"),
    ("path: activity dispatched eagerly", "path: activity taken eagerly"),
    ("path: activity heartbeat recorded", "path: activity goes on after a heartbeat"),
    ("path: bank transaction booked", "path: money moved"),
    ("path: bank transaction retried", "path: bank asked again"),
    ("path: batch job started", "path: batch job begun"),
    ("path: cluster joined late", "path: cluster came late"),
    ("path: failover, forced while connected", "path: failover, heard"),
    ("path: frame in the older wire format", "path: wire without our newest fields"),
    ("path: handover, abandoned", "path: handover, kept"),
    ("path: handover, completed", "path: handover, moved"),
    ("path: handover, superseded", "path: handover, overtaken"),
    ("path: input reapplied", "path: input put into the winner"),
    ("path: losing run terminated", "path: run ended because it lost"),
    ("path: quorum failover of a group", "path: quorum moves a group"),
    ("path: quorum failover with sync replica", "path: quorum moved a paired namespace"),
    ("path: quorum failover", "path: quorum moved a namespace"),
    ("path: quorum re-added a member", "path: quorum took a member back"),
    ("path: quorum rejected a proposal", "path: quorum refused a wish"),
    ("path: quorum sets a sync replica", "path: quorum pairs clusters"),
    ("path: quorum simulated", "path: quorum played"),
    ("path: quorum survives a lost member", "path: quorum serves after a death"),
    ("path: replication gap announced", "path: peer told anew"),
    ("path: schedule created", "path: schedule begun"),
    ("path: signal sent by an activity", "path: signal passed on"),
    ("path: standalone Nexus operation started", "path: Nexus operation started without a workflow"),
    ("path: standalone activity started", "path: activity started without a workflow"),
    ("path: start attached to a run", "path: request joined a run"),
    ("path: task dispatched twice", "path: offer repeated"),
];
