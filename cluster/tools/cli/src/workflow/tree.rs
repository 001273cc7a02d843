//! `meridian workflow tree`: the history branches of a run, and which cluster wrote each.

use std::fmt;

use os::Failed;
use proto::{
    meridian::divergence::v1::{DescribeDivergenceRequest, DescribeDivergenceResponse},
    temporal::{
        api::{
            common::v1::WorkflowExecution,
            workflowservice::v1::{DescribeWorkflowExecutionRequest, workflow_service_client::WorkflowServiceClient},
        },
        server::api::{
            adminservice::v1::{
                DescribeMutableStateRequest, DescribeMutableStateResponse, admin_service_client::AdminServiceClient,
            },
            history::v1 as wire,
        },
    },
};
use reports::{
    table::Table,
    text::Text,
    tree::{Item, Tree, VersionHistory},
    writers::Writers,
};
use serde::Serialize;

use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    workflow::divergence,
    workflow::run_options::RunOptions,
};

/// Show the history branches of a run and which cluster wrote each, as seen by the queried cluster.
#[derive(Debug, clap::Args)]
pub struct WorkflowTree {
    #[command(flatten)]
    target: RunOptions,
    #[command(flatten)]
    address: Address,
}

/// A run and its branches.
#[derive(Debug, Serialize)]
pub(crate) struct Run {
    namespace: Text,
    workflow_id: Text,
    run_id: Text,
    branches: Vec<Branch>,
    /// The run to which this one lost as a whole.
    lost_to_run: Option<Text>,
    /// The cluster that owns each failover version, as far as the server says.
    writers: Vec<Writer>,
    #[serde(skip)]
    labels: Writers,
}

#[derive(Debug, Serialize)]
struct Writer {
    version: i64,
    cluster: Text,
}

#[derive(Debug, Serialize)]
struct Branch {
    current: bool,
    version_history: VersionHistory,
}

impl WorkflowTree {
    /// Print the branches.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let doing = format!("show workflow {} of namespace {}", self.target.workflow_id, self.target.namespace);
        let channel = self.address.connect().await?;
        let mut execution = self.target.execution();
        if execution.run_id.is_empty() {
            let request = DescribeWorkflowExecutionRequest {
                namespace: self.target.namespace.clone(),
                execution: Some(execution.clone()),
            };
            let described = WorkflowServiceClient::new(channel.clone()).describe_workflow_execution(request).await;
            let described = described.map_err(|status| self.address.failed(&doing, &status))?.into_inner();
            let current = described.workflow_execution_info.and_then(|info| info.execution);
            execution.run_id = current.ok_or_else(|| Failed(format!("cannot {doing}: it has no run")))?.run_id;
        }
        let request = DescribeMutableStateRequest {
            namespace: self.target.namespace.clone(),
            execution: Some(execution.clone()),
            ..Default::default()
        };
        let state = AdminServiceClient::new(channel.clone()).describe_mutable_state(request).await;
        let state = state.map_err(|status| self.address.failed(&doing, &status))?.into_inner();
        let run = histories(state).and_then(|histories| self.read(&execution, &histories));
        let run = run.ok_or_else(|| Failed(format!("cannot {doing}: the server returned no valid version history")))?;
        run.with_report(self.conflict_report(channel, execution).await).write(output)
    }

    /// Empty if the server has no such report, like a Temporal server.
    async fn conflict_report(&self, channel: Connection, execution: WorkflowExecution) -> DescribeDivergenceResponse {
        let WorkflowExecution { workflow_id, run_id } = execution;
        let request = DescribeDivergenceRequest {
            namespace: self.target.namespace.clone(),
            workflow_id,
            run_id,
            with_outline: false,
        };
        divergence::client(channel)
            .describe_divergence(request)
            .await
            .map(tonic::Response::into_inner)
            .unwrap_or_default()
    }

    /// Convert version histories to a run. Returns `None` if the current branch index is invalid.
    fn read(&self, execution: &WorkflowExecution, histories: &wire::VersionHistories) -> Option<Run> {
        let current = usize::try_from(histories.current_version_history_index).ok()?;
        histories.histories.get(current)?;
        let branches = histories.histories.iter().enumerate().map(|(index, history)| {
            let items = history.items.iter().map(|item| Item { event_id: item.event_id, version: item.version });
            Branch { current: index == current, version_history: VersionHistory(items.collect()) }
        });
        Some(Run {
            namespace: self.target.namespace.as_str().into(),
            workflow_id: execution.workflow_id.as_str().into(),
            run_id: execution.run_id.as_str().into(),
            branches: branches.collect(),
            lost_to_run: None,
            writers: Vec::new(),
            labels: Writers::default(),
        })
    }
}

impl Run {
    /// Adds the names of the clusters, and the run to which this one lost.
    fn with_report(self, report: DescribeDivergenceResponse) -> Self {
        let mut winners = report.run.into_iter().flat_map(|run| run.conflicts).map(|conflict| conflict.winning_run_id);
        Self {
            lost_to_run: winners.find(|run| !run.is_empty()).map(Text::from),
            labels: Writers::of(&report.writers),
            writers: report
                .writers
                .into_iter()
                .map(|it| Writer { version: it.version, cluster: it.cluster.into() })
                .collect(),
            ..self
        }
    }

