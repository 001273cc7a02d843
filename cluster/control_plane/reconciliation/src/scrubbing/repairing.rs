//! Serves a request to repair one run: has its shard write [the plan](super::planning), checks the result, and records it.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use documents::scrubs::subject;
use host_calls::is_moved;
use integrity::{Inspection, inspect};
use multi_host::{operator_calls::failure_status, workflow_routes::host_response};
use proto::{
    meridian::verification::v1::{
        Damage, Remedy, RepairRunRequest, RepairRunResponse, Sacrifice, Scrubs,
        verification_service_client::VerificationServiceClient,
    },
    temporal::api::workflowservice::v1::TerminateWorkflowExecutionRequest,
};
use replicator::{
    io::{Call, Failure, Request},
    probes::{Probe, reach},
    workflow::{MutableState, repair::Repair},
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tracing::{error, warn};

use super::{
    Reliance,
    copies::ACKNOWLEDGEMENT_TIMEOUT,
    planning::{Case, Plan, unavailable},
    sacrifices::time_after,
    verdict::{Occasion, Role},
};
use crate::Reconciler;

/// Serves `RepairRun`, on the host that owns the run.
pub(crate) async fn repair_run(here: &Reconciler, request: RepairRunRequest) -> Result<RepairRunResponse, Status> {
    let (namespace, run) = here.run_key(&request.namespace, request.run.as_ref())?;
    let remedy = Remedy::try_from(request.remedy).map_err(|_| Status::invalid_argument("remedy is not known"))?;
    let shard = here.history.shard_of(&run.workflow);
    let occasion = match (request.compare, remedy) {
        (false, Remedy::Unspecified) => Occasion::Fault,
        _ => Occasion::Comparison,
    };
    let case = Case {
        here,
        namespace: &namespace,
        run: &run,
        shard,
        remedy,
        occasion,
        deadline: Instant::now() + ACKNOWLEDGEMENT_TIMEOUT,
    };
    let mut route = here.route_to(&run.workflow);
    loop {
        let response = match route.next().await? {
            None => Box::pin(case.repair_and_record()).await,
            Some(host) => {
                let mut client = VerificationServiceClient::new(host.channel());
                host_response(host.await_response(client.repair_run(request.clone())).await)
            }
        };
        if !response.as_ref().is_err_and(is_moved) {
            return response;
        }
    }
}

/// How a request has ended. The strings are clauses, as in a [`Plan`].
enum Outcome {
    /// The run is intact, or gone as it should be.
    Sound,
    Unrepaired {
        fault: String,
        obstacle: String,
    },
    /// It is open in one cluster, although another has erased it.
    Over {
        fault: String,
    },
}

/// What the attempts of one request have seen and done.
#[derive(Default)]
struct Progress {
    /// The fault that the first write has repaired.
    repaired: Option<String>,
    /// Whether the shard had rows of the run before that write.
    was_stored: bool,
    /// Whether it is recorded that this cluster gives up writes.
    is_sacrifice: bool,
    has_tried_to_terminate: bool,
    /// How often the run has changed while its repair was being refused.
    outdated_refusals: u32,
}

impl Case<'_> {
    async fn repair_and_record(&self) -> Result<RepairRunResponse, Status> {
        let mut progress = Progress::default();
        for _ in 0..MAX_ATTEMPTS {
            if let Some(outcome) = self.attempt(&mut progress).await? {
                return self.record(outcome, progress).await;
            }
        }
        Err(Status::unavailable("the run changed during every attempt to repair it; try again"))
    }

    /// `None`: another attempt must follow. After a write, it checks the result: a lost record may have left items behind, which
    /// only then show.
    async fn attempt(&self, progress: &mut Progress) -> Result<Option<Outcome>, Status> {
        let seen = self.inspect().await?;
        let has_written = progress.repaired.is_some();
        progress.was_stored |= !has_written && (seen.stored.is_some() || !seen.faults.is_empty());
        if self.remedy == Remedy::Discard && has_written && seen.state.is_some() && seen.faults.is_empty() {
            // A peer's task that had waited in quarantine has created the discarded run anew.
            return Ok(Some(Outcome::Sound));
        }
        let (fault, repair) = match Box::pin(self.plan(seen.clone())).await? {
            Plan::Nothing => return Ok(Some(Outcome::Sound)),
            Plan::Over { fault } => return Ok(Some(Outcome::Over { fault })),
            // Another request may have repaired it while this one waited for the peers. A finding would outlast the damage.
            Plan::Refuse { .. }
                if progress.outdated_refusals < MAX_OUTDATED_REFUSALS && self.has_changed(&seen).await? =>
            {
                progress.outdated_refusals += 1;
                return Ok(None);
            }
            Plan::Refuse { fault, obstacle } => {
                reach(Probe::RepairIsRefused);
                return Ok(Some(Outcome::Unrepaired { fault, obstacle }));
            }
            Plan::Terminate { .. } if !progress.has_tried_to_terminate => {
                progress.has_tried_to_terminate = true;
                // Nothing must keep the run from being discarded, least of all a parent that is damaged too.
                _ = timeout(NOTIFICATION_TIMEOUT, self.terminate()).await;
                return Ok(None);
            }
            Plan::Terminate { fault, repair } | Plan::Write { fault, repair } => (fault, repair),
        };
        if self.remedy == Remedy::Unspecified && !self.here.history.repairs_automatically() {
            return Ok(Some(Outcome::Unrepaired { fault, obstacle: REPAIR_IS_OFF.into() }));
        }
        if !progress.is_sacrifice && Box::pin(self.gives_up_writes(&repair, seen)).await? {
            self.prepare_sacrifice(&fault).await?;
            progress.is_sacrifice = true;
        }
        match self.here.history.repair(*repair).await {
            Ok(()) => _ = progress.repaired.get_or_insert(fault),
            Err(Failure::FailedPrecondition(obstacle)) => return Ok(Some(Outcome::Unrepaired { fault, obstacle })),
            Err(Failure::Unavailable(_) | Failure::Damaged(_)) => sleep(RETRY_DELAY).await,
            Err(failure) => return Err(failure_status(failure)),
        }
        Ok(None)
    }

    async fn has_changed(&self, seen: &Inspection) -> Result<bool, Status> {
        let now = self.inspect().await?;
        Ok(now.stored != seen.stored || now.faults != seen.faults)
    }

    async fn inspect(&self) -> Result<Inspection, Status> {
        let scrubbing = &self.here.scrubbing;
        inspect(&scrubbing.store, self.shard, self.run, scrubbing.has_visibility).await.map_err(unavailable)
    }

    async fn record(&self, outcome: Outcome, progress: Progress) -> Result<RepairRunResponse, Status> {
        let Progress { repaired, was_stored, is_sacrifice, .. } = progress;
        let (is_over, has_written) = (matches!(outcome, Outcome::Over { .. }), repaired.is_some());
        let damage = match outcome {
            Outcome::Sound => repaired.map(|fault| self.entry(fault, String::new())),
            Outcome::Unrepaired { fault, obstacle } => Some(self.entry(fault, obstacle)),
            Outcome::Over { fault } => Some(self.entry(fault, OVER.into())),
        };
        // A comparison reports a run that is missing without a trace. It is no damage until something here refers to it.
        let is_damage = match &damage {
            None => false,
            Some(damage) => was_stored || !damage.obstacle.is_empty() && self.listed().await?.is_some(),
        };
        let entry = damage.clone().unwrap_or_else(|| self.entry(String::new(), String::new()));
        if is_damage || is_sacrifice || self.here.has_finding(&entry) {
            self.here.record(entry).await?;
        }
        if has_written && was_stored {
            self.here.scrubbing.needs_comparison.store(true, Relaxed);
        }
        Ok(RepairRunResponse { damage, is_over })
    }

    /// Terminates the run, and waits until it has told its parent and its callers.
    async fn terminate(&self) -> Result<(), Status> {
        let reason = "it is damaged in every cluster, and an operator has discarded it".into();
        let call = Call::Terminate(Box::new(TerminateWorkflowExecutionRequest { reason, ..Default::default() }));
        let request = Request { workflow: self.run.workflow.clone(), run: Some(self.run.run), call };
        self.here.history.call(request).await.map_err(failure_status)?;
        loop {
            let stored = self.here.scrubbing.store.run(self.shard, self.run).await.map_err(unavailable)?;
            let state = stored.and_then(|stored| MutableState::read(stored).ok());
            if state.is_none_or(|state| state.local.outstanding.call.is_none()) {
                return Ok(());
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Whether a repair is one that only the operator's remedy allows, and that may leave this cluster with less than it has confirmed.
    async fn gives_up_writes(&self, repair: &Repair, seen: Inspection) -> Result<bool, Status> {
        Ok(match self.remedy {
            Remedy::Unspecified => false,
            Remedy::Discard => repair.content.is_none(),
            Remedy::Accept => {
                matches!(Case { remedy: Remedy::Unspecified, ..*self }.plan(seen).await?, Plan::Refuse { .. })
            }
        })
    }

    async fn prepare_sacrifice(&self, fault: &str) -> Result<(), Status> {
        let damage = self.entry(fault.to_owned(), "an operator's remedy is being applied".into());
        match (self.role(), (self.here.scrubbing.reliance)(&self.run.workflow)) {
            (Role::Active, _) | (_, Reliance::OnlyCopy) => self.here.set_sacrifice(&damage, Sacrifice::Final).await,
            (Role::Standby, Reliance::None | Reliance::Replica) => {
                self.here.leave_in_sync_set(&damage, &self.run.workflow).await
            }
        }
    }

    fn entry(&self, fault: String, obstacle: String) -> Damage {
        Damage {
            cluster: self.here.metadata.clusters().own().name.to_string(),
            namespace: self.namespace.name.clone(),
            workflow_id: self.run.workflow.workflow.to_string(),
            run_id: self.run.run.to_string(),
            fault,
            obstacle,
            time: Some((self.here.now)().into()),
            ..Damage::default()
        }
    }
}

impl Reconciler {
    /// Whether the same copy of a run is recorded as damaged and not repaired.
    fn has_finding(&self, damage: &Damage) -> bool {
        self.scrubbing.results.get().damage.iter().any(|it| subject(it) == subject(damage) && !it.obstacle.is_empty())
    }

    /// Stores an entry, unless it only repeats a finding. An entry without a fault closes the earlier finding.
    pub(super) async fn record(&self, mut damage: Damage) -> Result<(), Status> {
        let earlier = self.scrubbing.results.get().damage.iter().find(|it| subject(it) == subject(&damage)).cloned();
        if let Some(earlier) = earlier {
            if !damage.obstacle.is_empty() && (&earlier.fault, &earlier.obstacle) == (&damage.fault, &damage.obstacle) {
                return Ok(());
            }
            damage.time = Some(time_after(Some(&earlier), (self.now)()).into());
            damage.sacrifice = earlier.sacrifice;
            if damage.fault.is_empty() {
                damage.fault = earlier.fault;
            }
        }
        let Damage { namespace, workflow_id: workflow, run_id: run, fault, obstacle, .. } = &damage;
        match obstacle.as_str() {
            "" => warn!(namespace, workflow, run, fault, "stored data was damaged, and is repaired"),
            _ => error!(namespace, workflow, run, fault, obstacle, "stored data is damaged, and cannot be repaired"),
        }
        self.scrubbing.results.merge(Scrubs { damage: vec![damage], ..Scrubs::default() }).await
    }
}

pub(super) const REPAIR_IS_OFF: &str = "history.repairDamagedRuns is false";
const OVER: &str = "it would run a second time";
/// A repair fails if the run is written between its inspection and the repair's write.
const MAX_ATTEMPTS: u32 = 20;
/// A busy run changes all the time.
const MAX_OUTDATED_REFUSALS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(50);
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(4);
