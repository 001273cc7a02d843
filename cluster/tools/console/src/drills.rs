//! Drills in the console: past ones and their evidence, schedules, and the start of a new one.

use askama::Template;
use procedures::drills::evidence::evidence_page;
use proto::meridian::{
    drill::v1::{
        AbortDrillRequest, DeleteDrillScheduleRequest, Drill, DrillPlan, DrillSchedule, GetDrillRequest,
        ListDrillSchedulesRequest, ListDrillsRequest, State, drill_service_client::DrillServiceClient,
    },
    evacuation::v1::Evacuation,
};
use replicator_types::time::{duration, proto_duration};
use reports::{
    drill_schedules::Row,
    evacuation,
    time::{format_duration, format_timestamp},
};
use tonic::Status;

use super::{
    channel::UserChannel,
    deployment::Deployment,
    evacuations,
    evacuations::Moves,
    view::{Level, View, render},
};
use crate::request::PageRequest;

#[derive(Template)]
#[template(path = "drills.html")]
struct Drills {
    drills: Vec<Drill>,
    schedules: Vec<Row>,
}

impl Drills {
    fn state(drill: &Drill) -> (Level, &'static str) {
        match drill.state() {
            State::Passed => (Level::Good, "passed"),
            State::Failed => (Level::Critical, "failed"),
            State::Aborted => (Level::Warning, "aborted"),
            State::Running | State::Unspecified => (Level::Warning, "running"),
        }
    }

    fn began(drill: &Drill) -> String {
        format_timestamp(drill.began.unwrap_or_default().into())
    }

    fn rto(drill: &Drill) -> String {
        drill.recovery_time.map_or_else(|| "–".into(), |time| format_duration(duration(Some(&time))))
    }

    fn rpo(drill: &Drill) -> String {
        drill.lost_signals.map_or_else(|| "–".into(), |lost| format!("{lost} signals lost"))
    }
}

pub(super) async fn list(channel: UserChannel) -> Result<View, Status> {
    let mut client = DrillServiceClient::new(channel);
    let drills = client.list_drills(ListDrillsRequest {}).await?.into_inner().drills;
    let schedules = client.list_drill_schedules(ListDrillSchedulesRequest {}).await?.into_inner().by_name;
    View::live("Drills", &Drills { drills, schedules: schedules.into_values().map(Row::of).collect() })
}

/// A drill's evidence, as a self-contained page.
pub(super) async fn evidence(channel: UserChannel, id: &str) -> Result<String, Status> {
    let drill =
        DrillServiceClient::new(channel).get_drill(GetDrillRequest { id: id.to_owned() }).await?.into_inner().drill;
    evidence_page(&drill.unwrap_or_default().evidence, workflow_picture::draw)
        .map_err(|error| Status::internal(format!("the drill was recorded by a different release: {error}")))
}

#[derive(Template)]
#[template(path = "drill-plan.html")]
struct Plan<'a> {
    clusters: Vec<String>,
    form: &'a PageRequest,
    refusal: Option<String>,
    plan: Evacuation,
    moves: String,
}

/// The form for a drill, and its plan once a cluster is chosen.
pub(super) async fn plan(channel: UserChannel, form: &PageRequest) -> Result<View, Status> {
    let clusters = Deployment::fetch(&channel).await?.status.clusters.into_iter().map(|it| it.cluster_name).collect();
    let (plan, refusal) = match form.field("cluster") {
        "" => Default::default(),
        cluster => evacuations::try_plan(channel, evacuations::request(cluster, form)?).await?,
    };
    View::fixed("Start a drill", &Plan { clusters, form, refusal, moves: render(&Moves::of(&plan))?, plan })
}

pub(super) async fn act(channel: UserChannel, action: &str, form: &PageRequest) -> Result<(), Status> {
    let mut client = DrillServiceClient::new(channel);
    match action {
        "abort" => return client.abort_drill(AbortDrillRequest { id: form.field("id").into() }).await.map(drop),
        "unschedule" => {
            return client
                .delete_drill_schedule(DeleteDrillScheduleRequest { name: form.field("name").into() })
                .await
                .map(drop);
        }
        _ => form.require_confirmation("a drill")?,
    }
    let request = evacuations::request(form.field("cluster"), form)?;
    let plan = DrillPlan {
        evacuated_cluster: request.cluster,
        selector: request.selector,
        is_forced: form.field("forced") == "yes",
        stay: Some(proto_duration(form.duration("stay")?)),
        workers: form.words("workers"),
        reason: form.field("reason").into(),
        ..DrillPlan::default()
    };
    client
        .schedule_drill(DrillSchedule { name: SCHEDULE.into(), plan: Some(plan), ..DrillSchedule::default() })
        .await
        .map(drop)
}

/// The schedule through which the servers run a drill that was started here.
const SCHEDULE: &str = "console";
