//! A batch job is dispatched to the server's own worker, and its progress never decreases.

use prost::Message;
use replicator::{batch, io::Call, workflow::kinds::BatchJobState};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{Moment, Rule, Scene};

pub(super) struct Batches;

impl Rule for Batches {
    fn promise(&self) -> &'static str {
        "a batch job records its progress"
    }

    fn see(&mut self, _: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let Moment::Answered(exchange) = *moment else { return Ok(()) };
        let Some(job) = exchange.current.filter(|_| exchange.is_alone) else { return Ok(()) };
        match exchange.call {
            Call::StartBatch(wanted, progress) => {
                same("whether it starts", exchange.reply.is_ok(), exchange.before.is_none())?;
                if exchange.before.is_some() {
                    return Ok(());
                }
                let (start, order) = (&job.execution.start, job.kind_state::<BatchJobState>());
                same("its type and queue", (start.workflow_type(), start.task_queue()), (batch::TYPE, batch::QUEUE))?;
                same("its request", order.map(|it| it.request.encode_to_vec()), Some(wanted.encode_to_vec()))?;
                require(job.workflow_task.pending.is_some(), "it has a task")?;
                same("its progress", job.batch_progress().as_ref(), Some(progress))
            }
            Call::TellBatch { progress, is_over } => {
                let Some(before) = exchange.before.filter(|before| before.is_open()) else {
                    return require(exchange.reply.is_err(), "a finished job accepts no progress report");
                };
                let old = before.batch_progress().ok_or("it has no progress")?;
                let is_news = old.complete + old.failed <= progress.complete + progress.failed;
                same("whether it is finished", !job.is_open(), *is_over && is_news)?;
                same("whether it is written", before.next_event_id() < job.next_event_id(), is_news)?;
                same("its progress", job.batch_progress().as_ref(), Some(if is_news { progress } else { &old }))
            }
            _ => Ok(()),
        }
    }
}
