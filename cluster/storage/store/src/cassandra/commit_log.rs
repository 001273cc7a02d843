//! Whether Cassandra has synced a write when it acknowledges it. By default it has not: it syncs its commit log every ten seconds.

use std::collections::BTreeMap;

use scylla::client::session::Session;

use super::{Options, session};
use crate::{Failed, Unavailable};

/// Refuses a keyspace that one power cut can set back, unless the options allow that. Returns a lesser risk, as a clause.
pub(super) async fn check(session: &Session, options: &Options) -> Result<Option<String>, Failed> {
    let replication =
        replication(session, options).await.map_err(|cause| Failed(format!("{options} cannot be read: {cause}")))?;
    judge(sync_mode(session).await.as_deref(), replicas(&replication, options.datacenter.as_deref()), options)
}

fn judge(sync_mode: Option<&str>, replicas: u32, options: &Options) -> Result<Option<String>, Failed> {
    match sync_mode {
        Some("batch" | "group") => Ok(None),
        None => Ok(Some("Cassandra does not tell when it syncs its commit log".into())),
        Some(_) if MIN_REPLICAS <= replicas || options.allows_periodic_commit_log => {
            Ok(Some("Cassandra syncs its commit log only periodically".into()))
        }
        Some(_) => Err(Failed(format!(
            "{options} has a replication factor of {replicas} and a periodic commit log, so a power cut loses acknowledged writes: \
             set commitlog_sync to batch or group in cassandra.yaml, use {MIN_REPLICAS} replicas, or accept the loss with \
             allowPeriodicCommitLog"
        ))),
    }
}

/// The setting of the node that answers. Cassandra before 4.0 does not tell, and a user may lack the permission to ask.
async fn sync_mode(session: &Session) -> Option<String> {
    for table in ["system_views.settings", "system.config"] {
        let text = format!("SELECT value FROM {table} WHERE name = 'commitlog_sync'");
        let Ok(statement) = session::prepare(session, &text).await else { continue };
        if let Some((value,)) =
            session::rows::<(String,)>(session, &statement, ()).await.ok().and_then(|mut rows| rows.pop())
        {
            // ScyllaDB, which has the second table, gives its values as JSON.
            return Some(value.trim_matches('"').to_lowercase());
        }
    }
    None
}

async fn replication(session: &Session, options: &Options) -> Result<BTreeMap<String, String>, Unavailable> {
    let statement =
        session::prepare(session, "SELECT replication FROM system_schema.keyspaces WHERE keyspace_name = ?").await?;
    let mut rows = session::rows::<(BTreeMap<String, String>,)>(session, &statement, (&options.keyspace,)).await?;
    Ok(rows.pop().unwrap_or_default().0)
}

/// The replicas that a write waits for are those of one datacenter.
fn replicas(replication: &BTreeMap<String, String>, datacenter: Option<&str>) -> u32 {
    let own = datacenter.and_then(|name| replication.get(name)).and_then(|factor| factor.parse().ok());
    own.or_else(|| replication.values().filter_map(|factor| factor.parse().ok()).max()).unwrap_or(0)
}

/// With so many replicas, a quorum has two of them, so one node's power cut loses nothing.
const MIN_REPLICAS: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_periodic_commit_log_needs_three_replicas_or_a_choice() {
        let verdict = |sync_mode, replicas, allows_periodic_commit_log| {
            let options = Options { allows_periodic_commit_log, ..Options::new(vec!["db".into()], "k".into()) };
            judge(sync_mode, replicas, &options).map(|risk| risk.is_some()).ok()
        };
        let (refused, reported, fine) = (None, Some(true), Some(false));
        assert_eq!(verdict(Some("periodic"), 2, false), refused);
        assert_eq!(verdict(Some("periodic"), 2, true), reported);
        assert_eq!(verdict(Some("periodic"), 3, false), reported);
        assert_eq!(verdict(None, 1, false), reported);
        assert_eq!(verdict(Some("group"), 1, false), fine);
    }

    #[test]
    fn only_the_replicas_of_the_own_datacenter_count() {
        let replication = [("class", "NetworkTopologyStrategy"), ("east", "1"), ("west", "3")];
        let replication = replication.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        assert_eq!([Some("east"), Some("west")].map(|it| replicas(&replication, it)), [1, 3]);
        assert_eq!(replicas(&[("replication_factor".to_owned(), "2".to_owned())].into(), Some("east")), 2);
    }
}
