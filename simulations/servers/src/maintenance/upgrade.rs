//! A rolling upgrade to a release with a new format, and its finalization.

use std::time::Duration;

use proto::meridian::lifecycle::v1::{
    FinalizeUpgradeRequest, UpgradeStatus, lifecycle_service_client::LifecycleServiceClient,
};
use store::release::{Release, THIS};
use tokio::time::sleep;

use super::{Operator, POLL_INTERVAL, shut_down};
use crate::{callers::Tolerance, host::Host, operator::name};

impl Operator {
    pub(super) async fn upgrade(&self, cluster: usize, rolls_back: bool, suspends: bool, pause: Duration) {
        let hosts = &self.machines.hosts[cluster];
        let replace_all = async {
            if rolls_back {
                self.callers.ledger.count("operator: rolled back");
                replace(&hosts[0], &NEXT, pause).await;
                replace(&hosts[0], Release::current(), pause).await;
            }
            for (number, host) in hosts.iter().enumerate() {
                if suspends && 0 < number && !self.is_finalized(cluster) {
                    self.suspend(cluster, host).await;
                }
                replace(host, &NEXT, pause).await;
            }
        };
        // Attempts that come too early race with every start and stop.
        let finalize_early = async {
            loop {
                self.finalize(cluster).await;
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = replace_all => {}
            () = finalize_early => {}
        }
        let pending = async || match self.finalize(cluster).await {
            Some(status) if status.format == NEXT.format => None,
            status => Some(format!("{} has {status:?}", name(cluster))),
        };
        self.expect("an upgrade can be finalized", pending).await;
        self.callers.ledger.count("operator: upgraded");
    }

    /// Suspends a process of the previous release, and checks that it does not go on in an upgraded cluster.
    async fn suspend(&self, cluster: usize, host: &Host) {
        host.freeze(SUSPENSION);
        sleep(SUSPENSION).await;
        if self.is_finalized(cluster) {
            let pending = async || host.is_serving().then(|| format!("a process of {} still runs", name(cluster)));
            self.expect("a process of the previous release exits after an upgrade is finalized", pending).await;
        }
    }

    fn is_finalized(&self, cluster: usize) -> bool {
        self.machines.disks[cluster].tables().format() == NEXT.format
    }

    async fn finalize(&self, cluster: usize) -> Option<UpgradeStatus> {
        let mut client = LifecycleServiceClient::new(self.callers.channel(cluster, cluster));
        let finalized = client.finalize_upgrade(FinalizeUpgradeRequest {});
        self.callers.once("FinalizeUpgrade", Tolerance::UntilStarted, finalized).await
    }
}

async fn replace(host: &Host, release: &'static Release, pause: Duration) {
    host.install(release);
    shut_down(host).await;
    host.start();
    sleep(pause).await;
}

/// A release with a new format.
const NEXT: Release = Release { version: "99.0.0-simulated", format: THIS.format + 1, ..THIS };

/// Longer than a silent process counts as possibly running.
const SUSPENSION: Duration = Duration::from_secs(45);
