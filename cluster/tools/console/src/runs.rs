//! Pages for runs: a list, the page of one, and those whose histories diverged, with the outcome of the losing events.

use askama::Template;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use proto::{
    meridian::divergence::v1::{ListDivergencesRequest, divergence_service_client::DivergenceServiceClient},
    temporal::api::{
        common::v1::WorkflowExecution,
        workflow::v1::WorkflowExecutionInfo,
        workflowservice::v1::{
            DescribeWorkflowExecutionRequest, ListWorkflowExecutionsRequest,
            workflow_service_client::WorkflowServiceClient,
        },
    },
};
use replicator_types::time::Timestamp;
use reports::{
    divergence::{Conflict, ExpiredBranch, MAX_REPORT_BYTES, Run, Totals, caveats::Caveat},
    pending::Pending,
    time::format_timestamp,
    writers::Writers,
};
use tonic::{Code, Request, Status, metadata::MetadataValue};

use super::{
    branches,
    channel::UserChannel,
    run_history::{Reader, RunHistory},
    view::View,
};
use crate::request::{PageRequest, encoded};

#[derive(Template)]
#[template(path = "diverged.html")]
struct Diverged {
    namespace: String,
    runs: Vec<Run>,
    expired: Vec<ExpiredBranch>,
    caveats: Vec<Caveat>,
    /// The token for the next page.
    after: Option<String>,
}

impl Diverged {
    /// Summarize the outcomes of the losing events, over all conflicts of a run.
    fn sum(run: &Run) -> String {
        let sum = |count: fn(&Conflict) -> i64| run.conflicts.iter().map(count).sum::<i64>();
        let counts = [
            (sum(|conflict| conflict.reapplied), "reapplied to the winner"),
            (sum(|conflict| conflict.known), "known to the winner"),
            (sum(|conflict| conflict.discarded), "discarded"),
            (sum(|conflict| conflict.pending), "pending reapplication"),
        ];
        let said =
            counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, outcome)| format!("{count} {outcome}"));
        said.collect::<Vec<_>>().join(", ")
    }

    /// Summarize what the conflicts of a run cost, apart from the events themselves.
    fn cost(run: &Run) -> String {
        let was_executed = |conflict: &Conflict| conflict.lost_run.as_ref().is_some_and(|run| run.executed);
        let inputs: i64 = run.conflicts.iter().map(|conflict| conflict.discarded_inputs).sum();
        let parts = [
            run.conflicts.iter().any(was_executed).then(|| "Executed, and its result discarded.".to_owned()),
            (inputs > 0).then(|| format!("Inputs discarded: {inputs}.")),
            Some(format!("Effects outside the run: {}.", Totals::of(std::slice::from_ref(run)).effects())),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }
}

fn client(channel: UserChannel) -> DivergenceServiceClient<UserChannel> {
    DivergenceServiceClient::new(channel).max_decoding_message_size(MAX_REPORT_BYTES)
}

/// The page that lists a namespace's diverged runs.
pub(super) async fn diverged(
    channel: UserChannel,
    namespace: &str,
    page_request: &PageRequest,
) -> Result<View, Status> {
    let request = ListDivergencesRequest {
        namespace: namespace.to_owned(),
        page_size: PAGE,
        next_page_token: page_token(page_request)?,
        ..ListDivergencesRequest::default()
    };
    let response = client(channel).list_divergences(request).await?.into_inner();
    let after = Some(response.next_page_token)
        .filter(|token| !token.is_empty())
        .map(|token| BASE64_URL_SAFE_NO_PAD.encode(token));
    let runs = response.runs.into_iter().map(Run::from).collect();
    let expired = response.expired_branches.into_iter().map(ExpiredBranch::from).collect();
    let caveats = response.caveats.into_iter().map(Caveat::from).collect();
    let page = Diverged { namespace: namespace.to_owned(), runs, expired, caveats, after };
    View::live(format!("Conflicts in {namespace}"), &page)
}

#[derive(Template)]
#[template(path = "run.html")]
struct Page {
    namespace: String,
    kind: String,
    status: String,
    began: String,
    run: Run,
    pending: Pending,
    tree: String,
    picture: Option<String>,
    writers: Writers,
    /// An error says why the history is not shown.
    history: Result<RunHistory, String>,
    web_ui: Option<String>,
}

impl Page {
    /// The address of this page.
    fn link(&self) -> String {
        let (id, run) = (encoded(self.run.workflow_id.as_str()), encoded(self.run.run_id.as_str()));
        format!("/console/namespaces/{}/workflows?id={id}&run={run}", encoded(&self.namespace))
    }

    /// The cluster that has won a conflict, and its version.
    fn winner(&self, conflict: &Conflict) -> String {
        let version = conflict.winning_version;
        format!("version {version}{}", self.writers.cluster(version).map(|it| format!(" of {it}")).unwrap_or_default())
    }
}

#[derive(Template)]
#[template(path = "workflows.html")]
struct Workflows<'a> {
    namespace: &'a str,
    query: &'a str,
    /// What is wrong with the query.
    refusal: Option<String>,
    runs: Vec<WorkflowExecutionInfo>,
    /// The token for the next page; empty on the last.
    after: String,
    web_ui: Option<String>,
}

