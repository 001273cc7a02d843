//! Failovers from the console: showing the plan, starting one, and following its progress.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    sync::{Arc, Mutex, PoisonError},
};

use askama::Template;
use environment::Spawner;
use failover_client::{Client, Group, Handover, Loss, Move, NotMoved};
use proto::meridian::failover::v1::{
    FailoverPlan, HandoverEnded, PlanFailoverRequest, failover_service_client::FailoverServiceClient,
    handover_progress::Stage,
};
use replicator_types::time::{Timestamp, duration};
use reports::{handover::progress, time::format_duration};
use tonic::Status;

use super::{channel::UserChannel, namespaces, selection, selection::selected_ids, view::View};
use crate::request::PageRequest;

/// The progress of failovers started from this console, by namespace. Clones share all state.
#[derive(Clone, Default)]
pub(super) struct Failovers(Arc<Mutex<BTreeMap<String, FailoverProgress>>>);

#[derive(Clone)]
struct FailoverProgress {
    /// Tells this failover from one that another process has started since.
    id: u64,
    to: String,
    /// The namespace that is being handed over; `None` once the failover is over.
    moving: Option<String>,
    /// A sentence for each namespace that has moved, and then one for the present stage or the failure.
    lines: Vec<String>,
}

#[derive(Template)]
#[template(path = "plan.html")]
struct Plan<'a> {
    name: &'a str,
    subject: String,
    /// The fields that select the workflow IDs.
    selection: Vec<(&'a str, &'a str)>,
    /// The group that moves with the namespace.
    group: Option<Group>,
    from: String,
    to: &'a str,
    blockers: Vec<String>,
    loss: String,
}

/// What a form asks to move.
struct Wanted {
    /// In the order in which they are made.
    moves: Vec<Move>,
    group: Option<Group>,
}

impl Wanted {
    /// As on the command line, the other namespaces of a group move too, unless the form has the field `alone`. A group has no
    /// split namespaces, so a selection of IDs concerns only its own namespace.
    async fn read(channel: &UserChannel, name: &str, form: &PageRequest) -> Result<Self, Status> {
        let own = Move::new(name, &selected_ids(channel, name, form).await?, form.field("to"));
        let client = Client::new(channel.clone());
        let group =
            if own.ids.is_all() && form.field("alone").is_empty() { client.group_of(name).await? } else { None };
        let mut moves = Vec::new();
        for member in group.iter().flat_map(|group| &group.members) {
            let config = client.describe(member).await?.replication_config.unwrap_or_default();
            if config.active_cluster_name != own.to {
                moves.push(Move { namespace: member.clone(), ..own.clone() });
            }
        }
        if moves.is_empty() {
            moves.push(own);
        }
        Ok(Self { moves, group })
    }

    /// How a sentence about one of the moves begins.
    fn subject(&self, one: &Move) -> String {
        match &self.group {
            Some(_) => format!("Namespace {}", one.namespace),
            None if one.ids.is_all() => "The namespace".into(),
            None => format!("The selection ({})", one.ids),
        }
    }
}

/// The page with the plan for a failover.
pub(super) async fn plan(channel: UserChannel, name: &str, page_request: &PageRequest) -> Result<View, Status> {
    let to = page_request.field("to");
    let wanted = Wanted::read(&channel, name, page_request).await?;
    let mut plans = Vec::new();
    for Move { namespace, ids, .. } in &wanted.moves {
        let request = PlanFailoverRequest {
            namespace: namespace.clone(),
            to_cluster: to.to_owned(),
            ids: ids.to_wire(),
            is_urgent: false,
        };
        let plan = FailoverServiceClient::new(channel.clone()).plan_failover(request).await?.into_inner();
        let label = if wanted.group.is_some() { format!("{namespace}: ") } else { String::new() };
        plans.push((label, plan));
    }
    let blockers = plans.iter().flat_map(|(label, plan)| plan.blockers.iter().map(move |it| format!("{label}{it}")));
    let losses = Vec::from_iter(plans.iter().map(|(label, plan)| format!("{label}{}", describe_loss(plan, to))));
    let selection = selection::FIELDS.into_iter().chain(["alone"]).map(|field| (field, page_request.field(field)));
    let page = Plan {
        name,
        subject: wanted.subject(&wanted.moves[0]),
        selection: selection.filter(|(_, value)| !value.is_empty()).collect(),
        from: plans[0].1.from_cluster.clone(),
        to,
        blockers: blockers.collect(),
        loss: losses.join("; "),
        group: wanted.group,
    };
    View::fixed(format!("Fail over {name} to {to}"), &page)
}

