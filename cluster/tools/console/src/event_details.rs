//! What an event says, as text: its names, payloads and failure.

use proto::temporal::api::{
    common::v1::{Payload, Payloads},
    failure::v1::Failure,
    history::v1::{HistoryEvent, history_event::Attributes},
    update::v1::{self as update, outcome::Value},
};
use replicator_types::time::duration;
use reports::{
    text::{lines, plural},
    time::format_duration,
};

/// One field of an event.
#[derive(Debug, PartialEq)]
pub(super) struct Detail {
    pub(super) name: &'static str,
    pub(super) text: String,
}

/// Collects the fields that are not empty, each cut off after `most` characters.
struct Details {
    all: Vec<Detail>,
    most: usize,
}

/// The fields of an event that help to debug a workflow.
pub(super) fn details(event: &HistoryEvent, most: usize) -> Vec<Detail> {
    let mut details = Details { all: Vec::new(), most };
    if let Some(attributes) = &event.attributes {
        details.of_run(attributes);
        details.of_tasks(attributes);
        details.of_messages(attributes);
        details.of_other_workflows(attributes);
    }
    details.all
}

impl Details {
    fn of_run(&mut self, attributes: &Attributes) {
        match attributes {
            Attributes::WorkflowExecutionStartedEventAttributes(it) => {
                self.add("task queue", it.task_queue.as_ref().map_or("", |queue| &queue.name));
                self.add("previous run", &it.continued_execution_run_id);
                self.payloads("input", &it.input);
            }
            Attributes::WorkflowExecutionCompletedEventAttributes(it) => self.payloads("result", &it.result),
            Attributes::WorkflowExecutionFailedEventAttributes(it) => self.failure(it.failure.as_ref()),
            Attributes::WorkflowExecutionCanceledEventAttributes(it) => self.payloads("details", &it.details),
            Attributes::WorkflowExecutionTerminatedEventAttributes(it) => {
                self.add("reason", &it.reason);
                self.add("by", &it.identity);
                self.payloads("details", &it.details);
            }
            Attributes::WorkflowExecutionContinuedAsNewEventAttributes(it) => {
                self.add("next run", &it.new_execution_run_id);
                self.payloads("input", &it.input);
            }
            Attributes::WorkflowExecutionCancelRequestedEventAttributes(it) => self.add("cause", &it.cause),
            Attributes::TimerStartedEventAttributes(it) => {
                self.add("timer", &it.timer_id);
                self.add("duration", &format_duration(duration(it.start_to_fire_timeout.as_ref())));
            }
            Attributes::TimerFiredEventAttributes(it) => self.add("timer", &it.timer_id),
            Attributes::TimerCanceledEventAttributes(it) => self.add("timer", &it.timer_id),
            Attributes::MarkerRecordedEventAttributes(it) => {
                self.add("marker", &it.marker_name);
                let values = it.details.iter().map(|(key, all)| format!("{key}: {}", payloads(all, self.most)));
                self.add("details", &Vec::from_iter(values).join("\n"));
                self.failure(it.failure.as_ref());
            }
            _ => {}
        }
    }

    fn of_tasks(&mut self, attributes: &Attributes) {
        match attributes {
            Attributes::WorkflowTaskStartedEventAttributes(it) => self.add("worker", &it.identity),
            Attributes::WorkflowTaskTimedOutEventAttributes(it) => {
                self.add("timeout", &format!("{:?}", it.timeout_type()))
            }
            Attributes::WorkflowTaskFailedEventAttributes(it) => {
                self.add("cause", &format!("{:?}", it.cause()));
                self.failure(it.failure.as_ref());
            }
            Attributes::ActivityTaskScheduledEventAttributes(it) => {
                self.add("activity", it.activity_type.as_ref().map_or("", |kind| &kind.name));
                self.add("ID", &it.activity_id);
                self.payloads("input", &it.input);
            }
            Attributes::ActivityTaskStartedEventAttributes(it) => {
                self.add("scheduled by event", &it.scheduled_event_id.to_string());
                self.add("attempt", &it.attempt.to_string());
                self.add("worker", &it.identity);
                self.add("last failure", &failure(it.last_failure.as_ref()));
            }
            Attributes::ActivityTaskCompletedEventAttributes(it) => self.payloads("result", &it.result),
            Attributes::ActivityTaskFailedEventAttributes(it) => self.failure(it.failure.as_ref()),
            Attributes::ActivityTaskTimedOutEventAttributes(it) => self.failure(it.failure.as_ref()),
            Attributes::ActivityTaskCanceledEventAttributes(it) => self.payloads("details", &it.details),
            _ => {}
        }
    }

    fn of_messages(&mut self, attributes: &Attributes) {
        match attributes {
            Attributes::WorkflowExecutionSignaledEventAttributes(it) => {
                self.add("signal", &it.signal_name);
                self.payloads("input", &it.input);
            }
            Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(it) => self.update(it.request.as_ref()),
            Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(it) => self.update(it.accepted_request.as_ref()),
            Attributes::WorkflowExecutionUpdateCompletedEventAttributes(it) => {
                match it.outcome.as_ref().and_then(|outcome| outcome.value.as_ref()) {
                    Some(Value::Success(result)) => self.add("result", &payloads(result, self.most)),
                    Some(Value::Failure(failure)) => self.failure(Some(failure)),
                    None => {}
                }
            }
            _ => {}
        }
    }

