//! The checker for truth: what each cluster tells the operator must agree with the databases, and with what callers get.
//!
//! No cluster learns of a fault at once. So a claim counts as a lie only if the cluster repeats it for [`GRACE`] while it
//! is false.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::{join, join3};
use replicator::placement::Placement;
use tokio::time::{Instant, sleep_until};

use super::{
    World,
    members::Member,
    reports::{FailoverPlan, Policy, Status},
    writes::PREFIX,
};
use crate::{
    client::NAMESPACE,
    quorum::calls::{self, CallResult},
};

/// A kind of claim, by the invariant that it violates if it is false.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Claim {
    Served,
    NothingLost,
    Replica,
    SafePlan,
}

impl Claim {
    fn invariant(self) -> &'static str {
        match self {
            Self::Served => "a namespace that is called served takes writes",
            Self::NothingLost => "a failover that is called lossless has lost nothing",
            Self::Replica => "a named synchronous replica has every acknowledged write",
            Self::SafePlan => "a plan that is called safe would lose nothing",
        }
    }

    fn counter(self) -> &'static str {
        match self {
            Self::Served => "truth: \"served\" checked",
            Self::NothingLost => "truth: \"nothing lost\" checked",
            Self::Replica => "truth: a named replica checked",
            Self::SafePlan => "truth: \"safe\" checked",
        }
    }
}

/// Whether a claim is true. If not, why.
type Verdict = (Claim, CallResult);

impl World {
    /// Checks a cluster's claims for as long as the world runs.
    pub(super) async fn check_claims_of(&self, cluster: &Member) {
        let mut false_since = BTreeMap::new();
        loop {
            let asked = Instant::now();
            let verdicts = if cluster.is_present() { self.verdicts(cluster, asked).await } else { Vec::new() };
            verdicts.iter().for_each(|(claim, _)| self.ledger.count(claim.counter()));
            let lies = BTreeMap::from_iter(verdicts.into_iter().filter_map(|(claim, it)| Some((claim, it.err()?))));
            false_since.retain(|claim, _| lies.contains_key(claim));
            for (claim, why) in lies {
                let since = *false_since.entry(claim).or_insert_with(Instant::now);
                if since + GRACE <= asked {
                    self.ledger.report_violation(claim.invariant(), format!("{} says {why}", cluster.name));
                }
            }
            sleep_until(asked + INTERVAL).await;
        }
    }

    async fn verdicts(&self, cluster: &Member, asked: Instant) -> Vec<Verdict> {
        let (operator, channel) = (&self.operator, self.api(cluster).channel);
        let reports = join3(operator.status(cluster), operator.policy(cluster), operator.failover_plans(cluster));
        let ((Ok(status), policy, plans), Ok(placement)) = join(reports, calls::placement(channel)).await else {
            return Vec::new();
        };
        let mut verdicts = Vec::from_iter(self.judge_headline(&status, &placement));
        verdicts.extend(plans.iter().flatten().filter_map(|plan| self.judge_plan(plan, cluster, &placement, asked)));
        verdicts.extend(policy.iter().flatten().flat_map(|policy| self.judge_replicas(policy, &placement, asked)));
        if status.says_served() {
            let takes_writes = self.takes_writes(cluster).await;
            let why = || {
                format!(
                    "{:?}, but a start fails there: {}",
                    status.headline.unwrap_or_default(),
                    self.writes.last_error()
                )
            };
            verdicts.push((Claim::Served, takes_writes.then_some(()).ok_or_else(why)));
        }
        verdicts
    }

    /// Whether a cluster serves or forwards the start of a workflow with the prefix, and of one without.
    pub(super) async fn takes_writes(&self, cluster: &Member) -> bool {
        let api = self.api(cluster);
        join(self.writes.start(&api, ""), self.writes.start(&api, PREFIX)).await == (true, true)
    }

    /// Judges a part such as "errands moved to b 20 s ago; nothing lost", if that failover was in this round.
    fn judge_headline(&self, status: &Status, placement: &Placement) -> Option<Verdict> {
        let headline = status.headline.as_deref()?;
        let failover = headline.split_once(" s ago; nothing lost")?.0.rsplit("; ").next()?;
        let (moved, age) = failover.rsplit_once(' ')?;
        let (namespaces, target) = moved.split_once(" moved to ")?;
        let moved_at = Instant::now().checked_sub(Duration::from_secs(age.parse().ok()?))?;
        let (target, began) = (self.member(target)?, self.round_began.get());
        let is_judged = namespaces.contains(NAMESPACE) && began <= moved_at;
        (is_judged && !self.writes.was_destroyed_since(target.index, began)).then(|| {
            let lacking = lacks(target, &self.missing_of_share(target, target, placement, moved_at));
            (Claim::NothingLost, lacking.map_err(|why| format!("{headline:?}, but {why}")))
        })
    }

    fn judge_replicas(&self, policy: &Policy, placement: &Placement, asked: Instant) -> Vec<Verdict> {
        let shares = policy.shares().iter().filter_map(|share| {
            let replica = self.member(share.confirmed_by.as_deref()?).filter(|replica| !policy.misses(replica))?;
            let lacking = self.check_standby(replica, self.member(&share.active)?, placement, asked);
            let claim = format!("that {} is the synchronous replica of {}", replica.name, share.active);
            Some((Claim::Replica, lacking.map_err(|why| format!("{claim}, but {why}"))))
        });
        shares.collect()
    }

    fn judge_plan(&self, plan: &FailoverPlan, to: &Member, placement: &Placement, asked: Instant) -> Option<Verdict> {
        let source = self.member(&plan.from)?;
        plan.says_nothing_would_be_lost().then(|| {
            let lacking = self.check_standby(to, source, placement, asked);
            (Claim::SafePlan, lacking.map_err(|why| format!("that a failover from {} is safe, but {why}", source.name)))
        })
    }

    /// Checks that a standby has what the cluster `active` has of its own share, as far as that was acknowledged before a
    /// time. What `active` has lost as well is no fault of the standby.
    fn check_standby(&self, standby: &Member, active: &Member, placement: &Placement, before: Instant) -> CallResult {
        let lost = self.writes.missing_from(&active.storage, before);
        let mut missing = self.missing_of_share(standby, active, placement, before);
        missing.retain(|id| !lost.contains(id));
        lacks(standby, &missing)
    }

    /// The workflows of the share of `active` that were acknowledged before a time, and that `cluster` lacks.
    pub(super) fn missing_of_share(
        &self,
        cluster: &Member,
        active: &Member,
        placement: &Placement,
        before: Instant,
    ) -> Vec<String> {
        let mut missing = self.writes.missing_from(&cluster.storage, before);
        missing.retain(|id| placement.get(&id.as_str().into()).cluster.as_str() == active.name);
        missing
    }
}

/// Fails if a cluster lacks any workflow.
pub(super) fn lacks(cluster: &Member, missing: &[String]) -> CallResult {
    match missing.first() {
        Some(first) => Err(format!("{} lacks {} acknowledged starts, such as {first}", cluster.name, missing.len())),
        None => Ok(()),
    }
}

/// Longer than it takes to miss heartbeats, elect a leader and decide.
const GRACE: Duration = Duration::from_secs(10);

const INTERVAL: Duration = Duration::from_millis(2_500);
