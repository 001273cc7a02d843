//! The reasons for which a cluster must, or may, reject a workflow task completion.
#![allow(deprecated, reason = "workers may still send `namespace`")]

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use proto::temporal::api::{
    command::v1::{Command, command::Attributes as C},
    history::v1::history_event::Attributes as E,
    protocol::v1::Message,
    update::v1::{Acceptance, Rejection, Response},
    workflowservice::v1::RespondWorkflowTaskCompletedRequest as Completion,
};
use replicator::{
    ids::{EventId, RunId},
    workflow::{
        MutableState, external::pending::ExternalKind, messages::update::Progress, transaction::limits::RunLimits,
    },
};

use super::{
    commands::closes,
    validation::{
        are_always_valid, are_valid_durations, is_short, is_valid_activity, is_valid_cron, is_valid_name,
        is_valid_operation, is_valid_queue, is_valid_retry_policy,
    },
    variant,
};

/// The expected errors of a completion. Each is a prefix of the error message.
#[derive(Default)]
pub(super) struct CompletionErrors {
    /// The errors of its first invalid command or message.
    pub(super) certain: Vec<&'static str>,
    /// Errors that depend on state that this model lacks.
    pub(super) possible: Vec<&'static str>,
    /// Whether that command exceeds a size limit, which closes the run.
    pub(super) is_large: bool,
}

/// Validates a completion in order, tracking the effects of its earlier commands.
struct Validator<'a> {
    run: &'a MutableState,
    limits: &'a RunLimits,
    found: CompletionErrors,
    /// The ids in use.
    activities: BTreeSet<&'a str>,
    timers: BTreeSet<&'a str>,
    /// The children that this completion starts.
    children: BTreeSet<&'a str>,
    /// The pending count of each [`Kind`].
    counts: [usize; 5],
    cancelled: BTreeSet<i64>,
    /// The number of events that the worker has not seen.
    unseen: usize,
    /// Whether each accepted update has its outcome.
    updates: BTreeMap<&'a str, bool>,
    messages: Vec<&'a Message>,
}

/// The kinds of pending items whose number per run is limited.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Activity,
    Child,
    Signal,
    Cancel,
    Operation,
}

impl CompletionErrors {
    pub(super) fn of<'a>(completion: &'a Completion, run: &'a MutableState, limits: &'a RunLimits) -> Self {
        let mut validator = Validator::new(completion, run, limits);
        let (commands, has_deployment) = (&completion.commands, completion.deployment_options.is_some());
        let is_unknown = |command: &Command| command.command_type() as i32 == 0;
        validator.reject_unless(!commands.iter().any(is_unknown) && !commands.iter().rev().skip(1).any(closes), "");
        validator.reject_unless(completion.page_number == 0 && !completion.intermediate_page, "");
        validator.reject_unless(completion.messages.iter().all(|message| message.body.is_some()), "nil");
        validator.reject_unless(completion.versioning_behavior == 0 || has_deployment, "versioning");
        validator.may_reject_if(completion.versioning_behavior != 0, "versioning");
        for command in commands {
            if validator.found.certain.is_empty() {
                validator.read(command);
            }
        }
        // Nothing is written after the run closes.
        while validator.found.certain.is_empty() && !validator.messages.is_empty() && !commands.iter().any(closes) {
            validator.read_message(0);
        }
        validator.found
    }
}