/// The page of the run that the request names, or else the list.
pub(super) async fn show(
    channel: UserChannel,
    namespace: &str,
    page_request: &PageRequest,
    web_ui: Option<&str>,
) -> Result<View, Status> {
    let web_ui = web_ui.map(|url| format!("{url}/namespaces/{}/workflows", encoded(namespace)));
    if !page_request.field("id").trim().is_empty() {
        return run(channel, namespace, page_request, web_ui).await;
    }
    let query = page_request.field("query");
    let request = ListWorkflowExecutionsRequest {
        namespace: namespace.into(),
        page_size: PAGE,
        next_page_token: page_token(page_request)?,
        query: query.into(),
    };
    let (listed, refusal) = match WorkflowServiceClient::new(channel).list_workflow_executions(local(request)).await {
        Ok(listed) => (listed.into_inner(), None),
        Err(status) if status.code() == Code::InvalidArgument => {
            (Default::default(), Some(status.message().to_owned()))
        }
        Err(status) => return Err(status),
    };
    let after = BASE64_URL_SAFE_NO_PAD.encode(listed.next_page_token);
    View::fixed(
        format!("Workflows of {namespace}"),
        &Workflows { namespace, query, refusal, runs: listed.executions, after, web_ui },
    )
}

/// A read of this cluster's own copy, which also works while the active cluster is down.
fn local<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("xdc-redirection", MetadataValue::from_static("false"));
    request
}

fn page_token(page_request: &PageRequest) -> Result<bytes::Bytes, Status> {
    let token = BASE64_URL_SAFE_NO_PAD.decode(page_request.field("after"));
    Ok(token.map_err(|_| Status::invalid_argument("invalid page token"))?.into())
}

fn status(info: &WorkflowExecutionInfo) -> String {
    info.status().as_str_name().trim_start_matches("WORKFLOW_EXECUTION_STATUS_").to_lowercase().replace('_', " ")
}

fn began(info: &WorkflowExecutionInfo) -> String {
    format_timestamp(info.start_time.as_ref().map(Timestamp::from).unwrap_or_default())
}

/// The page of a run: its input and result, its picture, the outcome of its losing events, and its events.
async fn run(
    channel: UserChannel,
    namespace: &str,
    page_request: &PageRequest,
    web_ui: Option<String>,
) -> Result<View, Status> {
    let (workflow_id, run_id) = (page_request.field("id").trim().to_owned(), page_request.field("run").to_owned());
    let execution = Some(WorkflowExecution { workflow_id: workflow_id.clone(), run_id });
    let request = DescribeWorkflowExecutionRequest { namespace: namespace.to_owned(), execution };
    let described =
        WorkflowServiceClient::new(channel.clone()).describe_workflow_execution(local(request)).await?.into_inner();
    let pending = Pending::of(channel::Transport::new(channel.clone()), namespace, &described).await;
    let info = described.workflow_execution_info.unwrap_or_default();
    let (status, began) = (status(&info), began(&info));
    let execution = info.execution.unwrap_or_default();
    let described = branches::describe(&channel, namespace, &workflow_id, &execution.run_id).await?;
    let (run, writers) = (described.run.clone().unwrap_or_default(), Writers::of(&described.writers));
    let reader = Reader { channel: &channel, namespace, execution: &execution };
    let history = match reader.read(page_token(page_request)?, info.close_time.is_some(), &writers).await {
        Ok(history) => Ok(history),
        Err(status) if status.code() == Code::PermissionDenied => {
            Err("You may not read the history of this run.".into())
        }
        Err(status) => Err(format!("The history cannot be read: {}", reports::text::line(status.message()))),
    };
    let page = Page {
        namespace: namespace.to_owned(),
        kind: info.r#type.map(|kind| kind.name).unwrap_or_default(),
        status,
        began,
        pending,
        tree: branches::tree(&run, &writers),
        picture: branches::picture(&channel, namespace, described).await,
        writers,
        history,
        web_ui: web_ui.map(|url| format!("{url}/{}/{}/history", encoded(&workflow_id), encoded(&run.run_id))),
        run: Run::from(run),
    };
    View::live(workflow_id, &page)
}

/// Runs per page.
const PAGE: i32 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_an_effect_are_not_markup() {
        use proto::meridian::divergence::v1 as wire;
        let hostile = || "\"><script>".to_owned();
        let effect = wire::Effect {
            namespace: hostile(),
            workflow_id: hostile(),
            run_id: hostile(),
            name: hostile(),
            ..Default::default()
        };
        let conflict = wire::Conflict {
            effects: vec![effect],
            effect_totals: vec![wire::EffectTotal { kind: wire::EffectKind::Signal.into(), count: 2 }],
            lost_run: Some(wire::LostRun { was_executed: true, schedule_id: hostile(), ..Default::default() }),
            ..Default::default()
        };
        let run = Run::from(wire::RunDivergence { conflicts: vec![conflict], ..Default::default() });
        assert_eq!(Diverged::cost(&run), "Executed, and its result discarded. Effects outside the run: 2 signal.");
        let none = String::new;
        let page = Page {
            namespace: none(),
            kind: none(),
            status: none(),
            began: none(),
            run,
            tree: none(),
            picture: None,
            writers: Writers::default(),
            history: Err(hostile()),
            web_ui: None,
            pending: Pending { waits: Vec::new() },
        };
        let page = page.render().unwrap();
        assert!(!page.contains("<script") && page.contains("script") && page.contains("not listed: 1."), "{page}");
    }
}
