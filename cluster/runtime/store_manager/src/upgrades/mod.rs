//! Upgrades without a stop: which format the cluster writes, and how that changes ([`store::release`]).
//!
//! No process of an earlier release may run once an upgrade is finalized. A starting process writes its member row, and
//! then rewrites the upgrade's document. Finalizing reads that document, then the member rows, and writes it on condition
//! that it is unchanged. So either the finalization sees the process, or the process sees the finalization. A process
//! that was suspended meanwhile reads the document before and after it acquires a shard, and stops.

mod backfills;
mod service;

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use host_calls::Hosts;
use membership::{Member, Membership};
use metadata::Metadata;
use proto::meridian::{
    lifecycle::v1::{GetUpgradeRequest, lifecycle_service_client::LifecycleServiceClient},
    persistence::v1::{PendingBackfill, Upgrade},
};
use store::{
    Failed, Store, Unavailable,
    release::{Release, read_upgrade, write_upgrade},
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::Status;
use tracing::{info, warn};

/// The upgrade of a cluster, as one of its processes follows it. Clones share all state.
#[derive(Clone)]
pub struct Upgrades {
    store: Arc<dyn Store>,
    release: &'static Release,
    membership: Membership,
    hosts: Option<Hosts>,
    metadata: Metadata,
    /// The document as it was last read. Its format never decreases.
    known: Arc<watch::Sender<Upgrade>>,
}

/// Records that a process which has joined its cluster uses the store. Returns the last finalized upgrade.
pub async fn register(store: &dyn Store, release: &Release, membership: &Membership) -> Result<Upgrade, Failed> {
    if let Some(old) = membership.view().all().find(|member| member.release.format == 0) {
        let address = &old.address;
        return Err(Failed(format!("the process at {address} runs release 0.2: stop all such processes first")));
    }
    for _ in 0..MAX_ATTEMPTS {
        let (version, upgrade) = match read_upgrade(store).await? {
            Some((version, upgrade)) => (Some(version), upgrade),
            None => {
                // Data from before there was such a document has the first format.
                let format = if store.clusters().await?.is_empty() { release.newest_format() } else { 1 };
                (None, Upgrade { format, release: release.version.into(), backfills: Vec::new() })
            }
        };
        release.check(&upgrade)?;
        if write_upgrade(store, version, &upgrade).await? {
            return Ok(upgrade);
        }
    }
    Err(Failed("other processes keep writing the record of the cluster's upgrade; start this one again".into()))
}

impl Upgrades {
    /// Withholds what `registered` does not allow yet.
    pub fn new(
        store: Arc<dyn Store>,
        release: &'static Release,
        membership: Membership,
        hosts: Option<Hosts>,
        metadata: Metadata,
        registered: Upgrade,
    ) -> Self {
        metadata.clusters().withhold(release.withheld_features(registered.format));
        Self { store, release, membership, hosts, metadata, known: Arc::new(watch::Sender::new(registered)) }
    }

    /// Follows the document for as long as it may change: while processes support a format that is not finalized, and
    /// while backfills are pending. Otherwise it reads nothing.
    pub fn follow(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut members, mut changes) = (self.membership.watch(), self.known.subscribe());
            loop {
                let known = changes.borrow_and_update().clone();
                let has_newer = members.borrow_and_update().all().any(|member| known.format < member.release.format);
                if !(has_newer && self.hosts.is_some()) && known.backfills.is_empty() {
                    tokio::select! {
                        biased;
                        _ = changes.changed() => {}
                        _ = members.changed() => {}
                    }
                    continue;
                }
                let followed = match self.refresh().await {
                    Ok(_) => self.run_backfills().await,
                    Err(cause) => Err(cause),
                };
                if let Err(cause) = followed {
                    warn!(%cause, "cannot follow the cluster's upgrade; retrying");
                }
                sleep(POLL_INTERVAL).await;
            }
        })
    }

    /// Calls `enable` as soon as this process knows that a format is finalized, which may be now.
    pub fn on_finalized(&self, format: u32, enable: impl FnOnce() + Send + 'static, spawn: &environment::Spawner) {
        let mut changes = self.known.subscribe();
        if format <= changes.borrow_and_update().format {
            return enable();
        }
        spawn(Box::pin(async move {
            while changes.changed().await.is_ok() {
                if format <= changes.borrow_and_update().format {
                    return enable();
                }
            }
        }));
    }

    /// Whether this process may still use the store, according to a new read.
    pub async fn is_usable(&self) -> bool {
        self.refresh().await.is_ok_and(|(_, upgrade)| self.release.check(&upgrade).is_ok())
    }

    /// Waits until an upgrade was finalized that this release does not support.
    pub async fn superseded(&self) -> Failed {
        let mut changes = self.known.subscribe();
        loop {
            if let Err(refusal) = self.release.check(&changes.borrow_and_update()) {
                return refusal;
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    /// Reads the document, and enables what it allows.
    async fn refresh(&self) -> Result<(i64, Upgrade), Unavailable> {
        let read = read_upgrade(&*self.store).await?;
        let (version, upgrade) = read.ok_or_else(|| Unavailable("the record of the upgrade is missing".into()))?;
        self.known.send_if_modified(|known| {
            let is_newer = known.format <= upgrade.format && *known != upgrade;
            if is_newer {
                self.metadata.clusters().withhold(self.release.withheld_features(upgrade.format));
                known.clone_from(&upgrade);
            }
            is_newer
        });
        Ok((version, upgrade))
    }

    /// Finalizes the newest format of any process. Does nothing if the cluster writes it already.
    async fn finalize(&self) -> Result<(), Status> {
        for _ in 0..MAX_ATTEMPTS {
            let (version, mut upgrade) = self.refresh().await.map_err(unavailable)?;
            let processes = self.membership.possibly_running().await.map_err(unavailable)?;
            let Some(format) = format_to_finalize(upgrade.format, &processes).map_err(Status::failed_precondition)?
            else {
                return Ok(());
            };
            let backfills = self.release.formats_after(upgrade.format).flat_map(|format| format.backfills);
            upgrade
                .backfills
                .extend(backfills.map(|it| PendingBackfill { name: it.name.into(), ..Default::default() }));
            let upgrade = Upgrade { format, release: self.release.version.into(), ..upgrade };
            if write_upgrade(&*self.store, Some(version), &upgrade).await.map_err(unavailable)? {
                info!(format, release = self.release.version, "the upgrade is finalized");
                // A process that is not reached reads the document by itself.
                self.tell_other_processes().await;
                return Ok(());
            }
        }
        Err(Status::unavailable("processes keep starting; try again"))
    }

    /// Makes the other processes read the document. Returns whether all of them have.
    async fn tell_other_processes(&self) -> bool {
        let calls = self.hosts.iter().flat_map(Hosts::all_others).map(async |host| {
            let mut client = LifecycleServiceClient::new(host.channel());
            let response = host.await_response(client.get_upgrade(GetUpgradeRequest {}));
            timeout(CALL_TIMEOUT, response).await.is_ok_and(|response| response.is_ok())
        });
        join_all(Vec::from_iter(calls)).await.into_iter().all(|has_read| has_read)
    }
}

/// The format that all processes support beyond `finalized`, if any process does. The error names those that do not.
fn format_to_finalize(finalized: u32, processes: &[Member]) -> Result<Option<u32>, String> {
    let newest = processes.iter().map(|process| &process.release).max_by_key(|release| release.format);
    let Some(newest) = newest.filter(|newest| finalized < newest.format) else { return Ok(None) };
    let behind = processes.iter().filter(|process| process.release.format < newest.format);
    let behind: Vec<_> = behind.map(|process| format!("{} ({})", process.address, process.release.version)).collect();
    if behind.is_empty() {
        return Ok(Some(newest.format));
    }
    Err(format!(
        "these processes do not run release {} yet: {}; one that was killed counts for 30 s more",
        newest.version,
        behind.join(", ")
    ))
}

fn unavailable(cause: Unavailable) -> Status {
    metadata::status::unavailable(&cause)
}

/// How often a write of the document is tried while other processes write it, as each does when it starts.
const MAX_ATTEMPTS: usize = 64;

/// How often the document is read during an upgrade.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

const CALL_TIMEOUT: Duration = Duration::from_secs(3);
