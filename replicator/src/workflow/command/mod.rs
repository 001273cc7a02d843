//! The commands that a worker sends with a workflow task completion, one file per command.
//!
//! Commands are executed in order. The first one that is rejected fails the workflow task, and the caller rolls back
//! the whole completion.

mod call_external;
mod cancel_activity;
mod cancel_timer;
mod cancel_workflow;
mod complete_workflow;
mod continue_as_new;
mod fail_workflow;
mod modify_properties;
mod nexus_operation;
mod protocol_message;
mod record_marker;
mod schedule_activity;
mod start_child;
mod start_timer;
mod upsert_search_attributes;

pub(super) use nexus_operation::normalized as normalized_operation;
pub(super) use schedule_activity::normalized as normalized_activity;

use alloc::{format, string::String, vec::Vec};

use proto::temporal::api::{
    command::v1::{Command, command::Attributes},
    common::v1::SearchAttributes,
    enums::v1::{CommandType, WorkflowTaskFailedCause as Cause},
    protocol::v1::Message,
};

use super::{
    EventMeta, MutableState, chains::succession::Successor, external::pending::ExternalKind,
    transaction::draft::Transition,
};
use crate::{
    ids::EventId,
    io::{Failure, Reply, RequestId},
    namespace::Namespace,
    search::{self, Names, Problem},
    version::{ClusterName, Feature},
};

/// A workflow task completion whose commands are being executed.
pub(super) struct Completion<'s, 'd> {
    /// The run that issued the commands.
    pub(super) transition: &'s mut Transition<'d>,
    /// The `WorkflowTaskCompleted` event.
    pub(super) event: EventId,
    /// Identity of the worker.
    pub(super) identity: &'s str,
    /// Number of buffered events that commands of this completion caused.
    pub(super) own_buffered_events: usize,
    /// The next run, if a command closed this one with a successor.
    pub(super) successor: Option<Successor>,
    /// The completion's update protocol messages that have not been processed yet.
    pub(super) messages: Vec<&'s Message>,
    /// Replies to callers that are waiting for updates.
    pub(super) replies: Vec<(RequestId, Reply)>,
}

/// Why a command cannot be executed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Refusal {
    /// The machine-readable cause.
    pub(super) cause: Cause,
    /// Human-readable detail; empty when the cause is enough.
    pub(super) detail: String,
    /// Whether the run is terminated, because the next attempt could only fail the same way.
    pub(super) terminates: bool,
}

impl Refusal {
    fn new(cause: Cause, detail: impl Into<String>) -> Self {
        Self { cause, detail: detail.into(), terminates: false }
    }

    /// The text that is written to the history and returned to the worker.
    pub(super) fn message(&self) -> String {
        let cause = self.cause;
        if self.detail.is_empty() { format!("{cause:?}") } else { format!("{cause:?}: {}", self.detail) }
    }
}

/// Reject invalid command sequences: an unknown command, or any command after one that closes the run.
pub(super) fn check_sequence(commands: &[Command]) -> Result<(), Failure> {
    let mut kinds = Vec::with_capacity(commands.len());
    for command in commands {
        match CommandType::try_from(command.command_type) {
            Ok(CommandType::Unspecified) => {
                return Err(Failure::InvalidArgument("unknown command type: Unspecified".into()));
            }
            Ok(kind) => kinds.push(kind),
            Err(_) => {
                return Err(Failure::InvalidArgument(format!("unknown command type: {}", command.command_type)));
            }
        }
    }
    let last = kinds.len().saturating_sub(1);
    match kinds.iter().take(last).find(|kind| closes(**kind)) {
        Some(kind) => Err(Failure::InvalidArgument(format!(
            "invalid command sequence: {kinds:?}, command {kind:?} must be the last command."
        ))),
        None => Ok(()),
    }
}

