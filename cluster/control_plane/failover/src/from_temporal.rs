//! The graceful failover of a namespace that is active in Temporal. Only Temporal can pause its writes, so its own workflow
//! does the handover. This cluster first makes sure of what that workflow does not check: that it has every open run.

use std::time::Duration;

use proto::meridian::failover::v1::{
    FailoverPlan, HandoverEnded, HandoverProgress, HandoverResult, Switching, Waiting, handover_progress::Stage,
};
use reconciliation::migration::Source;
use replicator::{placement::IdSet, time::proto_duration, version::ClusterName};
use takeover_readiness::{requirements, requirements::Waivers};
use temporal_client::{HandoverState, HandoverTerms};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tonic::Status;

use crate::Failovers;

/// A handover from Temporal to this cluster.
pub(super) struct Takeover {
    pub(super) failovers: Failovers,
    pub(super) source: Source,
    pub(super) waivers: Waivers,
    pub(super) catch_up: Duration,
    pub(super) max_pause: Duration,
    pub(super) progress: mpsc::UnboundedSender<HandoverProgress>,
}

impl Takeover {
    /// Runs it to its end, also if the caller has gone.
    pub(super) async fn run(self) {
        let (before, metadata) = (&self.source.namespace, &self.failovers.driver.metadata);
        let outcome = self.hand_over().await.unwrap_or_else(|status| (Duration::ZERO, Some(status.message().into())));
        let now = metadata.namespaces().get_by_id(before.id).unwrap_or_else(|| before.clone());
        let result = match &now.home().cluster {
            active if *active == self.here() => HandoverResult::Moved,
            active if *active == before.home().cluster => HandoverResult::Kept,
            _ => HandoverResult::Overtaken,
        };
        let reason = outcome.1.unwrap_or_default();
        tracing::info!(namespace = before.name, from = %before.home().cluster, active = %now.home().cluster, reason, "handover from Temporal finished");
        self.report(Stage::Ended(HandoverEnded {
            result: result.into(),
            active_cluster: now.home().cluster.to_string(),
            old_version: before.home().version.0,
            new_version: now.home().version.0,
            writes_paused: Some(proto_duration(outcome.0)),
            reason,
        }));
    }

    /// Returns how long writes were paused, and why Temporal's workflow has failed.
    async fn hand_over(&self) -> Result<(Duration, Option<String>), Status> {
        let (Source { namespace, peer, id, .. }, here) = (&self.source, self.here());
        self.waiting("checking that every open run is here".into());
        if let Some(failed) = self.failovers.reconciler.reconcile_open_runs(&self.source).await?.pop() {
            let run = failed.run.unwrap_or_default();
            let text =
                format!("run {} of workflow {} cannot be copied: {}", run.run_id, run.workflow_id, failed.reason);
            return Err(Status::failed_precondition(text));
        }
        let (deadline, inspector) = (Instant::now() + self.catch_up, self.failovers.driver.inspector());
        let ready = inspector.wait_until_ready(namespace, &here, &self.waivers, |reason| self.waiting(reason));
        if timeout(self.catch_up, ready).await.is_err() {
            let unmet = inspector.unmet(namespace, &here, &self.waivers).await;
            return Err(Status::deadline_exceeded(requirements::blockers(&unmet).join("; ")));
        }
        let terms = HandoverTerms { namespace: &namespace.name, to: here.as_str(), max_pause: self.max_pause };
        peer.client.start_handover(terms).await?;
        let mut paused_since = None;
        loop {
            let state = peer.client.handover_state(&namespace.name).await?;
            if state != HandoverState::CatchingUp {
                // Temporal's queue of namespaces is polled only once a second.
                self.failovers.driver.metadata.fetch_namespace(namespace.id, *id).await?;
            }
            match state {
                HandoverState::Ended { paused, failure } => return Ok((paused, failure)),
                HandoverState::Paused
                    if self.max_pause + SWITCH_TIMEOUT < paused_since.get_or_insert_with(Instant::now).elapsed() =>
                {
                    return Err(peer.client.stalled_handover(&namespace.name).await);
                }
                HandoverState::Paused => self.report(Stage::Switching(Switching {})),
                HandoverState::CatchingUp if deadline <= Instant::now() => {
                    peer.client.abort_handover(&namespace.name, &format!("{here} did not catch up in time")).await?;
                }
                HandoverState::CatchingUp => self.waiting(format!("Temporal waits for {here} to catch up")),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn here(&self) -> ClusterName {
        self.failovers.driver.metadata.clusters().own().name.clone()
    }

    fn waiting(&self, reason: String) {
        self.report(Stage::CatchingUp(Waiting { reason, ..Waiting::default() }));
    }

    fn report(&self, stage: Stage) {
        // The caller may have gone.
        let _ = self.progress.send(HandoverProgress { stage: Some(stage) });
    }
}

impl Failovers {
    /// The plan of a failover from Temporal, which does not tell what it has not sent.
    pub(super) async fn plan_from_temporal(&self, source: &Source, to: &ClusterName, is_urgent: bool) -> FailoverPlan {
        let mut plan = self.plan_without_active(&source.namespace, &IdSet::ALL, to, is_urgent).await;
        if let Ok(Ok(holdups)) = timeout(PLAN_TIMEOUT, source.peer.client.holdups(&source.namespace.name)).await {
            let unmet = self.driver.inspector().unmet(&source.namespace, to, &Waivers::default()).await;
            plan.blockers = holdups.into_iter().chain(requirements::blockers(&unmet)).collect();
            plan.outage = None;
        }
        plan
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long Temporal's workflow may take beyond the pause, to update the namespace.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(30);
const PLAN_TIMEOUT: Duration = Duration::from_secs(3);
