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
    pub(super) async fn reshard(&self, cluster: usize, shards: u32, is_killed: bool, downtime: Duration) {
        let (hosts, disk, ledger) =
            (&self.machines.hosts[cluster], &self.machines.disks[cluster], &self.callers.ledger);
        // The copy checks the number only against what the cluster has heard of its peer.
        let peer_shards = self.machines.hosts[1 - cluster][0].configured_shards();
        if !shards.max(peer_shards).is_multiple_of(shards.min(peer_shards)) {
            return;
        }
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

/// The refusals that depend on the plan: the number does not fit the peer's, the peer has not connected yet, or the
/// cluster was upgraded beyond the release that makes the copy.
const REFUSALS: [&str; 3] = ["must be a multiple of the other", "has not announced", "was finalized"];
