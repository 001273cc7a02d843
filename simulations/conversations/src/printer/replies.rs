//! Formats the responses that callers get.

use replicator::io::{Failure, Reply, Response, RunView, StartedActivity, StartedWorkflowTask, UpdateOutcome, Updated};

use super::{Detail, Printer, only_if, words};
use crate::notation::{show, time};

impl Printer {
    pub(crate) fn reply(&mut self, reply: &Reply) -> String {
        match reply {
            _ if self.detail == Detail::Hidden => String::new(),
            Ok(response) => self.response(response),
            Err(Failure::QueryFailed { message, failure }) => {
                format!("QueryFailed {message} {}", failure.as_deref().map(show).unwrap_or_default())
            }
            Err(failure) => format!("{failure:?}"),
        }
    }

    fn response(&mut self, response: &Response) -> String {
        match response {
            Response::Done | Response::Signaled { .. } => "ok".into(),
            Response::Started(started) => self.briefly(&**started, &START_FIELDS),
            Response::SignaledWithStart(started) => self.briefly(started, &START_FIELDS),
            Response::StartedEagerly(started, task) => {
                words([self.briefly(&**started, &START_FIELDS), self.task(task)])
            }
            Response::WorkflowTask(task) => self.task(task),
            Response::WorkflowTaskCompleted { reset_to, next, activities } => {
                let back = reset_to.map(|event| format!("back to {event}"));
                let more = back.into_iter().chain(next.as_ref().map(|task| self.task(task)));
                words(["ok".into()].into_iter().chain(more).chain(activities.iter().map(|task| self.activity(task))))
            }
            Response::ActivityTask(task) | Response::StartedActivityEagerly(_, task) => self.activity(task),
            Response::Heartbeat { cancel_requested, is_paused, is_reset } => {
                let flags = [(true, "ok"), (*cancel_requested, "cancel"), (*is_paused, "paused"), (*is_reset, "reset")];
                words(flags.map(|(is_set, word)| only_if(is_set, word)))
            }
            Response::Updated(updated) => self.updated(updated),
            Response::Options(options) => format!("options {}", show(&**options)),
            Response::Reset(reset) => show(reset),
            Response::RewindPlan(plan) => show(&**plan),
            Response::Queried(result) => format!("queried {}", show(&**result)),
            Response::QueryDirectly(query) => {
                format!("ask a worker of {}: sticky {:?}, {:?}", query.task_queue, query.sticky, query.affinity)
            }
            Response::View(view) => self.view(view),
            Response::ActivityOptions(options) => self.diff(&**options),
            Response::Described(described) => self.diff(&**described),
            Response::DescribedActivity(described) => self.diff(&**described),
            Response::DescribedOperation(described) => self.diff(&**described),
            Response::Skipped(tasks) => format!("{} skipped", tasks.len()),
            Response::Divergence(view) => {
                let all = view.histories.all().iter().map(|history| format!("[{}]", history.versions));
                let current = format!("current [{}]", view.histories.current().versions);
                let resolved = view.resolved.map(|at| format!("resolved {}", time(at)));
                let winner = view
                    .suppressed_by
                    .map(|to| format!("gave way to {} under {} {}", to.run, to.version, time(to.time)));
                words(all.chain([current]).chain(resolved).chain(winner))
            }
            Response::InputOutcomes(outcomes) => format!("{outcomes:?}"),
        }
    }

    fn task(&self, task: &StartedWorkflowTask) -> String {
        let updates = task.messages.iter().map(|update| self.briefly(update, &["id"]));
        words([
            format!("task {}", task.claim.scheduled),
            only_if(task.claim.attempt != 1, format!("attempt {}", task.claim.attempt)),
            only_if(task.sticky, format!("with the events after {}", task.previous_started)),
            only_if(!task.transient.is_empty(), format!("unwritten ({})", self.history(&task.transient))),
            only_if(!task.queries.is_empty(), "and a query"),
            words(updates),
        ])
    }

    fn activity(&self, task: &StartedActivity) -> String {
        format!("activity {} {}", task.scheduled, self.briefly(&task.poll, &["attempt", "heartbeat_details"]))
    }

    fn updated(&self, updated: &Updated) -> String {
        let outcome = match &updated.outcome {
            Some(UpdateOutcome::Known(outcome)) => show(&**outcome),
            Some(UpdateOutcome::Written { batch, event, .. }) => format!("see event {event} in batch {batch}"),
            None => String::new(),
        };
        let start = updated.start.as_ref().map(|start| self.briefly(&**start, &START_FIELDS));
        words([
            format!("{:?}", updated.stage),
            only_if(updated.is_rejected, "rejected"),
            outcome,
            start.unwrap_or_default(),
        ])
    }

    fn view(&self, view: &RunView) -> String {
        let state = if view.is_open { "open".into() } else { format!("closed in batch {}", view.last_batch) };
        let (run, events, request) = (view.run.run, view.next_event_id.previous(), &view.start_request_id);
        format!("{run} of request {request}, {events} events, {state} {}", self.history(&view.transient))
    }
}

const START_FIELDS: [&str; 2] = ["run_id", "started"];