    fn of_other_workflows(&mut self, attributes: &Attributes) {
        match attributes {
            Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(it) => {
                self.add("child", it.workflow_type.as_ref().map_or("", |kind| &kind.name));
                self.add("workflow ID", &it.workflow_id);
                self.payloads("input", &it.input);
            }
            Attributes::StartChildWorkflowExecutionFailedEventAttributes(it) => {
                self.add("cause", &format!("{:?}", it.cause()))
            }
            Attributes::ChildWorkflowExecutionCompletedEventAttributes(it) => self.payloads("result", &it.result),
            Attributes::ChildWorkflowExecutionFailedEventAttributes(it) => self.failure(it.failure.as_ref()),
            Attributes::SignalExternalWorkflowExecutionInitiatedEventAttributes(it) => {
                self.add("signal", &it.signal_name);
                self.add("workflow ID", it.workflow_execution.as_ref().map_or("", |to| &to.workflow_id));
                self.payloads("input", &it.input);
            }
            Attributes::NexusOperationScheduledEventAttributes(it) => {
                self.add("operation", &format!("{}/{}/{}", it.endpoint, it.service, it.operation));
                it.input.iter().for_each(|input| self.add("input", &payload(input, self.most)));
            }
            Attributes::NexusOperationCompletedEventAttributes(it) => {
                it.result.iter().for_each(|result| self.add("result", &payload(result, self.most)));
            }
            Attributes::NexusOperationFailedEventAttributes(it) => self.failure(it.failure.as_ref()),
            Attributes::NexusOperationTimedOutEventAttributes(it) => self.failure(it.failure.as_ref()),
            _ => {}
        }
    }

    fn update(&mut self, request: Option<&update::Request>) {
        if let Some(input) = request.and_then(|request| request.input.as_ref()) {
            self.add("update", &input.name);
            self.payloads("input", &input.args);
        }
    }

    fn payloads(&mut self, name: &'static str, all: &Option<Payloads>) {
        all.iter().for_each(|all| self.add(name, &payloads(all, self.most)));
    }

    fn failure(&mut self, first: Option<&Failure>) {
        self.add("failure", &failure(first));
    }

    fn add(&mut self, name: &'static str, text: &str) {
        let text = match text.char_indices().nth(self.most) {
            _ if text.is_empty() => return,
            Some((end, _)) => format!("{}… (cut off)", lines(&text[..end])),
            None => lines(text),
        };
        self.all.push(Detail { name, text });
    }
}

/// One line for each payload.
fn payloads(all: &Payloads, most: usize) -> String {
    Vec::from_iter(all.payloads.iter().take(most).map(|one| payload(one, most))).join("\n")
}

/// JSON as it is. Anything else, such as an encrypted payload, is only named.
fn payload(payload: &Payload, most: usize) -> String {
    let encoding = payload.metadata.get("encoding").map_or("no encoding".into(), |name| String::from_utf8_lossy(name));
    match &*encoding {
        "binary/null" => "null".into(),
        // A character has up to four bytes, and one more character shows that the text is cut off.
        "json/plain" | "json/protobuf" => {
            String::from_utf8_lossy(&payload.data[..payload.data.len().min(4 * most + 4)]).into()
        }
        _ => format!("({encoding}, {})", plural(payload.data.len(), "byte")),
    }
}

/// The messages and stack traces of a failure and of its causes.
fn failure(first: Option<&Failure>) -> String {
    let chain = std::iter::successors(first, |failure| failure.cause.as_deref());
    let text = |failure: &Failure| format!("{}\n{}", failure.message, failure.stack_trace).trim_end().to_owned();
    Vec::from_iter(chain.map(text)).join("\ncaused by: ")
}

#[cfg(test)]
mod tests {
    use proto::temporal::api::history::v1::{
        WorkflowExecutionCompletedEventAttributes, WorkflowExecutionFailedEventAttributes,
    };

    use super::*;

    fn text(attributes: Attributes) -> String {
        let event = HistoryEvent { attributes: Some(attributes), ..HistoryEvent::default() };
        details(&event, 40).into_iter().map(|detail| detail.text).collect()
    }

    #[test]
    fn payloads_are_bounded_text() {
        let result = |encoding: &'static str, data: &[u8]| {
            let metadata = [("encoding".to_owned(), encoding.into())].into();
            let payloads = vec![Payload { metadata, data: data.to_vec().into(), ..Payload::default() }];
            let completed =
                WorkflowExecutionCompletedEventAttributes { result: Some(Payloads { payloads }), ..Default::default() };
            text(Attributes::WorkflowExecutionCompletedEventAttributes(completed))
        };
        assert_eq!(result("json/plain", b"\"a\x1b\xff\""), "\"a\\u{1b}\u{fffd}\"");
        assert_eq!(result("json/plain", "😀".repeat(500).as_bytes()), "😀".repeat(40) + "… (cut off)");
        assert_eq!(result("binary/encrypted", b"secret"), "(binary/encrypted, 6 bytes)");
        assert_eq!(result("binary/null", b""), "null");
    }

    #[test]
    fn a_failure_has_its_causes() {
        let cause = Failure { message: "declined".into(), stack_trace: "at pay\n".into(), ..Failure::default() };
        let failure = Some(Failure { message: "failed".into(), cause: Some(cause.into()), ..Failure::default() });
        let failed = WorkflowExecutionFailedEventAttributes { failure, ..Default::default() };
        assert_eq!(
            text(Attributes::WorkflowExecutionFailedEventAttributes(failed)),
            "failed\ncaused by: declined\nat pay"
        );
    }
}
