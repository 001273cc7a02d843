//! Canary failovers from the console: their progress, their start and their abort.

use askama::Template;
use proto::meridian::shares::v1::{
    AbortCanaryRequest, Canary, CanaryState, StartCanaryRequest, TaskCounts, share_service_client::ShareServiceClient,
};
use replicator_types::{placement::BUCKETS, time::proto_duration};
use reports::{
    canary::{is_in_progress, summary},
    time::format_timestamp,
};
use tonic::Status;

use super::{channel::UserChannel, view::render};
use crate::request::PageRequest;

#[derive(Template)]
#[template(path = "canary.html")]
struct Panel<'a> {
    namespace: &'a str,
    summary: String,
    author: &'a str,
    started: String,
    is_in_progress: bool,
    can_abort: bool,
    steps: Vec<Step>,
}

struct Step {
    percent: u32,
    /// Also its CSS class.
    state: &'static str,
    /// What the target and the source have done in it.
    tasks: String,
}

/// The panel with the steps of a canary.
pub(super) fn panel(canary: &Canary) -> Result<String, Status> {
    let request = canary.request.clone().unwrap_or_default();
    let (is_running, judged) = (canary.state() == CanaryState::Unspecified, canary.steps.len());
    let tasks = |cluster: &str, counts: TaskCounts| {
        format!("{cluster}: {} completed, {} failed", counts.completed, counts.failed)
    };
    let steps = request.steps.iter().enumerate().map(|(index, percent)| {
        let state = match canary.state() {
            CanaryState::Passed => "passed",
            _ if index + 1 < judged => "passed",
            _ if is_running && index < judged => "passed",
            _ if is_running && index == judged => "running",
            _ if is_running => "waiting",
            // The record does not say whether the canary has ended in its last judged step, or after that step.
            _ if index < judged => "observed",
            _ => "unfinished",
        };
        let counts = canary.steps.get(index).and_then(|step| step.target.zip(step.source));
        let counts =
            counts.map(|(target, source)| [tasks(&request.to_cluster, target), tasks(&canary.from_cluster, source)]);
        // In the last step, the source has no tasks of its own.
        let tasks = counts.map(|both| both[..if *percent < BUCKETS { 2 } else { 1 }].join("; ")).unwrap_or_default();
        Step { percent: *percent, state, tasks }
    });
    render(&Panel {
        namespace: &request.namespace,
        summary: summary(canary),
        author: &canary.author,
        started: format_timestamp(canary.start_time.unwrap_or_default().into()),
        is_in_progress: is_in_progress(canary),
        can_abort: is_running,
        steps: steps.collect(),
    })
}

pub(super) async fn start(channel: UserChannel, name: &str, form: &PageRequest) -> Result<(), Status> {
    let steps = form.words("steps").iter().map(|step| step.parse()).collect::<Result<_, _>>();
    let min_tasks = form.field("min_tasks").trim().parse().ok().filter(|count| 0 < *count);
    let request = StartCanaryRequest {
        namespace: name.into(),
        to_cluster: form.field("to").into(),
        steps: steps.map_err(|_| Status::invalid_argument("steps: percentages such as 10,50,100 are required"))?,
        observe: Some(proto_duration(form.duration("observe")?)),
        min_tasks: min_tasks
            .ok_or_else(|| Status::invalid_argument("min_tasks: a whole number above 0 is required"))?,
        ..StartCanaryRequest::default()
    };
    ShareServiceClient::new(channel).start_canary(request).await.map(drop)
}

pub(super) async fn abort(channel: UserChannel, name: &str) -> Result<(), Status> {
    ShareServiceClient::new(channel).abort_canary(AbortCanaryRequest { namespace: name.into() }).await.map(drop)
}