impl<'a> Validator<'a> {
    fn new(completion: &'a Completion, run: &'a MutableState, limits: &'a RunLimits) -> Self {
        let count_externals = |is_counted: fn(&ExternalKind) -> bool| {
            run.pending_externals.table.iter().filter(|(_, external)| is_counted(&external.kind)).count()
        };
        let activities = run.activities.table.iter().map(|(_, activity)| activity);
        // To the worker, an activity that was cancelled before it started is already closed.
        let activities =
            activities.filter(|activity| activity.started.is_some() || activity.cancel_requested.is_none());
        let accepted = run.updates.table.iter().filter(|(_, it)| !matches!(it.progress, Progress::Admitted { .. }));
        Self {
            run,
            limits,
            found: CompletionErrors::default(),
            activities: activities.map(|activity| activity.attributes.activity_id.as_str()).collect(),
            timers: run.timers.table.iter().map(|(_, timer)| timer.id.as_str()).collect(),
            children: BTreeSet::new(),
            counts: [
                run.activities.table.len(),
                count_externals(|what| matches!(what, ExternalKind::Child(_))),
                count_externals(|what| matches!(what, ExternalKind::Signal(..))),
                count_externals(|what| matches!(what, ExternalKind::Cancel(_))),
                run.operations.table.len(),
            ],
            cancelled: BTreeSet::new(),
            unseen: run.local.buffered.len(),
            updates: accepted
                .map(|(id, it)| (id.as_str(), matches!(it.progress, Progress::Completed { .. })))
                .collect(),
            messages: completion.messages.iter().collect(),
        }
    }

    fn reject_unless(&mut self, is_valid: bool, cause: &'static str) {
        self.found.certain.extend((!is_valid).then_some(cause));
    }

    fn may_reject_if(&mut self, is_uncertain: bool, cause: &'static str) {
        self.found.possible.extend(is_uncertain.then_some(cause));
    }

    fn fits(&mut self, value: Option<&impl prost::Message>, limit: usize) {
        self.fits_bytes(value.map_or(0, prost::Message::encoded_len), limit);
    }

    fn fits_bytes(&mut self, bytes: usize, limit: usize) {
        self.found.is_large |= limit < bytes;
        self.reject_unless(bytes <= limit, BAD);
    }

    fn add_pending(&mut self, kind: Kind, limit: usize) {
        self.counts[kind as usize] += 1;
        // A limit of zero means unlimited, except for operations, where it allows none.
        self.reject_unless(self.counts[kind as usize] <= limit || limit == 0 && kind != Kind::Operation, "Pending");
    }

    fn read(&mut self, command: &'a Command) {
        let is_of_kind =
            |attributes: &&C| variant(attributes).starts_with(&format!("{:?}Command", command.command_type()));
        let Some(attributes) = command.attributes.as_ref().filter(is_of_kind) else {
            return self.reject_unless(false, BAD);
        };
        if closes(command) {
            self.reject_unless(self.unseen == 0, "UnhandledCommand");
        }
        let is_valid = self.read_own(attributes).or_else(|| self.read_external(attributes));
        self.reject_unless(is_valid.unwrap_or(true), BAD);
    }

