//! Makes a worker's completion invalid. A cluster must reject it, and write nothing else of the completion.

use proto::temporal::api::{
    command::v1::{Command, command::Attributes},
    common::v1::{RetryPolicy, SearchAttributes},
};

use super::{json, payloads};
use crate::random::Random;

/// The binary checksum that marks a deliberately invalid completion for the checkers.
pub(crate) const INVALID_CHECKSUM_MARKER: &str = "careless";
/// The maximum payload size in simulated clusters, in bytes.
pub(crate) const MAX_PAYLOAD_BYTES: usize = 2_000;

/// Makes one of the commands invalid. Returns whether that was possible.
pub(crate) fn corrupt(commands: &mut Vec<Command>, random: &mut Random) -> bool {
    if commands.is_empty() {
        return false;
    }
    let at = random.index(commands.len());
    let name = if random.chance(500_000) { String::new() } else { "x".repeat(1_001) };
    let large = Some(payloads(vec![0; MAX_PAYLOAD_BYTES + 1]));
    let unknown = Some(SearchAttributes { indexed_fields: [("Unknown".into(), json("1"))].into() });
    let Some(attributes) = &mut commands[at].attributes else { return false };
    match (attributes, random.below(7)) {
        (
            Attributes::ScheduleActivityTaskCommandAttributes(_)
            | Attributes::StartTimerCommandAttributes(_)
            | Attributes::CancelTimerCommandAttributes(_)
            | Attributes::ProtocolMessageCommandAttributes(_),
            6,
        ) => {
            commands.insert(at, commands[at].clone());
        }
        (Attributes::ScheduleActivityTaskCommandAttributes(activity), variant) => match variant {
            0 => activity.activity_id = name,
            1 => activity.activity_type.get_or_insert_default().name = name,
            2 => (activity.start_to_close_timeout, activity.schedule_to_close_timeout) = (None, None),
            3 => activity.heartbeat_timeout.get_or_insert_default().seconds = -1,
            4 => activity.retry_policy = bad_policy(random),
            _ => activity.input = large,
        },
        (Attributes::StartChildWorkflowExecutionCommandAttributes(child), variant) => match variant {
            0 => child.workflow_id = name,
            1 => child.workflow_type.get_or_insert_default().name = name,
            2 => child.cron_schedule = "61 * * * *".into(),
            3 => child.workflow_run_timeout.get_or_insert_default().seconds = -1,
            4 => child.retry_policy = bad_policy(random),
            5 => child.search_attributes = unknown,
            _ => child.input = large,
        },
        (Attributes::ContinueAsNewWorkflowExecutionCommandAttributes(next), variant) => match variant {
            0 | 1 => next.backoff_start_interval.get_or_insert_default().nanos = -1,
            2 | 3 => next.retry_policy = bad_policy(random),
            4 | 5 => next.search_attributes = unknown,
            _ => next.input = large,
        },
        (Attributes::StartTimerCommandAttributes(timer), 0..3) => timer.timer_id = name,
        (Attributes::StartTimerCommandAttributes(timer), _) => {
            timer.start_to_fire_timeout.get_or_insert_default().seconds = -1
        }
        (Attributes::CancelTimerCommandAttributes(timer), _) => timer.timer_id = name,
        (Attributes::RequestCancelActivityTaskCommandAttributes(cancel), _) => cancel.scheduled_event_id = 1,
        (Attributes::RequestCancelNexusOperationCommandAttributes(cancel), _) => cancel.scheduled_event_id = 1,
        (Attributes::ScheduleNexusOperationCommandAttributes(operation), _) => operation.endpoint = name,
        (Attributes::RecordMarkerCommandAttributes(marker), _) => marker.marker_name = name,
        (Attributes::RequestCancelExternalWorkflowExecutionCommandAttributes(cancel), 0..3) => {
            cancel.run_id = "none".into()
        }
        (Attributes::RequestCancelExternalWorkflowExecutionCommandAttributes(cancel), _) => cancel.workflow_id = name,
        (Attributes::SignalExternalWorkflowExecutionCommandAttributes(signal), _) => signal.signal_name.clear(),
        (Attributes::UpsertWorkflowSearchAttributesCommandAttributes(upsert), _) => upsert.search_attributes = unknown,
        (Attributes::ModifyWorkflowPropertiesCommandAttributes(change), _) => change.upserted_memo = None,
        (Attributes::FailWorkflowExecutionCommandAttributes(fail), _) => fail.failure = None,
        (Attributes::ProtocolMessageCommandAttributes(message), _) => message.message_id = name,
        (Attributes::CompleteWorkflowExecutionCommandAttributes(complete), 0) => complete.result = large,
        _ => return false,
    }
    true
}

fn bad_policy(random: &mut Random) -> Option<RetryPolicy> {
    let mut policy = super::retry_policy();
    match random.below(4) {
        0 => policy.backoff_coefficient = 0.5,
        1 => policy.maximum_attempts = -1,
        2 => std::mem::swap(&mut policy.initial_interval, &mut policy.maximum_interval),
        _ => policy.non_retryable_error_types.push("TemporalTimeout:Never".into()),
    }
    Some(policy)
}
