//! The checker for a way back: once the faults have ended, the advised commands lead to a namespace that is served and
//! protected, and that has every write of which a copy has survived.

use std::time::Duration;

use proto::meridian::quorum::v1::{
    GetQuorumRequest, GreetRequest, member_service_client::MemberServiceClient,
    quorum_service_client::QuorumServiceClient,
};
use tokio::time::{Instant, sleep};

use super::{
    World,
    advice::{Advice, Advisers, SURVEY_INTERVAL, Survey},
    members::{Member, Standing},
    reports::{Policy, Status},
    truth::lacks,
};
use crate::quorum::calls::{CallResult, with_timeout};

/// The rest of a procedure that the operator has begun. `status` need not advise it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Unfinished {
    AddVoter(usize),
    AddToNamespace,
    AddCluster(usize),
    Retire(usize),
    Replace(usize),
}

/// Why the deployment is not in order yet, and the invariant that is violated if that lasts.
pub(super) struct Obstacle(pub(super) &'static str, pub(super) String);

/// A deployment that is in order.
pub(super) struct InOrder<'a> {
    pub(super) active: &'a Member,
    pub(super) policy: Option<Policy>,
}

impl World {
    pub(super) fn owe(&self, rest: Unfinished) {
        let mut unfinished = self.unfinished.borrow_mut();
        if !unfinished.contains(&rest) {
            unfinished.push(rest);
        }
    }

