//! Worlds in which an operator runs the runbook, with the code of the command line.
//!
//! A world has a few rounds. In each, a procedure meets a fault before it, in its middle, or just after it. When the faults
//! have ended, the operator does what `status` advises, which must lead back to a deployment in order. Finally the active
//! region is lost, because only that shows whether the protection was real.

mod advice;
mod calls;
mod faults;
mod journal;
mod members;
mod operator;
mod plan;
mod procedures;
mod reports;
mod truth;
mod way_back;
mod writes;

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use futures_util::future::{join, join_all, join3, join4};
use proto::temporal::api::{
    command::v1::{Command, command::Attributes},
    enums::v1::CommandType,
};
use simulations::random::{Random, Range};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tonic::transport::Channel;

pub use self::plan::Plan;
use self::{
    advice::{Advisers, SURVEY_INTERVAL},
    journal::Calm,
    members::{Member, NAMES, Standing},
    operator::Operator,
    plan::{Fault, FaultKind, Interruption, Protection, Role, Round},
    reports::Policy,
    truth::lacks,
    way_back::{InOrder, NO_LOSS, Obstacle, SETTLING_TIME, Unfinished},
    writes::{CLOSES, PREFIX, Writes},
};
use crate::{
    client::NAMESPACE,
    host::{Background, Host},
    ledger::Ledger,
    network::{Network, Site},
    quorum::{api::Api, calls::placement},
};

/// A simulated deployment and its operator.
pub(crate) struct World {
    plan: Plan,
    pub(crate) ledger: Ledger,
    pub(crate) network: Network,
    members: Vec<Member>,
    /// From the region of each member to that member.
    channels: Vec<Channel>,
    /// The tasks of clients and workers.
    load: Background,
    writes: Writes,
    operator: Operator,
    round_began: Cell<Instant>,
    /// From the start of a procedure that is meant to keep the protection, until the first fault.
    calm: Cell<Calm>,
    unfinished: RefCell<Vec<Unfinished>>,
    /// Whether the operator has asked for a split of the namespace.
    may_be_split: Cell<bool>,
    /// Whether the operator has asked for the mode `manual`.
    may_be_manual: Cell<bool>,
    /// Whether the operator has tried to take a cluster out of the namespace.
    has_asked_for_removal: Cell<bool>,
}

/// Who has which role in a round.
#[derive(Clone, Copy)]
struct Roles<'a> {
    active: &'a Member,
    standby: &'a Member,
    third: Option<&'a Member>,
    witness: Option<&'a Member>,
}

impl<'a> Roles<'a> {
    fn get(self, role: Role) -> &'a Member {
        match role {
            Role::Active => self.active,
            Role::Standby => self.standby,
            Role::Third => self.third.or(self.witness).unwrap_or(self.standby),
            Role::Witness => self.witness.or(self.third).unwrap_or(self.standby),
        }
    }
}

impl World {
    pub(crate) fn new(plan: Plan) -> Self {
        let ledger = Ledger::new(true);
        let network = Network::new(Random::of(plan.seed, "network", 0), Range::millis(0, 2), Range::millis(5, 25));
        let (writes, load) = (Writes::new(&ledger), Background::new(&ledger));
        let members = Vec::from_iter((0..NAMES.len()).map(|it| Member::new(it, &plan, &network, &ledger, &writes)));
        members::declare(&members, &plan);
        let channel = |member: &Member| network.channel(Site::Callers(member.index), &member.address(), load.clone());
        Self {
            channels: members.iter().map(channel).collect(),
            operator: Operator::new(&network, &ledger),
            round_began: Cell::new(Instant::now()),
            calm: Cell::new(Calm::Never),
            unfinished: RefCell::default(),
            may_be_split: Cell::new(false),
            has_asked_for_removal: Cell::new(false),
            may_be_manual: Cell::new(plan.policy.protection == Protection::Manual),
            plan,
            ledger,
            network,
            members,
            load,
            writes,
        }
    }

    /// Runs the world until it ends or violates an invariant.
    pub(crate) async fn run(&self) {
        self.ledger.note(serde_json::to_string(&self.plan).expect("a plan is plain data"));
        let restarts = self.members.iter().flat_map(|it| &it.hosts).map(async |host: &Host| {
            loop {
                host.serve_restart().await;
            }
        });
        let claims = self.members.iter().filter(|it| !it.is_witness()).map(|it| self.check_claims_of(it));
        let surroundings = join4(join_all(restarts), join_all(claims), self.check_journal(), self.keep_writing());
        tokio::select! {
            biased;
            () = self.ledger.until_violation() => {}
            result = self.simulate() => {
                result.unwrap_or_else(|Obstacle(invariant, text)| self.ledger.report_violation(invariant, text));
            }
            _ = surroundings => {}
        }
        if self.ledger.violation().is_some() {
            self.note_findings().await;
        }
    }

