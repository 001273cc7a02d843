//! Restarts the process when a replica of the cluster's database is promoted.
//!
//! The new primary may lack the last commits, so everything in memory may be ahead of it. The process replaces itself
//! with the same binary and arguments, so no supervisor is needed. It then asks its peers whether the database
//! has lost anything.

#![allow(clippy::disallowed_methods, reason = "this is about the real process")]

use std::{env, sync::Arc, time::Duration};

use adapters::process::restart;
use config::Config;
use environment::Spawner;
use futures_util::future::BoxFuture;
use store::{Fence, Store};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, Span, error, warn};

/// Opens the store of a cluster, and restarts the process whenever another server becomes the store's primary.
pub fn open<'a>(config: &'a Config, spawn: &'a Spawner) -> BoxFuture<'a, Result<Arc<dyn Store>, store::Failed>> {
    Box::pin(async move {
        let variable = format!("{LAST_INCARNATION_PREFIX}{}", config.cluster.initial_failover_version);
        let last_incarnation: Option<i64> =
            env::var(&variable).ok().and_then(|store_incarnation| store_incarnation.parse().ok());
        let mut may_create = config.deployment.as_ref().is_some_and(|it| it.creates_schema);
        let (store, replaced) = loop {
            let replaced = CancellationToken::new();
            let trigger = replaced.clone();
            let fence = Fence { replaced_in: last_incarnation, replaced: Arc::new(move || trigger.cancel()) };
            match crate::open(&config.persistence.location, config.host.is_none(), Some(fence), spawn).await {
                Ok(store) => break (store, replaced),
                // The database's host name may resolve to different servers for a while, and nothing would restart the
                // process.
                Err(cause) if last_incarnation.is_some() => warn!(%cause, "cannot open the new primary; retrying"),
                Err(_) if std::mem::take(&mut may_create) => crate::create_schema(&config.persistence.location).await?,
                Err(cause) => return Err(cause),
            }
            sleep(RETRY).await;
        };
        let store_incarnation = store.store_incarnation().await?.number();
        let watch = async move {
            replaced.cancelled().await;
            error!("the database has a new primary, which may lack the last commits; restarting");
            restart(Some((variable, store_incarnation.to_string())));
        };
        spawn(Box::pin(watch.instrument(Span::current())));
        Ok(store)
    })
}

/// The prefix, followed by a cluster's id, of the environment variable in which a process passes the store incarnation
/// to its successor.
const LAST_INCARNATION_PREFIX: &str = "MERIDIAN_LAST_LIFE_";

const RETRY: Duration = Duration::from_secs(1);