impl<'d> Completion<'_, 'd> {
    /// Execute a command.
    pub(super) fn execute(&mut self, command: &Command) -> Result<(), Refusal> {
        let before = self.transition.run.changes.events.len();
        self.route(command)?;
        // The batch has been open since the completed event was written, so the command's events are at its end.
        for event in &mut self.transition.run.changes.events[before..] {
            event.event_group_markers.clone_from(&command.event_group_markers);
        }
        Ok(())
    }

    fn route(&mut self, command: &Command) -> Result<(), Refusal> {
        let meta = EventMeta { user_metadata: command.user_metadata.clone(), ..EventMeta::default() };
        let attributes = command.attributes.as_ref();
        match (command.command_type(), attributes) {
            (CommandType::ScheduleActivityTask, Some(Attributes::ScheduleActivityTaskCommandAttributes(activity))) => {
                self.schedule_activity(activity, meta)
            }
            (
                CommandType::RequestCancelActivityTask,
                Some(Attributes::RequestCancelActivityTaskCommandAttributes(cancel)),
            ) => self.cancel_activity(cancel, meta),
            (CommandType::StartTimer, Some(Attributes::StartTimerCommandAttributes(timer))) => {
                self.start_timer(timer, meta)
            }
            (CommandType::CancelTimer, Some(Attributes::CancelTimerCommandAttributes(cancel))) => {
                self.cancel_timer(cancel, meta)
            }
            (CommandType::RecordMarker, Some(Attributes::RecordMarkerCommandAttributes(marker))) => {
                self.record_marker(marker, meta)
            }
            (
                CommandType::ModifyWorkflowProperties,
                Some(Attributes::ModifyWorkflowPropertiesCommandAttributes(properties)),
            ) => self.modify_properties(properties, meta),
            (
                CommandType::UpsertWorkflowSearchAttributes,
                Some(Attributes::UpsertWorkflowSearchAttributesCommandAttributes(upsert)),
            ) => self.upsert_search_attributes(upsert, meta),
            (
                CommandType::CompleteWorkflowExecution,
                Some(Attributes::CompleteWorkflowExecutionCommandAttributes(complete)),
            ) => self.complete_workflow(complete, meta),
            (CommandType::FailWorkflowExecution, Some(Attributes::FailWorkflowExecutionCommandAttributes(fail))) => {
                self.fail_workflow(fail, meta)
            }
            (
                CommandType::CancelWorkflowExecution,
                Some(Attributes::CancelWorkflowExecutionCommandAttributes(cancel)),
            ) => self.cancel_workflow(cancel, meta),
            (
                CommandType::ContinueAsNewWorkflowExecution,
                Some(Attributes::ContinueAsNewWorkflowExecutionCommandAttributes(next)),
            ) => self.continue_as_new(next, meta),
            (
                CommandType::StartChildWorkflowExecution,
                Some(Attributes::StartChildWorkflowExecutionCommandAttributes(child)),
            ) => self.start_child(child, meta),
            (
                CommandType::SignalExternalWorkflowExecution,
                Some(Attributes::SignalExternalWorkflowExecutionCommandAttributes(signal)),
            ) => self.signal_external(signal, meta),
            (
                CommandType::RequestCancelExternalWorkflowExecution,
                Some(Attributes::RequestCancelExternalWorkflowExecutionCommandAttributes(cancel)),
            ) => self.cancel_external(cancel, meta),
            (CommandType::ProtocolMessage, Some(Attributes::ProtocolMessageCommandAttributes(named))) => {
                self.protocol_message(named)
            }
            (
                CommandType::ScheduleNexusOperation,
                Some(Attributes::ScheduleNexusOperationCommandAttributes(operation)),
            ) => self.schedule_operation(operation, meta),
            (
                CommandType::RequestCancelNexusOperation,
                Some(Attributes::RequestCancelNexusOperationCommandAttributes(cancel)),
            ) => self.cancel_operation(EventId(cancel.scheduled_event_id), meta),
            (kind, _) => {
                Err(Refusal::new(cause(kind), format!("{kind:?}CommandAttributes is not set on {kind:?}Command.")))
            }
        }
    }

    /// Reject the command if a cluster of the namespace does not support `feature`.
    fn require(&self, feature: Feature, cause: Cause) -> Result<(), Refusal> {
        self.transition.cluster_lacking(feature).map_or(Ok(()), |detail| Err(Refusal::new(cause, detail)))
    }

    /// The namespace that a command targets: the workflow's own, unless the command names another.
    fn target(&self, cause: Cause, name: &str) -> Result<&'d Namespace, Refusal> {
        let own = self.transition.namespace;
        if name.is_empty() || name == own.name {
            return Ok(own);
        }
        let refuse = |detail: String| Err(Refusal::new(cause, detail));
        if !self.transition.limits.cross_namespace_commands {
            let own = &own.name;
            return refuse(format!("cannot process cross namespace commands: source namespace {own}, target {name}"));
        }
        let is_target = |other: &&Namespace| other.name == name && !other.is_deleted();
        let Some(target) = self.transition.namespaces.values().find(is_target) else {
            return refuse(format!("Namespace {name} is not found."));
        };
        // Each namespace must be able to reach the other, whichever cluster either one fails over to.
        let has_all = |of: &Namespace, other: &Namespace| other.members().all(|cluster| of.is_on(cluster));
        if !has_all(own, target) || !has_all(target, own) {
            let list = |of: &Namespace| of.members().map(ClusterName::as_str).collect::<Vec<_>>().join(", ");
            return refuse(format!(
                "namespace {} is in the clusters {}, and {name} is in {}: only namespaces in the same clusters can call \
                 each other",
                own.name,
                list(own),
                list(target)
            ));
        }
        Ok(target)
    }

    /// Reject the command if the pending externals of one kind have reached their limit. `of`: their name for the
    /// message, and the failure cause.
    fn check_pending(
        &self,
        matches_kind: fn(&ExternalKind) -> bool,
        limit: usize,
        of: (&str, Cause),
    ) -> Result<(), Refusal> {
        if limit == 0 || self.transition.run.state.pending_externals.table.len() < limit {
            return Ok(());
        }
        let pending = self.transition.run.state.pending_externals.count(matches_kind);
        if pending < limit {
            return Ok(());
        }
        let detail =
            format!("the number of pending {}, {pending}, has reached the per-workflow limit of {limit}", of.0);
        Err(Refusal::new(of.1, detail))
    }

    /// A closing command requires that the workflow has seen every event. It has not seen buffered events, unless
    /// earlier commands of the same completion caused them.
    fn require_no_unhandled_events(&self) -> Result<(), Refusal> {
        if self.transition.run.state.local.buffered.len() == self.own_buffered_events {
            Ok(())
        } else {
            Err(Refusal::new(Cause::UnhandledCommand, ""))
        }
    }
}

