//! `meridian replication returned`: finds open runs that may be stale copies of closed runs.

use std::{fmt, time::Duration};

use futures_util::{StreamExt, stream};
use os::Failed;
use proto::temporal::api::{
    common::v1::WorkflowExecution,
    workflow::v1::WorkflowExecutionInfo,
    workflowservice::v1::{
        DescribeNamespaceRequest, GetWorkflowExecutionHistoryRequest, ListWorkflowExecutionsRequest,
        TerminateWorkflowExecutionRequest, workflow_service_client::WorkflowServiceClient,
    },
};
use replicator_types::{
    io::active_cluster_in,
    time::{Timestamp, duration},
};
use reports::{
    table::Table,
    text::{Text, plural},
    time,
};
use serde::Serialize;
use tonic::{Code, Response, Status};

use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    output::{confirm, write_all},
    replication::stall::{Stall, StallDetector},
    terminal::wall_clock,
};

/// Find open runs that may be stale copies of closed runs, and optionally terminate them.
///
/// A cluster that is restored from an old backup can bring back an open copy of a run that has been removed since. Such
/// a run has been idle for longer than the retention period, although work was due. A healthy run looks the same after
/// a long outage without a failover, after a long time without workers, or when an activity takes that long, so review
/// each run before you close it.
#[derive(Debug, clap::Args)]
pub struct Returned {
    /// Namespace to search.
    namespace: String,
    /// Minimum time that a run has been idle. Defaults to the namespace's retention period.
    #[arg(long, value_name = "TIME", value_parser = parse)]
    gap: Option<Duration>,
    /// Check only this workflow.
    #[arg(short, long, value_name = "ID")]
    workflow_id: Option<String>,
    /// Terminate the runs that are found. Lists them first and asks for confirmation.
    #[arg(long)]
    close: bool,
    /// Skip the confirmation prompt.
    #[arg(long, requires = "close")]
    yes: bool,
    #[command(flatten)]
    address: Address,
}

/// The result of the search.
#[derive(Debug, Serialize)]
pub(crate) struct StaleRuns {
    namespace: Text,
    gap_seconds: f64,
    runs: Vec<Run>,
}

#[derive(Debug, Serialize)]
struct Run {
    workflow_id: Text,
    run_id: Text,
    started: String,
    stood_still_from: String,
    /// `None` if the run is still stalled.
    stood_still_until: Option<String>,
    /// The work that was due during the stall.
    owed: Text,
    /// Whether this command terminated the run.
    closed: bool,
}

type Client = WorkflowServiceClient<Connection>;

