//! Failovers from the console: showing the plan, starting one, and following its progress.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    sync::{Arc, Mutex, PoisonError},
};

use askama::Template;
use proto::{
    meridian::{
        failover::v1::{
            AbortHandoverRequest, HandOverRequest, HandoverProgress, HandoverResult, PlanFailoverRequest,
            failover_service_client::FailoverServiceClient, handover_progress::Stage,
        },
        shares::v1::{ForceMoveRequest, share_service_client::ShareServiceClient},
    },
    temporal::api::{
        replication::v1::NamespaceReplicationConfig,
        workflowservice::v1::{UpdateNamespaceRequest, workflow_service_client::WorkflowServiceClient},
    },
};
use replicator_types::{placement::IdSet, time::duration};
use reports::{handover::progress, time::format_duration};
use tonic::{Status, Streaming};

use super::{
    channel::UserChannel,
    namespaces,
    selection::{self, selected_ids},
    view::View,
};
use crate::request::{PageRequest, Spawner};

/// The progress of failovers started from this console, by namespace. Clones share all state.
#[derive(Clone, Default)]
pub(super) struct Failovers(Arc<Mutex<BTreeMap<String, FailoverProgress>>>);

#[derive(Clone)]
struct FailoverProgress {
    /// Tells this failover from one that another process has started since.
    id: u64,
    to: String,
    is_over: bool,
    text: String,
}

#[derive(Template)]
#[template(path = "plan.html")]
struct Plan<'a> {
    name: &'a str,
    subject: String,
    /// The fields that select the workflow IDs.
    selection: Vec<(&'a str, &'a str)>,
    from: String,
    to: &'a str,
    blockers: Vec<String>,
    loss: String,
}

/// The page with the plan for a failover.
pub(super) async fn plan(channel: UserChannel, name: &str, page_request: &PageRequest) -> Result<View, Status> {
    let (to, ids) = (page_request.field("to"), selected_ids(&channel, name, page_request).await?);
    let request = PlanFailoverRequest {
        namespace: name.to_owned(),
        to_cluster: to.to_owned(),
        ids: ids.to_wire(),
        is_urgent: false,
    };
    let plan = FailoverServiceClient::new(channel).plan_failover(request).await?.into_inner();
    let unreplicated = plan.exposure.unwrap_or_default();
    let loss = match &plan.outage {
        Some(_) => format!("{} does not respond, so the data loss (RPO) in {to} is unknown", plan.from_cluster),
        None if unreplicated.is_unconfirmed => {
            format!("the data loss (RPO) is {}", reports::evacuation::unconfirmed(to, unreplicated))
        }
        None if unreplicated.events == 0 && plan.missing.iter().any(|it| it.blocks_handover) => {
            format!("the data loss (RPO) is unknown, because {to} is not ready")
        }
        None if unreplicated.events == 0 && !unreplicated.at_least => format!("{to} has all data (RPO 0)"),
        None => {
            let age = format_duration(duration(unreplicated.age.as_ref()));
            let more = if unreplicated.at_least { " at least" } else { "" };
            format!(
                "{to} lacks {} events{more} of {} workflows, the oldest {age} old",
                unreplicated.events, unreplicated.workflows
            )
        }
    };
    let selection = selection::FIELDS.map(|field| (field, page_request.field(field)));
    let selection = selection.into_iter().filter(|(_, value)| !value.is_empty()).collect();
    let page =
        Plan { name, subject: subject(&ids), selection, from: plan.from_cluster, to, blockers: plan.blockers, loss };
    View::fixed(format!("Fail over {name} to {to}"), &page)
}

/// How a sentence about these IDs begins.
fn subject(ids: &IdSet) -> String {
    if ids.is_all() { "The namespace".into() } else { format!("The selection ({ids})") }
}

