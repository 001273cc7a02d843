//! Founds a new quorum from what is left of one that has lost its majority.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use proto::meridian::quorum::v1::{GreetRequest, RebuildResponse};
use quorum::{
    Decisions, Durability, Kind, Ownership, Peer, Remains,
    timing::{DRIFT, LEASE, TICK},
};
use replicator::version::ClusterName;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::{
    Author, Service,
    admission::Greeting,
    local_member::{Event, GroupView},
};

/// What the members that can be reached know.
struct Survey {
    /// The member with the newest state.
    source: ClusterName,
    decisions: Decisions,
    answers: BTreeMap<ClusterName, Option<Greeting>>,
}

impl Service {
    /// What a new quorum would begin with.
    pub(crate) async fn plan_rebuild(&self) -> Result<RebuildResponse, Status> {
        let survey = self.survey().await?;
        let remains = Box::new(survey.remains(String::new(), String::new()));
        let planned = self.quorum.local_member()?.call(|reply| Event::PlanRebuild(remains, reply)).await?;
        Ok(survey.describe(&planned, &self.quorum.cluster))
    }

    /// Founds the new quorum, and waits briefly until this cluster serves its shares.
    pub(crate) async fn rebuild_quorum(&self, author: &Author, reason: String) -> Result<RebuildResponse, Status> {
        if !self.waits_out_leases().await? {
            return Err(has_majority(&self.quorum.cluster));
        }
        let survey = self.survey().await?;
        let remains = Box::new(survey.remains(author.as_str().into(), reason));
        let founded = self.quorum.local_member()?.call(|reply| Event::Rebuild(remains, reply)).await?;
        let (here, mut lease_state) = (&self.quorum.cluster, self.quorum.watch());
        let is_stored = timeout(WRITE_TIMEOUT, lease_state.wait_for(|it| founded.index <= it.decisions.index)).await;
        if !is_stored.is_ok_and(|it| it.is_ok()) {
            return Err(Status::unavailable("the new quorum is not stored yet: check the database, and the outcome"));
        }
        let has_accepted = |decisions: &Decisions| {
            let mut own = decisions.namespaces.values().filter_map(|it| it.shares.get(here));
            own.all(|share| share.ownership != Ownership::Vacant)
        };
        _ = timeout(ACCEPTANCE_TIMEOUT, lease_state.wait_for(|it| has_accepted(&it.decisions))).await;
        Ok(survey.describe(&founded, here))
    }

    /// Waits until every lease that the quorum may have granted has expired. Returns `false` if it has a leader meanwhile.
    pub(crate) async fn waits_out_leases(&self) -> Result<bool, Status> {
        let until = Instant::now() + LEASE + DRIFT;
        while Instant::now() < until {
            if self.group_view().await?.leader.is_some() {
                return Ok(false);
            }
            sleep(TICK).await;
        }
        Ok(true)
    }

    /// Whether a member still belongs to the quorum that a rebuild has replaced with this one.
    ///
    /// Example: the witness is removed while it is down, so it never learns of that. The quorum is rebuilt without it. When an
    /// operator adds the witness again, it names the old quorum, which has no leader and never will.
    pub(crate) async fn is_left_behind(&self, peer: &Peer, own: &GroupView) -> bool {
        let request = GreetRequest { needs_decisions: true, ..GreetRequest::default() };
        let Some(greeting) = self.greet_at(&peer.name, &peer.address, request).await else { return false };
        let theirs = greeting.response.decisions.as_ref().and_then(|it| Decisions::try_from(it).ok());
        let knows_this_member = theirs.is_some_and(|it| it.named(&own.me.name).is_some());
        greeting.group().generation < own.group.generation && !greeting.response.has_leader && knows_this_member
    }

