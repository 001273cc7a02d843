//! Evacuations and failbacks from the console: the plan, the start, and the progress.

use askama::Template;
use proto::meridian::evacuation::v1::{
    AbortEvacuationRequest, Evacuation, EvacuationRequest, ListEvacuationsRequest, Move, MoveState, Selector,
    evacuation_service_client::EvacuationServiceClient,
};
use reports::{evacuation, evacuation::Progress};
use tonic::{Code, Status};

use super::{
    channel::UserChannel,
    view::{View, render},
};
use crate::request::PageRequest;

#[derive(Template)]
#[template(path = "evacuation-plan.html")]
struct Plan<'a> {
    cluster: &'a str,
    /// `evacuate` or `failback`.
    action: &'a str,
    form: &'a PageRequest,
    /// Why there is no plan.
    refusal: Option<String>,
    plan: Evacuation,
    moves: String,
}

impl Plan<'_> {
    /// How many namespaces have a target.
    fn count(&self) -> usize {
        self.plan.moves.iter().filter(|it| !it.to_cluster.is_empty()).count()
    }

    fn is_graceful_possible(&self) -> bool {
        self.plan.moves.iter().any(|it| it.outage.is_none() && !it.to_cluster.is_empty())
    }
}

/// The table of a plan or a record. Moves that need attention come first.
#[derive(Template)]
#[template(path = "moves.html")]
pub(super) struct Moves<'a> {
    of: &'a Evacuation,
    rows: Vec<&'a Move>,
}

impl<'a> Moves<'a> {
    pub(super) fn of(of: &'a Evacuation) -> Self {
        let mut rows = Vec::from_iter(&of.moves);
        rows.sort_by_key(|it| (it.reason.is_empty(), it.state() != MoveState::Moving, it.state() == MoveState::Moved));
        rows.truncate(MAX_ROWS);
        Self { of, rows }
    }
}

#[derive(Template)]
#[template(path = "evacuation.html")]
struct Record<'a> {
    cluster: &'a str,
    record: &'a Evacuation,
    progress: Progress,
    moves: String,
}

/// The request that the fields of a form describe.
pub(super) fn request(cluster: &str, form: &PageRequest) -> Result<EvacuationRequest, Status> {
    let labels = form.words("labels").iter().map(|it| reports::evacuation::label(it)).collect::<Result<_, _>>();
    let labels = labels.map_err(|why| Status::invalid_argument(format!("labels: {why}")))?;
    let selector = Some(Selector { patterns: form.words("patterns"), labels });
    Ok(EvacuationRequest {
        cluster: cluster.into(),
        selector,
        to_cluster: form.field("to").trim().into(),
        ..Default::default()
    })
}

/// A plan, or the text of a mistake in the form.
pub(super) async fn try_plan(
    channel: UserChannel,
    request: EvacuationRequest,
) -> Result<(Evacuation, Option<String>), Status> {
    match EvacuationServiceClient::new(channel).plan_evacuation(request).await {
        Ok(plan) => Ok((plan.into_inner(), None)),
        Err(status) if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => {
            Ok((Evacuation::default(), Some(status.message().into())))
        }
        Err(status) => Err(status),
    }
}

pub(super) async fn plan(
    channel: UserChannel,
    cluster: &str,
    action: &str,
    form: &PageRequest,
) -> Result<View, Status> {
    // The plan by force also has the moves whose source does not respond.
    let request = EvacuationRequest { is_failback: action == "failback", is_forced: true, ..request(cluster, form)? };
    let title = format!("{} {cluster}", if request.is_failback { "Fail back to" } else { "Evacuate" });
    let (plan, refusal) = try_plan(channel, request).await?;
    View::fixed(title, &Plan { cluster, action, form, refusal, moves: render(&Moves::of(&plan))?, plan })
}

pub(super) async fn act(channel: UserChannel, cluster: &str, action: &str, form: &PageRequest) -> Result<(), Status> {
    let mut client = EvacuationServiceClient::new(channel);
    if action == "abort" {
        return client.abort_evacuation(AbortEvacuationRequest { cluster: cluster.into() }).await.map(drop);
    }
    let is_forced = form.field("how") == "forced";
    if is_forced {
        form.require_confirmation("a forced failover")?;
    }
    client
        .start_evacuation(EvacuationRequest { is_failback: action == "failback", is_forced, ..request(cluster, form)? })
        .await
        .map(drop)
}

pub(super) async fn progress(channel: UserChannel, cluster: &str) -> Result<View, Status> {
    let all = EvacuationServiceClient::new(channel).list_evacuations(ListEvacuationsRequest {}).await?.into_inner();
    let record = all
        .by_cluster
        .get(cluster)
        .ok_or_else(|| Status::not_found(format!("cluster {cluster} was never evacuated")))?;
    View::live(
        format!("Cluster {cluster}"),
        &Record { cluster, record, progress: Progress::of(record), moves: render(&Moves::of(record))? },
    )
}

const MAX_ROWS: usize = 200;