/// The failure cause of a workflow task with a bad command of this kind.
fn cause(kind: CommandType) -> Cause {
    match kind {
        CommandType::Unspecified => Cause::Unspecified,
        CommandType::ScheduleActivityTask => Cause::BadScheduleActivityAttributes,
        CommandType::RequestCancelActivityTask => Cause::BadRequestCancelActivityAttributes,
        CommandType::StartTimer => Cause::BadStartTimerAttributes,
        CommandType::CancelTimer => Cause::BadCancelTimerAttributes,
        CommandType::RecordMarker => Cause::BadRecordMarkerAttributes,
        CommandType::ModifyWorkflowProperties => Cause::BadModifyWorkflowPropertiesAttributes,
        CommandType::UpsertWorkflowSearchAttributes => Cause::BadSearchAttributes,
        CommandType::CompleteWorkflowExecution => Cause::BadCompleteWorkflowExecutionAttributes,
        CommandType::FailWorkflowExecution => Cause::BadFailWorkflowExecutionAttributes,
        CommandType::CancelWorkflowExecution => Cause::BadCancelWorkflowExecutionAttributes,
        CommandType::ContinueAsNewWorkflowExecution => Cause::BadContinueAsNewAttributes,
        CommandType::StartChildWorkflowExecution => Cause::BadStartChildExecutionAttributes,
        CommandType::SignalExternalWorkflowExecution => Cause::BadSignalWorkflowExecutionAttributes,
        CommandType::RequestCancelExternalWorkflowExecution => {
            Cause::BadRequestCancelExternalWorkflowExecutionAttributes
        }
        CommandType::ProtocolMessage => Cause::BadUpdateWorkflowExecutionMessage,
        CommandType::ScheduleNexusOperation => Cause::BadScheduleNexusOperationAttributes,
        CommandType::RequestCancelNexusOperation => Cause::BadRequestCancelNexusOperationAttributes,
    }
}

fn closes(kind: CommandType) -> bool {
    matches!(
        kind,
        CommandType::CompleteWorkflowExecution
            | CommandType::FailWorkflowExecution
            | CommandType::CancelWorkflowExecution
            | CommandType::ContinueAsNewWorkflowExecution
    )
}