    async fn survey(&self) -> Result<Survey, Status> {
        let (clusters, view) = (self.metadata()?.clusters().view(), self.group_view().await?);
        if view.leader.is_some() {
            return Err(has_majority(&view.me.name));
        }
        let mut decisions = Decisions::clone(view.backup.as_ref().unwrap_or(&view.decisions));
        decisions.is_from_backup |= view.backup.is_some();
        let mut survey = Survey { source: view.me.name.clone(), decisions, answers: BTreeMap::new() };
        // A newer state can name members that this one lacks.
        loop {
            let peers = clusters.peers.values().filter(|it| it.temporal.is_none()).map(|it| (&it.name, &it.address));
            let members = survey.decisions.members.values().map(|it| (&it.name, &it.address));
            let is_unasked = |name: &ClusterName| *name != view.me.name && !survey.answers.contains_key(name);
            let unasked = BTreeMap::from_iter(peers.chain(members).filter(|(name, _)| is_unasked(name)));
            let answers = join_all(Vec::from_iter(unasked).into_iter().map(async |(name, address)| {
                let request = GreetRequest { needs_decisions: true, ..GreetRequest::default() };
                (name.clone(), self.greet_at(name, address, request).await)
            }));
            let answers = answers.await;
            if answers.is_empty() {
                break;
            }
            answers.into_iter().try_for_each(|(name, greeting)| survey.add(name, greeting, &view))?;
        }
        if survey.decisions.members.is_empty() {
            return Err(Status::failed_precondition(
                "there is no quorum to rebuild; create one with `meridian quorum add`",
            ));
        }
        Ok(survey)
    }
}

impl Survey {
    fn add(&mut self, name: ClusterName, greeting: Option<Greeting>, own: &GroupView) -> Result<(), Status> {
        if let Some(greeting) = &greeting {
            // A quorum that an earlier rebuild has replaced does not count.
            if greeting.response.has_leader && own.group.generation <= greeting.group().generation {
                return Err(has_majority(&name));
            }
            let theirs = greeting.response.decisions.as_ref().and_then(|it| Decisions::try_from(it).ok());
            if let Some(newer) = theirs.filter(|it| self.decisions.index < it.index && it.named(&own.me.name).is_some())
            {
                (self.source, self.decisions) = (name.clone(), newer);
                self.decisions.is_from_backup |= greeting.group().id == 0;
            }
        }
        // The new quorum would refuse an outdated member, so it must not leave a share with one.
        self.answers.insert(name, greeting.filter(|it| !it.is_outdated()));
        Ok(())
    }

    fn remains(&self, requester: String, reason: String) -> Remains {
        let present = self.answers.values().flatten().map(|it| it.peer.id).collect();
        Remains { decisions: self.decisions.clone(), present, requester, reason }
    }

    fn describe(&self, new: &Decisions, here: &ClusterName) -> RebuildResponse {
        let (source, is_from_backup) = (self.source.to_string(), new.is_from_backup);
        let mut response = RebuildResponse { source, is_from_backup, ..RebuildResponse::default() };
        for (name, greeting) in self.answers.iter().filter(|(name, _)| *name != here && new.named(name).is_some()) {
            match greeting {
                Some(it) if new.members.contains_key(&it.peer.id) => response.present.push(name.to_string()),
                Some(_) => response.replaced.push(name.to_string()),
                None => response.silent.push(name.to_string()),
            }
        }
        for governed in new.namespaces.values() {
            response.namespaces.push(governed.name.clone());
            let waits = new.is_leased(governed) && governed.policy.durability == Durability::RemoteOrWait;
            response.waiting_for_replica.extend(waits.then(|| governed.name.clone()));
        }
        let failovers =
            new.journal.iter().filter(|it| it.index == new.index && matches!(it.kind, Kind::FailedOver { .. }));
        RebuildResponse { failovers: failovers.map(Into::into).collect(), ..response }
    }
}

fn has_majority(member: &ClusterName) -> Status {
    Status::failed_precondition(format!(
        "the quorum has a majority, according to its member {member}: it needs no rebuild"
    ))
}

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPTANCE_TIMEOUT: Duration = Duration::from_secs(2);
