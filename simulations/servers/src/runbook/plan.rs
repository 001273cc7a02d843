//! The plan of a world: a deployment, and the procedures and faults that befall it.
//!
//! A plan names members by their role, such as "the active cluster", because earlier rounds decide who has which role.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use simulations::random::Random;

/// All that happens in a world. As JSON, it outlasts changes of the generator.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Why the plan was kept.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// Decides latencies and identities.
    pub seed: u64,
    pub(super) layout: Layout,
    pub(super) processes: Processes,
    pub(super) policy: Policy,
    pub(super) rounds: Vec<Round>,
}

/// The members with which a deployment begins.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum Layout {
    TwoClusters,
    TwoClustersAndWitness,
    ThreeClusters,
    ThreeClustersAndWitness,
}

/// How many processes each cluster has.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum Processes {
    One = 1,
    Two = 2,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Policy {
    pub(super) protection: Protection,
    /// Whether the quorum fails back by itself.
    pub(super) returns: bool,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum Protection {
    Manual,
    Automatic,
    Remote,
    RemoteOrWait,
}

/// A procedure and its faults. Afterwards the operator does what `status` advises.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Round {
    /// Begins a little before the procedure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) fault_before: Option<Fault>,
    pub(super) procedure: Procedure,
    #[serde(default, skip_serializing_if = "Pace::is_quick")]
    pub(super) pace: Pace,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) interruption: Option<Interruption>,
}

/// How long the operator takes between two steps of a procedure.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum Pace {
    #[default]
    Quick,
    /// Long enough for every timeout of the servers to pass in the state between the steps.
    Slow,
}

impl Pace {
    fn is_quick(&self) -> bool {
        *self == Self::Quick
    }

    pub(super) fn pause(self) -> Duration {
        Duration::from_secs(if self.is_quick() { 3 } else { 16 })
    }
}

/// What happens during a procedure, or just after it.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Interruption {
    /// The delay counts from the start of this change of the procedure, the first being 1. If the procedure makes fewer
    /// changes, the delay counts from its end.
    pub(super) change: usize,
    pub(super) delay: Millis,
    /// `None` if the operator's own process dies.
    pub(super) fault: Option<Fault>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) of: Role,
    pub(super) lasts: Millis,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum FaultKind {
    Crash,
    Freeze,
    /// It reaches no other member. Its callers still reach it.
    Isolation,
    FullDisk,
    /// It comes back on an empty database.
    LostDisk,
    /// It runs on an empty database, and comes back on its own.
    MissingVolume,
    /// It restarts again and again, each time on an empty database. Only witnesses have this fault.
    CrashLoopWithoutVolume,
}

/// A member's role at the start of a round.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum Role {
    Active,
    /// The cluster after the active one. It is the target of the round's moves.
    Standby,
    /// A third cluster, or else the witness, or else the standby.
    Third,
    /// The witness, or else the third cluster, or else the standby.
    Witness,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(super) enum Procedure {
    /// `failover`, to the standby.
    FailOver(Ids, Manner),
    Evacuate(Manner),
    Canary(Manner),
    Drill(Ids),
    /// A drill that the servers run.
    ScheduleDrill(Ids, Manner),
    /// Moves some IDs to the standby and back, and runs `placement --coalesce`.
    Coalesce,
    SetPolicy(Policy),
    SetGroup,
    DeleteGroup,
    /// `quorum pause`.
    Pause,
    /// `quorum remove`, and later `quorum add`.
    RemoveVoter(Role),
    /// Takes the standby off the namespace's list of clusters, and later puts it back.
    RemoveFromNamespace,
    /// `cluster add`.
    AddCluster,
    /// `cluster move` and `cluster retire`. If there are only two clusters, it adds one first.
    Retire(Role, Manner),
    /// A cluster loses its database, and the operator runs the runbook: `evacuate`, `cluster replace`, `failback`.
    Replace(Role),
    /// Restores one of the cluster's backups.
    Restore(Role, Backup),
    /// Restores one backup, deletes a workflow, and restores another backup.
    RestoreTwice(Role, Backup, Backup),
    /// All members but the standby crash or lose their databases, and the operator fails over `--without-quorum`.
    LoseMajority(Databases),
    /// The same, but the operator runs `quorum rebuild`. Members that have kept their databases come back as the old quorum.
    Rebuild(Databases),
    /// Restores every cluster from its latest backup, as after a mistake that has replicated.
    RestoreAll,
    /// Does what `status` advises, without waiting for the faults to end.
    FollowAdvice,
    /// Deletes, resets and terminates workflows, and runs a batch job.
    ChangeWorkflows,
    /// Creates, changes and deletes a namespace, a search attribute and a Nexus endpoint.
    ChangeSettings,
    /// `namespace soft-delete`, and later `namespace restore` in the standby.
    SoftDelete,
    /// `hold`, a `rewind` that is stopped, another one, and the release of the hold in the standby.
    Rewind,
    /// Drains and resumes a process, and finalizes an upgrade.
    Maintain,
}