/// What a forced failover would lose.
fn describe_loss(plan: &FailoverPlan, to: &str) -> String {
    let unreplicated = plan.exposure.unwrap_or_default();
    match Loss::of(plan) {
        Loss::SourceIsSilent => {
            format!("{} does not respond, so the data loss (RPO) in {to} is unknown", plan.from_cluster)
        }
        Loss::Unconfirmed => {
            format!("the data loss (RPO) is {}", reports::evacuation::unconfirmed(to, unreplicated))
        }
        Loss::TargetIsNotReady => {
            format!("the data loss (RPO) is unknown, because {to} is not ready")
        }
        Loss::Nothing => format!("{to} has all data (RPO 0)"),
        Loss::Counted => {
            let age = format_duration(duration(unreplicated.age.as_ref()));
            let more = if unreplicated.at_least { "at least " } else { "" };
            let lacking = reports::text::events_of_workflows(unreplicated.events, unreplicated.workflows);
            format!("{to} lacks {more}{lacking}, the oldest {age} old")
        }
    }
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
        let id = RandomState::new().hash_one(name);
        let is_forced = page_request.field("how") == "forced";
        if is_forced {
            page_request.require_confirmation("a forced failover")?;
        }
        let wanted = Wanted::read(&channel, name, page_request).await?;
        let client = Client::new(channel);
        let mut state =
            FailoverProgress { id, to: page_request.field("to").to_owned(), moving: None, lines: Vec::new() };
        if is_forced {
            state.lines = force(&client, &wanted).await?;
            self.record(name, state);
            return Ok(id);
        }
        // A refusal of the first handover is the answer to the form.
        let first = client.hand_over(wanted.moves[0].handover_request()).await?;
        let moving = Some(wanted.moves[0].namespace.clone());
        self.record(
            name,
            FailoverProgress { moving, lines: vec!["The failover has started.".to_owned()], ..state.clone() },
        );
        let failovers = self.clone();
        let name = name.to_owned();
        spawn(Box::pin(async move { failovers.follow(&name, state, (client, wanted), first).await }));
        Ok(id)
    }

    /// Follows the first handover, and then makes the others in turn. It stops at the first namespace that does not move.
    async fn follow(
        &self,
        name: &str,
        mut state: FailoverProgress,
        (client, wanted): (Client<UserChannel>, Wanted),
        first: Handover,
    ) {
        let mut first = Some(first);
        for (index, next) in wanted.moves.iter().enumerate() {
            let subject = wanted.subject(next);
            let show_stage = |stage: &Stage| {
                let lines = state.lines.iter().cloned().chain([progress(stage, &state.to)]).collect();
                self.record(name, FailoverProgress { moving: Some(next.namespace.clone()), lines, ..state.clone() });
            };
            let begun = match first.take() {
                Some(handover) => Ok(handover),
                None => client.hand_over(next.handover_request()).await,
            };
            let outcome = match begun {
                Ok(mut handover) => describe_end(&subject, handover.end_observed(show_stage).await),
                Err(status) => Err(format!("{subject} has not moved: {}.", status.message())),
            };
            match outcome {
                Ok(line) => state.lines.push(line),
                Err(line) => {
                    state.lines.push(line);
                    state.lines.extend(left_behind(&wanted.moves[index + 1..]));
                    break;
                }
            }
        }
        self.record(name, state);
    }

    fn record(&self, name: &str, moved: FailoverProgress) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned(), moved);
    }

    /// The page with the progress of a failover, by default the namespace's latest. If another process has started it,
    /// the namespace's page.
    pub(super) async fn show(
        &self,
        channel: UserChannel,
        name: &str,
        id: &str,
        now: Timestamp,
    ) -> Result<View, Status> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned();
        let Some(known) = known.filter(|known| id.is_empty() || id == known.id.to_string()) else {
            return namespaces::show(channel, name, now).await;
        };
        let page = ProgressPage { name, moving: known.moving.as_deref(), text: &known.lines.join(" ") };
        View::live(format!("Failover of {name} to {}", known.to), &page)
    }
}

/// Forces the moves in turn. Returns a sentence for each. Only a refusal of the first is an error, because nothing has moved then.
async fn force(client: &Client<UserChannel>, wanted: &Wanted) -> Result<Vec<String>, Status> {
    let mut lines = Vec::new();
    for (index, next) in wanted.moves.iter().enumerate() {
        let subject = wanted.subject(next);
        let to = &next.to;
        match client.force(next).await {
            Ok(version) if next.ids.is_all() => {
                lines.push(format!("{subject} is active in {to} at failover version {version}, forced."))
            }
            Ok(_) => lines.push(format!("{subject} is active in {to}, forced.")),
            Err(status) if index == 0 => return Err(status),
            Err(status) => {
                lines.push(format!("{subject} has not moved: {}.", status.message()));
                lines.extend(left_behind(&wanted.moves[index + 1..]));
                break;
            }
        }
    }
    Ok(lines)
}

/// The sentence for the end of a handover. It is an error unless the workflows have moved.
fn describe_end(subject: &str, end: Result<HandoverEnded, NotMoved>) -> Result<String, String> {
    match end {
        Ok(ended) => {
            let paused = format_duration(duration(ended.writes_paused.as_ref()));
            Ok(format!("{subject} is active in {}. Writes paused for {paused}.", ended.active_cluster))
        }
        Err(NotMoved::Ended(ended)) => {
            Err(format!("{subject} is active in {}: {}.", ended.active_cluster, ended.reason))
        }
        Err(NotMoved::Unknown(why)) => Err(format!("The outcome of the failover is unknown: {why}.")),
    }
}

/// The sentence for the namespaces of a group that come after one which has not moved.
fn left_behind(later: &[Move]) -> Option<String> {
    let names = Vec::from_iter(later.iter().map(|it| it.namespace.as_str()));
    (!names.is_empty()).then(|| format!("The rest of the group stays where it is: {}.", names.join(", ")))
}

/// Abort a handover, so that the namespace stays in its active cluster. Fails if the switch has already begun.
pub(super) async fn abort(channel: UserChannel, name: &str) -> Result<(), Status> {
    let is_in_time = Client::new(channel).abort(name).await?;
    if is_in_time {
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
    moving: Option<&'a str>,
    text: &'a str,
}
