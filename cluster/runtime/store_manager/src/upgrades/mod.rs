//! Upgrades without a stop: which format the cluster writes, and how that changes ([`store::release`]).
//!
//! No process of the previous release may run once an upgrade is finalized. A starting process writes its member row, and
//! then rewrites the upgrade's document. Finalizing reads that document, then the member rows, and writes it on condition
//! that it is unchanged. So either the finalization sees the process, or the process sees the finalization. A process
//! that was suspended meanwhile reads the document before and after it acquires a shard, and stops.

mod service;

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use host_calls::Hosts;
use membership::{Member, MemberRelease, Membership};
use metadata::Metadata;
use proto::meridian::{
    lifecycle::v1::{GetUpgradeRequest, lifecycle_service_client::LifecycleServiceClient},
    persistence::v1::Upgrade,
};
use replicator::version::format;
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
///
/// This release writes no format below [`format::OLDEST`], so it raises the format of an older store to that.
pub async fn register(store: &dyn Store, release: &Release, membership: &Membership) -> Result<Upgrade, Failed> {
    let finalized_here = |format| Upgrade { format, release: release.version.into() };
    for _ in 0..MAX_ATTEMPTS {
        let stored = read_upgrade(store).await?;
        let processes = membership.possibly_running().await?;
        refuse_outdated_processes(processes.iter().map(|process| (&*process.address, &process.release)))?;
        let version = stored.as_ref().map(|(version, _)| *version);
        let upgrade = match stored {
            Some((_, upgrade)) if format::OLDEST <= upgrade.format => upgrade,
            None if store.clusters().await?.is_empty() => finalized_here(release.format),
            // A store from before there was such a document has the first format.
            Some(_) | None => finalized_here(format::OLDEST),
        };
        release.check(&upgrade)?;
        if write_upgrade(store, version, &upgrade).await? {
            return Ok(upgrade);
        }
    }
    Err(Failed("other processes keep writing the record of the cluster's upgrade; start this one again".into()))
}

/// Fails if one of the processes, each with its address, cannot read what this release writes.
fn refuse_outdated_processes<'a>(processes: impl Iterator<Item = (&'a str, &'a MemberRelease)>) -> Result<(), Failed> {
    let outdated = processes.filter(|(_, release)| release.format < format::OLDEST);
    let addresses = Vec::from_iter(outdated.map(|(address, _)| address));
    if addresses.is_empty() {
        return Ok(());
    }
    Err(Failed(format!(
        "these processes of the cluster run a release before 0.5: {}; upgrade them to 0.5 first, or stop them all; one that \
         was killed counts for 30 s more",
        addresses.join(", ")
    )))
}

impl Upgrades {
    /// Follows the upgrade from `registered` on.
    pub fn new(
        store: Arc<dyn Store>,
        release: &'static Release,
        membership: Membership,
        hosts: Option<Hosts>,
        metadata: Metadata,
        registered: Upgrade,
    ) -> Self {
        metadata.clusters().set_own_format(registered.format);
        Self { store, release, membership, hosts, metadata, known: Arc::new(watch::Sender::new(registered)) }
    }

    /// Follows the document for as long as it may change: while processes support a format that is not finalized.
    /// Otherwise it reads nothing.
    pub fn follow(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut members, mut changes) = (self.membership.watch(), self.known.subscribe());
            loop {
                let known = changes.borrow_and_update().clone();
                let has_newer = members.borrow_and_update().all().any(|member| known.format < member.release.format);
                if !(has_newer && self.hosts.is_some()) {
                    tokio::select! {
                        biased;
                        _ = changes.changed() => {}
                        _ = members.changed() => {}
                    }
                    continue;
                }
                if let Err(cause) = self.refresh().await {
                    warn!(%cause, "cannot follow the cluster's upgrade; retrying");
                }
                sleep(POLL_INTERVAL).await;
            }
        })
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

    /// Reads the document, and tells its format to the cluster's description.
    async fn refresh(&self) -> Result<(i64, Upgrade), Unavailable> {
        let read = read_upgrade(&*self.store).await?;
        let (version, upgrade) = read.ok_or_else(|| Unavailable("the record of the upgrade is missing".into()))?;
        self.known.send_if_modified(|known| {
            let is_newer = known.format <= upgrade.format && *known != upgrade;
            if is_newer {
                self.metadata.clusters().set_own_format(upgrade.format);
                known.clone_from(&upgrade);
            }
            is_newer
        });
        Ok((version, upgrade))
    }

    /// Finalizes the newest format of any process. Does nothing if the cluster writes it already.
    async fn finalize(&self) -> Result<(), Status> {
        for _ in 0..MAX_ATTEMPTS {
            let (version, upgrade) = self.refresh().await.map_err(unavailable)?;
            let processes = self.membership.possibly_running().await.map_err(unavailable)?;
            let Some(format) = format_to_finalize(upgrade.format, &processes).map_err(Status::failed_precondition)?
            else {
                return Ok(());
            };
            let upgrade = Upgrade { format, release: self.release.version.into() };
            if write_upgrade(&*self.store, Some(version), &upgrade).await.map_err(unavailable)? {
                info!(format, release = self.release.version, "the upgrade is finalized");
                // A process that is not reached reads the document by itself.
                self.tell_other_processes().await;
                return Ok(());
            }
        }
        Err(Status::unavailable("processes keep starting; try again"))
    }

    /// Makes the other processes read the document.
    async fn tell_other_processes(&self) {
        let calls = self.hosts.iter().flat_map(Hosts::all_others).map(async |host| {
            let mut client = LifecycleServiceClient::new(host.channel());
            let _ = timeout(CALL_TIMEOUT, host.await_response(client.get_upgrade(GetUpgradeRequest {}))).await;
        });
        join_all(Vec::from_iter(calls)).await;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_below_the_oldest_format_is_named() {
        let release = |format| MemberRelease { version: "".into(), format };
        let refusal =
            |formats: [u32; 2]| refuse_outdated_processes(["one:1", "two:1"].into_iter().zip(&formats.map(release)));
        assert_eq!(refusal([format::OLDEST, format::NEWEST]), Ok(()));
        for outdated in 0..format::OLDEST {
            let Failed(text) = refusal([format::NEWEST, outdated]).unwrap_err();
            assert!(
                text.contains("a release before 0.5: two:1; upgrade them to 0.5 first, or stop them all"),
                "{text}"
            );
        }
    }
}
