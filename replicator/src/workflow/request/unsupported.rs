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
    Supported,
    /// A request that sets the field is rejected.
    Refused,
    /// The field may be set but has no effect, for this reason.
    Ignored(&'static str),
}

use Handling::{Ignored, Refused, Supported};

/// Every field of `StartWorkflowExecutionRequest`.
pub const START_FIELDS: [(&str, Handling); 33] = [
    ("namespace", Supported),
    ("workflow_id", Supported),
    ("workflow_type", Supported),
    ("task_queue", Supported),
    ("input", Supported),
    ("workflow_execution_timeout", Supported),
    ("workflow_run_timeout", Supported),
    ("workflow_task_timeout", Supported),
    ("identity", Supported),
    ("request_id", Supported),
    ("workflow_id_reuse_policy", Supported),
    ("workflow_id_conflict_policy", Supported),
    ("retry_policy", Supported),
    ("cron_schedule", Supported),
    ("memo", Supported),
    ("search_attributes", Supported),
    ("header", Supported),
    ("request_eager_execution", Supported),
    ("continued_failure", Supported),
    ("last_completion_result", Supported),
    ("workflow_start_delay", Supported),
    ("completion_callbacks", Supported),
    ("user_metadata", Supported),
    ("links", Supported),
    ("versioning_override", Supported),
    ("on_conflict_options", Supported),
    ("priority", Supported),
    ("eager_worker_deployment_options", Supported),
    ("propagated_nexus_serialization_context", Supported),
    ("eager_worker_control_task_queue", Ignored("the server sends no commands to workers")),
    ("eager_worker_capabilities", Ignored("the server sends no commands to workers")),
    ("time_skipping_config", Refused),
    ("time_skipping_state_propagation", Refused),
];

/// Every field of `SignalWithStartWorkflowExecutionRequest`.
pub const SIGNAL_WITH_START_FIELDS: [(&str, Handling); 26] = [
    ("namespace", Supported),
    ("workflow_id", Supported),
    ("workflow_type", Supported),
    ("task_queue", Supported),
    ("input", Supported),
    ("workflow_execution_timeout", Supported),
    ("workflow_run_timeout", Supported),
    ("workflow_task_timeout", Supported),
    ("identity", Supported),
    ("request_id", Supported),
    ("workflow_id_reuse_policy", Supported),
    ("workflow_id_conflict_policy", Supported),
    ("signal_name", Supported),
    ("signal_input", Supported),
    ("control", Ignored("deprecated, and Temporal's server ignores it too")),
    ("retry_policy", Supported),
    ("cron_schedule", Supported),
    ("memo", Supported),
    ("search_attributes", Supported),
    ("header", Supported),
    ("workflow_start_delay", Supported),
    ("user_metadata", Supported),
    ("links", Supported),
    ("versioning_override", Supported),
    ("priority", Supported),
    ("time_skipping_config", Refused),
];

/// Reject a start request that sets an unsupported field.
///
/// # Errors
///
/// [`Failure::Unimplemented`], naming the first such field.
pub fn check_start_fields(request: &StartWorkflowExecutionRequest) -> Result<(), Failure> {
    refuse_filled(&[
        ("time_skipping_config", request.time_skipping_config.is_some()),
        ("time_skipping_state_propagation", request.time_skipping_state_propagation.is_some()),
    ])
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
        let fills: [(&str, Fill); 2] = [
            ("time_skipping_config", |r| r.time_skipping_config = Some(TimeSkippingConfig::default())),
            ("time_skipping_state_propagation", |r| r.time_skipping_state_propagation = Some(Default::default())),
        ];
        for (field, fill) in fills {
            let mut request = StartWorkflowExecutionRequest::default();
            fill(&mut request);
            let refusal = Failure::Unimplemented(format!("{field} is not supported"));
            assert_eq!(check_start_fields(&request), Err(refusal));
        }
        let refused: BTreeSet<_> =
            START_FIELDS.iter().filter(|(_, handling)| *handling == Refused).map(|(name, _)| *name).collect();
        assert_eq!(refused, fills.iter().map(|(name, _)| *name).collect());
    }

    #[test]
    fn an_empty_message_sets_no_unsupported_field() {
        assert_eq!(check_start_fields(&StartWorkflowExecutionRequest::default()), Ok(()));
        assert_eq!(check_signal_with_start_fields(&SignalWithStartWorkflowExecutionRequest::default()), Ok(()));
    }

    #[test]
    fn a_signal_with_start_refuses_what_a_start_refuses() {
        let refuses = |field: &str| START_FIELDS.iter().any(|(name, handling)| *name == field && *handling == Refused);
        for (field, handling) in SIGNAL_WITH_START_FIELDS {
            assert_eq!(handling == Refused, refuses(field), "{field}");
        }
    }

    #[test]
    fn ignored_fields_are_listed_as_ignored() {
        let ignored = |table: &[(&'static str, Handling)]| {
            let ignored = table.iter().filter(|(_, handling)| matches!(handling, Ignored(_)));
            ignored.map(|(name, _)| *name).collect::<Vec<_>>()
        };
        assert_eq!(ignored(&START_FIELDS), ["eager_worker_control_task_queue", "eager_worker_capabilities"]);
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
