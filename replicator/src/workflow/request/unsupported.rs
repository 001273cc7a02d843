//! Request fields that are not implemented. They are rejected by name, except for the few that are listed as ignored.

use alloc::format;

use proto::temporal::api::workflowservice::v1::{
    SignalWithStartWorkflowExecutionRequest, StartWorkflowExecutionRequest,
};

use crate::io::Failure;

/// How a field of a message is handled.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Handling {
    /// The field behaves as the API specifies.
    Built,
    /// A request that sets the field is rejected.
    Refused,
    /// The field may be set but has no effect, for this reason.
    Ignored(&'static str),
}

use Handling::{Built, Ignored, Refused};

/// Every field of `StartWorkflowExecutionRequest`.
pub const START_FIELDS: [(&str, Handling); 29] = [
    ("namespace", Built),
    ("workflow_id", Built),
    ("workflow_type", Built),
    ("task_queue", Built),
    ("input", Built),
    ("workflow_execution_timeout", Built),
    ("workflow_run_timeout", Built),
    ("workflow_task_timeout", Built),
    ("identity", Built),
    ("request_id", Built),
    ("workflow_id_reuse_policy", Built),
    ("workflow_id_conflict_policy", Built),
    ("retry_policy", Built),
    ("cron_schedule", Built),
    ("memo", Built),
    ("search_attributes", Built),
    ("header", Built),
    ("request_eager_execution", Built),
    ("continued_failure", Built),
    ("last_completion_result", Built),
    ("workflow_start_delay", Built),
    ("completion_callbacks", Built),
    ("user_metadata", Built),
    ("links", Built),
    ("versioning_override", Built),
    ("on_conflict_options", Built),
    ("priority", Built),
    ("eager_worker_deployment_options", Built),
    ("time_skipping_config", Refused),
];

/// Every field of `SignalWithStartWorkflowExecutionRequest`.
pub const SIGNAL_WITH_START_FIELDS: [(&str, Handling); 26] = [
    ("namespace", Built),
    ("workflow_id", Built),
    ("workflow_type", Built),
    ("task_queue", Built),
    ("input", Built),
    ("workflow_execution_timeout", Built),
    ("workflow_run_timeout", Built),
    ("workflow_task_timeout", Built),
    ("identity", Built),
    ("request_id", Built),
    ("workflow_id_reuse_policy", Built),
    ("workflow_id_conflict_policy", Built),
    ("signal_name", Built),
    ("signal_input", Built),
    ("control", Ignored("deprecated, and Temporal's server ignores it too")),
    ("retry_policy", Built),
    ("cron_schedule", Built),
    ("memo", Built),
    ("search_attributes", Built),
    ("header", Built),
    ("workflow_start_delay", Built),
    ("user_metadata", Built),
    ("links", Built),
    ("versioning_override", Built),
    ("priority", Built),
    ("time_skipping_config", Refused),
];

/// Reject a start request that sets an unsupported field.
///
/// # Errors
///
/// [`Failure::Unimplemented`], naming the first such field.
pub fn check_start_fields(request: &StartWorkflowExecutionRequest) -> Result<(), Failure> {
    refuse_filled(&[("time_skipping_config", request.time_skipping_config.is_some())])
}

/// Reject a signal-with-start request that sets an unsupported field.
///
/// # Errors
///
/// [`Failure::Unimplemented`], naming the first such field.
pub fn check_signal_with_start_fields(request: &SignalWithStartWorkflowExecutionRequest) -> Result<(), Failure> {
    refuse_filled(&[("time_skipping_config", request.time_skipping_config.is_some())])
}

fn refuse_filled(fields: &[(&str, bool)]) -> Result<(), Failure> {
    match fields.iter().find(|(_, is_filled)| *is_filled) {
        Some((field, _)) => Err(Failure::Unimplemented(format!("{field} is not supported"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::temporal::api::common::v1::TimeSkippingConfig;
    use std::{
        collections::BTreeSet,
        string::{String, ToString},
        vec::Vec,
    };

    #[test]
    fn the_tables_name_every_field() {
        assert_eq!(fields(&StartWorkflowExecutionRequest::default()), names(&START_FIELDS));
        assert_eq!(fields(&SignalWithStartWorkflowExecutionRequest::default()), names(&SIGNAL_WITH_START_FIELDS));
    }

    #[test]
    fn each_refused_field_is_refused_by_its_name() {
        type Fill = fn(&mut StartWorkflowExecutionRequest);
        let fills: [(&str, Fill); 1] =
            [("time_skipping_config", |r| r.time_skipping_config = Some(TimeSkippingConfig::default()))];
        for (field, fill) in fills {
            let mut request = StartWorkflowExecutionRequest::default();
            fill(&mut request);
            let refusal = Failure::Unimplemented(format!("{field} is not supported"));
            assert_eq!(check_start_fields(&request), Err(refusal));
        }
        let refused: BTreeSet<_> =
            START_FIELDS.iter().filter(|(_, how)| *how == Refused).map(|(name, _)| *name).collect();
        assert_eq!(refused, fills.iter().map(|(name, _)| *name).collect());
    }

    #[test]
    fn an_empty_message_asks_for_nothing_unbuilt() {
        assert_eq!(check_start_fields(&StartWorkflowExecutionRequest::default()), Ok(()));
        assert_eq!(check_signal_with_start_fields(&SignalWithStartWorkflowExecutionRequest::default()), Ok(()));
    }

    #[test]
    fn a_signal_with_start_refuses_what_a_start_refuses() {
        let refuses = |field: &str| START_FIELDS.iter().any(|(name, how)| *name == field && *how == Refused);
        for (field, how) in SIGNAL_WITH_START_FIELDS {
            assert_eq!(how == Refused, refuses(field), "{field}");
        }
    }

    #[test]
    fn what_has_no_effect_is_called_so() {
        let ignored = |table: &[(&'static str, Handling)]| {
            let ignored = table.iter().filter(|(_, how)| matches!(how, Ignored(_)));
            ignored.map(|(name, _)| *name).collect::<Vec<_>>()
        };
        assert_eq!(ignored(&START_FIELDS), [""; 0]);
        assert_eq!(ignored(&SIGNAL_WITH_START_FIELDS), ["control"]);
    }

    fn names(table: &[(&'static str, Handling)]) -> BTreeSet<String> {
        table.iter().map(|(name, _)| name.to_string()).collect()
    }

    /// The names of a message's fields, taken from its debug output; an empty message has no nested fields.
    fn fields(message: &impl core::fmt::Debug) -> BTreeSet<String> {
        let text = format!("{message:?}");
        let inner = text.split_once(" { ").unwrap().1.trim_end_matches(" }");
        inner.split(", ").map(|field| field.split_once(": ").unwrap().0.to_string()).collect()
    }
}
