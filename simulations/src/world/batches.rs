//! Batch jobs: a host signals a job's workflows one after the other, and records its progress after each.

use std::time::Duration;

use proto::{
    meridian::batch::v1::Progress,
    temporal::api::{
        batch::v1::BatchOperationSignal,
        common::v1::WorkflowExecution,
        workflowservice::v1::{StartBatchOperationRequest, start_batch_operation_request::Operation},
    },
};
use replicator::{
    batch,
    ids::WorkflowKey,
    io::{Call, Failure, Reply, Request},
    workflow::MutableState,
};

use super::{Event, World, calls::Purpose, offers::Offer, requests::signal};
use crate::{checkers::Observation, plan::workflow_name, trace::Place};

/// One step of a job that a host executes.
#[derive(Clone)]
pub(super) struct BatchStep {
    /// The offer through which the host got the job.
    offer: Offer,
    /// The job's progress after this step, and whether the job is then done.
    progress: Progress,
    is_done: bool,
}

/// The call that starts a job which signals the first client workflows.
pub(super) fn request(workflow_id: &str) -> Call {
    let targets = |number| WorkflowExecution { workflow_id: workflow_name(number), run_id: String::new() };
    let signal = BatchOperationSignal { signal: "go".into(), ..BatchOperationSignal::default() };
    #[allow(deprecated, reason = "it names workflows without a type of their own")]
    let request = StartBatchOperationRequest {
        job_id: workflow_id.trim_start_matches(batch::PREFIX).to_owned(),
        reason: "all of them".into(),
        executions: (0..TARGETS).map(targets).collect(),
        operation: Some(Operation::SignalOperation(signal)),
        ..StartBatchOperationRequest::default()
    };
    Call::StartBatch(Box::new(request), Progress { total: i64::from(TARGETS), ..Progress::default() })
}

impl World {
    /// Executes the next step of a job that is offered to a host.
    pub(super) fn continue_batch(&mut self, offer: Offer) {
        let Offer { cluster, ref run, scheduled, ticket, .. } = offer;
        let stored = self.clusters[cluster].store.run(run).and_then(|stored| MutableState::decode(stored).ok());
        let Some(mut progress) = stored.filter(MutableState::is_open).and_then(|state| state.batch_progress()) else {
            return self.clusters[cluster].matching.remove(run, scheduled, ticket);
        };
        let target = workflow_name(u32::try_from(progress.named).expect("few"));
        let workflow = WorkflowKey { namespace: run.workflow.namespace, workflow: target.as_str().into() };
        (progress.named, progress.complete) = (progress.named + 1, progress.complete + 1);
        let is_done = progress.named == progress.total;
        // A repeated signal from the same job is deduplicated.
        let request_id = format!("{} {target}", run.workflow.workflow);
        self.observe(&Observation::SignalSent { workflow: &workflow, request_id: &request_id });
        let is_split =
            self.clusters[cluster].records.get(&workflow.namespace).is_some_and(|it| it.placement.is_split());
        let to = if is_split { self.believed_active(cluster, &workflow) } else { cluster };
        let request = Request { call: signal(&workflow, &request_id), workflow, run: None };
        self.call(cluster, to, request, Purpose::Batch(BatchStep { offer, progress, is_done }, false));
    }

    /// Handles the reply to a job's signal or progress report.
    pub(super) fn on_batch_reply(&mut self, step: BatchStep, is_progress_report: bool, reply: Option<Reply>) {
        let offer = step.offer.clone();
        let Offer { cluster, incarnation, ref run, .. } = offer;
        if self.clusters[cluster].incarnation != incarnation {
            return;
        }
        match reply {
            // Shards learn of a failover one after the other. A host of the new active cluster gets the job, too.
            None
            | Some(Err(
                Failure::Unavailable(_)
                | Failure::Damaged(_)
                | Failure::ResourceExhausted { .. }
                | Failure::NotActive { .. },
            )) => {
                self.after(RETRY_DELAY, Event::Offer(offer));
            }
            // A missing workflow counts as done.
            Some(_) if !is_progress_report => {
                let call = Call::ReportBatchProgress { progress: step.progress.clone(), is_done: step.is_done };
                let request = Request { workflow: run.workflow.clone(), run: Some(run.run), call };
                self.call(cluster, cluster, request, Purpose::Batch(step, true));
            }
            Some(_) => {
                if step.is_done {
                    self.coverage.hit("path: batch job done");
                    self.note(Place::World, "batch", Some(&run.workflow.workflow), format_args!("is done"));
                }
                self.after(PAUSE, Event::Offer(offer));
            }
        }
    }
}

/// The number of workflows in a job.
const TARGETS: u32 = 8;

/// The pause between two workflows.
const PAUSE: Duration = Duration::from_millis(100);

/// The delay before a workflow is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);
