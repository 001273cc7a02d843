//! An operator's remedy may leave a cluster with less than it has confirmed. **A standby leaves the in-sync set before that.**
//!
//! The standby records the sacrifice with the damage, and its member reports that. The active cluster drops such a replica, and the
//! quorum promotes no such cluster. The record is cleared once the standby has fetched the run from the active cluster.

use std::time::Duration;

use documents::scrubs::subject;
use proto::meridian::verification::v1::{
    Damage, ListRunDigestsRequest, RunName, Sacrifice, Scrubs, verification_service_client::VerificationServiceClient,
};
use replicator::{ids::WorkflowKey, time::Timestamp};
use tokio::time::{Instant, sleep};
use tonic::Status;
use tracing::info;

use super::Reliance;
use crate::{Reconciler, repair::copy_listed_branches};

impl Reconciler {
    /// Records the sacrifice, and waits until the quorum no longer counts on this cluster for the workflow.
    pub(super) async fn leave_in_sync_set(&self, damage: &Damage, workflow: &WorkflowKey) -> Result<(), Status> {
        self.set_sacrifice(damage, Sacrifice::Pending).await?;
        let deadline = Instant::now() + LEAVING_TIMEOUT;
        while (self.scrubbing.reliance)(workflow) != Reliance::None {
            if deadline <= Instant::now() {
                self.set_sacrifice(damage, Sacrifice::Unspecified).await?;
                return Err(Status::failed_precondition(
                    "nothing was changed: this cluster must stop being the synchronous replica before it gives up writes, and the \
                     active cluster has not released it; try again when that cluster is back, or after a failover",
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Stores an entry that replaces the earlier one about its run.
    pub(super) async fn set_sacrifice(&self, damage: &Damage, sacrifice: Sacrifice) -> Result<(), Status> {
        let known = self.scrubbing.results.get();
        let earlier = known.damage.iter().find(|it| subject(it) == subject(damage));
        let time = Some(time_after(earlier, (self.now)()).into());
        let entry = Damage { time, sacrifice: sacrifice.into(), ..damage.clone() };
        self.scrubbing.results.merge(Scrubs { damage: vec![entry], ..Scrubs::default() }).await
    }

    /// Settles each sacrifice of this cluster whose remedy has been written. Never returns.
    pub(super) async fn settle_sacrifices(&self) {
        let (results, own) = (&self.scrubbing.results, self.metadata.clusters().own().name.to_string());
        let mut changes = results.subscribe();
        let is_due = |it: &&Damage| it.cluster == own && it.sacrifice() == Sacrifice::Pending && it.obstacle.is_empty();
        // The sender lives as long as `self`.
        while changes.wait_for(|all| all.damage.iter().any(|it| is_due(&it))).await.is_ok() {
            let all = results.get();
            for damage in all.damage.iter().filter(is_due).filter(|_| results.is_owner()) {
                let settled = match self.fetch_again(damage).await {
                    Ok(outcome) => self.set_sacrifice(damage, outcome).await,
                    Err(status) => Err(status),
                };
                if let Err(status) = settled {
                    info!(status = status.message(), "cannot fetch a run whose writes were given up");
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Copies all that the active cluster has of a run. Returns what is left of the sacrifice.
    async fn fetch_again(&self, damage: &Damage) -> Result<Sacrifice, Status> {
        let Some(namespace) = self.metadata.namespaces().get(&damage.namespace) else {
            return Ok(Sacrifice::Unspecified);
        };
        let (view, workflow) = (self.metadata.clusters().view(), damage.workflow_id.as_str().into());
        let active = &namespace.assignment(&workflow).cluster;
        if active == view.current() {
            return Ok(Sacrifice::Final);
        }
        let peer = view.peers.get(active).ok_or_else(|| Status::unavailable(format!("{active} is not connected")))?;
        if peer.temporal.is_some() {
            return Ok(Sacrifice::Final);
        }
        let run = RunName { workflow_id: damage.workflow_id.clone(), run_id: damage.run_id.clone() };
        let request =
            ListRunDigestsRequest { namespace: namespace.name.clone(), runs: vec![run.clone()], ..Default::default() };
        let listed = VerificationServiceClient::new(peer.channel.clone()).list_run_digests(request).await?;
        let Some(theirs) = listed.into_inner().runs.pop().filter(|it| !it.is_hidden) else {
            return Ok(Sacrifice::Unspecified);
        };
        if !theirs.damage.is_empty() {
            return Ok(Sacrifice::Final);
        }
        copy_listed_branches(self, (&namespace, &run), active, &theirs).await?;
        Ok(Sacrifice::Unspecified)
    }
}

/// The time of an entry that replaces `earlier`. The later entry wins, also if the clock was set back.
pub(super) fn time_after(earlier: Option<&Damage>, now: Timestamp) -> Timestamp {
    earlier.and_then(|it| it.time).map_or(now, |time| now.max(Timestamp::from(time) + Duration::from_nanos(1)))
}

/// Long enough for a third cluster to become the replica.
const LEAVING_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
