//! What operators look after: tasks in quarantine, drills, the journal of the quorum, and processes.

use askama::Template;
use cli::{
    drill::evidence_page,
    quorum::{Entry, Journal},
    time::moment,
};
use proto::meridian::{
    drill::v1::{Drill, GetDrillRequest, ListDrillsRequest, State, drill_service_client::DrillServiceClient},
    membership::v1::{
        ListMembersRequest, ListShardsRequest, MemberInfo, membership_service_client::MembershipServiceClient,
    },
    quarantine::v1::{
        Action, ListQuarantinedRequest, Outcome, QuarantinedTask, RetryQuarantinedRequest, SkipQuarantinedRequest,
        TaskName, quarantine_service_client::QuarantineServiceClient,
    },
    quorum::v1::{GetQuorumRequest, quorum_service_client::QuorumServiceClient},
};
use replicator_types::time::Timestamp;
use tonic::Status;

use super::{view::View, way::Way};

#[derive(Template)]
#[template(path = "quarantine.html")]
struct Quarantine {
    tasks: Vec<QuarantinedTask>,
}

impl Quarantine {
    fn id(task: &QuarantinedTask) -> String {
        task.name.as_ref().map(|name| format!("{}-{}", name.shard_id, name.task_id)).unwrap_or_default()
    }
}

/// Tasks in quarantine.
pub(super) async fn quarantine(way: Way) -> Result<View, Status> {
    let request = ListQuarantinedRequest { page_size: 200, ..ListQuarantinedRequest::default() };
    let tasks = QuarantineServiceClient::new(way).list_quarantined(request).await?.into_inner().tasks;
    View::live("Quarantine", &Quarantine { tasks })
}

#[derive(Template)]
#[template(path = "skip.html")]
struct Skip<'a> {
    id: &'a str,
}

/// Ask whether a task is to be dropped.
pub(super) fn ask_to_skip(id: &str) -> Result<View, Status> {
    let _ = task(id)?;
    View::still(format!("Skip task {id}"), &Skip { id })
}

/// Try a task again, or drop it.
pub(super) async fn settle(way: Way, id: &str, is_skipped: bool) -> Result<(), Status> {
    let (tasks, mut client) = (vec![task(id)?], QuarantineServiceClient::new(way));
    let outcomes: Vec<Outcome> = match is_skipped {
        true => client.skip_quarantined(SkipQuarantinedRequest { tasks, dry_run: false }).await?.into_inner().outcomes,
        false => {
            client.retry_quarantined(RetryQuarantinedRequest { tasks, dry_run: false }).await?.into_inner().outcomes
        }
    };
    match outcomes.first().map(Outcome::action) {
        Some(Action::NotThere) | None => Err(Status::not_found(format!("task {id} is not in quarantine any more"))),
        Some(_) => Ok(()),
    }
}

fn task(id: &str) -> Result<TaskName, Status> {
    let parts = id.split_once('-').and_then(|(shard, task)| Some((shard.parse().ok()?, task.parse().ok()?)));
    let (shard_id, task_id) = parts.ok_or_else(|| Status::invalid_argument(format!("{id:?} names no task")))?;
    Ok(TaskName { shard_id, task_id })
}

#[derive(Template)]
#[template(path = "drills.html")]
struct Drills {
    drills: Vec<Drill>,
}

impl Drills {
    fn began(drill: &Drill) -> String {
        moment(drill.began.as_ref().map(Timestamp::from).unwrap_or_default())
    }

    fn state(drill: &Drill) -> &'static str {
        match drill.state() {
            State::Passed => "passed",
            State::Failed => "failed",
            State::Aborted => "aborted",
            State::Running | State::Unspecified => "running",
        }
    }
}

/// The latest drills.
pub(super) async fn drills(way: Way) -> Result<View, Status> {
    let drills = DrillServiceClient::new(way).list_drills(ListDrillsRequest {}).await?.into_inner().drills;
    View::live("Drills", &Drills { drills })
}

/// What a drill left, as a page of its own.
pub(super) async fn drill(way: Way, id: &str) -> Result<String, Status> {
    let drill = DrillServiceClient::new(way).get_drill(GetDrillRequest { id: id.to_owned() }).await?.into_inner().drill;
    evidence_page(&drill.unwrap_or_default().evidence)
        .map_err(|error| Status::internal(format!("another release wrote it: {error}")))
}

#[derive(Template)]
#[template(path = "journal.html")]
struct Deeds {
    deeds: Vec<Entry>,
}

/// What the quorum decided, the latest first.
pub(super) async fn journal(way: Way) -> Result<View, Status> {
    let answer = QuorumServiceClient::new(way).get_quorum(GetQuorumRequest {}).await?.into_inner();
    let deeds = Journal::of(answer).deeds.into_iter().rev().collect();
    View::live("Journal", &Deeds { deeds })
}

#[derive(Template)]
#[template(path = "hosts.html")]
struct Hosts {
    /// Each with its number of shards.
    members: Vec<(MemberInfo, usize)>,
    shards: usize,
    orphans: usize,
}

/// The processes of the cluster, and how many shards each has.
pub(super) async fn hosts(way: Way) -> Result<View, Status> {
    let mut client = MembershipServiceClient::new(way);
    let members = client.list_members(ListMembersRequest {}).await?.into_inner().members;
    let shards = client.list_shards(ListShardsRequest {}).await?.into_inner().shards;
    let count = |member: &MemberInfo| shards.iter().filter(|shard| shard.address == member.address).count();
    let is_alone = members.len() == 1;
    let orphans = if is_alone { 0 } else { shards.iter().filter(|shard| shard.address.is_empty()).count() };
    let members = members.into_iter().map(|member| (count(&member), member)).map(|(count, member)| (member, count));
    let page = Hosts { members: members.collect(), shards: shards.len(), orphans };
    View::live("Hosts", &page)
}
