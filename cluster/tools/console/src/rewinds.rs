//! Rewinds from the console: the plan, the start, and the progress of the batch job.

use std::time::Duration;

use askama::Template;
use procedures::rewinds::{self, Planning};
use proto::{
    meridian::rewind::v1::{
        DescribeRewindRequest, LateStarts, Rewind, StartRewindRequest, State, StopRewindRequest,
        rewind_service_client::RewindServiceClient,
    },
    temporal::api::workflowservice::v1::{ListBatchOperationsRequest, workflow_service_client::WorkflowServiceClient},
};
use replicator_types::time::Timestamp;
use reports::{moment::Moment, rewind::Report, text::plural};
use tokio::time::timeout;
use tonic::Status;

use super::{channel::UserChannel, view::View};
use crate::request::PageRequest;

#[derive(Template)]
#[template(path = "rewind.html")]
struct Form<'a> {
    name: &'a str,
    form: &'a PageRequest,
    /// The id of the namespace's latest rewind.
    latest: Option<String>,
    plan: Option<Plan>,
}

struct Plan {
    text: String,
    /// The time as a timestamp, so that the rewind goes back exactly as far as its plan.
    to: String,
    /// A form that is submitted twice starts one job.
    job: String,
    /// `None` if no workflow is affected.
    affected: Option<String>,
}

#[derive(Template)]
#[template(path = "rewind-job.html")]
struct Job<'a> {
    name: &'a str,
    id: &'a str,
    text: String,
    is_running: bool,
    processed: i64,
    total: i64,
}

/// The page of a job or, without the field `job`, the form with the plan of what was entered.
pub(super) async fn show(channel: UserChannel, name: &str, form: &PageRequest, now: Timestamp) -> Result<View, Status> {
    if !form.field("job").is_empty() {
        return job(channel, name, form.field("job")).await;
    }
    let request = ListBatchOperationsRequest { namespace: name.into(), ..Default::default() };
    let jobs = WorkflowServiceClient::new(channel.clone()).list_batch_operations(request).await?.into_inner();
    let latest = rewinds::latest_job(&jobs);
    let plan = if form.field("to").is_empty() { None } else { Some(plan(channel, name, read(form, now)?, now).await?) };
    View::fixed(format!("Rewind {name}"), &Form { name, form, latest, plan })
}

async fn plan(channel: UserChannel, name: &str, rewind: Rewind, now: Timestamp) -> Result<Plan, Status> {
    let mut planning = Planning::new(name, rewind);
    let pages = async {
        while let Some(request) = planning.request() {
            planning.add(RewindServiceClient::new(channel.clone()).plan_rewind(request).await?.into_inner());
        }
        Ok::<_, Status>(())
    };
    timeout(MAX_PLAN_TIME, pages).await.map_err(|_| {
        Status::failed_precondition("the plan takes too long for a page: narrow the query, or use `meridian rewind`")
    })??;
    let report = planning.into_report();
    Ok(Plan {
        text: report.to_string(),
        job: rewinds::job_id(now),
        affected: Some(report.workflows.affected).filter(|count| 0 < *count).map(|count| plural(count, "workflow")),
        to: report.to,
    })
}

async fn job(channel: UserChannel, name: &str, id: &str) -> Result<View, Status> {
    let request = DescribeRewindRequest { namespace: name.into(), job_id: id.into() };
    let job = RewindServiceClient::new(channel).describe_rewind(request).await?.into_inner();
    let (is_running, processed, total) = (job.state() == State::Running, job.processed_runs, job.total_runs);
    let text = Report::of_job(name, id, job).to_string();
    View::live(format!("Rewind of {name}"), &Job { name, id, text, is_running, processed, total })
}

pub(super) async fn start(channel: UserChannel, name: &str, form: &PageRequest, now: Timestamp) -> Result<(), Status> {
    form.require_confirmation("a rewind")?;
    let request = StartRewindRequest {
        namespace: name.into(),
        job_id: form.field("job").into(),
        rewind: Some(read(form, now)?),
        reason: Some(form.field("reason").trim())
            .filter(|it| !it.is_empty())
            .unwrap_or("a rewind in the console")
            .into(),
        identity: IDENTITY.into(),
        max_workflows_per_second: 0.0,
    };
    RewindServiceClient::new(channel).start_rewind(request).await.map(drop)
}

pub(super) async fn stop(channel: UserChannel, name: &str, form: &PageRequest) -> Result<(), Status> {
    let request = StopRewindRequest {
        namespace: name.into(),
        job_id: form.field("job").into(),
        reason: "stopped in the console".into(),
        identity: IDENTITY.into(),
    };
    RewindServiceClient::new(channel).stop_rewind(request).await.map(drop)
}

fn read(form: &PageRequest, now: Timestamp) -> Result<Rewind, Status> {
    let moment: Moment =
        form.field("to").trim().parse().map_err(|why| Status::invalid_argument(format!("to: {why}")))?;
    // A duration counts from the last full second, so that the plan shows a round time.
    let now = if matches!(moment, Moment::Ago(_)) { Timestamp::from_millis(now.seconds() * 1_000) } else { now };
    let to = moment.resolve(now).map_err(|why| Status::invalid_argument(format!("to {why}")))?;
    let late_starts = match form.field("late_starts") {
        "" | "keep" => LateStarts::Keep,
        "restart" => LateStarts::Restart,
        "terminate" => LateStarts::Terminate,
        _ => return Err(Status::invalid_argument("late_starts: keep, restart or terminate is required")),
    };
    Ok(Rewind {
        to: Some(to.into()),
        query: form.field("query").into(),
        late_starts: late_starts.into(),
        excludes_signals: form.field("without_signals") == "yes",
        excludes_updates: form.field("without_updates") == "yes",
        excludes_cancellations: form.field("without_stops") == "yes",
        excludes_terminations: form.field("without_stops") == "yes",
        excludes_pauses: form.field("without_stops") == "yes",
    })
}

const IDENTITY: &str = "the console";
const MAX_PLAN_TIME: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_read_as_on_the_command_line() {
        let now = reports::time::parse_timestamp("2027-01-05T21:00:00.500Z").unwrap();
        let to = |text: &str| {
            let rewind = read(&PageRequest::new("", format!("to={text}").as_bytes()), now);
            rewind.map(|rewind| rewind.to.unwrap().to_string()).map_err(|status| status.message().to_owned())
        };
        assert_eq!(to("20%3A05").unwrap(), "2027-01-05T20:05:00Z");
        assert_eq!(to("90m+ago").unwrap(), "2027-01-05T19:30:00Z");
        assert!(to("1405").unwrap_err().starts_with("to: expected a time"));
        assert_eq!(to("2027-01-06T00:00:00Z").unwrap_err(), "to 2027-01-06T00:00:00Z is in the future");
    }
}
