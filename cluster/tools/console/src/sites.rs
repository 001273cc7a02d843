//! The clusters and witnesses of the first page: the state, the role and the traffic of each.

use std::{collections::BTreeSet, time::Duration};

use proto::meridian::{
    doctor::v1::{ClusterHealth, ClusterState},
    evacuation::v1::Evacuations,
};
use replicator_types::time::duration;
use reports::{text::plural, time::format_duration};

use super::{
    deployment::{Deployment, Placement},
    map::Site,
    traffic::{Traffic, describe_lag, format_rate, sparkline},
    view::Level,
};

/// The clusters, starting with this one, and the witnesses.
pub(super) fn sites(seen: &Deployment, evacuations: &Evacuations) -> Vec<Site> {
    let others = seen.status.clusters.iter().map(|it| &it.cluster_name).filter(|name| **name != seen.own);
    let clusters = [&seen.own].into_iter().chain(others).map(|name| {
        let is_evacuated = evacuations.by_cluster.get(name).is_some_and(|it| it.is_cluster_evacuated);
        let has_fault = seen.quorum.members.iter().any(|it| it.name == *name && !it.trouble.is_empty());
        let (level, state) = match seen.cluster(name).map(ClusterHealth::state) {
            None => (Level::Warning, "unknown"),
            Some(ClusterState::Unspecified) => (Level::Critical, "silent"),
            Some(ClusterState::OtherDatabase) => (Level::Critical, "other data"),
            Some(state) if has_fault || state == ClusterState::Faulty => (Level::Critical, "faulty"),
            _ if is_evacuated => (Level::Warning, "evacuated"),
            _ => (Level::Good, "up"),
        };
        Site {
            name: name.clone(),
            is_witness: false,
            level,
            state: state.into(),
            link: (*name != seen.own).then(|| seen.link(name)),
        }
    });
    let witnesses = seen.quorum.decisions.iter().flat_map(|it| &it.members).filter(|it| it.is_witness).map(|witness| {
        let heard = seen
            .quorum
            .members
            .iter()
            .find(|it| it.name == witness.name)
            .and_then(|it| it.heard)
            .map(|ago| duration(Some(&ago)));
        let (level, state, link) = match heard {
            Some(ago) if ago.as_secs() < MAX_SILENCE_SECONDS => (Level::Good, "up", "voting".to_owned()),
            Some(ago) => (Level::Critical, "silent", format!("heard {} ago", format_duration(ago))),
            None => (Level::Critical, "silent", "unreachable".to_owned()),
        };
        Site { name: witness.name.clone(), is_witness: true, level, state: state.into(), link: Some((level, link)) }
    });
    clusters.chain(witnesses).collect()
}

/// What the card of a cluster says.
pub(super) struct Card<'a> {
    pub(super) site: &'a Site,
    /// The number of the cluster's colour.
    pub(super) colour: usize,
    pub(super) role: String,
    pub(super) notes: String,
    pub(super) rate: String,
    pub(super) sparkline: String,
    /// If it is a standby: how far it is behind the active clusters. The inner `None` is an unknown lag.
    pub(super) lag: Option<Option<Duration>>,
    pub(super) can_evacuate: bool,
    pub(super) can_fail_back: bool,
    pub(super) was_evacuated: bool,
}

impl<'a> Card<'a> {
    pub(super) fn of(
        site: &'a Site,
        (seen, traffic): (&Deployment, &Traffic),
        all: &[Placement],
        evacuations: &Evacuations,
    ) -> Self {
        let name = &site.name;
        let (mut whole, mut shares, mut standby, mut sources) = (0, 0, 0, BTreeSet::new());
        for namespace in all.iter().filter(|it| it.members().any(|member| member == name)) {
            let active = seen.active_clusters(namespace);
            match (active.contains(name), active.len()) {
                (true, 1) => whole += 1,
                (true, _) => shares += 1,
                (false, _) => standby += 1,
            }
            sources.extend(active.into_iter().filter(|it| it != name));
        }
        let lags = sources.iter().map(|source| traffic.lag(seen, source, name)).collect::<Option<Vec<_>>>();
        let temporal = seen.peer(name).and_then(|peer| peer.temporal.as_ref());
        let notes = [
            temporal.map(|it| format!("Temporal {}", it.server_version)),
            seen.silence(name),
            (*name == seen.own).then(|| "serving this page".to_owned()),
        ];
        // All lines have one scale, so that they can be compared.
        let peak = seen.status.clusters.iter().flat_map(|it| traffic.history(&it.cluster_name));
        Self {
            site,
            colour: seen.colour(name),
            role: role(whole, shares, standby),
            notes: Vec::from_iter(notes.into_iter().flatten()).join(", "),
            rate: format_rate(traffic.of_cluster(name)),
            sparkline: sparkline(traffic.history(name), peak.copied().fold(0.0, f64::max)),
            lag: (!sources.is_empty()).then(|| lags.and_then(|all| all.into_iter().max())),
            can_evacuate: seen.cluster(name).is_some_and(|it| it.can_evacuate),
            can_fail_back: seen.cluster(name).is_some_and(|it| it.can_fail_back),
            was_evacuated: evacuations.by_cluster.contains_key(name),
        }
    }

    pub(super) fn replication(&self) -> Option<(Level, String)> {
        self.lag.map(describe_lag)
    }
}

/// What a cluster does for the namespaces: it has all workflow IDs of some, a share of others, and none of the rest.
fn role(whole: usize, shares: usize, standby: usize) -> String {
    let parts = [(whole, "active for"), (shares, "active for a share of"), (standby, "standby for")];
    let parts = parts.into_iter().filter(|(count, _)| 0 < *count);
    let parts = Vec::from_iter(parts.map(|(count, words)| format!("{words} {}", plural(count, "namespace"))));
    if parts.is_empty() { "has no namespace".into() } else { parts.join(", ") }
}

const MAX_SILENCE_SECONDS: u64 = 5;