    /// Who wrote a branch, as `a: 1-3, b: 4`.
    fn written_by(&self, history: &VersionHistory) -> String {
        let firsts = [1].into_iter().chain(history.0.iter().map(|item| item.event_id.saturating_add(1)));
        let stretches = history.0.iter().zip(firsts).map(|(item, first)| match item.event_id {
            last if last == first => format!("{}: {first}", self.labels.name(item.version)),
            last => format!("{}: {first}-{last}", self.labels.name(item.version)),
        });
        Vec::from_iter(stretches).join(", ")
    }
}

/// The version histories from the server's cache, or else from its database.
fn histories(state: DescribeMutableStateResponse) -> Option<wire::VersionHistories> {
    let states = [state.cache_mutable_state, state.database_mutable_state];
    states.into_iter().flatten().find_map(|state| state.execution_info?.version_histories)
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { namespace, workflow_id, run_id, branches, lost_to_run, labels, .. } = self;
        let count = if branches.len() == 1 { "1 branch".to_owned() } else { format!("{} branches", branches.len()) };
        writeln!(f, "Workflow {workflow_id} of namespace {namespace}, run {run_id}: {count}\n")?;
        let current = branches.iter().position(|branch| branch.current).unwrap_or_default();
        let histories: Vec<_> = branches.iter().map(|branch| branch.version_history.clone()).collect();
        writeln!(f, "{}", Tree { branches: &histories, current, writers: labels })?;
        let mut table = Table::new(&["BRANCH", "WRITTEN BY", "VERSION HISTORY", ""]);
        for (index, branch) in branches.iter().enumerate() {
            let mark = if branch.current { "current" } else { "" };
            let history = &branch.version_history;
            table.row([(index + 1).to_string(), self.written_by(history), history.to_string(), mark.to_owned()]);
        }
        table.fmt(f)?;
        match lost_to_run {
            Some(winner) => writeln!(f, "\nThe whole run lost to run {winner}: see `meridian workflow divergence`."),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::output::tests::HOSTILE;

    fn run() -> Run {
        let writer =
            |version, cluster: &str| proto::meridian::divergence::v1::Writer { version, cluster: cluster.into() };
        let branch = |text, current| Branch { current, version_history: history(text) };
        Run {
            namespace: "default".into(),
            workflow_id: "order-1".into(),
            run_id: "r".into(),
            branches: vec![branch("[2@1 4@2]", false), branch("[2@1 3@2 4@3]", true)],
            lost_to_run: None,
            writers: Vec::new(),
            labels: Writers::default(),
        }
        .with_report(DescribeDivergenceResponse { writers: vec![writer(1, "a"), writer(2, "b")], ..Default::default() })
    }

    #[test]
    fn text() {
        let expected = "\
Workflow order-1 of namespace default, run r: 2 branches

1@a ── 2@a ── 3@b ─┬─ 4@b
                   └─ 4@3   current

BRANCH  WRITTEN BY                  VERSION HISTORY
1       a: 1-2, b: 3-4              [2@1 4@2]
2       a: 1-2, b: 3, version 3: 4  [2@1 3@2 4@3]    current
";
        assert_eq!(run().render(Output::Text), expected);
    }

    #[test]
    fn a_run_that_lost_names_the_winner() {
        let text = Run { lost_to_run: Some("w".into()), ..run() }.render(Output::Text);
        assert!(
            text.ends_with("current\n\nThe whole run lost to run w: see `meridian workflow divergence`.\n"),
            "{text}"
        );
    }

    #[test]
    fn names_stay_in_their_lines() {
        crate::output::tests::check(&Run { workflow_id: HOSTILE.into(), ..run() }, 8);
    }

    #[test]
    fn json() {
        let value: serde_json::Value = serde_json::from_str(&run().render(Output::Json)).unwrap();
        let items = serde_json::json!([{"event_id": 2, "version": 1}, {"event_id": 4, "version": 2}]);
        assert_eq!(value["branches"][0], serde_json::json!({"current": false, "version_history": items}));
        assert_eq!(value["branches"][1]["current"], true);
        assert_eq!(value["writers"][1], serde_json::json!({"version": 2, "cluster": "b"}));
    }

    #[test]
    fn an_invalid_current_branch_index_is_rejected() {
        let command = WorkflowTree {
            target: RunOptions { namespace: "n".into(), workflow_id: "w".into(), run_id: None },
            address: Address::from("h:1"),
        };
        for index in [-1, 1] {
            let histories = wire::VersionHistories {
                current_version_history_index: index,
                histories: vec![wire::VersionHistory::default()],
            };
            assert!(command.read(&WorkflowExecution::default(), &histories).is_none());
        }
    }

    fn history(text: &str) -> VersionHistory {
        let items = text.trim_matches(['[', ']']).split(' ').map(|item| {
            let (event_id, version) = item.split_once('@').unwrap();
            Item { event_id: event_id.parse().unwrap(), version: version.parse().unwrap() }
        });
        VersionHistory(items.collect())
    }
}