    /// Validates a command that affects the run itself. Returns whether its fields are valid.
    fn read_own(&mut self, command: &'a C) -> Option<bool> {
        let limits = self.limits;
        Some(match command {
            C::ScheduleActivityTaskCommandAttributes(c) => {
                let is_new = self.activities.insert(&c.activity_id);
                self.reject_unless(is_new, "ScheduleActivityDuplicateId");
                self.fits(c.input.as_ref(), limits.blob_size);
                self.add_pending(Kind::Activity, limits.pending_activities);
                let times = [
                    c.schedule_to_close_timeout,
                    c.start_to_close_timeout,
                    c.schedule_to_start_timeout,
                    c.heartbeat_timeout,
                ];
                is_valid_activity(&c.activity_id, c.activity_type.as_ref(), c.task_queue.as_ref(), times)
                    && is_valid_retry_policy(c.retry_policy.as_ref())
            }
            C::RequestCancelActivityTaskCommandAttributes(c) => {
                let Some(activity) = self.run.activities.table.get(&EventId(c.scheduled_event_id)) else {
                    // This same completion may have scheduled the activity.
                    self.may_reject_if(true, BAD);
                    self.may_reject_if(true, "ScheduleActivityDuplicateId");
                    let is_new = self.run.next_event_id().0 < c.scheduled_event_id;
                    self.activities.retain(|_| !is_new);
                    return Some(is_new);
                };
                let is_first = self.cancelled.insert(c.scheduled_event_id) && activity.cancel_requested.is_none();
                if activity.started.is_none() {
                    self.activities.remove(activity.attributes.activity_id.as_str());
                    return Some(is_first || activity.is_closing || activity.cancel_requested.is_none());
                }
                is_first || activity.is_closing
            }
            C::StartTimerCommandAttributes(c) => {
                let is_new = self.timers.insert(&c.timer_id);
                self.reject_unless(is_new, "StartTimerDuplicateId");
                is_valid_name(&c.timer_id) && are_valid_durations(&[c.start_to_fire_timeout])
            }
            C::CancelTimerCommandAttributes(c) => {
                let mut buffered = self.run.local.buffered.iter().filter_map(|event| event.attributes.as_ref());
                let has_fired =
                    buffered.any(|it| matches!(it, E::TimerFiredEventAttributes(it) if it.timer_id == c.timer_id));
                self.unseen = self.unseen.saturating_sub(has_fired.into());
                self.timers.remove(c.timer_id.as_str())
            }
            C::RecordMarkerCommandAttributes(c) => {
                self.fits_bytes(
                    c.details.iter().map(|(name, value)| name.len() + value.encoded_len()).sum(),
                    limits.blob_size,
                );
                is_valid_name(&c.marker_name)
            }
            C::ModifyWorkflowPropertiesCommandAttributes(c) => {
                // The limit applies to the whole memo.
                self.may_reject_if(limits.memo_size < 10_000, BAD);
                self.fits(c.upserted_memo.as_ref(), limits.memo_size);
                c.upserted_memo.as_ref().is_some_and(|memo| !memo.fields.is_empty())
            }
            C::UpsertWorkflowSearchAttributesCommandAttributes(c) => {
                self.may_reject_if(!are_always_valid(c.search_attributes.as_ref()), BAD);
                c.search_attributes.as_ref().is_some_and(|all| !all.indexed_fields.is_empty())
            }
            C::CompleteWorkflowExecutionCommandAttributes(c) => {
                self.fits(c.result.as_ref(), limits.blob_size);
                true
            }
            C::CancelWorkflowExecutionCommandAttributes(c) => {
                self.fits(c.details.as_ref(), limits.blob_size);
                true
            }
            C::FailWorkflowExecutionCommandAttributes(c) => {
                self.fits(c.failure.as_ref(), limits.blob_size);
                c.failure.is_some()
            }
            C::ContinueAsNewWorkflowExecutionCommandAttributes(c) => {
                self.may_reject_if(!are_always_valid(c.search_attributes.as_ref()), BAD);
                self.fits(c.input.as_ref(), limits.blob_size);
                self.fits(c.memo.as_ref(), limits.memo_size);
                c.workflow_type.as_ref().is_none_or(|kind| is_short(&kind.name))
                    && is_valid_queue(c.task_queue.as_ref())
                    && are_valid_durations(&[c.workflow_run_timeout, c.workflow_task_timeout, c.backoff_start_interval])
                    && is_valid_retry_policy(c.retry_policy.as_ref())
            }
            C::ProtocolMessageCommandAttributes(c) => {
                let place = self.messages.iter().position(|message| message.id == c.message_id);
                place.filter(|_| !c.message_id.is_empty()).map(|place| self.read_message(place)).is_some()
            }
            _ => return None,
        })
    }

