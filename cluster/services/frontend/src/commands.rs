//! Workflow task commands that name a target namespace.

#![allow(deprecated, reason = "commands still name their namespace so")]

use proto::temporal::api::command::v1::{Command, command::Attributes};

/// Returns the API method that is equivalent to a command, and the namespace that the command names.
pub(crate) fn target_namespace(command: &Command) -> Option<(&'static str, &str)> {
    let (method, namespace) = match command.attributes.as_ref()? {
        Attributes::StartChildWorkflowExecutionCommandAttributes(child) => ("StartWorkflowExecution", &child.namespace),
        Attributes::SignalExternalWorkflowExecutionCommandAttributes(signal) => {
            ("SignalWorkflowExecution", &signal.namespace)
        }
        Attributes::RequestCancelExternalWorkflowExecutionCommandAttributes(cancel) => {
            ("RequestCancelWorkflowExecution", &cancel.namespace)
        }
        _ => return None,
    };
    (!namespace.is_empty()).then_some((method, namespace.as_str()))
}