    async fn simulate(&self) -> Result<(), Obstacle> {
        self.start_all();
        self.members.iter().filter(|it| !it.is_witness()).for_each(|it| self.load.spawn(work(self.api(it))));
        let mut state = self.find_way_back().await?;
        self.clusters().for_each(Member::back_up);
        for round in &self.plan.rounds {
            sleep(BETWEEN_ROUNDS).await;
            self.clusters().for_each(Member::back_up);
            self.play(round, &state).await;
            self.start_all();
            self.ledger.note("the faults have ended".into());
            state = self.find_way_back().await?;
            self.ledger.count("way back: found");
        }
        self.lose_active_region(&state).await
    }

    async fn play(&self, round: &Round, state: &InOrder<'_>) {
        let roles = self.roles(state.active);
        self.round_began.set(Instant::now());
        self.calm.set(if round.procedure.keeps_protection() { Calm::Since(Instant::now()) } else { Calm::Never });
        self.ledger.note(format!("{:?}, while {} is active", round.procedure, roles.active.name));
        let (ended, killed) = (Notify::new(), Notify::new());
        let earlier_fault = async {
            if let Some(fault) = round.fault_before {
                self.inject(fault, roles).await;
            }
        };
        let procedure = async {
            sleep(BEFORE_PROCEDURE).await;
            tokio::select! {
                biased;
                () = killed.notified() => self.ledger.count("fault: the operator's process dies"),
                // The way back deals with what a failed procedure leaves.
                _result = self.carry_out(round.procedure, round.pace, roles) => {}
            }
            ended.notify_one();
        };
        let (mut changes, changes_before) = (self.operator.changes.subscribe(), *self.operator.changes.borrow());
        let interruption = async {
            let Some(Interruption { change, delay, fault }) = round.interruption else { return };
            tokio::select! {
                biased;
                _ = changes.wait_for(|count| changes_before + change <= *count) => {}
                () = ended.notified() => {}
            }
            sleep(delay.into()).await;
            match fault {
                Some(fault) => _ = join(self.inject(fault, roles), self.check_takeover(round, fault, state)).await,
                None => {
                    self.ledger.note("the operator's process dies".into());
                    killed.notify_one();
                }
            }
        };
        join3(earlier_fault, procedure, interruption).await;
    }

    /// Checks that the crash of one member needs no operator, if the policy promises that and the procedure is harmless.
    async fn check_takeover(&self, round: &Round, fault: Fault, state: &InOrder<'_>) {
        let is_one_long_crash = round.fault_before.is_none()
            && fault.kind == FaultKind::Crash
            && TAKEOVER_TIME < Duration::from(fault.lasts);
        if !(is_one_long_crash && round.procedure.keeps_protection() && self.survives_one_loss(state.policy.as_ref())) {
            return;
        }
        let crashed = self.roles(state.active).get(fault.of);
        sleep(TAKEOVER_TIME).await;
        self.ledger.count("takeover: checked");
        if !self.takes_writes(self.any_cluster_but(crashed)).await {
            let text = format!("a start fails {TAKEOVER_TIME:?} after the crash of {}", crashed.name);
            self.ledger.report_violation(TAKEOVER, text);
        }
    }

    /// Whether the policy promises service without an operator when one member is lost.
    fn survives_one_loss(&self, policy: Option<&Policy>) -> bool {
        policy.is_some_and(|it| it.is_automatic() && (!it.waits_for_replica() || 2 < self.clusters().count()))
    }

    async fn lose_active_region(&self, InOrder { active, policy }: &InOrder<'_>) -> Result<(), Obstacle> {
        self.ledger.note(format!("the region of {} is lost for good", active.name));
        self.ledger.count("fault: the active region is lost");
        self.round_began.set(Instant::now());
        self.end_calm();
        active.demolish();
        let (mut advisers, end) = (Advisers::default(), Instant::now() + SETTLING_TIME);
        loop {
            let obstacle = match self.check_survivors(policy.as_ref()).await {
                Ok(()) => return Ok(()),
                Err(obstacle) if end < Instant::now() => return Err(obstacle),
                Err(obstacle) => obstacle,
            };
            match advisers.due(&self.survey().await) {
                Some(advice) if advice.forces_failover() && policy.as_ref().is_some_and(Policy::is_automatic) => {
                    return Err(Obstacle(TAKEOVER, format!("{}, and `{}` is advised", obstacle.1, advice.line)));
                }
                Some(advice) => self.follow(&advice).await,
                None => sleep(SURVEY_INTERVAL).await,
            }
        }
    }

