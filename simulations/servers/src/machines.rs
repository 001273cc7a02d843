//! Injects faults into the machines of all clusters and the network between them.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};

use crate::{
    host::Host,
    ledger::Ledger,
    network::{Network, Site},
    operator::name,
    plan::{CLUSTERS, Fault},
    store::Storage,
};

/// The machines of all clusters, and their network.
pub(crate) struct Machines {
    /// By cluster.
    pub(crate) hosts: Arc<Vec<Vec<Host>>>,
    pub(crate) disks: Arc<Vec<Arc<Storage>>>,
    pub(crate) network: Network,
    pub(crate) ledger: Ledger,
}

impl Machines {
    /// Injects a fault. A host that is down restarts at `end` at the latest.
    pub(crate) async fn inject(&self, fault: Fault, end: Instant) {
        self.ledger.note(format!("{fault:?}"));
        match fault {
            Fault::Crash(cluster, number, time) => {
                let host = &self.hosts[cluster][number];
                if host.is_up() {
                    self.ledger.count("fault: crash");
                    host.crash();
                    self.start_again(cluster, number, end.min(Instant::now() + time)).await;
                }
            }
            Fault::Restart(cluster, number, time) => {
                let host = &self.hosts[cluster][number];
                if host.is_up() {
                    self.ledger.count("fault: restart");
                    host.stop().await;
                    self.start_again(cluster, number, end.min(Instant::now() + time)).await;
                }
            }
            Fault::Partition(cluster, time) => {
                self.ledger.count("fault: hosts partitioned");
                let sites: Vec<Site> = self.sites(cluster).collect();
                self.cut(&sites, &sites, time);
            }
            Fault::Cut(from, is_both, time) => {
                self.ledger.count(if is_both { "fault: cut" } else { "fault: cut one way" });
                let here: Vec<Site> = self.sites(from).collect();
                let there: Vec<Site> = self.sites(1 - from).collect();
                self.cut(&here, &there, time);
                if is_both {
                    self.cut(&there, &here, time);
                }
            }
            Fault::Slow(time, by) => {
                self.ledger.count("fault: slow link");
                self.between(|network, one, other| {
                    network.slow(one, other, time, by);
                    network.slow(other, one, time, by);
                });
            }
            Fault::Reset => {
                self.ledger.count("fault: connections reset");
                self.between(Network::reset);
            }
            Fault::Unreachable(cluster, time) => {
                self.ledger.count("fault: callers cut off");
                let here: Vec<Site> = self.sites(cluster).collect();
                let callers: Vec<Site> = (0..CLUSTERS).map(Site::Callers).collect();
                self.cut(&callers, &here, time);
                self.cut(&here, &callers, time);
            }
            Fault::Stall(cluster, time) => {
                self.ledger.count("fault: disk stalls");
                self.disks[cluster].stall(time);
            }
            Fault::Jump(cluster, number, by) => {
                self.ledger.count("fault: clock jumps");
                self.hosts[cluster][number].clock().jump(by);
            }
        }
    }

    async fn start_again(&self, cluster: usize, number: usize, at: Instant) {
        sleep_until(at).await;
        self.hosts[cluster][number].start();
        self.ledger.note(format!("{}-{number} starts again", name(cluster)));
    }

    fn sites(&self, cluster: usize) -> impl Iterator<Item = Site> + '_ {
        self.hosts[cluster].iter().map(|host| host.site)
    }

    /// Cuts the links from each site of `from` to each site of `to`.
    fn cut(&self, from: &[Site], to: &[Site], time: Duration) {
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))) {
            if from != to {
                self.network.cut(from, to, time);
            }
        }
    }

    /// Applies a function to every pair of hosts in different clusters.
    fn between(&self, apply: impl Fn(&Network, Site, Site)) {
        for one in self.sites(0) {
            for other in self.sites(1) {
                apply(&self.network, one, other);
            }
        }
    }
}
