//! A drill in progress: its evidence, and the reports through which the clusters store it.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use proto::meridian::{
    drill::v1::{
        Drill as Kept, DrillPlan, State as KeptState, TellDrillRequest, drill_service_client::DrillServiceClient,
    },
    shares::v1::MovedPart,
};
use replicator_types::{
    placement::{BUCKETS, IdSet},
    time::{Timestamp, proto_duration},
};
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::drills::{
    evidence::{Evidence, State, Trial},
    sites::Sites,
};

/// A drill in progress.
pub struct ActiveDrill<'a> {
    /// The ID of the drill.
    pub id: String,
    /// What it is to do.
    pub plan: &'a DrillPlan,
    pub(crate) sites: &'a Sites,
    began: Timestamp,
    evidence: Mutex<Evidence>,
}

/// A namespace of a drill, its workflow IDs that move, its original cluster, and its target.
pub struct Route {
    pub(crate) namespace: String,
    pub(crate) ids: IdSet,
    pub(crate) home: String,
    pub(crate) to: String,
}

impl<'a> ActiveDrill<'a> {
    /// A drill that has recorded this evidence so far.
    pub fn new(sites: &'a Sites, plan: &'a DrillPlan, began: Timestamp, evidence: Evidence) -> Self {
        Self { id: evidence.id.clone(), plan, sites, began, evidence: Mutex::new(evidence) }
    }

    /// Read or modify the evidence.
    pub(crate) fn with_evidence<T>(&self, access: impl FnOnce(&mut Evidence) -> T) -> T {
        access(&mut self.evidence.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn update_trial(&self, index: usize, note: impl FnOnce(&mut Trial)) {
        self.with_evidence(|evidence| note(&mut evidence.namespaces[index]));
    }

    /// Record why a namespace does not pass. The first reason counts.
    pub(crate) fn note_failure(&self, index: usize, finding: String) {
        self.update_trial(index, |trial| _ = trial.finding.get_or_insert(finding.into()));
    }

    /// Why one of these namespaces does not pass.
    pub(crate) fn first_finding(&self, indices: &[usize]) -> Option<String> {
        let finding = |trial: &Trial| {
            Some(format!("namespace {}: {}", trial.namespace.as_str(), trial.finding.as_ref()?.as_str()))
        };
        self.with_evidence(|evidence| indices.iter().find_map(|index| finding(&evidence.namespaces[*index])))
    }

    /// Where the namespace with this index moves.
    pub fn route(&self, index: usize) -> Route {
        self.with_evidence(|evidence| {
            let Trial { namespace, percent, home, to, .. } = &evidence.namespaces[index];
            let ids = IdSet::select("", percent.unwrap_or(BUCKETS));
            Route { namespace: namespace.as_str().into(), ids, home: home.as_str().into(), to: to.as_str().into() }
        })
    }

    /// Report the drill's progress periodically until an abort is requested.
    pub(crate) async fn until_aborted(&self) {
        loop {
            sleep(REPORT_INTERVAL).await;
            // A report may fail during a failover.
            if matches!(self.report().await, Ok(true)) {
                return;
            }
        }
    }

    /// Store the drill's progress in a cluster. Returns whether an abort has been requested.
    pub async fn report(&self) -> Result<bool, Status> {
        let drill = self.with_evidence(|evidence| Kept {
            id: evidence.id.clone(),
            state: match evidence.state {
                State::Running => KeptState::Running,
                State::Passed => KeptState::Passed,
                State::Failed => KeptState::Failed,
                State::Aborted => KeptState::Aborted,
            }
            .into(),
            began: Some(self.began.into()),
            told: Some(self.sites.now().into()),
            namespaces: evidence.namespaces.iter().map(|trial| trial.namespace.as_str().to_owned()).collect(),
            finding: evidence.finding.as_ref().map(|finding| finding.as_str().to_owned()).unwrap_or_default(),
            is_to_abort: false,
            evidence: serde_json::to_vec(evidence).expect("evidence is serializable").into(),
            recovery_time: evidence.recovery_time().map(proto_duration),
            lost_signals: evidence.lost_signals(),
        });
        // An evacuation has a record of its own.
        let routes = self.with_evidence(|it| if it.evacuated.is_some() { 0 } else { it.namespaces.len() });
        let parts = Vec::from_iter((0..routes).map(|index| {
            let Route { namespace, ids, home, to } = self.route(index);
            MovedPart { namespace, ids: ids.to_wire(), from_cluster: home, to_cluster: to, failover_version: 0 }
        }));
        let recorded = self.sites.call_any(REPORT_TIMEOUT, |channel| {
            let request = TellDrillRequest { drill: Some(drill.clone()), parts: parts.clone() };
            async move { Ok(DrillServiceClient::new(channel).tell_drill(request).await?.into_inner().is_to_abort) }
        });
        recorded.await
    }
}

/// Tells from a drill's reports whether the process that runs the drill is gone. That process has stamped them with its own
/// clock, so only a change of the stamp counts.
#[derive(Default)]
pub struct Liveness {
    /// The stamp of the last report, and when it was first seen.
    last: Option<(Option<Timestamp>, Instant)>,
}

impl Liveness {
    /// Whether the record of the drill, or its absence, has stayed the same for too long.
    pub fn is_gone(&mut self, kept: Option<&Kept>, now: Instant) -> bool {
        let told = kept.and_then(|it| it.told).map(Timestamp::from);
        let since = self.last.filter(|(known, _)| *known == told).map_or(now, |(_, since)| since);
        self.last = Some((told, since));
        LIVENESS_TIMEOUT < now - since
    }
}

/// Interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How long a progress report is retried.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The process that runs a drill is considered gone if it does not report for this long.
pub const LIVENESS_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_lives_while_its_reports_change_whatever_their_clock() {
        let (mut liveness, start) = (Liveness::default(), Instant::now());
        for (elapsed, told, is_gone) in [(0, 7, false), (10, 7, false), (11, 3, false), (21, 3, false), (22, 3, true)] {
            let kept = Kept { told: Some(Timestamp(told).into()), ..Kept::default() };
            let now = start + Duration::from_secs(elapsed);
            assert_eq!(liveness.is_gone(Some(&kept), now), is_gone, "after {elapsed} s");
        }
    }
}
