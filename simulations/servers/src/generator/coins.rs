//! The features and faults of a world. Each is switched on by its own coin.

use std::{collections::BTreeSet, fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use simulations::random::Random;

macro_rules! coins {
    ($($kind:ident { $($(#[doc = $sentence:literal])+ $name:ident,)+ })+) => {
        /// A feature or a fault that a world may have.
        #[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
        pub enum Coin {
            $($($(#[doc = $sentence])+ $name,)+)+
        }

        impl Coin {
            /// All coins.
            pub const ALL: &[Self] = &[$($(Self::$name,)+)+];

            /// What it is about.
            #[must_use]
            pub fn kind(self) -> Kind {
                match self {
                    $($(Self::$name)|+ => Kind::$kind,)+
                }
            }
        }
    };
}

/// What a coin is about.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// Without any, two clusters and a witness protect one namespace with a synchronous replica.
    Deployment,
    /// A step of the workflows.
    Workload,
    /// Something that an operator does.
    Procedure,
    /// Something that goes wrong.
    Fault,
}

coins! {
    Deployment {
        /// There are three clusters, with or without a witness.
        ThreeClusters,
        /// The clusters have up to three processes.
        SeveralProcesses,
        /// There are two clusters and no witness.
        NoQuorum,
        /// The policy has the mode `manual`.
        ManualPolicy,
        /// The policy has the durability `local`.
        LocalDurability,
        /// The policy has the durability `remote-or-wait`.
        WaitingDurability,
        /// The quorum detects a fault fast, and fails back by itself.
        EagerPolicy,
        /// A second namespace has a small load.
        SecondNamespace,
        /// Closed runs expire within the world.
        ShortRetention,
        /// A workflow takes many signals, and continues as new before it reaches a low limit of events.
        BusyWorkflows,
    }
    Workload {
        /// Signals.
        Signals,
        /// Updates.
        Updates,
        /// Cancellations.
        Cancellations,
        /// Timers.
        Timers,
        /// Activities.
        Activities,
        /// Child workflows.
        Children,
        /// Nexus operations.
        NexusOperations,
        /// Continue-as-new.
        ContinueAsNew,
        /// Workers hold workflow tasks, so that inputs are buffered.
        SlowTasks,
    }
    Procedure {
        /// A graceful failover, by either command line.
        Failover,
        /// `failover --force`.
        ForcedFailover,
        /// A failover of some workflow IDs. It may be taken back and coalesced.
        Split,
        /// `evacuate` and `failback`.
        Evacuation,
        /// A failover in steps.
        Canary,
        /// A drill, which the command or the servers run.
        Drill,
        /// A change of the policy, or of a group.
        PolicyChange,
        /// `quorum pause` and `quorum resume`.
        Pause,
        /// `quorum remove` and `quorum add`.
        VoterRemoval,
        /// A cluster leaves the namespace, and joins it again.
        ClusterList,
        /// `cluster add`, and perhaps the retirement of another cluster.
        NewCluster,
        /// The restore of a backup, in one cluster or in all.
        Restore,
        /// All members but one crash or lose their databases, and the operator goes on without them.
        LostMajority,
        /// A deletion, a reset, a termination and a batch job.
        WorkflowChanges,
        /// Changes of namespaces, search attributes and Nexus endpoints.
        Settings,
        /// `namespace soft-delete` and `namespace restore`.
        SoftDeletion,
        /// `hold`.
        Hold,
        /// One or two rewinds.
        Rewind,
        /// A rolling upgrade, and its finalization.
        Upgrade,
        /// A copy to another number of shards.
        Reshard,
        /// A replica of a database becomes its primary.
        Switchover,
    }
    Fault {
        /// A member or a process is killed.
        Crash,
        /// A member or a process shuts down, or is drained.
        Shutdown,
        /// A member or a process is suspended.
        Freeze,
        /// A member or a process is cut off.
        Isolation,
        /// A link is cut.
        CutLink,
        /// A link works in one direction.
        OneWayLink,
        /// A member or a link is cut off for seconds, again and again.
        Flapping,
        /// A link is slow.
        SlowLink,
        /// The connections of a link break.
        BrokenConnections,
        /// A member restarts without its name server.
        NameServer,
        /// A database is slow.
        SlowDatabase,
        /// A database refuses writes.
        FullDatabase,
        /// A database refuses some calls, and leaves some outcomes unknown.
        FlakyDatabase,
        /// The workers of a region fail their activities.
        FailingWorkers,
        /// A clock is ahead.
        ClockAhead,
        /// A clock is behind, by seconds or by more than the retention.
        ClockBehind,
        /// A clock drifts.
        ClockDrift,
        /// The operator's commands die, or are aborted.
        Interruption,
        /// A member loses its database.
        LostDatabase,
        /// A member runs without its volume for a while.
        MissingVolume,
        /// Runs are damaged.
        DamagedRuns,
        /// A whole table is damaged.
        DamagedTable,
        /// A database goes back to a snapshot of its disk, and nobody says so.
        Snapshot,
        /// A copy of a cluster runs on a spare machine.
        SecondCopy,
    }
}

/// The coins that a search fixes.
#[derive(Clone, Debug, Default)]
pub struct Aim {
    /// Every world has these.
    pub with: Vec<Coin>,
    /// No world has these.
    pub without: Vec<Coin>,
}

impl Coin {
    /// Whether no world has both.
    #[must_use]
    pub fn excludes(self, other: Self) -> bool {
        use Coin::*;
        let are_among = |coins: &[Self]| coins.contains(&self) && coins.contains(&other);
        let is_one_of_each = |ones: &[Self], others: &[Self]| {
            ones.contains(&self) && others.contains(&other) || ones.contains(&other) && others.contains(&self)
        };
        // No deployment survives the loss of every copy, or of the cluster to which it is moving.
        let destroyers =
            [ClusterList, NewCluster, Restore, LostMajority, LostDatabase, MissingVolume, DamagedTable, Snapshot];
        let needs_quorum = [ThreeClusters, Pause, VoterRemoval, LostMajority];
        let is_excluded = are_among(&[NoQuorum, ManualPolicy, LocalDurability, WaitingDurability])
            || is_one_of_each(&[NoQuorum, ManualPolicy], &[EagerPolicy])
            || is_one_of_each(&[NoQuorum], &needs_quorum)
            || are_among(&destroyers);
        self != other && is_excluded
    }

    /// Tosses all coins. Some worlds are sparse, so that one fault can play out, and some are dense.
    pub(super) fn toss_all(random: &mut Random, aim: &Aim) -> BTreeSet<Self> {
        let density = *random.pick(&[60_000, 60_000, 120_000, 200_000]);
        let mut heads =
            Vec::from_iter(Self::ALL.iter().copied().filter(|coin| random.chance(coin.per_million(density))));
        // Of two that exclude each other, either may win.
        heads.sort_by_cached_key(|_| random.number());
        let mut coins = BTreeSet::from_iter(aim.with.iter().copied());
        for coin in heads.into_iter().filter(|coin| !aim.without.contains(coin)) {
            if coins.iter().all(|other| !coin.excludes(*other)) {
                coins.insert(coin);
            }
        }
        coins
    }

    fn per_million(self, density: u32) -> u32 {
        match (self, self.kind()) {
            (Self::ThreeClusters, _) => 350_000,
            // Each of these has dozens of variants.
            (Self::DamagedRuns | Self::DamagedTable | Self::Rewind, _) => 200_000,
            (Self::SlowTasks, _) => 300_000,
            (_, Kind::Deployment) => 150_000,
            (_, Kind::Workload) => 500_000,
            (_, Kind::Procedure | Kind::Fault) => density,
        }
    }
}

impl fmt::Display for Coin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}"))
    }
}

impl FromStr for Coin {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().copied().find(|coin| coin.to_string().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            format!("the coins are {}", Vec::from_iter(Self::ALL.iter().map(Self::to_string)).join(", "))
        })
    }
}
