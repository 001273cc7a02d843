//! How much work each cluster does, and how far it is behind the active clusters.

use std::{collections::BTreeMap, time::Duration};

use proto::meridian::timeline::v1::{self as wire, ListSamplesRequest, timeline_service_client::TimelineServiceClient};
use replicator_types::time::duration;
use reports::time::format_duration;

use super::{
    channel::UserChannel,
    deployment::{Deployment, Placement},
    view::Level,
};

/// What the clusters that respond say about themselves, by name.
pub(super) struct Traffic(BTreeMap<String, wire::Traffic>);

impl Traffic {
    /// After a failure, the traffic of every cluster is unknown.
    pub(super) async fn fetch(channel: &UserChannel) -> Self {
        let request = ListSamplesRequest { only_traffic: true, with_peers: true, is_day: false };
        let response = TimelineServiceClient::new(channel.clone()).list_samples(request).await;
        Self(response.map(|it| it.into_inner().traffic).unwrap_or_default())
    }

    /// The tasks per second of a cluster, for each interval.
    pub(super) fn history(&self, cluster: &str) -> &[f64] {
        self.0.get(cluster).map_or(&[], |it| &it.tasks_per_second)
    }

    /// The present tasks per second of a cluster.
    pub(super) fn of_cluster(&self, cluster: &str) -> Option<f64> {
        self.history(cluster).last().copied()
    }

    /// The present tasks per second of a namespace, if all its active clusters report.
    pub(super) fn of_namespace(&self, seen: &Deployment, namespace: &Placement) -> Option<f64> {
        let rate = |cluster: &String| {
            self.of_cluster(cluster)?;
            Some(self.0.get(cluster)?.by_namespace.get(&namespace.name).copied().unwrap_or(0.0))
        };
        seen.active_clusters(namespace).iter().map(rate).sum()
    }

    /// The age of the oldest write of `source` that `target` lacks. Only a source can tell, unless it is a Temporal cluster.
    pub(super) fn lag(&self, seen: &Deployment, source: &str, target: &str) -> Option<Duration> {
        match seen.peer(source).and_then(|peer| peer.temporal.as_ref()) {
            Some(temporal) => temporal.lag.filter(|_| target == seen.own).map(|lag| duration(Some(&lag))),
            None => Duration::try_from_secs_f64(*self.0.get(source)?.lag_seconds.get(target)?).ok(),
        }
    }
}

/// How a lag is judged, and its words.
pub(super) fn describe_lag(lag: Option<Duration>) -> (Level, String) {
    match lag {
        None => (Level::Warning, "lag unknown".into()),
        Some(Duration::ZERO) => (Level::Good, "up to date".into()),
        Some(lag) => {
            (if lag < HIGH_LAG { Level::Good } else { Level::Warning }, format!("{} behind", format_duration(lag)))
        }
    }
}

pub(super) fn format_rate(rate: Option<f64>) -> String {
    match rate {
        None => "unknown".into(),
        Some(rate) if rate <= 0.0 => "0".into(),
        Some(rate) if rate < 10.0 => format!("{rate:.1}"),
        Some(rate) => format!("{rate:.0}"),
    }
}

/// The points of a line in a box of 100 by 30, in which `peak` is at the top.
pub(super) fn sparkline(rates: &[f64], peak: f64) -> String {
    let step = 100.0 / rates.len().saturating_sub(1).max(1) as f64;
    let point =
        |(index, rate): (usize, &f64)| format!("{:.1},{:.1}", index as f64 * step, 29.0 - 27.0 * rate / peak.max(1.0));
    Vec::from_iter(rates.iter().enumerate().map(point)).join(" ")
}

const HIGH_LAG: Duration = Duration::from_secs(10);
