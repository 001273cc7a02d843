//! Client calls. Each has default values for its required fields, which the step may override.

use std::time::Duration;

use anyhow::{Context, Result};
use prost::Name;
use replicator::{activity, batch, io::Call, nexus, schedule};

use super::{Speakers, first_word};
use crate::notation::message;

impl Speakers {
    pub(super) fn client(&mut self, verb: &str, rest: &str) -> Result<bool> {
        let (word, more) = first_word(rest);
        let call = match verb {
            "start" => Call::Start(self.start(rest)?),
            "signal-with-start" => Call::SignalWithStart(self.start(&format!("signal_name=go {rest}"))?),
            "update-with-start" => Call::UpdateWithStart(self.start(more)?, update(word, "")?),
            "signal" => Call::Signal(self.once(&format!("signal_name={word}"), more)?),
            "update" => Call::Update(update(word, more)?),
            "poll-update" => Call::PollUpdate(with(&format!("update_ref.update_id={word}"), more)?),
            "query" => Call::Query { question: with("query=count", rest)?, deadline: self.stage.now + PATIENCE },
            "cancel" => Call::RequestCancel(self.once("", rest)?),
            "terminate" => Call::Terminate(with("", rest)?),
            "reset" => Call::Reset(self.once(&format!("workflow_task_finish_event_id={word}"), more)?),
            "options" => Call::UpdateOptions(with("", rest)?),
            "pause" => Call::Pause(self.once("", rest)?),
            "unpause" => Call::Unpause(self.once("", rest)?),
            "delete" => Call::Delete,
            "unstick" => Call::ResetSticky,
            "view" => Call::View,
            "branches" => Call::Divergence,
            "describe" => Call::Describe,
            "errand" => Call::Errand(with("", rest)?),
            "activity" => self.activity(word, more)?,
            "operation" => self.operation(word, more)?,
            "schedule" => self.schedule(word, more)?,
            "batch" => self.batch(word, more)?,
            "hang-up" => {
                let (id, (at, _)) = self.stage.callers.pop_last().context("no caller is waiting")?;
                self.stage.clusters[at].shard.handle_gone(&self.workflow, id);
                return Ok(true);
            }
            _ => return Ok(false),
        };
        self.ask(self.run, call);
        Ok(true)
    }

    fn activity(&mut self, verb: &str, rest: &str) -> Result<Call> {
        Ok(match verb {
            "start" => {
                let id = self.turn_to(activity::PREFIX);
                let usual = format!("activity_id={id} activity_type=pay task_queue=q start_to_close_timeout=60s");
                Call::StartActivityExecution(self.once(&usual, rest)?)
            }
            "cancel" => Call::CancelActivityExecution(self.once("", rest)?),
            "terminate" => Call::TerminateActivityExecution(self.once("", rest)?),
            "describe" => Call::DescribeActivityExecution,
            "pause" => Call::PauseActivity(self.once("", rest)?),
            "unpause" => Call::UnpauseActivity(with("", rest)?),
            "reset" => Call::ResetActivity(with("", rest)?),
            "options" => Call::UpdateActivityOptions(with("", rest)?),
            _ => anyhow::bail!("unknown activity step {verb}"),
        })
    }

    fn operation(&mut self, verb: &str, rest: &str) -> Result<Call> {
        Ok(match verb {
            "start" => {
                let id = self.turn_to(nexus::PREFIX);
                Call::StartOperation(
                    self.once(&format!("operation_id={id} endpoint=bank service=cards operation=pay"), rest)?,
                )
            }
            "cancel" => Call::CancelOperation(self.once("", rest)?),
            "terminate" => Call::TerminateOperation(self.once("", rest)?),
            "describe" => Call::DescribeOperation,
            _ => anyhow::bail!("unknown operation step {verb}"),
        })
    }

    fn schedule(&mut self, verb: &str, rest: &str) -> Result<Call> {
        const USUAL: &str =
            "schedule={spec.interval=60s action.start_workflow={workflow_id=job workflow_type=order task_queue=q}}";
        let id = self.turn_to(schedule::PREFIX);
        Ok(match verb {
            "create" => Call::CreateSchedule(self.once(&format!("schedule_id={id} {USUAL}"), rest)?),
            "update" => Call::UpdateSchedule(self.once(USUAL, rest)?),
            "patch" => Call::PatchSchedule(self.once("", rest)?),
            _ => anyhow::bail!("unknown schedule step {verb}"),
        })
    }

    fn batch(&mut self, verb: &str, rest: &str) -> Result<Call> {
        let id = self.turn_to(batch::PREFIX);
        Ok(match verb {
            "start" => Call::StartBatch(with(&format!("job_id={id}"), "")?, message(rest)?),
            "advance" | "end" => Call::TellBatch { progress: message(rest)?, is_over: verb == "end" },
            _ => anyhow::bail!("unknown batch job step {verb}"),
        })
    }

    /// Directs later steps to the run that backs an execution of this kind. Returns its public id.
    fn turn_to(&mut self, prefix: &str) -> String {
        let id = self.workflow.workflow.as_str().trim_start_matches(prefix).to_owned();
        self.workflow.workflow = format!("{prefix}{id}").into();
        id
    }

    fn start<M: Name + Default>(&mut self, fields: &str) -> Result<Box<M>> {
        self.once(&format!("workflow_id={} workflow_type=order task_queue=q", self.workflow.workflow), fields)
    }

    /// A request with a fresh request id.
    fn once<M: Name + Default>(&mut self, usual: &str, fields: &str) -> Result<Box<M>> {
        with(&format!("request_id={} {usual}", self.request_id()), fields)
    }
}

pub(super) fn with<M: Name + Default>(usual: &str, fields: &str) -> Result<Box<M>> {
    message(&format!("{usual} {fields}")).map(Box::new)
}

fn update<M: Name + Default>(id: &str, fields: &str) -> Result<Box<M>> {
    with(&format!("request={{meta={id} input.name=add}} wait_policy=COMPLETED"), fields)
}

/// The timeout that the caller of a query specifies.
const PATIENCE: Duration = Duration::from_secs(10);
