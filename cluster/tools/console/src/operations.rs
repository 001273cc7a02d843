//! Operations pages: quarantined tasks, the quorum's journal, and hosts.

use askama::Template;
use proto::meridian::{
    membership::v1::{
        ListMembersRequest, ListShardsRequest, MemberInfo, membership_service_client::MembershipServiceClient,
    },
    quarantine::v1::{
        Action, ListQuarantinedRequest, ListQuarantinedResponse, Outcome, QuarantinedTask, RetryQuarantinedRequest,
        SkipQuarantinedRequest, TaskName, quarantine_service_client::QuarantineServiceClient,
    },
    quorum::v1::{GetQuorumRequest, quorum_service_client::QuorumServiceClient},
};
use reports::journal::{Entry, Journal};
use tonic::Status;

use super::{channel::UserChannel, view::View};

#[derive(Template)]
#[template(path = "quarantine.html")]
struct Quarantine {
    tasks: Vec<QuarantinedTask>,
    /// Whether more tasks are in quarantine than the page shows.
    has_more: bool,
}

impl Quarantine {
    fn of(response: ListQuarantinedResponse) -> Self {
        Self { tasks: response.tasks, has_more: !response.next_page_token.is_empty() }
    }

    fn id(task: &QuarantinedTask) -> String {
        task.name.as_ref().map(|name| format!("{}-{}", name.shard_id, name.task_id)).unwrap_or_default()
    }
}

/// The page that lists quarantined tasks.
pub(super) async fn quarantine(channel: UserChannel) -> Result<View, Status> {
    let request = ListQuarantinedRequest { page_size: 200, ..ListQuarantinedRequest::default() };
    let response = QuarantineServiceClient::new(channel).list_quarantined(request).await?.into_inner();
    View::live("Quarantine", &Quarantine::of(response))
}

#[derive(Template)]
#[template(path = "skip.html")]
struct Skip<'a> {
    id: &'a str,
}

/// The confirmation page for skipping a task.
pub(super) fn confirm_skip(id: &str) -> Result<View, Status> {
    let _ = task(id)?;
    View::fixed(format!("Skip task {id}"), &Skip { id })
}

/// Retry or skip a task.
pub(super) async fn retry_or_skip(channel: UserChannel, id: &str, is_skipped: bool) -> Result<(), Status> {
    let (tasks, mut client) = (vec![task(id)?], QuarantineServiceClient::new(channel));
    let outcomes: Vec<Outcome> = match is_skipped {
        true => client.skip_quarantined(SkipQuarantinedRequest { tasks, dry_run: false }).await?.into_inner().outcomes,
        false => {
            client.retry_quarantined(RetryQuarantinedRequest { tasks, dry_run: false }).await?.into_inner().outcomes
        }
    };
    match outcomes.first().map(Outcome::action) {
        Some(Action::NotThere) | None => Err(Status::not_found(format!("task {id} is no longer in quarantine"))),
        Some(_) => Ok(()),
    }
}

fn task(id: &str) -> Result<TaskName, Status> {
    let parts = id.split_once('-').and_then(|(shard, task)| Some((shard.parse().ok()?, task.parse().ok()?)));
    let (shard_id, task_id) = parts.ok_or_else(|| Status::invalid_argument(format!("{id:?} is not a task name")))?;
    Ok(TaskName { shard_id, task_id })
}

#[derive(Template)]
#[template(path = "journal.html")]
struct JournalPage {
    deeds: Vec<Entry>,
}

/// The page with the quorum's decisions, newest first.
pub(super) async fn journal(channel: UserChannel) -> Result<View, Status> {
    let response = QuorumServiceClient::new(channel).get_quorum(GetQuorumRequest {}).await?.into_inner();
    let deeds = Journal::of(response).deeds.into_iter().rev().collect();
    View::live("Journal", &JournalPage { deeds })
}

#[derive(Template)]
#[template(path = "hosts.html")]
struct Hosts {
    /// Each member with the number of shards that it owns.
    members: Vec<(MemberInfo, usize)>,
    shards: usize,
    orphans: usize,
}

/// The page with the cluster's processes and their shard counts.
pub(super) async fn hosts(channel: UserChannel) -> Result<View, Status> {
    let mut client = MembershipServiceClient::new(channel);
    let members = client.list_members(ListMembersRequest {}).await?.into_inner().members;
    let shards = client.list_shards(ListShardsRequest {}).await?.into_inner().shards;
    let count = |member: &MemberInfo| shards.iter().filter(|shard| shard.address == member.address).count();
    let is_alone = members.len() == 1;
    let orphans = if is_alone { 0 } else { shards.iter().filter(|shard| shard.address.is_empty()).count() };
    let members = members.into_iter().map(|member| (count(&member), member)).map(|(count, member)| (member, count));
    let page = Hosts { members: members.collect(), shards: shards.len(), orphans };
    View::live("Processes", &page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quarantine_page_says_when_it_omits_tasks() {
        let page = |token: &'static str| {
            let tasks = vec![QuarantinedTask::default(); 2];
            Quarantine::of(ListQuarantinedResponse { tasks, next_page_token: token.into() }).render().unwrap()
        };
        let (partial, complete) = (page("next"), page(""));
        assert!(partial.contains("Only the first 2 tasks are shown."), "{partial}");
        assert!(partial.contains("meridian replication quarantine list"), "{partial}");
        assert!(!complete.contains("Only the first"), "{complete}");
    }
}
