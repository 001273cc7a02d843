//! The loss of a region: when it is tried, and what must follow.
//!
//! What the reports promise just before the loss must come true. If a namespace has the mode `automatic` and is not called
//! unprotected, it moves without an operator. That the move loses nothing is the concern of the checks of the in-sync set.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::join;
use quorum::{Decisions, Durability, Governed, Ownership};
use replicator::{ids::NamespaceId, time::duration};
use scenario::{Check, CommandLine, Fault, Faults, Target};
use scenario_runner::Testbed as _;
use simulations::random::{Random, Range};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};

use super::{
    World,
    claims::{current_decisions, diagnose, get_quorum, start_workflow},
};
use crate::lock;

/// The times at which the loss of a region is worth trying: just after a decision of the quorum, or the end of a fault. Clones share
/// state.
#[derive(Clone)]
pub(crate) struct Moments {
    due: Arc<Mutex<(Random, BTreeSet<Instant>)>>,
    added: Arc<Notify>,
}

/// Counts what may keep a promised takeover from happening: changes of the faults, and commands that weaken the protection.
#[derive(Default)]
pub(super) struct Disturbances {
    count: AtomicU64,
    latest: Mutex<Option<Instant>>,
    running_commands: AtomicU64,
    command_ended: Mutex<Option<Instant>>,
}

/// A command that weakens the protection is running.
pub(super) struct RunningCommand<'a>(&'a Disturbances);

/// What the reports have promised just before the loss of a cluster.
pub(super) struct Takeover {
    lost: String,
    namespaces: Vec<NamespaceId>,
    /// Whether an earlier disturbance was so recent that a standby may still be catching up.
    follows_fault: bool,
    /// The count of disturbances, with the loss.
    disturbances: u64,
}

impl Moments {
    pub(super) fn new(seed: u64) -> Self {
        Self { due: Arc::new(Mutex::new((Random::of(seed, "moments", 0), BTreeSet::new()))), added: Arc::default() }
    }

    pub(super) fn add(&self) {
        let (random, due) = &mut *lock(&self.due);
        let delays = *random.pick(&[Range::millis(0, 10), Range::millis(0, 300), Range::millis(0, 2_000)]);
        due.insert(Instant::now() + random.duration(delays));
        self.added.notify_one();
    }

    /// Forgets those of the set-up.
    pub(crate) fn clear(&self) {
        lock(&self.due).1.clear();
    }

    /// Waits for the next one.
    pub(crate) async fn next(&self) {
        loop {
            let first = lock(&self.due).1.first().copied();
            match first {
                Some(due) if timeout_at(due, self.added.notified()).await.is_err() => {
                    lock(&self.due).1.remove(&due);
                    return;
                }
                Some(_) => {}
                None => self.added.notified().await,
            }
        }
    }
}

impl Disturbances {
    pub(super) fn add(&self) {
        self.count.fetch_add(1, Ordering::Relaxed);
        *lock(&self.latest) = Some(Instant::now());
    }

    /// The last request of a command may still be on its way when the command dies, as it does in a fork.
    fn has_command_in_flight(&self) -> bool {
        0 < self.running_commands.load(Ordering::Relaxed)
            || lock(&self.command_ended).is_some_and(|at| at.elapsed() < REQUEST_TIME)
    }

    pub(super) fn during(&self, line: &CommandLine) -> Option<RunningCommand<'_>> {
        (!line.keeps_protection()).then(|| self.during_procedure())
    }

    /// A procedure may have stopped a process. If the procedure dies, as it does in a fork, that process stays down.
    pub(super) fn during_procedure(&self) -> RunningCommand<'_> {
        self.add();
        self.running_commands.fetch_add(1, Ordering::Relaxed);
        RunningCommand(self)
    }
}

impl Drop for RunningCommand<'_> {
    fn drop(&mut self) {
        self.0.running_commands.fetch_sub(1, Ordering::Relaxed);
        *lock(&self.0.command_ended) = Some(Instant::now());
    }
}