/// Which workflow IDs move.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum Ids {
    All,
    Prefix,
    Percentage,
}

/// A procedure that has no such variant is carried out gracefully.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum Manner {
    Graceful,
    Forced,
    /// The operator aborts it after a moment.
    Aborted,
}

/// What becomes of the databases of a lost majority.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum Databases {
    Kept,
    Lost,
}

/// Counts back from a cluster's latest backup, which is 0. Every round begins with a backup.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Backup(pub(super) usize);

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Millis(u64);

impl From<Millis> for Duration {
    fn from(millis: Millis) -> Self {
        Self::from_millis(millis.0)
    }
}

impl Plan {
    /// Draws the plan of a seed.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        use Layout::*;
        let random = &mut Random::of(seed, "runbook", 0);
        let layouts = [(1, TwoClusters), (5, TwoClustersAndWitness), (2, ThreeClusters), (1, ThreeClustersAndWitness)];
        let layout = weighted(random, &layouts);
        let processes = weighted(random, &[(7, Processes::One), (1, Processes::Two)]);
        let policy = Policy::draw(random, layout);
        let pace = |round| weighted(&mut Random::of(seed, "pace", round), &[(1, Pace::Quick), (1, Pace::Slow)]);
        let rounds = (0..2 + random.below(2)).map(|round| Round::draw(random, layout, pace(round))).collect();
        Self { note: String::new(), seed, layout, processes, policy, rounds }
    }
}

impl Layout {
    pub(super) fn clusters(self) -> usize {
        if matches!(self, Self::ThreeClusters | Self::ThreeClustersAndWitness) { 3 } else { 2 }
    }

    pub(super) fn has_witness(self) -> bool {
        matches!(self, Self::TwoClustersAndWitness | Self::ThreeClustersAndWitness)
    }

    pub(super) fn has_quorum(self) -> bool {
        self != Self::TwoClusters
    }
}

impl Policy {
    fn draw(random: &mut Random, layout: Layout) -> Self {
        use Protection::*;
        let drawn = weighted(random, &[(1, Manual), (1, Automatic), (3, Remote), (2, RemoteOrWait)]);
        let protection = if layout.has_quorum() { drawn } else { Manual };
        Self { protection, returns: protection != Manual && random.below(3) == 0 }
    }
}

impl Round {
    /// At most one part of a round destroys data: no deployment survives the loss of every copy.
    fn draw(random: &mut Random, layout: Layout, pace: Pace) -> Self {
        let procedure = Procedure::draw(random, layout);
        let mut may_destroy = !procedure.destroys_data();
        let mut fault = |random: &mut Random| {
            let fault = Fault::draw(random, layout, may_destroy);
            may_destroy &= !fault.kind.destroys_data();
            fault
        };
        let has_fault_before = procedure == Procedure::FollowAdvice || random.below(4) == 0;
        let fault_before = has_fault_before.then(|| fault(random));
        let interruption = (random.below(8) != 0).then(|| {
            let change = weighted(random, &[(3, 1), (1, 2), (1, 3), (3, AFTER_THE_END)]);
            let longest = weighted(random, &[(2, 300), (2, 2_000), (1, 6_000)]);
            let kills_operator = change != AFTER_THE_END && random.below(4) == 0;
            let delay = Millis(random.below(longest));
            Interruption { change, delay, fault: (!kills_operator).then(|| fault(random)) }
        });
        Self { fault_before, procedure, pace, interruption }
    }
}