    /// Validates a command for another workflow or a Nexus handler.
    fn read_external(&mut self, command: &'a C) -> Option<bool> {
        let limits = self.limits;
        let is_run = |id: &str| id.is_empty() || RunId::parse(id).is_ok();
        Some(match command {
            C::StartChildWorkflowExecutionCommandAttributes(c) => {
                let is_plain = c.versioning_override.is_none() && are_always_valid(c.search_attributes.as_ref());
                self.may_reject_if(!c.namespace.is_empty() || !is_plain, BAD);
                self.fits(c.input.as_ref(), limits.blob_size);
                self.fits(c.memo.as_ref(), limits.memo_size);
                self.add_pending(Kind::Child, limits.pending_children);
                self.children.insert(&c.workflow_id);
                is_valid_name(&c.workflow_id)
                    && c.workflow_type.as_ref().is_some_and(|kind| is_valid_name(&kind.name))
                    && is_valid_queue(c.task_queue.as_ref())
                    && are_valid_durations(&[
                        c.workflow_execution_timeout,
                        c.workflow_run_timeout,
                        c.workflow_task_timeout,
                    ])
                    && is_valid_retry_policy(c.retry_policy.as_ref())
                    && is_valid_cron(&c.cron_schedule)
            }
            C::SignalExternalWorkflowExecutionCommandAttributes(c) => {
                self.may_reject_if(!c.namespace.is_empty(), BAD);
                self.fits(c.input.as_ref(), limits.blob_size);
                self.add_pending(Kind::Signal, limits.pending_signals);
                c.execution.as_ref().is_some_and(|to| is_valid_name(&to.workflow_id) && is_run(&to.run_id))
                    && !c.signal_name.is_empty()
            }
            C::RequestCancelExternalWorkflowExecutionCommandAttributes(c) => {
                self.may_reject_if(!c.namespace.is_empty(), BAD);
                self.add_pending(Kind::Cancel, limits.pending_cancels);
                is_valid_name(&c.workflow_id) && is_run(&c.run_id) && !self.children.contains(c.workflow_id.as_str())
            }
            C::ScheduleNexusOperationCommandAttributes(c) => {
                self.may_reject_if(true, "BadScheduleNexusOperationAttributes: endpoint");
                self.fits(c.input.as_ref(), limits.blob_size);
                self.add_pending(Kind::Operation, limits.pending_operations);
                let times = [c.schedule_to_close_timeout, c.schedule_to_start_timeout, c.start_to_close_timeout];
                is_valid_operation([&c.service, &c.operation], times, &c.nexus_header)
            }
            C::RequestCancelNexusOperationCommandAttributes(c) => {
                let is_new = self.run.next_event_id().0 < c.scheduled_event_id;
                self.may_reject_if(is_new, BAD);
                let operation = self.run.operations.table.get(&EventId(c.scheduled_event_id));
                self.cancelled.insert(c.scheduled_event_id) && operation.map_or(is_new, |it| it.cancellation.is_none())
            }
            _ => return None,
        })
    }

    fn read_message(&mut self, place: usize) {
        let Message { protocol_instance_id: id, body, .. } = self.messages.remove(place);
        let (body, is_done) = (body.clone().unwrap_or_default(), self.updates.get(id.as_str()).copied());
        self.fits(Some(&body), self.limits.blob_size);
        let (is_valid, has_request) = if let Ok(accepted) = body.to_msg::<Acceptance>() {
            self.updates.insert(id, false);
            let has_ids =
                accepted.accepted_request_sequencing_event_id != 0 && !accepted.accepted_request_message_id.is_empty();
            (has_ids && is_done.is_none(), accepted.accepted_request.is_some())
        } else if let Ok(rejected) = body.to_msg::<Rejection>() {
            (is_done.is_none(), rejected.rejected_request.is_some())
        } else if let Ok(Response { meta, outcome, .. }) = body.to_msg() {
            self.updates.insert(id, true);
            (meta.is_some_and(|meta| meta.update_id == *id) && outcome.is_some() && is_done == Some(false), true)
        } else {
            (false, true)
        };
        self.reject_unless(is_valid, BAD);
        // Until a worker accepts an update, it exists only in the shard's memory.
        self.may_reject_if(!has_request, "BadUpdateWorkflowExecutionMessage: update ");
    }
}

const BAD: &str = "Bad";
