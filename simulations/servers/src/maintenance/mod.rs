//! An operator who changes running clusters: upgrades them, changes their number of shards, and retires one.

mod resharding;
mod retirement;
mod upgrade;

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::{callers::Callers, host::Host, machines::Machines, plan::Maintenance};

/// What the operator has access to.
pub(crate) struct Operator {
    pub(crate) machines: Machines,
    pub(crate) callers: Callers,
}

impl Operator {
    /// Makes the changes one after the other. Faults go on meanwhile.
    pub(crate) async fn maintain(&self, begin: Instant, changes: &[(Duration, Maintenance)]) {
        for (at, change) in changes {
            sleep_until(begin + *at).await;
            self.callers.ledger.note(format!("{change:?}"));
            match *change {
                Maintenance::Reshard { cluster, shards, is_killed, downtime } => {
                    self.reshard(cluster, shards, is_killed, downtime).await;
                }
                Maintenance::Upgrade { cluster, rolls_back, suspends, pause } => {
                    self.upgrade(cluster, rolls_back, suspends, pause).await;
                }
            }
        }
    }

    /// Waits until `pending` returns nothing. If that takes too long, what it returns violates the invariant.
    async fn expect(&self, invariant: &'static str, mut pending: impl AsyncFnMut() -> Option<String>) {
        let begin = Instant::now();
        while let Some(reason) = pending().await {
            if begin.elapsed() > PATIENCE {
                return self.callers.ledger.report_violation(invariant, format!("{reason}, after {PATIENCE:?}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Asks a process to stop, and kills it after a grace period, as a supervisor does.
async fn shut_down(host: &Host) {
    let _late = timeout(GRACE_PERIOD, host.stop()).await;
    host.crash();
}

const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Longer than the faults of any world last.
const PATIENCE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