impl Procedure {
    fn draw(random: &mut Random, layout: Layout) -> Self {
        let ids = *random.pick(&[Ids::All, Ids::Prefix, Ids::Percentage]);
        let manner = weighted(random, &[(3, Manner::Graceful), (1, Manner::Forced), (1, Manner::Aborted)]);
        let cluster = *random.pick(&[Role::Active, Role::Standby]);
        let voter = *random.pick(&[Role::Standby, Role::Witness]);
        let [one, other] = [(); 2].map(|()| Backup(random.index(3)));
        let with_quorum = u64::from(layout.has_quorum());
        let procedures = [
            (5, Self::FailOver(ids, manner)),
            (2, Self::Evacuate(manner)),
            (2, Self::Canary(manner)),
            (1, Self::Drill(ids)),
            (1, Self::ScheduleDrill(ids, manner)),
            (1, Self::Coalesce),
            (with_quorum, Self::SetPolicy(Policy::draw(random, layout))),
            (1, *random.pick(&[Self::SetGroup, Self::SetGroup, Self::DeleteGroup])),
            (with_quorum, Self::Pause),
            (with_quorum, Self::RemoveVoter(voter)),
            (1, Self::RemoveFromNamespace),
            (1, Self::AddCluster),
            (1, Self::Retire(cluster, manner)),
            (2, Self::Replace(cluster)),
            (1, Self::Restore(cluster, one)),
            (1, Self::RestoreTwice(cluster, one, other)),
            (with_quorum, Self::LoseMajority(Databases::Kept)),
            (with_quorum, Self::LoseMajority(Databases::Lost)),
            (with_quorum, Self::Rebuild(if one == other { Databases::Lost } else { Databases::Kept })),
            (1, Self::RestoreAll),
            (2, Self::FollowAdvice),
            (1, Self::ChangeWorkflows),
            (1, Self::ChangeSettings),
            (1, Self::Maintain),
            (1, Self::SoftDelete),
            (1, Self::Rewind),
        ];
        weighted(random, &procedures)
    }

    fn destroys_data(self) -> bool {
        matches!(
            self,
            Self::Retire(..)
                | Self::RemoveFromNamespace
                | Self::Replace(_)
                | Self::Restore(..)
                | Self::RestoreTwice(..)
                | Self::LoseMajority(_)
                | Self::Rebuild(_)
                | Self::RestoreAll
        )
    }

    /// Whether the namespace is meant to stay as well protected as it was, and free to move to any cluster.
    pub(super) fn keeps_protection(self) -> bool {
        match self {
            Self::FailOver(_, manner) | Self::ScheduleDrill(_, manner) => manner != Manner::Forced,
            Self::Canary(_) | Self::Drill(_) | Self::Coalesce | Self::Rewind => true,
            Self::SetGroup | Self::DeleteGroup | Self::ChangeWorkflows | Self::ChangeSettings | Self::Maintain => true,
            _ => false,
        }
    }
}

impl Fault {
    fn draw(random: &mut Random, layout: Layout, may_destroy: bool) -> Self {
        use FaultKind::*;
        let destroying = u64::from(may_destroy);
        let kinds = [
            (6, Crash),
            (1, Freeze),
            (2, Isolation),
            (1, FullDisk),
            (destroying, LostDisk),
            (destroying, MissingVolume),
            (u64::from(may_destroy && layout.has_witness()), CrashLoopWithoutVolume),
        ];
        let kind = weighted(random, &kinds);
        let of = weighted(random, &[(4, Role::Active), (3, Role::Standby), (1, Role::Third), (1, Role::Witness)]);
        let (shortest, spread) = *random.pick(&[(500, 3_000), (8_000, 6_000), (26_000, 4_000)]);
        let of = if kind == CrashLoopWithoutVolume { Role::Witness } else { of };
        Self { kind, of, lasts: Millis(shortest + random.below(spread)) }
    }
}

impl FaultKind {
    fn destroys_data(self) -> bool {
        matches!(self, Self::LostDisk | Self::MissingVolume | Self::CrashLoopWithoutVolume)
    }
}

fn weighted<T: Copy>(random: &mut Random, choices: &[(u64, T)]) -> T {
    let mut position = random.below(choices.iter().map(|(weight, _)| weight).sum());
    for (weight, choice) in choices {
        if position < *weight {
            return *choice;
        }
        position -= weight;
    }
    unreachable!("the position is below the sum of the weights")
}

/// No procedure makes this many changes.
const AFTER_THE_END: usize = 99;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_read_as_it_was_written() {
        for plan in (1..200).map(Plan::from_seed) {
            assert_eq!(serde_json::from_str::<Plan>(&serde_json::to_string(&plan).unwrap()).unwrap(), plan);
        }
    }
}
