//! The options that name a run.

use proto::temporal::api::common::v1::WorkflowExecution;

#[derive(Debug, clap::Args)]
pub(crate) struct RunOptions {
    /// Namespace of the workflow.
    #[arg(short, long, env = "TEMPORAL_NAMESPACE", default_value = "default")]
    pub(crate) namespace: String,
    /// Workflow ID.
    #[arg(short, long, value_name = "ID")]
    pub(crate) workflow_id: String,
    /// Run ID. Defaults to the current run.
    #[arg(short, long, value_name = "ID")]
    pub(crate) run_id: Option<String>,
}

impl RunOptions {
    pub(crate) fn execution(&self) -> WorkflowExecution {
        WorkflowExecution { workflow_id: self.workflow_id.clone(), run_id: self.run_id.clone().unwrap_or_default() }
    }
}