impl World {
    /// The cluster that is active for the first namespace, if the quorum would have to act on its loss.
    pub(crate) fn leased_region(&self) -> Option<String> {
        let checks = lock(&self.checks);
        let (decisions, id) =
            (checks.decisions()?, checks.namespace_id(&self.scenario.deployment.namespaces[0].namespace)?);
        let governed = decisions.namespaces.get(&id).filter(|it| decisions.is_leased(it))?;
        Some(governed.home().cluster.to_string())
    }

    /// Loses a cluster for good, and lets the others react.
    pub(crate) async fn lose_region(&self, cluster: &str) {
        let takeover = self.promised_takeover(cluster).await;
        self.ledger.note(format!("the region of {cluster} is lost for good"));
        self.lost_region.get_or_init(|| cluster.into());
        self.disturbances.add();
        self.set_faults(&self.faults());
        match takeover {
            Some(takeover) => self.check_takeover(&takeover).await,
            None => {
                let deadline = Instant::now() + UNPROMISED_TIME;
                while self.leased_region().is_some_and(|it| it == cluster) && wait_before(deadline).await {}
            }
        }
        if let Some(heir) = self.leased_region().filter(|it| it != cluster) {
            self.check_lossless_failovers(&heir).await;
        }
    }

    /// Loses the active region of a deployment that is in order. Without an automatic policy, the operator forces the failover.
    pub(crate) async fn lose_region_at_end(&self, clusters: &[String]) {
        if let Some(active) = self.leased_region() {
            return self.lose_region(&active).await;
        }
        let namespace = &self.scenario.deployment.namespaces[0].namespace;
        let placement = {
            let checks = lock(&self.checks);
            checks.namespace_id(namespace).and_then(|id| checks.placement(id))
        };
        let Some(active) = placement.map(|it| it.home().cluster.to_string()) else { return };
        let Some(heir) = clusters.iter().find(|it| **it != active) else { return };
        self.lose_region(&active).await;
        let line = CommandLine::split(&format!("failover --to {heir} --force --yes")).with(namespace);
        self.on_forced_request();
        let forced = self.run_command(heir, &line).await;
        let deadline = Instant::now() + TAKEOVER_TIME;
        while let Err(why) = start_workflow(self.channel(heir), namespace, "probe-last").await {
            if !wait_before(deadline).await {
                let found = format!("`{line}` has returned {forced:?}, and a start in {heir} fails: {why}");
                return self.ledger.report_violation("a namespace is served after the loss of its region", found);
            }
        }
    }

    /// What is promised if these faults add the death of one cluster to a deployment without faults.
    pub(super) async fn takeover_promised_for(&self, faults: &Faults) -> Option<Takeover> {
        let mut effective = faults.0.iter().filter(|it| !it.is_of_clock());
        match (effective.next(), effective.next()) {
            (Some(Fault::Kill(Target { member, process: None })), None) if self.scenario.expects(&Check::Truthful) => {
                self.promised_takeover(member).await
            }
            _ => None,
        }
    }

    /// Returns when the takeover has happened, is overdue, or is no longer promised.
    pub(super) async fn check_takeover(&self, takeover: &Takeover) {
        let deadline = Instant::now() + TAKEOVER_TIME;
        while let Some(why) = self.obstacle(takeover).await {
            let is_overdue = !wait_before(deadline).await;
            if self.disturbances.count.load(Ordering::Relaxed) != takeover.disturbances {
                return;
            }
            if is_overdue {
                let found = format!("{TAKEOVER_TIME:?} after the loss of {}, {why}", takeover.lost);
                return self.ledger.report_violation(
                    "an automatic policy survives the loss of one member without an operator",
                    found,
                );
            }
        }
        self.ledger.count("takeover: as promised");
    }