impl Returned {
    /// Find the runs, and terminate them if requested.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let name = &self.namespace;
        if self.close && !self.yes && output == Output::Json {
            return Err(Failed(format!("cannot prompt with --output json: use --yes to close runs of {name}")));
        }
        // A page of history may be large.
        let client = Client::new(self.address.connect().await?).max_decoding_message_size(usize::MAX);
        let mut found = self.search(&client).await?;
        let is_closing = self.close && !found.runs.is_empty();
        if output == Output::Text || !is_closing {
            found.write(output)?;
        }
        if !is_closing {
            return Ok(());
        }
        let count = found.runs.len();
        if !self.yes && !confirm(&format!("Close {count} of namespace {name}?", count = runs(count))) {
            return Err(Failed("no run was closed (use --yes to skip the prompt)".to_owned()));
        }
        self.close(&client, &mut found.runs).await?;
        match output {
            Output::Text => write_all(&close_summary(closed(&found.runs), count)),
            Output::Json => found.write(output),
        }
    }

    async fn search(&self, client: &Client) -> Result<StaleRuns, Failed> {
        let doing = format!("check the runs of namespace {}", self.namespace);
        let gap = match self.gap {
            Some(gap) => gap,
            None => self.retention(client.clone(), &doing).await?,
        };
        let now = wall_clock();
        let mut request = ListWorkflowExecutionsRequest {
            namespace: self.namespace.clone(),
            query: self.query(now - gap),
            page_size: PAGE,
            ..Default::default()
        };
        let mut runs = Vec::new();
        loop {
            let page = with_retries(async || client.clone().list_workflow_executions(request.clone()).await).await;
            let page = page.map_err(|status| self.address.failed(&doing, &status))?;
            let inspections = page.executions.into_iter().map(|run| self.inspect_run(client.clone(), run, gap, now));
            let mut inspections = stream::iter(inspections).buffered(CONCURRENT_READS);
            while let Some(run) = inspections.next().await {
                runs.extend(run.map_err(|status| self.address.failed(&doing, &status))?);
            }
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                break;
            }
        }
        Ok(StaleRuns { namespace: self.namespace.as_str().into(), gap_seconds: gap.as_secs_f64(), runs })
    }

    /// The namespace's retention period.
    async fn retention(&self, mut client: Client, doing: &str) -> Result<Duration, Failed> {
        let request = DescribeNamespaceRequest { namespace: self.namespace.clone(), ..Default::default() };
        let described = client.describe_namespace(request).await;
        let described = described.map_err(|status| self.address.failed(doing, &status))?.into_inner();
        let retention = described.config.and_then(|config| config.workflow_execution_retention_ttl);
        let retention = Some(duration(retention.as_ref())).filter(|retention| !retention.is_zero());
        retention.ok_or_else(|| Failed(format!("cannot {doing}: the server reports no retention period; use --gap")))
    }

    /// The visibility query for open runs that started before `before`.
    fn query(&self, before: Timestamp) -> String {
        let before = prost_types::Timestamp::from(before);
        let query = format!("ExecutionStatus = 'Running' AND StartTime < '{before}'");
        match &self.workflow_id {
            Some(id) => format!("{query} AND WorkflowId = '{}'", id.replace('\\', r"\\").replace('\'', "''")),
            None => query,
        }
    }

    /// Check the history of a run. Returns `None` if the run never stalled, or has since closed or been removed.
    async fn inspect_run(
        &self,
        client: Client,
        run: WorkflowExecutionInfo,
        gap: Duration,
        now: Timestamp,
    ) -> Result<Option<Run>, Status> {
        let mut request = GetWorkflowExecutionHistoryRequest {
            namespace: self.namespace.clone(),
            execution: run.execution.clone(),
            ..Default::default()
        };
        let mut detector = StallDetector::new(gap);
        loop {
            let page =
                with_retries(async || client.clone().get_workflow_execution_history(request.clone()).await).await;
            let page = match page {
                Err(status) if status.code() == Code::NotFound => return Ok(None),
                page => page?,
            };
            page.history.iter().flat_map(|history| &history.events).for_each(|event| detector.read(event));
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                return Ok(detector.longest(now).map(|stall| Run::new(run, stall, now)));
            }
        }
    }

    /// Terminate the runs. The server forwards each request to the active cluster, or rejects it.
    async fn close(&self, client: &Client, runs: &mut [Run]) -> Result<(), Failed> {
        for index in 0..runs.len() {
            let run = &runs[index];
            let execution = WorkflowExecution {
                workflow_id: run.workflow_id.as_str().to_owned(),
                run_id: run.run_id.as_str().to_owned(),
            };
            let request = TerminateWorkflowExecutionRequest {
                namespace: self.namespace.clone(),
                workflow_execution: Some(execution),
                reason: REASON.to_owned(),
                identity: "meridian".to_owned(),
                ..Default::default()
            };
            match with_retries(async || client.clone().terminate_workflow_execution(request.clone()).await).await {
                Ok(_) => runs[index].closed = true,
                // The run has closed in the meantime.
                Err(status) if status.code() == Code::NotFound => {}
                Err(status) => {
                    let (failed, closed) = (self.close_error(&status), closed(runs));
                    return Err(Failed(format!("{failed} ({closed} of {} closed)", self::runs(runs.len()))));
                }
            }
        }
        Ok(())
    }

    /// The failure to report when a run cannot be terminated.
    fn close_error(&self, status: &Status) -> Failed {
        let (name, address) = (&self.namespace, &self.address.address);
        match active_cluster_in(status.code().into(), status.details()) {
            Some(active) => Failed(format!(
                "namespace {name} is active in cluster {active}, and {address} does not forward calls: send the \
                     command to cluster {active} (--address)"
            )),
            None => self.address.failed(&format!("close runs of namespace {name}"), status),
        }
    }
}

