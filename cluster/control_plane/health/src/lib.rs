//! The health of a deployment, as a pure function of what one cluster has observed, and when.
//!
//! `status`, `doctor`, the console and the metrics show the result of [`diagnose`]. The health paths, the frontend and the
//! plans use the verdicts that it is made of: [`Contact::state`] and [`Observations::route`]. Without recent evidence, a
//! verdict is "unknown". The modules are in reading order.

mod contact;

mod observations;

mod departures;

mod verdicts;

mod clusters;

mod faults;

mod backups;
mod damage;
mod preparedness;
mod stopped;
mod verifications;
mod workers;

mod headline;
mod liveness;

#[cfg(test)]
mod tests;

use proto::meridian::doctor::v1::{Availability, Diagnosis};

pub use self::{
    contact::{Contact, HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT},
    departures::{departed, departed_ids, evacuated_ids, evacuated_namespaces, is_evacuated},
    liveness::Liveness,
    observations::{FORWARDING_KEY, Observations, OverdueMove, Skew},
    verdicts::Route,
    workers::{fails_more, is_failing},
};

/// What is wrong now. If the peers were asked for their facts, also what would spoil a failover.
#[must_use]
pub fn diagnose(seen: &Observations) -> Diagnosis {
    let mut findings = [
        clusters::check(seen),
        faults::check(seen),
        damage::check(seen),
        verifications::check(seen),
        workers::check(seen),
        stopped::check(seen),
    ]
    .concat();
    findings.extend(faults::refusals(seen, &findings));
    if seen.has_asked_peers {
        findings.extend(preparedness::check(seen));
    }
    findings.sort_by_key(|finding| -finding.severity);

    let (mut namespaces, verified) =
        (Vec::from_iter(seen.all_namespaces().map(|it| seen.namespace_health(it))), verifications::times(seen));
    // A split namespace is only as available as its worst share.
    namespaces.dedup_by(|share, kept| {
        let is_same = share.name == kept.name;
        if is_same && (kept.availability() == Availability::Served || share.availability() == Availability::NotServed) {
            std::mem::swap(share, kept);
        }
        is_same
    });
    namespaces.iter_mut().for_each(|it| it.verify_time = verified.get(&*it.name).map(|time| (*time).into()));
    Diagnosis {
        headline: headline::of(seen, &namespaces, &findings),
        lossless_failovers: headline::lossless_failovers(seen),
        replicated_namespaces: seen.names(|_| true),
        clusters: seen.cluster_names().map(|name| seen.cluster_health(name)).collect(),
        backups: backups::list(seen),
        namespaces,
        findings,
        ..Diagnosis::default()
    }
}
