//! Changes a stopped cluster's number of shards, with the code of `meridian store copy --shards`.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use simulations::random::Random;
use tokio::time::sleep;

use super::{Operator, shut_down};
use crate::{
    host::Host,
    store::{Disk, Storage, Tables},
};

impl Operator {
    /// The copy checks the number only against what the cluster has heard of its peer. If it turns out not to suit the
    /// peer, replication of workflows stops, and the operator copies the cluster back to its earlier number.
    pub(super) async fn reshard(&self, cluster: usize, shards: u32, is_killed: bool, downtime: Duration) {
        let shards_of = |cluster: usize| self.machines.hosts[cluster][0].configured_shards();
        let before = shards_of(cluster);
        self.copy(cluster, shards, is_killed, downtime).await;
        let (own, peer) = (shards_of(cluster), shards_of(1 - cluster));
        if !own.max(peer).is_multiple_of(own.min(peer)) {
            self.callers.ledger.count("operator: resharded to an incompatible number");
            sleep(TIME_TO_NOTICE).await;
            self.copy(cluster, before, is_killed, downtime).await;
        }
    }

    async fn copy(&self, cluster: usize, shards: u32, is_killed: bool, downtime: Duration) {
        let (hosts, disk, ledger) =
            (&self.machines.hosts[cluster], &self.machines.disks[cluster], &self.callers.ledger);
        if !is_killed {
            join_all(hosts.iter().map(shut_down)).await;
        }
        hosts.iter().for_each(Host::crash);
        // The copy takes no simulated time, so no process starts meanwhile.
        let (from, to) = (ideal_disk(disk.tables().clone()), ideal_disk(Tables::default()));
        match cluster::copy_store(&Disk::open(from), &Disk::open(to.clone()), Some(shards), |_| {}).await {
            Ok(_) => {
                disk.tables().clone_from(&to.tables());
                hosts.iter().for_each(|host| host.configure_shards(shards));
                ledger.resharded(cluster, &disk.tables());
                ledger.count("operator: resharded");
            }
            Err(refusal) if REFUSALS.iter().any(|text| refusal.0.contains(text)) => {
                ledger.note(format!("the copy is refused: {refusal}"));
                ledger.count("operator: resharding refused");
            }
            Err(failed) => ledger.report_violation("a stopped cluster can be copied", failed.0),
        }
        sleep(downtime).await;
        hosts.iter().for_each(Host::start);
    }
}

/// Storage without latency or faults.
fn ideal_disk(tables: Tables) -> Arc<Storage> {
    let storage = Storage::new(Random::of(0, "ideal disk", 0), Box::new(|_, _| {}));
    *storage.tables() = tables;
    Arc::new(storage)
}

/// The refusals that depend on the plan: the number does not fit the peer's, or the
/// cluster was upgraded beyond the release that makes the copy.
const REFUSALS: [&str; 2] = ["must be a multiple of the other", "was finalized"];

const TIME_TO_NOTICE: Duration = Duration::from_secs(8);