impl Run {
    fn new(run: WorkflowExecutionInfo, stall: Stall, now: Timestamp) -> Self {
        let WorkflowExecution { workflow_id, run_id } = run.execution.unwrap_or_default();
        let Stall { from, until, pending: owed } = stall;
        Self {
            workflow_id: workflow_id.into(),
            run_id: run_id.into(),
            started: run.start_time.map(|time| format_timestamp(time.into())).unwrap_or_default(),
            stood_still_from: format_timestamp(from),
            stood_still_until: Some(until).filter(|until| *until < now).map(format_timestamp),
            owed,
            closed: false,
        }
    }
}

impl fmt::Display for StaleRuns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { namespace, gap_seconds, runs } = self;
        let gap = time::format_option(Duration::try_from_secs_f64(*gap_seconds).unwrap_or(Duration::MAX));
        if runs.is_empty() {
            return write!(f, "No open run in namespace {namespace} stalled for more than {gap} while work was due.");
        }
        let mut table = Table::new(&["WORKFLOW", "RUN", "STARTED", "STALLED FROM", "UNTIL", "DUE"]);
        for run in runs {
            table.row([
                run.workflow_id.cell(),
                run.run_id.cell(),
                run.started.clone(),
                run.stood_still_from.clone(),
                run.stood_still_until.clone().unwrap_or_else(|| "now".to_owned()),
                run.owed.cell(),
            ]);
        }
        writeln!(
            f,
            "{table}\nThese runs stalled for more than {gap} although work was due: they may be stale copies of \
                 closed runs.\nA healthy run looks the same after a long outage without a failover, after a long \
                 time without workers, or when an activity takes that long."
        )
    }
}

fn closed(runs: &[Run]) -> usize {
    runs.iter().filter(|run| run.closed).count()
}

/// Summarize how many of the runs were closed.
fn close_summary(closed: usize, found: usize) -> String {
    match found - closed {
        0 => format!("{} closed.\n", runs(found)),
        _ => format!("{closed} of {} closed. The others had already ended.\n", runs(found)),
    }
}

fn runs(count: usize) -> String {
    plural(count, "run")
}

/// Format a timestamp, truncated to seconds.
fn format_timestamp(time: Timestamp) -> String {
    prost_types::Timestamp { nanos: 0, ..time.into() }.to_string()
}

/// Parse `--gap`. Zero is rejected: every run that makes progress has work due, so all of them would match.
fn parse(text: &str) -> Result<Duration, String> {
    match time::parse(text)? {
        Duration::ZERO => Err("must be greater than zero".to_owned()),
        gap => Ok(gap),
    }
}

/// Retry a few times if the server is busy: a search makes many calls, and one transient error should not end it.
async fn with_retries<T>(mut call: impl AsyncFnMut() -> Result<Response<T>, Status>) -> Result<T, Status> {
    for _ in 0..RETRIES {
        match call().await {
            Err(status) if matches!(status.code(), Code::Unavailable | Code::ResourceExhausted) => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            outcome => return outcome.map(Response::into_inner),
        }
    }
    call().await.map(Response::into_inner)
}

