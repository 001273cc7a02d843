//! The last backup of each cluster.
//!
//! A missing or old backup is no finding here: it harms neither callers nor a failover, and only the operator knows how old a
//! backup may be.

use proto::meridian::doctor::v1::ClusterBackup;
use replicator_types::time::proto_duration;
use replicator_types::version::ClusterName;

use crate::observations::Observations;

/// Empty unless the peers were asked. A Temporal cluster is left out, because it records no backups.
pub(crate) fn list(seen: &Observations) -> Vec<ClusterBackup> {
    let is_listed =
        |name: &&ClusterName| seen.has_asked_peers && seen.peers.get(*name).is_none_or(|it| !it.is_temporal);
    let backup = |name: &ClusterName| {
        let last = seen.facts.get(name).and_then(|facts| facts.last_backup.clone());
        let age = last.as_ref().and_then(|it| it.time).map(|time| proto_duration(seen.now.since(time.into())));
        ClusterBackup { cluster: name.to_string(), last, age }
    };
    seen.cluster_names().filter(is_listed).map(backup).collect()
}
