//! Schedule a Nexus operation, or request its cancellation.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
};
use core::time::Duration;

use proto::temporal::api::{
    command::v1::ScheduleNexusOperationCommandAttributes,
    enums::v1::WorkflowTaskFailedCause as Cause,
    history::v1::{NexusOperationCancelRequestedEventAttributes, NexusOperationScheduledEventAttributes},
};

use super::{Completion, MAX_NAME_LENGTH, Refusal, check_size};
use crate::{
    history::event::Attributes,
    ids::EventId,
    nexus::{SYSTEM_ENDPOINT, system_request},
    time::{duration, proto_duration},
    version::Feature,
    workflow::{EventMeta, retry::check_duration},
};

const BAD: Cause = Cause::BadScheduleNexusOperationAttributes;

impl Completion<'_, '_> {
    pub(super) fn schedule_operation(
        &mut self,
        command: &ScheduleNexusOperationCommandAttributes,
        meta: EventMeta,
    ) -> Result<(), Refusal> {
        let is_system = command.endpoint == SYSTEM_ENDPOINT;
        let known = self.transition.endpoints.get(&command.endpoint).cloned();
        let Some(endpoint_id) = known.or_else(|| is_system.then(String::new)) else {
            return Err(Refusal::new(BAD, format!("endpoint {:?} not found", command.endpoint)));
        };
        let (state, limits) = (&self.transition.run.state, self.transition.limits);
        let run_timeout = duration(state.execution.start.attributes.workflow_run_timeout.as_ref());
        let scheduled = normalized(command, run_timeout)
            .map_err(|problem| Refusal::new(BAD, format!("ScheduleNexusOperationCommandAttributes.{problem}")))?;
        check_size(BAD, "ScheduleNexusOperationCommandAttributes.Input", command.input.as_ref(), limits.blob_size)?;
        if is_system {
            self.require(Feature::SystemEndpoint, BAD)?;
            system_request(&scheduled, &self.transition.namespace.name).map_err(|reason| Refusal::new(BAD, reason))?;
        }
        let limit = limits.pending_operations;
        if limit <= state.operations.table.len() {
            let detail =
                format!("workflow has reached the pending nexus operation limit of {limit} for this namespace");
            return Err(Refusal::new(Cause::PendingNexusOperationsLimitExceeded, detail));
        }
        let scheduled = NexusOperationScheduledEventAttributes {
            endpoint_id,
            workflow_task_completed_event_id: self.event.0,
            request_id: self.transition.entropy.uuid().to_string(),
            ..scheduled
        };
        self.transition.record_with(Attributes::NexusOperationScheduledEventAttributes(scheduled), meta);
        Ok(())
    }

    /// The operation may have ended without the workflow having seen it. In that case no cancellation is sent.
    pub(super) fn cancel_operation(&mut self, scheduled: EventId, meta: EventMeta) -> Result<(), Refusal> {
        let refuse = |what: &str| {
            let detail = format!("{what} operation with scheduled event ID of {scheduled}");
            Err(Refusal::new(Cause::BadRequestCancelNexusOperationAttributes, detail))
        };
        let Some(operation) = self.transition.run.state.operations.table.get(&scheduled) else {
            return refuse("requested cancelation for a non-existing or already completed");
        };
        if operation.cancellation.is_some() {
            return refuse("cancelation was already requested for an");
        }
        let requested = NexusOperationCancelRequestedEventAttributes {
            scheduled_event_id: scheduled.0,
            workflow_task_completed_event_id: self.event.0,
        };
        self.transition.record_with(Attributes::NexusOperationCancelRequestedEventAttributes(requested), meta);
        Ok(())
    }
}

/// The scheduled event for a command, without its ids. Header names are lowercased, and each timeout is capped by the
/// one that contains it. An error message begins with the name of the invalid field.
pub(in crate::workflow) fn normalized(
    command: &ScheduleNexusOperationCommandAttributes,
    run_timeout: Duration,
) -> Result<NexusOperationScheduledEventAttributes, String> {
    for (field, name) in [("Service", &command.service), ("Operation", &command.operation)] {
        if MAX_NAME_LENGTH < name.len() {
            return Err(format!("{field} exceeds length limit of {MAX_NAME_LENGTH}"));
        }
    }
    let within = |field: &str, timeout: Option<prost_types::Duration>, limit: Duration| {
        check_duration(timeout.as_ref()).map_err(|problem| format!("{field} is invalid: {problem}"))?;
        let is_longer = !limit.is_zero() && limit < duration(timeout.as_ref());
        Ok::<_, String>(if is_longer { Some(proto_duration(limit)) } else { timeout })
    };
    let mut schedule_to_close = within("ScheduleToCloseTimeout", command.schedule_to_close_timeout, run_timeout)?;
    if duration(schedule_to_close.as_ref()).is_zero() && !run_timeout.is_zero() {
        schedule_to_close = Some(proto_duration(run_timeout));
    }
    let limit = duration(schedule_to_close.as_ref());
    Ok(NexusOperationScheduledEventAttributes {
        endpoint: command.endpoint.clone(),
        service: command.service.clone(),
        operation: command.operation.clone(),
        input: command.input.clone(),
        schedule_to_close_timeout: schedule_to_close,
        schedule_to_start_timeout: within("ScheduleToStartTimeout", command.schedule_to_start_timeout, limit)?,
        start_to_close_timeout: within("StartToCloseTimeout", command.start_to_close_timeout, limit)?,
        nexus_header: header(&command.nexus_header)?,
        ..NexusOperationScheduledEventAttributes::default()
    })
}

fn header(given: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>, String> {
    if let Some(name) = given.keys().find(|name| RESERVED.iter().any(|reserved| name.eq_ignore_ascii_case(reserved))) {
        return Err(format!("NexusHeader contains a disallowed header key: {name:?}"));
    }
    if MAX_HEADER_SIZE < given.iter().map(|(name, value)| name.len() + value.len()).sum() {
        return Err("NexusHeader exceeds size limit".into());
    }
    Ok(given.iter().map(|(name, value)| (name.to_lowercase(), value.clone())).collect())
}

/// Headers that only servers set.
const RESERVED: [&str; 6] =
    ["request-timeout", "xdc-redirection-api", "xdc-redirection", "caller-name", "caller-type", "call-initiation"];

/// Maximum total size in bytes of all header names and values.
const MAX_HEADER_SIZE: usize = 8192;
