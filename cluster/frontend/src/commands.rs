//! Commands of a workflow task that act on a namespace which they name.

#![allow(deprecated, reason = "commands still name their namespace so")]

use proto::temporal::api::command::v1::{Command, command::Attributes};

/// The namespace that a command names, and the method that would do the same there.
pub(crate) fn named(command: &Command) -> Option<(&'static str, &str)> {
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
    Some((method, namespace.as_str())).filter(|_| !namespace.is_empty())
}
