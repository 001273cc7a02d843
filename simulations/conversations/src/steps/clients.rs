//! Client calls. Each has default values for its required fields, which the step may override.

use std::time::Duration;

use anyhow::{Context, Result};
use prost::Name;
use replicator::{activity, batch, io::Call, nexus, schedule};

use super::{Actors, first_word};
use crate::notation::message;

impl Actors {
    pub(super) fn client(&mut self, verb: &str, rest: &str) -> Result<bool> {
        let (word, more) = first_word(rest);
        let call = match verb {
            "start" => Call::Start(self.start(rest)?),
            "signal-with-start" => Call::SignalWithStart(self.start(&format!("signal_name=go {rest}"))?),
            "update-with-start" => Call::UpdateWithStart(self.start(more)?, update(word, "")?),
            "signal" => Call::Signal(self.with_request_id(&format!("signal_name={word}"), more)?),
            "update" => Call::Update(update(word, more)?),
            "poll-update" => Call::PollUpdate(with_defaults(&format!("update_ref.update_id={word}"), more)?),
            "query" => Call::Query {
                query: with_defaults("query=count", rest)?,
                deadline: self.testbed.now + QUERY_TIMEOUT,
                consistency: replicator::io::Consistency::Local,
            },
            "cancel" => Call::RequestCancel(self.with_request_id("", rest)?),
            "terminate" => Call::Terminate(with_defaults("", rest)?),
            "reset" => Call::Reset(self.with_request_id(&format!("workflow_task_finish_event_id={word}"), more)?),
            "options" => Call::UpdateOptions(with_defaults("", rest)?),
            "pause" => Call::Pause(self.with_request_id("", rest)?),
            "unpause" => Call::Unpause(self.with_request_id("", rest)?),
            "delete" => Call::Delete,
            "unstick" => Call::ResetSticky,
            "view" => Call::View,
            "branches" => Call::Divergence,
            "describe" => Call::Describe,
            "errand" => Call::ExternalRequest(with_defaults("", rest)?),
            "activity" => self.activity(word, more)?,
            "operation" => self.operation(word, more)?,
            "schedule" => self.schedule(word, more)?,
            "batch" => self.batch(word, more)?,
            "hang-up" => {
                let (id, (at, _)) = self.testbed.callers.pop_last().context("no caller is waiting")?;
                self.testbed.clusters[at].shard.handle_caller_gone(&self.workflow, id);
                return Ok(true);
            }
            _ => return Ok(false),
        };
        self.send_request(self.run, call);
        Ok(true)
    }

    fn activity(&mut self, verb: &str, rest: &str) -> Result<Call> {
        Ok(match verb {
            "start" => {
                let id = self.select_kind(activity::PREFIX);
                let defaults = format!("activity_id={id} activity_type=pay task_queue=q start_to_close_timeout=60s");
                Call::StartActivityExecution(self.with_request_id(&defaults, rest)?)
            }
            "cancel" => Call::CancelActivityExecution(self.with_request_id("", rest)?),
            "terminate" => Call::TerminateActivityExecution(self.with_request_id("", rest)?),
            "describe" => Call::DescribeActivityExecution,
            "pause" => Call::PauseActivity(self.with_request_id("", rest)?),
            "unpause" => Call::UnpauseActivity(with_defaults("", rest)?),
            "reset" => Call::ResetActivity(with_defaults("", rest)?),
            "options" => Call::UpdateActivityOptions(with_defaults("", rest)?),
            _ => anyhow::bail!("unknown activity step {verb}"),
        })
    }

    fn operation(&mut self, verb: &str, rest: &str) -> Result<Call> {
        Ok(match verb {
            "start" => {
                let id = self.select_kind(nexus::PREFIX);
                Call::StartOperation(
                    self.with_request_id(
                        &format!("operation_id={id} endpoint=bank service=cards operation=pay"),
                        rest,
                    )?,
                )
            }
            "cancel" => Call::CancelOperation(self.with_request_id("", rest)?),
            "terminate" => Call::TerminateOperation(self.with_request_id("", rest)?),
            "describe" => Call::DescribeOperation,
            _ => anyhow::bail!("unknown operation step {verb}"),
        })
    }

    fn schedule(&mut self, verb: &str, rest: &str) -> Result<Call> {
        const DEFAULTS: &str =
            "schedule={spec.interval=60s action.start_workflow={workflow_id=job workflow_type=order task_queue=q}}";
        let id = self.select_kind(schedule::PREFIX);
        Ok(match verb {
            "create" => Call::CreateSchedule(self.with_request_id(&format!("schedule_id={id} {DEFAULTS}"), rest)?),
            "update" => Call::UpdateSchedule(self.with_request_id(DEFAULTS, rest)?),
            "patch" => Call::PatchSchedule(self.with_request_id("", rest)?),
            _ => anyhow::bail!("unknown schedule step {verb}"),
        })
    }

    fn batch(&mut self, verb: &str, rest: &str) -> Result<Call> {
        let id = self.select_kind(batch::PREFIX);
        Ok(match verb {
            "start" => Call::StartBatch(with_defaults(&format!("job_id={id}"), "")?, message(rest)?),
            "advance" | "end" => Call::ReportBatchProgress { progress: message(rest)?, is_done: verb == "end" },
            _ => anyhow::bail!("unknown batch job step {verb}"),
        })
    }

    /// Directs later steps to the run that backs an execution of this kind. Returns its public id.
    fn select_kind(&mut self, prefix: &str) -> String {
        let id = self.workflow.workflow.as_str().trim_start_matches(prefix).to_owned();
        self.workflow.workflow = format!("{prefix}{id}").into();
        id
    }

    fn start<M: Name + Default>(&mut self, fields: &str) -> Result<Box<M>> {
        self.with_request_id(
            &format!("workflow_id={} workflow_type=order task_queue=q", self.workflow.workflow),
            fields,
        )
    }

    /// A request with a fresh request id.
    fn with_request_id<M: Name + Default>(&mut self, defaults: &str, fields: &str) -> Result<Box<M>> {
        with_defaults(&format!("request_id={} {defaults}", self.request_id()), fields)
    }
}

pub(super) fn with_defaults<M: Name + Default>(defaults: &str, fields: &str) -> Result<Box<M>> {
    message(&format!("{defaults} {fields}")).map(Box::new)
}

fn update<M: Name + Default>(id: &str, fields: &str) -> Result<Box<M>> {
    with_defaults(&format!("request={{meta={id} input.name=add}} wait_policy=COMPLETED"), fields)
}

/// The timeout that the caller of a query specifies.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