    /// Follows the advice until the deployment is in order.
    pub(super) async fn find_way_back(&self) -> Result<InOrder<'_>, Obstacle> {
        let (mut advisers, mut steps, began) = (Advisers::default(), 0, Instant::now());
        let mut last_step = began;
        loop {
            let survey = self.survey().await;
            let obstacle = match self.check_in_order(&survey, began).await {
                Ok(in_order) => return Ok(in_order),
                Err(obstacle) => obstacle,
            };
            if MAX_STEPS <= steps || last_step + SETTLING_TIME < Instant::now() {
                return Err(Obstacle(obstacle.0, format!("after {steps} commands: {}", obstacle.1)));
            }
            let is_retry_due = last_step + RETRY_INTERVAL < Instant::now() || (steps == 0 && !has_advice(&survey));
            let unfinished = self.unfinished.borrow().first().copied();
            if let Some(advice) = advisers.due(&survey) {
                self.check_loss_is_needed(&advice)?;
                self.follow(&advice).await;
            } else if let Some(rest) = unfinished.filter(|_| is_retry_due) {
                // A failure leaves the procedure unfinished.
                let _failed = self.finish(rest, &survey).await;
            } else {
                sleep(SURVEY_INTERVAL).await;
                continue;
            }
            (steps, last_step) = (steps + 1, Instant::now());
        }
    }

    /// If every database is intact and reachable, waiting loses nothing.
    fn check_loss_is_needed(&self, advice: &Advice<'_>) -> Result<(), Obstacle> {
        let began = self.round_began.get();
        let is_destroyed =
            |member: &Member| !member.is_witness() && self.writes.was_destroyed_since(member.index, began);
        if advice.may_lose_data() && !self.members.iter().any(is_destroyed) {
            let text =
                format!("{} advises `{}`, while every cluster runs on its own database", advice.at.name, advice.line);
            return Err(Obstacle("advice accepts no loss that can be avoided", text));
        }
        Ok(())
    }

    async fn finish(&self, rest: Unfinished, survey: &Survey<'_>) -> CallResult {
        let at = survey.iter().find_map(|(_, status)| self.member(&status.as_ref().ok()?.namespace()?.active));
        let at = at.ok_or("no cluster has the namespace")?;
        match rest {
            Unfinished::AddVoter(voter) => self.add_voter(at, &self.members[voter]).await,
            Unfinished::AddToNamespace => self.add_to_namespace(at).await,
            Unfinished::AddCluster(new) => self.add_cluster(at, &self.members[new]).await,
            Unfinished::Retire(old) => self.retire(&self.members[old]).await,
            Unfinished::Replace(lost) => {
                let other = self.any_cluster_but(&self.members[lost]);
                self.replace(if at.index == lost { other } else { at }, &[&self.members[lost]]).await
            }
        }
    }

    fn is_finished(&self, rest: Unfinished, status: &Status) -> bool {
        let is_listed =
            |member: &Member| status.namespace().is_some_and(|it| it.clusters.iter().any(|it| it == member.name));
        match rest {
            Unfinished::AddVoter(voter) => status.is_voter(&self.members[voter]),
            Unfinished::AddToNamespace | Unfinished::Replace(_) => self.clusters().all(is_listed),
            Unfinished::AddCluster(new) => self.members[new].is_present(),
            Unfinished::Retire(old) => !status.knows(&self.members[old]),
        }
    }

    async fn check_in_order(&self, survey: &Survey<'_>, faults_ended: Instant) -> Result<InOrder<'_>, Obstacle> {
        let mut statuses = Vec::new();
        for (cluster, status) in survey {
            let status = status.as_ref().map_err(|why| Obstacle(WAY_BACK, format!("{}: {why}", cluster.name)))?;
            statuses.push((*cluster, status));
        }
        self.check_finished(&statuses)?;
        for (cluster, status) in &statuses {
            self.check_status(status)
                .map_err(|Obstacle(name, why)| Obstacle(name, format!("{}: {why}", cluster.name)))?;
        }
        let active = statuses[0].1.namespace().and_then(|it| self.member(&it.active));
        let active = active.ok_or_else(|| Obstacle(WAY_BACK, "the active cluster is unknown".into()))?;
        let policy = self.operator.policy(active).await.map_err(|why| Obstacle(WAY_BACK, why))?;
        self.check_protected(policy.as_ref(), active).map_err(|why| Obstacle(WAY_BACK, why))?;
        self.check_stores_vote(active).await.map_err(|why| Obstacle(WAY_BACK, why))?;
        if !self.takes_writes(active).await {
            return Err(Obstacle(WAY_BACK, format!("a start fails in {}", active.name)));
        }
        self.check_replicated(faults_ended).map_err(|why| Obstacle(NO_LOSS, why))?;
        Ok(InOrder { active, policy })
    }

    fn check_finished(&self, statuses: &[(&Member, &Status)]) -> Result<(), Obstacle> {
        let is_finished = |rest: &Unfinished| statuses.iter().all(|(_, status)| self.is_finished(*rest, status));
        let mut unfinished = self.unfinished.borrow_mut();
        for finished in unfinished.extract_if(.., |rest| is_finished(rest)) {
            if let Unfinished::Retire(old) = finished {
                self.members[old].demolish();
            }
        }
        match unfinished.first() {
            Some(rest) => Err(Obstacle("an interrupted procedure can be finished", format!("{rest:?} is left"))),
            None => Ok(()),
        }
    }

    fn check_status(&self, status: &Status) -> Result<(), Obstacle> {
        let open = status.findings.iter().find(|it| it.is_critical() || it.change().is_some());
        if let Some(finding) = open {
            return Err(Obstacle(WAY_BACK, format!("{} {}", finding.text, finding.advice)));
        }
        let Some(namespace) = status.namespace().filter(|_| status.says_served()) else {
            return Err(Obstacle(WAY_BACK, format!("the namespace is not served: {:?}", status.headline)));
        };
        if let Some(missing) = self.clusters().find(|cluster| namespace.clusters.iter().all(|it| it != cluster.name)) {
            // A request whose answer was lost may take effect after the operator has last looked.
            if self.has_asked_for_removal.get() {
                self.owe(Unfinished::AddToNamespace);
            }
            return Err(Obstacle(WAY_BACK, format!("the namespace is not replicated to {}", missing.name)));
        }
        let mut voters = self.members.iter().filter(|it| self.plan.layout.has_quorum() && it.is_present());
        if let Some(outsider) = voters.find(|it| !status.is_voter(it)) {
            return Err(Obstacle(WAY_BACK, format!("{} is no voter, and no command is advised", outsider.name)));
        }
        match namespace.shares.as_ref().filter(|_| !self.may_be_split.get()) {
            Some(shares) => Err(Obstacle("a canary or a drill ends", format!("the namespace stays split: {shares}"))),
            None => Ok(()),
        }
    }

    /// `status` goes by names, and takes a member that has only just lost its store for a voter.
    async fn check_stores_vote(&self, active: &Member) -> CallResult {
        if !self.plan.layout.has_quorum() {
            return Ok(());
        }
        let quorum =
            with_timeout(QuorumServiceClient::new(self.api(active).channel).get_quorum(GetQuorumRequest {})).await?;
        let listed = quorum.decisions.iter().flat_map(|it| &it.members).zip(&quorum.members);
        let voters = Vec::from_iter(listed.filter(|(_, status)| status.is_voter).map(|(member, _)| member.id));
        for member in self.members.iter().filter(|it| it.is_present()) {
            let greeting =
                with_timeout(MemberServiceClient::new(self.api(member).channel).greet(GreetRequest::default())).await?;
            if greeting.group != quorum.group || !greeting.member.is_some_and(|it| voters.contains(&it.id)) {
                return Err(format!("the present store of {} is no voter, and no command is advised", member.name));
            }
        }
        Ok(())
    }

    fn check_protected(&self, policy: Option<&Policy>, active: &Member) -> CallResult {
        let Some(policy) = policy.filter(|it| it.is_automatic()) else {
            return if self.may_be_manual.get() { Ok(()) } else { Err("the policy is gone".into()) };
        };
        if policy.shares().iter().all(|it| it.active != active.name) {
            return Err(format!("the quorum has not recorded that {} is active", active.name));
        }
        match policy.shares().iter().find(|it| policy.is_synchronous() && it.confirmed_by.is_none()) {
            Some(share) => Err(format!("the share of {} has no synchronous replica", share.active)),
            None => Ok(()),
        }
    }

    /// Checks that every cluster has the workflows from before a time, and writes off those without a copy.
    fn check_replicated(&self, before: Instant) -> CallResult {
        let mut lost = Vec::new();
        for cluster in self.clusters() {
            let missing = self.writes.missing_from(&cluster.storage, before);
            let (without_copy, others): (Vec<_>, Vec<_>) =
                missing.into_iter().partition(|id| self.writes.has_no_copy(id));
            lacks(cluster, &others)?;
            lost.extend(without_copy);
        }
        lost.iter().for_each(|id| self.writes.write_off(id));
        Ok(())
    }

    /// Restarts the machines that a procedure has left dead.
    pub(super) fn start_all(&self) {
        self.members.iter().filter(|it| it.standing.get() != Standing::Spare).for_each(Member::start);
    }
}

fn has_advice(survey: &Survey<'_>) -> bool {
    survey.iter().flat_map(|(_, status)| status.iter().flat_map(|it| &it.findings)).any(|it| it.change().is_some())
}

const WAY_BACK: &str = "the advised commands lead to a served and protected namespace";
pub(super) const NO_LOSS: &str = "a write is lost only with its last copy";

/// The most commands that the way back may take.
const MAX_STEPS: usize = 10;

/// How long the deployment may take to get in order after the last command.
pub(super) const SETTLING_TIME: Duration = Duration::from_secs(90);

/// Before the operator repeats a command of an unfinished procedure.
const RETRY_INTERVAL: Duration = Duration::from_secs(6);
