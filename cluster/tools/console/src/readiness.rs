//! What stands between a namespace and the loss of an active cluster.

use proto::meridian::{doctor::v1::ClusterState, quorum::v1::Durability};

use super::{
    deployment::{Deployment, Placement, governed},
    traffic::{Traffic, describe_lag},
    view::Level,
};

/// The protection of one namespace.
pub(super) struct Protection {
    /// `None` for a namespace that is not meant to be replicated.
    pub(super) level: Option<Level>,
    pub(super) word: &'static str,
    pub(super) detail: String,
}

impl Protection {
    pub(super) fn of(seen: &Deployment, traffic: &Traffic, namespace: &Placement) -> Self {
        let judged = |level, word, detail: &str| Self { level: Some(level), word, detail: detail.into() };
        if namespace.standbys.is_empty() {
            return Self { level: None, word: "not replicated", detail: String::new() };
        }
        if let Some(unprotected) = seen.quorum.unprotected.iter().find(|it| it.namespace == namespace.name) {
            let level = if unprotected.blocks_writes { Level::Critical } else { Level::Warning };
            return judged(level, "unprotected", &unprotected.reason);
        }
        let is_up = |name: &&String| seen.cluster(name).is_some_and(|it| it.state() == ClusterState::Up);
        // Each share needs one standby, so the best standby of the worst share counts.
        let mut lags = Vec::new();
        for active in seen.active_clusters(namespace) {
            let standbys = Vec::from_iter(namespace.members().filter(|it| **it != active).filter(is_up));
            if standbys.is_empty() {
                return judged(Level::Warning, "no standby", "no other cluster is up");
            }
            lags.push(standbys.into_iter().filter_map(|standby| traffic.lag(seen, &active, standby)).min());
        }
        let lag = lags.into_iter().collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().max());
        let policy = governed(&seen.quorum, &namespace.name).and_then(|it| it.policy.as_ref());
        let is_synchronous = policy.is_some_and(|it| it.durability() != Durability::Unspecified);
        match describe_lag(lag) {
            _ if lag.is_none() => judged(Level::Warning, "unknown", "the lag is not reported"),
            _ if is_synchronous && seen.quorum.may_be_outdated => {
                judged(Level::Warning, "unknown", "this cluster may have missed decisions")
            }
            _ if is_synchronous => judged(Level::Good, "zero RPO", "synchronous replica"),
            (Level::Good, _) => judged(Level::Good, "replicated", "asynchronously"),
            (level, lag) => judged(level, "lagging", &lag),
        }
    }
}
