//! Finds out who answers at the addresses of silent members, and admits the members that have a new store or are back.
//!
//! A witness has no data, so any store under its name may take its place. A cluster's new store must be a copy of the database
//! that its peers know: an empty one is admitted only when `cluster replace` has introduced it to them. Only clusters have that
//! record, so every member probes, and not only the leader.

use std::time::Duration;

use futures_util::future::join_all;
use proto::meridian::quorum::v1::{GreetRequest, GreetResponse, Membership};
use quorum::{Action, Group, Peer, Rules};
use replicator::{identity::Database, version::ClusterName};
use tokio::time::sleep;

use crate::{
    Service,
    local_member::{Event, GroupView},
};

/// The answer from a member's address, given under that member's name.
pub(crate) struct Greeting {
    /// Who has answered.
    pub(crate) peer: Peer,
    pub(crate) response: GreetResponse,
}

impl Greeting {
    pub(crate) fn group(&self) -> Group {
        Group { generation: self.response.generation, id: self.response.group }
    }

    /// Whether the quorum refuses it for its release.
    pub(crate) fn is_outdated(&self) -> bool {
        Rules(self.response.finalized_rules).is_outdated()
    }

    /// Whether it has a store that was restored from the backup of a member.
    fn is_restored(&self) -> bool {
        self.response.group == 0 && self.response.membership() == Membership::Unknown
    }

    /// Whether it would join this group: it has none, has been removed from this one, or belongs to the one that this has replaced.
    fn would_join(&self, group: Group) -> bool {
        self.response.group == 0 || self.response.group == group.id || group.generation != 0 && self.group() < group
    }
}

impl Service {
    /// Runs for as long as the process does.
    pub async fn admit_members(self) {
        loop {
            sleep(PROBE_INTERVAL).await;
            let Ok(view) = self.group_view().await else { continue };
            let of_backup = view.backup.iter().flat_map(|it| it.members.values()).filter(|it| it.name != view.me.name);
            let probes = view.silent.iter().chain(of_backup).map(async |known| {
                Some((known, self.greet_at(&known.name, &known.address, GreetRequest::default()).await?))
            });
            let answers = Vec::from_iter(join_all(probes).await.into_iter().flatten());
            let denied = answers.iter().filter_map(|(known, greeting)| {
                Some((known.name.to_string(), greeting.response.denied_by.get(view.me.name.as_str())?.clone()))
            });
            self.transport.set_denied_here(denied.collect());
            let lost = lost_voters(&view, &answers);
            if let Some(member) = self.quorum.local_member().ok().filter(|_| lost != view.lost_voters) {
                member.send(Event::LostVoters(lost));
            }
            let outdated = answers.iter().filter(|(_, greeting)| greeting.is_outdated());
            let outdated = Vec::from_iter(outdated.map(|(_, greeting)| greeting.peer.clone()));
            if let Some(member) = self.quorum.local_member().ok().filter(|_| outdated != view.outdated) {
                member.send(Event::Outdated(outdated));
            }
            for (known, greeting) in answers.iter().filter(|_| view.leader.is_some()) {
                self.admit(known, greeting, &view).await;
            }
        }
    }

    /// `None` unless a member of this name answers.
    pub(crate) async fn greet_at(&self, name: &ClusterName, address: &str, request: GreetRequest) -> Option<Greeting> {
        let response = self.transport.greet_with(name.as_str(), address, request).await.ok()?;
        let peer = Peer::try_from(response.member.as_ref()?).ok().filter(|peer| peer.name == *name)?;
        Some(Greeting { peer, response })
    }

    async fn admit(&self, known: &Peer, greeting: &Greeting, view: &GroupView) {
        let Greeting { peer, response } = greeting;
        let is_new = !self.quorum.decisions().members.contains_key(&peer.id) && greeting.would_join(view.group);
        if !is_new || peer.versions != known.versions || greeting.is_outdated() {
            return;
        }
        let may_replace = match (peer.versions, &self.metadata) {
            (None, _) => true,
            (Some(_), Some(_)) => matches!(self.database_of(known, response), Database::Same | Database::Copy),
            // A witness cannot compare databases, so it acts only if no cluster is left that can.
            (Some(_), None) => greeting.is_restored() && !has_reporting_cluster(view),
        };
        let reason = match response.group {
            0 if greeting.is_restored() => "its store was restored from a backup",
            0 => "it has a new store",
            _ => "it is back with its own store",
        };
        if may_replace
            && let Err(status) = self.quorum.propose("the quorum", reason, Action::Join(peer.clone()), false).await
        {
            // Another member may have been quicker.
            tracing::debug!(member = %known.name, status = status.message(), "cannot admit a member yet");
        }
    }

    /// What the database of a cluster that has answered is, compared with the one that this cluster knows.
    pub(crate) fn database_of(&self, cluster: &Peer, response: &GreetResponse) -> Database {
        let Some(clusters) = self.metadata.as_ref().map(|it| it.clusters()) else { return Database::Unknown };
        clusters.view().database_of(&cluster.name, &response.cluster_id)
    }
}

fn has_reporting_cluster(view: &GroupView) -> bool {
    view.decisions.members.values().any(|peer| peer.versions.is_some() && !view.silent.contains(peer))
}

/// The voters whose stores are gone, if the others are no majority. A voter that does not answer may come back, so it is not lost.
fn lost_voters(view: &GroupView, answers: &[(&Peer, Greeting)]) -> Vec<ClusterName> {
    let (voters, lost) = match &view.backup {
        // A cluster that still has its own store knows better.
        Some(_)
            if answers
                .iter()
                .any(|(it, now)| now.response.has_leader || it.versions.is_some() && now.group().id != 0) =>
        {
            return Vec::new();
        }
        Some(backup) => {
            let others = answers.iter().filter(|(_, now)| now.group().id == 0).map(|(it, _)| it.name.clone());
            (backup.members.len(), Vec::from_iter(others.chain([view.me.name.clone()])))
        }
        None => {
            let voters = || view.members.iter().filter(|(_, is_voter, ..)| *is_voter).map(|(id, ..)| *id);
            // A voter that has joined a rebuilt quorum does not come back. If that quorum has a leader, it admits this member.
            let has_left = |now: &Greeting| view.group.generation < now.group().generation && !now.response.has_leader;
            let replaced = answers.iter().filter(|(it, now)| it.id != now.peer.id || has_left(now)).map(|(it, _)| *it);
            // No process probes its own address.
            let predecessors =
                view.decisions.members.values().filter(|it| it.name == view.me.name && it.id != view.me.id);
            let lost = replaced.chain(predecessors).filter(|it| voters().any(|id| id == it.id));
            (voters().count(), lost.map(|it| it.name.clone()).collect())
        }
    };
    if voters.saturating_sub(lost.len()) <= voters / 2 { lost } else { Vec::new() }
}

/// How often silent members are probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