/// The termination reason recorded in a run.
const REASON: &str = "it was over already, and came back";
/// Page size for listing runs.
const PAGE: i32 = 200;
/// Number of histories read concurrently.
const CONCURRENT_READS: usize = 4;
/// Maximum number of retries of a call.
const RETRIES: usize = 5;
/// Delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_types::Any;
    use proto::{google::rpc, temporal::api::errordetails::v1::NamespaceNotActiveFailure};

    use super::*;
    use crate::output::tests::HOSTILE;

    const DAY: i64 = 24 * 3_600_000;

    fn found() -> StaleRuns {
        let run = |workflow_id: &str, until, owed: &str| {
            let execution = WorkflowExecution { workflow_id: workflow_id.into(), run_id: "r".into() };
            let start_time = Some(Timestamp::from_millis(DAY).into());
            let info = WorkflowExecutionInfo { execution: Some(execution), start_time, ..Default::default() };
            let [from, until, now] = [2 * DAY + 7, until, 9 * DAY].map(Timestamp::from_millis);
            Run::new(info, Stall { from, until, pending: owed.into() }, now)
        };
        let runs = vec![run("order-7", 8 * DAY, "workflow task"), run("order-8", 9 * DAY, "activity charge")];
        StaleRuns { namespace: "shop".into(), gap_seconds: 72.0 * 3600.0, runs }
    }

    fn command(workflow_id: Option<&str>) -> Returned {
        Returned {
            namespace: "shop".into(),
            gap: None,
            workflow_id: workflow_id.map(str::to_owned),
            close: true,
            yes: true,
            address: Address::from("h:1"),
        }
    }

    #[test]
    fn text_and_json() {
        let expected = "\
WORKFLOW  RUN  STARTED               STALLED FROM          UNTIL                 DUE
order-7   r    1970-01-02T00:00:00Z  1970-01-03T00:00:00Z  1970-01-09T00:00:00Z  workflow task
order-8   r    1970-01-02T00:00:00Z  1970-01-03T00:00:00Z  now                   activity charge

These runs stalled for more than 72h although work was due: they may be stale copies of closed runs.
A healthy run looks the same after a long outage without a failover, after a long time without workers, or when an activity takes that long.
";
        let mut found = found();
        assert_eq!(found.render(Output::Text), expected);
        let value: serde_json::Value = serde_json::from_str(&found.render(Output::Json)).unwrap();
        let expected = serde_json::json!({
            "workflow_id": "order-8",
            "run_id": "r",
            "started": "1970-01-02T00:00:00Z",
            "stood_still_from": "1970-01-03T00:00:00Z",
            "stood_still_until": null,
            "owed": "activity charge",
            "closed": false,
        });
        assert_eq!((&value["runs"][1], &value["gap_seconds"]), (&expected, &serde_json::json!(259_200.0)));
        found.runs[0].closed = true;
        assert_eq!(close_summary(1, 1), "1 run closed.\n");
        assert_eq!(close_summary(closed(&found.runs), 2), "1 of 2 runs closed. The others had already ended.\n");
        found.runs.clear();
        let nothing = "No open run in namespace shop stalled for more than 72h while work was due.\n";
        assert_eq!(found.render(Output::Text), nothing);
    }

    #[test]
    fn names_stay_in_their_lines() {
        let mut found = found();
        found.runs[0].workflow_id = HOSTILE.into();
        crate::output::tests::check(&found, 6);
    }

    #[test]
    fn query_selects_old_open_runs() {
        let query = |id| command(id).query(Timestamp::from_millis(DAY));
        let all = "ExecutionStatus = 'Running' AND StartTime < '1970-01-02T00:00:00Z'";
        assert_eq!(query(None), all);
        assert_eq!(query(Some(r"it's\7")), format!(r"{all} AND WorkflowId = 'it''s\\7'"));
    }

    #[test]
    fn a_rejection_says_what_to_do() {
        let line = |status| command(None).close_error(&status).to_string();
        let elsewhere = NamespaceNotActiveFailure { active_cluster: "b".into(), ..Default::default() };
        let details = rpc::Status { details: vec![Any::from_msg(&elsewhere).unwrap()], ..Default::default() };
        assert_eq!(
            line(Status::with_details(tonic::Code::FailedPrecondition, "", details.encode_to_vec().into())),
            "namespace shop is active in cluster b, and h:1 does not forward calls: send the command to cluster b \
             (--address)"
        );
        assert_eq!(line(Status::invalid_argument("no")), "cannot close runs of namespace shop: no");
    }
}
