//! Steps by which workers start the tasks that a shard has offered, and report their results.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use proto::temporal::api::workflowservice::v1 as api;
use replicator::io::{ActivityClaim, Call, Dispatch, DispatchQueue, Response, StartedWorkflowTask};

use super::{Actors, clients::with_defaults, commands, first_word};

impl Actors {
    pub(super) fn worker(&mut self, verb: &str, rest: &str) -> Result<bool> {
        match verb {
            "poll" => self.poll(rest)?,
            "decide" => {
                let version = rest.split(';').map(first_word).find(|(verb, _)| *verb == "version");
                self.poll(&version.map(|(_, rest)| commands::version(first_word(rest).0)).unwrap_or_default())?;
                self.step(&format!("complete {rest}"))?;
            }
            "complete" => {
                let task = self.task()?.clone();
                let completion = commands::completion(&task, rest)?.into();
                self.send_request(Some(task.view.run.run), Call::CompleteWorkflowTask(task.claim, completion));
            }
            "fail-task" => {
                let (task, failed) =
                    (self.task()?.clone(), with_defaults("identity=worker cause=NON_DETERMINISTIC_ERROR", rest)?);
                self.send_request(Some(task.view.run.run), Call::FailWorkflowTask(task.claim, failed));
            }
            "other" => self.with_other(first_word(rest))?,
            "take" => self.take(rest)?,
            "finish" | "fail" | "beat" | "give-up" => self.send_request(self.run, self.activity_call(verb, rest)?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn poll(&mut self, fields: &str) -> Result<()> {
        let Some(offer) = self.next_offer(false) else { return Ok(()) };
        let (DispatchQueue::Workflow(queue) | DispatchQueue::Sticky(queue, _) | DispatchQueue::Activity(queue)) =
            &offer.queue;
        let (poll, request_id) =
            (with_defaults(&format!("identity=worker task_queue={queue}"), fields)?, self.request_id());
        self.send_request(
            Some(offer.run.run),
            Call::StartWorkflowTask { scheduled: offer.scheduled, request_id, poll },
        );
        Ok(())
    }

    fn take(&mut self, fields: &str) -> Result<()> {
        let Some(Dispatch { run, scheduled, attempt, .. }) = self.next_offer(true) else { return Ok(()) };
        let (poll, request_id) = (with_defaults("identity=worker", fields)?, self.request_id());
        self.send_request(Some(run.run), Call::StartActivity { scheduled, attempt, request_id, poll });
        Ok(())
    }

    fn next_offer(&mut self, is_activity: bool) -> Option<Dispatch> {
        let is_match = |_: &_, offer: &mut Dispatch| {
            offer.run.workflow == self.workflow && matches!(offer.queue, DispatchQueue::Activity(_)) == is_activity
        };
        let offer = self.testbed.clusters[self.at].offers.extract_if(.., is_match).next();
        if offer.is_none() {
            self.testbed.print("no task");
        }
        offer.map(|(_, offer)| offer)
    }

    fn task(&mut self) -> Result<&mut StartedWorkflowTask> {
        self.tasks.get_mut(&self.workflow).context("no worker has had a workflow task")
    }

    /// Runs a worker's step with a token that differs in one part. Another `poller` repeats the last request under a
    /// different request id. Another `taker` has the attempt before the last one. Another `release` has issued a token
    /// without a start time.
    fn with_other(&mut self, (part, step): (&str, &str)) -> Result<()> {
        if let ("poller", Some(last)) = (part, &mut self.last)
            && let Call::StartWorkflowTask { request_id, .. } | Call::StartActivity { request_id, .. } = &mut last.call
        {
            request_id.push('b');
            return self.step("again");
        }
        let before = (self.tasks.clone(), self.attempt.clone());
        match (part, &mut self.attempt) {
            ("attempt", Some(ActivityClaim::Task { attempt, .. })) => *attempt += 1,
            ("version", Some(ActivityClaim::Task { version, .. })) => version.0 += 1,
            ("taker", attempt) => attempt.clone_from(&self.earlier_attempt),
            ("issuer", Some(ActivityClaim::Task { started_time, .. })) => *started_time = None,
            ("attempt", _) => self.task()?.claim.attempt += 1,
            ("version", _) => self.task()?.claim.version.0 += 1,
            ("scheduled", _) => self.task()?.claim.scheduled.0 += 1,
            ("started", _) => self.task()?.claim.started.0 += 1,
            ("time", _) => self.task()?.claim.started_time = self.testbed.now + Duration::from_secs(1),
            _ => bail!("a token has no {part}"),
        }
        let outcome = self.step(step);
        (self.tasks, self.attempt) = before;
        outcome
    }

    /// A call for the most recently started attempt, or for the activity whose id the step names.
    fn activity_call(&self, verb: &str, fields: &str) -> Result<Call> {
        const IDENTITY: &str = "identity=worker";
        let claim = |id: String| match id.is_empty() {
            true => self.attempt.clone().context("no worker has had an activity"),
            false => Ok(ActivityClaim::ById(id)),
        };
        Ok(match verb {
            "finish" => {
                let api::RespondActivityTaskCompletedByIdRequest { activity_id, result, identity, .. } =
                    *with_defaults(IDENTITY, fields)?;
                Call::CompleteActivity { activity: claim(activity_id)?, result, identity }
            }
            "fail" => {
                let failed: api::RespondActivityTaskFailedByIdRequest =
                    *with_defaults("identity=worker failure=broken", fields)?;
                let (failure, last_heartbeat) = (failed.failure.map(Box::new), failed.last_heartbeat_details);
                Call::FailActivity {
                    activity: claim(failed.activity_id)?,
                    failure,
                    last_heartbeat,
                    identity: failed.identity,
                }
            }
            "beat" => {
                let api::RecordActivityTaskHeartbeatByIdRequest { activity_id, details, identity, .. } =
                    *with_defaults(IDENTITY, fields)?;
                Call::HeartbeatActivity { activity: claim(activity_id)?, details, identity }
            }
            _ => {
                let api::RespondActivityTaskCanceledByIdRequest { activity_id, details, identity, .. } =
                    *with_defaults(IDENTITY, fields)?;
                Call::CancelActivity { activity: claim(activity_id)?, details, identity }
            }
        })
    }

    /// Remembers the tasks that a response carries.
    pub(super) fn keep_tasks(&mut self, response: Response) {
        let (task, activity) = match response {
            Response::WorkflowTask(task) | Response::StartedEagerly(_, task) => (Some(task), None),
            Response::WorkflowTaskCompleted { next, mut activities, .. } => (next, activities.pop()),
            Response::ActivityTask(activity) => (None, Some(*activity)),
            _ => return,
        };
        self.tasks.extend(task.map(|task| (task.view.run.workflow.clone(), *task)));
        if let Some(activity) = activity {
            self.earlier_attempt = self.attempt.replace(activity.claim());
        }
    }
}
