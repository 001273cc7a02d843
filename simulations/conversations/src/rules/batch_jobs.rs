//! A batch job is dispatched to the server's own worker, and its progress never decreases.

use prost::Message;
use proto::meridian::batch::v1::Progress;
use replicator::{batch, io::Call, workflow::kinds::BatchJobState};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{ClusterEvent, Context, Rule};

pub(super) struct BatchJobs;

impl Rule for BatchJobs {
    fn invariant(&self) -> &'static str {
        "a batch job records its progress"
    }

    fn observe(&mut self, _: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let ClusterEvent::Replied(exchange) = *observed else { return Ok(()) };
        let Some(job) = exchange.current.filter(|_| exchange.is_isolated) else { return Ok(()) };
        match exchange.call {
            Call::StartBatch(request, progress) => {
                same("whether it starts", exchange.reply.is_ok(), exchange.before.is_none())?;
                if exchange.before.is_some() {
                    return Ok(());
                }
                let (start, state) = (&job.execution.start, job.kind_state::<BatchJobState>());
                same("its type and queue", (start.workflow_type(), start.task_queue()), (batch::TYPE, batch::QUEUE))?;
                same("its request", state.map(|it| it.request.encode_to_vec()), Some(request.encode_to_vec()))?;
                require(job.workflow_task.pending.is_some(), "it has a task")?;
                // The clusters of a conversation are finalized.
                let first = Progress { has_fixed_request_ids: true, ..progress.clone() };
                same("its progress", job.batch_progress(), Some(first))
            }
            Call::ReportBatchProgress { progress, is_done } => {
                let Some(before) = exchange.before.filter(|before| before.is_open()) else {
                    return require(exchange.reply.is_err(), "a finished job accepts no progress report");
                };
                let old = before.batch_progress().ok_or("it has no progress")?;
                let is_fresh = old.complete + old.failed <= progress.complete + progress.failed;
                same("whether it is finished", !job.is_open(), *is_done && is_fresh)?;
                same("whether it is written", before.next_event_id() < job.next_event_id(), is_fresh)?;
                same("its progress", job.batch_progress().as_ref(), Some(if is_fresh { progress } else { &old }))
            }
            _ => Ok(()),
        }
    }
}