impl Failovers {
    /// Start a failover. Returns its id.
    pub(super) async fn begin(
        &self,
        channel: UserChannel,
        name: &str,
        page_request: &PageRequest,
        spawn: &Spawner,
    ) -> Result<u64, Status> {
        let (id, to) = (RandomState::new().hash_one(name), page_request.field("to").to_owned());
        let ids = selected_ids(&channel, name, page_request).await?;
        if page_request.field("how") == "forced" {
            page_request.require_confirmation("a forced failover")?;
            if !ids.is_all() {
                let request = ForceMoveRequest {
                    namespace: name.to_owned(),
                    to_cluster: to.clone(),
                    ids: ids.to_wire(),
                    ..Default::default()
                };
                ShareServiceClient::new(channel).force_move(request).await?;
                let text = format!("{} is active in {to}, forced.", subject(&ids));
                self.record(name, FailoverProgress { id, to, is_over: true, text });
                return Ok(id);
            }
            let replication_config =
                NamespaceReplicationConfig { active_cluster_name: to.clone(), ..NamespaceReplicationConfig::default() };
            let request = UpdateNamespaceRequest {
                namespace: name.to_owned(),
                replication_config: Some(replication_config),
                ..UpdateNamespaceRequest::default()
            };
            let moved = WorkflowServiceClient::new(channel).update_namespace(request).await?.into_inner();
            let text =
                format!("The namespace is active in {to} at failover version {}, forced.", moved.failover_version);
            self.record(name, FailoverProgress { id, to, is_over: true, text });
            return Ok(id);
        }
        let request = HandOverRequest {
            namespace: name.to_owned(),
            to_cluster: to.clone(),
            ids: ids.to_wire(),
            ..HandOverRequest::default()
        };
        let stages = FailoverServiceClient::new(channel).hand_over(request).await?.into_inner();
        self.record(
            name,
            FailoverProgress { id, to: to.clone(), is_over: false, text: "The failover has started.".to_owned() },
        );
        let (failovers, name) = (self.clone(), name.to_owned());
        spawn(Box::pin(async move { failovers.follow((name, subject(&ids)), id, to, stages).await }));
        Ok(id)
    }

    async fn follow(
        &self,
        (name, subject): (String, String),
        id: u64,
        to: String,
        mut stages: Streaming<HandoverProgress>,
    ) {
        loop {
            let (is_over, text) = match stages.message().await {
                Ok(Some(HandoverProgress { stage: Some(Stage::Ended(ended)) })) => {
                    let paused = format_duration(duration(ended.writes_paused.as_ref()));
                    let active = &ended.active_cluster;
                    let text = match ended.result() {
                        HandoverResult::Moved => {
                            format!("{subject} is active in {active}. Writes paused for {paused}.")
                        }
                        _ => format!("{subject} is active in {active}: {}.", ended.reason),
                    };
                    (true, text)
                }
                Ok(Some(HandoverProgress { stage: Some(stage) })) => (false, progress(&stage, &to)),
                Ok(Some(HandoverProgress { stage: None })) => continue,
                Ok(None) => (true, "The server closed the progress stream.".to_owned()),
                Err(status) => (true, format!("The outcome of the failover is unknown: {}.", status.message())),
            };
            self.record(&name, FailoverProgress { id, to: to.clone(), is_over, text });
            if is_over {
                return;
            }
        }
    }

    fn record(&self, name: &str, moved: FailoverProgress) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned(), moved);
    }

    /// The page with the progress of a failover, by default the namespace's latest. If another process has started it,
    /// the namespace's page.
    pub(super) async fn show(&self, channel: UserChannel, name: &str, id: &str) -> Result<View, Status> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned();
        let Some(known) = known.filter(|known| id.is_empty() || id == known.id.to_string()) else {
            return namespaces::show(channel, name).await;
        };
        let page = ProgressPage { name, is_over: known.is_over, text: &known.text };
        View::live(format!("Failover of {name} to {}", known.to), &page)
    }
}

/// Abort a handover, so that the namespace stays in its active cluster. Fails if the switch has already begun.
pub(super) async fn abort(channel: UserChannel, name: &str) -> Result<(), Status> {
    let request = AbortHandoverRequest { namespace: name.to_owned() };
    let response = FailoverServiceClient::new(channel).abort_handover(request).await?.into_inner();
    if response.in_time {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "too late to abort the failover of namespace {name}: the switch has already happened, or is in progress"
    )))
}

#[derive(Template)]
#[template(path = "move.html")]
struct ProgressPage<'a> {
    name: &'a str,
    is_over: bool,
    text: &'a str,
}