    async fn promised_takeover(&self, lost: &str) -> Option<Takeover> {
        let is_calm = || self.faults().0.iter().all(Fault::is_of_clock) && !self.disturbances.has_command_in_flight();
        // No cluster learns at once that another member has lost data.
        if !is_calm()
            || lock(&self.checks).was_harmed_within(NOTICE_TIME)
            || self.clusters().iter().all(|it| it.name != lost)
        {
            return None;
        }
        let disturbances = self.disturbances.count.load(Ordering::Relaxed) + 1;
        let (quorum, diagnosis) = join(get_quorum(self.channel(lost)), diagnose(self.channel(lost))).await;
        let (quorum, findings) = (quorum?, diagnosis?.findings);
        let decisions = current_decisions(&quorum)?;
        let voters = quorum.members.iter().filter(|it| it.is_voter);
        let others = voters
            .clone()
            .filter(|it| {
                it.name != lost
                    && it.trouble.is_empty()
                    && it.heard.is_some_and(|ago| duration(Some(&ago)) < HEARD_WITHIN)
            })
            .count();
        if others <= voters.count() / 2 {
            return None;
        }
        let is_promised = |governed: &Governed| {
            let is_protected = quorum.unprotected.iter().all(|it| it.namespace != governed.name);
            let is_declared = self.scenario.deployment.namespace_names().any(|it| it == governed.name);
            // The quorum does not fail over to a cluster that is evacuated, and `status` says so.
            // The finding names no namespace if the cluster had none when it was evacuated.
            let mut evacuations = findings.iter().filter(|it| it.check == "evacuation");
            let has_evacuated_cluster =
                evacuations.any(|it| it.namespaces.is_empty() || it.namespaces.contains(&governed.name));
            is_declared
                && !has_evacuated_cluster
                && decisions.is_leased(governed)
                && is_protected
                && governed.shares.contains_key(&lost.into())
        };
        let namespaces =
            Vec::from_iter(decisions.namespaces.iter().filter(|(_, it)| is_promised(it)).map(|(id, _)| *id));
        let follows_fault = lock(&self.disturbances.latest).is_some_and(|at| at.elapsed() < NOTICE_TIME);
        (!namespaces.is_empty()).then(|| Takeover { lost: lost.into(), namespaces, follows_fault, disturbances })
    }

    /// Why a takeover has not happened yet.
    async fn obstacle(&self, Takeover { lost, namespaces, follows_fault, .. }: &Takeover) -> Option<String> {
        let decisions = lock(&self.checks).decisions()?;
        for governed in namespaces.iter().filter_map(|id| decisions.namespaces.get(id)) {
            let heirs = heirs(&decisions, governed, lost);
            let Governed { name, policy, shares, .. } = governed;
            if heirs == 0 || !decisions.is_leased(governed) {
                continue;
            }
            if shares.contains_key(&lost.as_str().into()) {
                return Some(format!("{name} is still active there"));
            }
            if let Some(share) = shares.values().find(|it| !matches!(it.ownership, Ownership::Held(_))) {
                return Some(format!("{} has not accepted {name}", share.cluster));
            }
            // A cluster that is still catching up must get the lost one's last writes by a resync, before it can be the replica.
            let waits_for_replica = policy.durability == Durability::RemoteOrWait && (heirs == 1 || *follows_fault);
            let heir = governed.home().cluster.as_str();
            if !waits_for_replica
                && !lock(&self.checks).is_soft_deleted(name)
                && let Err(why) =
                    start_workflow(self.channel(heir), name, &format!("probe-{}", governed.home().revision)).await
            {
                return Some(format!("a start of {name} fails in {heir}: {why}"));
            }
        }
        None
    }
}

/// Waits a moment and returns true, unless the deadline has passed.
async fn wait_before(deadline: Instant) -> bool {
    let has_time = Instant::now() < deadline;
    if has_time {
        sleep(POLL_INTERVAL).await;
    }
    has_time
}

/// How many clusters beside the lost one could serve a namespace.
fn heirs(decisions: &Decisions, governed: &Governed, lost: &str) -> usize {
    let others = governed.policy.order.iter().filter(|it| it.as_str() != lost);
    others.filter(|it| governed.lists(it) && decisions.cluster(it).is_some()).count()
}

/// It takes a detection, a lease, perhaps an election, and a new replica.
const TAKEOVER_TIME: Duration = Duration::from_secs(22);

/// Long enough for a quorum to promote a cluster that it should not.
const UNPROMISED_TIME: Duration = Duration::from_secs(10);

/// How long a deployment may take to notice that a member has another database, or to let a standby catch up.
const NOTICE_TIME: Duration = Duration::from_secs(10);

/// How long a request takes to show in the reports.
const REQUEST_TIME: Duration = Duration::from_secs(1);

/// A voter that was silent for longer may be gone.
const HEARD_WITHIN: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(250);