    /// Checks that the remaining clusters serve the namespace, and have the writes that its policy has promised.
    async fn check_survivors(&self, policy: Option<&Policy>) -> Result<(), Obstacle> {
        let not_served = |why| Obstacle("a namespace is served after the loss of its region", why);
        let survivor = self.clusters().next().expect("a deployment has two clusters");
        let placement = placement(self.api(survivor).channel).await.map_err(not_served)?;
        if !self.takes_writes(survivor).await {
            return Err(not_served(format!("a start fails in {}", survivor.name)));
        }
        let is_synchronous = policy.is_some_and(Policy::is_synchronous);
        let has_moved =
            |id: &str| self.member(placement.get(&id.into()).cluster.as_str()).is_some_and(Member::is_present);
        if !["", PREFIX].into_iter().all(has_moved) {
            return Err(not_served(format!("{} has not recorded the failover", survivor.name)));
        }
        for cluster in self.clusters() {
            let mut missing = self.missing_of_share(cluster, cluster, &placement, Instant::now());
            missing.retain(|id| is_synchronous || !self.writes.has_no_copy(id));
            let invariant = if is_synchronous { "zero RPO survives the loss of the active region" } else { NO_LOSS };
            lacks(cluster, &missing).map_err(|why| Obstacle(invariant, why))?;
        }
        Ok(())
    }

    /// Starts workflows in all clusters in turn, with and without the prefix.
    async fn keep_writing(&self) {
        let mut random = Random::of(self.plan.seed, "clients", 0);
        loop {
            let clusters = Vec::from_iter(self.clusters());
            let (api, prefix) = (self.api(clusters[random.index(clusters.len())]), *random.pick(&["", PREFIX]));
            let writes = self.writes.clone();
            self.load.spawn(async move { _ = writes.start(&api, prefix).await });
            sleep(random.duration(BETWEEN_WRITES)).await;
        }
    }

    async fn note_findings(&self) {
        for (cluster, status) in self.survey().await {
            let Ok(status) = status else { continue };
            self.ledger.note(format!("{} says: {}", cluster.name, status.headline.unwrap_or_default()));
            status.findings.iter().for_each(|it| self.ledger.note(format!("  {} {}", it.text, it.advice)));
        }
    }

    fn roles<'a>(&'a self, active: &'a Member) -> Roles<'a> {
        let mut standbys = Vec::from_iter(self.members.iter().filter(|it| it.is_present() && it.index != active.index));
        let witness = standbys.pop_if(|it| it.is_witness());
        standbys.sort_by_key(|it| it.index < active.index);
        Roles { active, standby: standbys[0], third: standbys.get(1).copied(), witness }
    }

    /// The clusters that the operator counts on.
    fn clusters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|it| it.is_present() && !it.is_witness())
    }

    fn any_cluster_but(&self, member: &Member) -> &Member {
        self.clusters().find(|it| it.index != member.index).expect("a deployment has two clusters")
    }

    fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|it| it.name == name)
    }

    /// The configuration files follow, as they would in a repository.
    fn set_standing(&self, member: &Member, standing: Standing) {
        member.standing.set(standing);
        members::declare(&self.members, &self.plan);
    }

    /// A connection to a cluster, which forwards calls.
    fn api(&self, cluster: &Member) -> Api {
        Api { cluster: cluster.index, channel: self.channels[cluster.index].clone(), is_split: false }
    }
}

/// A worker, which completes some workflows and leaves the others open.
async fn work(api: Api) {
    loop {
        let Some(task) = api.poll_workflow_task().await else {
            sleep(POLL_BACKOFF).await;
            continue;
        };
        let closes = task.workflow_execution.is_some_and(|it| it.workflow_id.contains(CLOSES));
        let completion = closes.then(|| Command {
            command_type: CommandType::CompleteWorkflowExecution.into(),
            attributes: Some(Attributes::CompleteWorkflowExecutionCommandAttributes(Default::default())),
            ..Default::default()
        });
        // A task that is not completed times out, and is given out again.
        let _failed = api.complete_workflow_task(task.task_token, "worker", Vec::from_iter(completion)).await;
    }
}

/// It has no workflows. It makes groups and evacuations cover more than one namespace.
const OTHER_NAMESPACE: &str = "bills";
const NAMESPACES: [&str; 2] = [NAMESPACE, OTHER_NAMESPACE];

const TAKEOVER: &str = "an automatic policy survives the loss of one member without an operator";
/// It takes a detection, a lease, perhaps an election, and a new replica.
const TAKEOVER_TIME: Duration = Duration::from_secs(22);

const BETWEEN_ROUNDS: Duration = Duration::from_secs(2);
const BEFORE_PROCEDURE: Duration = Duration::from_secs(1);
const BETWEEN_WRITES: Range = Range::millis(200, 800);
const POLL_BACKOFF: Duration = Duration::from_secs(1);