/// Reject a name that is too long. `command` and `field` are for the message.
fn check_length(cause: Cause, (command, field): (&str, &str), name: &str) -> Result<(), Refusal> {
    if name.len() <= MAX_NAME_LENGTH {
        return Ok(());
    }
    let detail = format!(
        "{field} on {command} exceeds length limit. {field}={name} Length={} Limit={MAX_NAME_LENGTH}",
        name.len()
    );
    Err(Refusal::new(cause, detail))
}

/// Validate a task queue name, which may be empty.
fn check_queue(name: &str) -> Result<(), &'static str> {
    if name.len() > MAX_NAME_LENGTH {
        Err("taskQueue length exceeds limit")
    } else if name.starts_with("/_sys/") {
        Err("task queue name cannot start with reserved prefix /_sys/")
    } else {
        Ok(())
    }
}

/// Reject search attributes that the namespace does not define, or whose values have the wrong type. Returns them in
/// the form for an event. `command` is the cause to use if they are too large.
///
/// One that was removed while the run `of` had it is left out instead: SDKs pass a run's attributes on.
fn check_search_attributes(
    command: Cause,
    namespace: &Namespace,
    given: Option<&SearchAttributes>,
    of: &MutableState,
) -> Result<Option<SearchAttributes>, Refusal> {
    let Some(mut given) = given.cloned() else { return Ok(None) };
    let names = Names::new(&namespace.extra_config.search_attribute_aliases);
    let first = of.execution.start.attributes.search_attributes.as_ref();
    let is_of_run = |name: &String| {
        of.execution.search_attributes.contains_key(name)
            || first.is_some_and(|it| it.indexed_fields.contains_key(name))
    };
    if namespace.id == of.run.workflow.namespace {
        given.indexed_fields.retain(|name, _| names.find(name).is_some() || !is_of_run(name));
    }
    search::check(&namespace.name, names, &given).map(Some).map_err(|problem| bad_search_attributes(command, problem))
}

/// A run whose search attributes are too large is terminated.
fn bad_search_attributes(command: Cause, problem: Problem) -> Refusal {
    match problem {
        Problem::Invalid(text) => Refusal::new(Cause::BadSearchAttributes, text),
        Problem::TooLarge(text) => Refusal { terminates: true, ..Refusal::new(command, text) },
    }
}

/// Reject a message of more than `limit` bytes, and terminate the run.
fn check_size(cause: Cause, field: &str, message: Option<&impl prost::Message>, limit: usize) -> Result<(), Refusal> {
    check_bytes(cause, field, message.map_or(0, prost::Message::encoded_len), limit)
}

/// Like `check_size`, for a size that is already known.
fn check_bytes(cause: Cause, field: &str, bytes: usize, limit: usize) -> Result<(), Refusal> {
    if bytes <= limit {
        return Ok(());
    }
    Err(Refusal { terminates: true, ..Refusal::new(cause, format!("{field} exceeds size limit.")) })
}

/// Maximum length in bytes of an id, type or name.
const MAX_NAME_LENGTH: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;
    use std::{string::ToString, vec};

    #[test]
    fn nothing_may_follow_a_closing_command() {
        check("StartTimer CompleteWorkflowExecution", Ok(()));
        check("", Ok(()));
        check(
            "CompleteWorkflowExecution StartTimer",
            Err(
                "invalid command sequence: [CompleteWorkflowExecution, StartTimer], command CompleteWorkflowExecution \
                 must be the last command.",
            ),
        );
        check("CancelTimer Unspecified", Err("unknown command type: Unspecified"));
        let unknown = Command { command_type: 77, ..Command::default() };
        let refusal = Failure::InvalidArgument("unknown command type: 77".to_string());
        assert_eq!(check_sequence(&[unknown]), Err(refusal));
    }

    #[track_caller]
    fn check(list: &str, expected: Result<(), &str>) {
        let command = |name: &str| {
            let kind = kinds().find(|kind| format!("{kind:?}") == name).unwrap();
            Command { command_type: kind.into(), ..Command::default() }
        };
        let commands: vec::Vec<_> = list.split_whitespace().map(command).collect();
        assert_eq!(check_sequence(&commands), expected.map_err(|text| Failure::InvalidArgument(text.to_string())));
    }

    fn kinds() -> impl Iterator<Item = CommandType> {
        (0..100).filter_map(|number| CommandType::try_from(number).ok())
    }
}
