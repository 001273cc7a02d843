//! Exemptions: the cases in which a check is skipped, or its failure is excused.
//!
//! A use is counted when the check would otherwise have failed, unless the description says what counts instead. A
//! check that runs for each cluster or each write can count the same anomaly several times.

use std::collections::BTreeMap;

use self::Limit::{EffectsThatStay, RemovedRuns, RepeatedWork, Restores, TemporalPeer, WorkerOnBothSides};

/// Why an exemption exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reason {
    /// It stands for a known limit of failovers.
    KnownLimit(Limit),
    /// The behaviour is specified, or cannot be judged from outside.
    Inherent(&'static str),
    /// The check is not run. It would not concern a conflict.
    Unchecked(&'static str),
}

/// A known limit of failovers, as `docs/reference/supported.md` lists them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Limit {
    /// Work that was not replicated is done again.
    RepeatedWork,
    /// Some effects of the losing side stay.
    EffectsThatStay,
    /// A worker must not serve both sides.
    WorkerOnBothSides,
    /// Removed runs are not merged.
    RemovedRuns,
    /// A restore loses what no peer has.
    Restores,
    /// Temporal resolves less.
    TemporalPeer,
}

impl Limit {
    /// The sentence with which the limit begins in the document.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            RepeatedWork => "Work that was not replicated is done again",
            EffectsThatStay => "Some effects of the losing side stay",
            WorkerOnBothSides => "A worker must not serve both sides",
            RemovedRuns => "Removed runs are not merged",
            Restores => "A restore loses what no peer has",
            TemporalPeer => "Temporal resolves less",
        }
    }
}

impl Reason {
    /// The class of the reason, as reports name it.
    #[must_use]
    pub fn class(self) -> &'static str {
        match self {
            Self::KnownLimit(_) => "known limit",
            Self::Inherent(_) => "inherent",
            Self::Unchecked(_) => "unchecked",
        }
    }

    /// A few words of explanation.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::KnownLimit(limit) => limit.title(),
            Self::Inherent(text) | Self::Unchecked(text) => text,
        }
    }
}

/// Defines [`Exemption`] from a list of variants, each with its name, reason and description.
macro_rules! exemptions {
    ($($variant:ident = $name:literal, $class:ident($reason:expr), $description:literal;)*) => {
        /// A case that the simulator does not report as a violation.
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
        pub enum Exemption {
            $(#[doc = $description] $variant,)*
        }

        impl Exemption {
            /// Every exemption.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Its stable name in reports.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// What it excuses, and how far it reaches.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$variant => $description,)*
                }
            }

            /// Why it exists.
            #[must_use]
            pub fn reason(self) -> Reason {
                match self {
                    $(Self::$variant => Reason::$class($reason),)*
                }
            }
        }
    };
}

exemptions! {
    // Acknowledged writes.
    WritesOfDeletedRun = "writes-of-deleted-run",
        Inherent("a caller has deleted it"),
        "Acknowledged writes may be missing if a caller deleted the run that had them.";
    ConflictWithExpiredRun = "conflict-with-expired-run",
        KnownLimit(RemovedRuns),
        "An input may be missing if retention removed its run before the conflict was resolved, and the report names \
         that run, an earlier one of its side, or a later one that lost.";
    OnlyCopyLost = "only-copy-lost",
        KnownLimit(Restores),
        "A write has no further effect if a restore has erased that very write from the only store that had it.";
    InputRecordedAsLost = "input-recorded-as-lost",
        KnownLimit(EffectsThatStay),
        "An acknowledged signal or update may be missing if the conflict report names it as discarded.";
    InputInConcurrentChain = "input-in-concurrent-chain",
        KnownLimit(RepeatedWork),
        "An input counts as applied in a chain that ran to its end on current branches, beside the surviving one.";
    UpdateRepeatedInLaterRun = "update-repeated-in-later-run",
        Inherent("an update id belongs to one run"),
        "An update that its caller sends again may take effect again in a later run of its chain, unless it was \
         reapplied to a run that is still retained.";
    InputRepeatedWithTemporal = "input-repeated-with-temporal",
        KnownLimit(TemporalPeer),
        "A signal or update may take effect again in a later run of its chain if a cluster is Temporal.";
    StartRepeatedWithIdReuse = "start-repeated-with-id-reuse",
        Inherent("only the current run deduplicates a start"),
        "One request may start several runs of a workflow whose id may be reused.";
    StartRepeatedAfterRemoval = "start-repeated-after-removal",
        Inherent("only a stored run deduplicates a start"),
        "A client's request or a parent's event may start another run after a run of that workflow was removed, or \
         once its deletion is requested.";
    StartRepeatedInConflict = "start-repeated-in-conflict",
        Inherent("neither side knew of the other's run"),
        "One request may start several runs of a workflow to which both sides of a failover have written.";
    SignalOrderInConflict = "signal-order-in-conflict",
        Inherent("the later signal was delivered before the earlier one arrived"),
        "The signals of a workflow to which both sides of a failover have written may be out of order.";
    ChildRepeatedInConflict = "child-repeated-in-conflict",
        Inherent("neither side knew of the other's run"),
        "One event may start several runs of a child to which both sides of a failover have written.";

    // Cancellation requests.
    CancelRecordedAsInapplicable = "cancel-recorded-as-inapplicable",
        KnownLimit(EffectsThatStay),
        "A cancellation request may be without effect if a cluster recorded that it could not be reapplied.";

    // Conflicts.
    ConflictAfterForcedFailover = "conflict-after-forced-failover",
        Inherent("two clusters were active"),
        "A run may have a conflict if a failover of its namespace was forced between the versions of the two branches.";
    ConflictAfterInterruptedFailover = "conflict-after-interrupted-failover",
        Inherent("two clusters were active"),
        "The runs of a namespace may have conflicts once its handover is taken back, or its new cluster stops waiting \
         for a resync.";
    CloseAfterEndOfWrites = "close-after-end-of-writes",
        KnownLimit(RepeatedWork),
        "A shard that has reported the end of its writes may still terminate a run of its own that has lost.";
    FlushAfterLostTask = "flush-after-lost-task",
        Inherent("only the scrubber finds a lost row that nothing refers to"),
        "A shard that has reported the end of its writes may still flush the buffered events of a run whose timer was lost. The \
         inputs among them are reapplied.";
    ConflictOfDamagedRun = "conflict-of-damaged-run",
        Inherent("the buffered events of a damaged run cannot be read"),
        "A failover may go on without the buffered events of a run that the old active cluster has reported as damaged. They are \
         flushed after the repair, and the inputs among them are reapplied.";
    WorkerServesBothSides = "worker-serves-both-sides",
        KnownLimit(WorkerOnBothSides),
        "A worker's cache may differ from the history if it includes a task that the worker got from the old active \
         cluster after a task of the same run from the new one.";
    OlderOptionWithTemporal = "older-option-with-temporal",
        KnownLimit(TemporalPeer),
        "An older change of an option may follow a newer one in an earlier run if a cluster is Temporal.";
    BatchProgressOnOtherBranch = "batch-progress-on-other-branch",
        Inherent("each branch has its own progress"),
        "The progress of a batch job may go back when another branch becomes current.";
    EarlyOperationTimeout = "early-operation-timeout",
        Inherent("a clock may be behind"),
        "In a world where a clock jumps or drifts, a Nexus operation may time out early under another failover \
         version than the one that scheduled it.";

    // Attempts.
    AttemptRepeatedAfterFailover = "attempt-repeated-after-failover",
        KnownLimit(RepeatedWork),
        "An attempt with the same scheduled event id and number may go to a second worker in another cluster or \
         under another failover version.";
    AttemptRepeatedOnOtherBranch = "attempt-repeated-on-other-branch",
        KnownLimit(RepeatedWork),
        "A cluster may give an attempt of an activity or workflow task with the same scheduled event id and number \
         to a second worker once another branch is current.";
    SpeculativeTaskAttempt = "speculative-task-attempt",
        Inherent("a discarded task's id is used again"),
        "A speculative workflow task is not checked for going to one worker only; each skip counts.";
    RetryDelayOfLargeFailure = "retry-delay-of-large-failure",
        Inherent("the stored failure is truncated"),
        "A retry may have any delay after a failure that is large enough to be truncated.";

    // Removed runs.
    ClosedRunDispatchedElsewhere = "closed-run-dispatched-elsewhere",
        KnownLimit(RepeatedWork),
        "Until clusters have caught up, one may dispatch a run that another has closed and removed.";
    RemovedCloseOnLosingBranch = "removed-close-on-losing-branch",
        KnownLimit(RepeatedWork),
        "A removed run is not checked for staying closed if a cluster continues another branch although it knows of \
         the close; each skip counts.";
    ErasedByTemporal = "erased-by-temporal",
        KnownLimit(TemporalPeer),
        "If Temporal erases a run while a branch of it is unreplicated, a higher version may reopen the run, the \
         children of that branch may keep running, and its tasks may be quarantined until they are salvaged.";
    RemovedRunRemains = "removed-run-remains",
        KnownLimit(RemovedRuns),
        "A removed run may still be stored at the end if another cluster has continued it under a higher version.";
    EarlyRemovalWithClockFault = "early-removal-with-clock-fault",
        Inherent("a clock may jump back"),
        "A closed run may be removed up to five minutes before its retention expires in a world where a clock jumps or \
         drifts.";
    ErasureOfRestoredRun = "erasure-of-restored-run",
        KnownLimit(Restores),
        "A run that existed before a restore may be erased while another cluster has it open.";
    RemovalFollowsOtherCluster = "removal-follows-other-cluster",
        Inherent("removals are replicated"),
        "A run that is neither deleted nor expired may be removed if some cluster has removed it before.";
    RunExpiredBeforeAgreement = "run-expired-before-agreement",
        KnownLimit(RemovedRuns),
        "Clusters may remove a run with different events if the report of one of them says so.";
    ArchiveOfDeletedRun = "archive-of-deleted-run",
        Inherent("a caller has deleted it"),
        "A run that a caller deleted need not be archived.";

    // Replication.
    TaskOfRemovedRun = "task-of-removed-run",
        Inherent("the run no longer exists"),
        "A peer may lack an acknowledged or deleted replication task if the sender has removed the run or its \
         namespace, or a tombstone covers the task.";
    TaskDroppedFromBoundedBacklog = "task-dropped-from-bounded-backlog",
        Inherent("the peer is resynced"),
        "A cluster that has a bounded backlog, or was restored, may delete any replication task that a peer lacks.";
    TaskCoveredByResync = "task-covered-by-resync",
        Inherent("the peer is resynced"),
        "A peer may lack a task that was written before a gap was announced to it, before a restore, or before it had \
         joined and synchronized the namespaces.";
    ConfirmedWriteRemoved = "confirmed-write-removed",
        Inherent("the reply may arrive after the write is gone"),
        "A cluster may lack a synchronously replicated write when the caller gets the reply, if it was restored, or if \
         the namespace or a run of that workflow was removed.";
    RemovedNamespaceAtFormerMember = "removed-namespace-at-former-member",
        Inherent("only members get later changes"),
        "Two clusters that both know a namespace as removed may differ in its record if one of them had left it.";
    TemporaryQuarantine = "temporary-quarantine",
        Inherent("a fault delays what the task needs"),
        "A task may be quarantined for one of the reasons that pass by themselves.";
    QuarantineAfterDeletion = "quarantine-after-deletion",
        KnownLimit(RemovedRuns),
        "A task of a workflow with a requested deletion may be quarantined because its sender lacks the events \
         before it.";
    CurrentRunWithTemporal = "current-run-with-temporal",
        KnownLimit(TemporalPeer),
        "Clusters may disagree on the current run of a workflow with a requested deletion if one of them is \
         Temporal.";
    ChainRecordWithTemporal = "chain-record-with-temporal",
        KnownLimit(TemporalPeer),
        "Clusters may differ in the chain record of a run if one of them is Temporal.";
    StartRequestIdWithTemporal = "start-request-id-with-temporal",
        KnownLimit(TemporalPeer),
        "The runs of a chain may differ in their start request id if a cluster is Temporal.";

    // Calls and views.
    CallWithRetryableError = "call-with-retryable-error",
        Inherent("the outcome is open"),
        "A call that fails as not active, unavailable or resource exhausted is not compared with the API; each skip \
         counts.";
    CallInRemovedNamespace = "call-in-removed-namespace",
        Inherent("its runs are being deleted"),
        "A call in a removed namespace is not compared with the API; each skip counts.";
    CallWithSyncReplica = "call-with-sync-replica",
        Inherent("its reply may describe an earlier state"),
        "A call that waits for a synchronous replica is not compared with the API if its workflow has changed again \
         before the reply; each skip counts.";
    CallDuringRemoval = "call-during-removal",
        Inherent("its run may be gone"),
        "A call is not compared with the API if its cluster removed a run of its workflow before the reply; each skip \
         counts.";
    CallNotIsolated = "call-not-isolated",
        Inherent("its effect cannot be told from others"),
        "Most rules of the API are skipped for a call if something else changed its run before the reply; each skip \
         counts.";
    EagerTaskNotRequired = "eager-task-not-required",
        Inherent("the task may be for other workers"),
        "In a world with worker versions or workflow rules, a caller who asks for a task in the reply need not get \
         one; each such call counts.";
    QueryBeforeFirstTask = "query-before-first-task",
        Unchecked("the checker does not know whether the namespace is active"),
        "A query may fail while its run waits for its first workflow task, even if that is due before the deadline; \
         each skip counts.";
    FormerShardOwner = "former-shard-owner",
        Inherent("the store has another host's writes"),
        "Replies, dispatches and notifications are not checked if another host has acquired the shard; each skip \
         counts.";
    DescriptionNotSampled = "description-not-sampled",
        Unchecked("saves time"),
        "A run's description is compared with its history after only some decisions; each skip counts.";
    StaleBuildIds = "stale-build-ids",
        Inherent("the server skips that write, as documented"),
        "The visibility record of an open run may lack `BuildIds` if its only value is `unversioned`.";
    StatusNotFullyCounted = "status-not-fully-counted",
        Inherent("the shard says that it does not know"),
        "What a shard reports as unreplicated is not checked while it reports the count as incomplete; each skip \
         counts.";

    // The final phase.
    PromptnessNotChecked = "promptness-not-checked",
        Unchecked("such worlds queue up work"),
        "A world without faults is not checked for delays if it is large or scripted, or has a limited cache or small \
         pages; counts once per world.";
    IdleShardsNotChecked = "idle-shards-not-checked",
        Unchecked("such worlds do not report callers that left"),
        "The shards of a large or scripted world are not checked for waiting callers, cache size and stream status at \
         the end; counts once per world.";

    // The quorum.
    QuorumFailoverWithOtherChange = "quorum-failover-with-other-change",
        Inherent("the guarantee may have been withdrawn"),
        "The synchronous replica is not checked if the decisions that fail a namespace over also journal something \
         else about it; each skip counts.";
    QuorumWithoutMajority = "quorum-without-majority",
        Inherent("no majority is up"),
        "Namespaces are not checked for being served once the quorum has lost its majority; each skip counts.";
    QuorumNamespaceMayWait = "quorum-namespace-may-wait",
        Inherent("its policy or ownership forbids a failover"),
        "A namespace is not checked for being served if `remote-or-wait` has no second cluster, its owner has no \
         lease, its only current copy was restored or was lost after its replica had slept too long, or only an evacuated cluster could take it; each skip counts.";
}

/// A count for each exemption.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Exemptions(BTreeMap<Exemption, u64>);

impl Exemptions {
    /// Counts one use.
    pub fn hit(&mut self, exemption: Exemption) {
        *self.0.entry(exemption).or_default() += 1;
    }

    /// Counts one use if the condition holds.
    pub fn hit_if(&mut self, is_used: bool, exemption: Exemption) {
        if is_used {
            self.hit(exemption);
        }
    }

    /// Returns the result of a check, unless it failed and the exemption applies. That counts as one use.
    pub fn excuse<E>(&mut self, result: Result<(), E>, applies: bool, exemption: Exemption) -> Result<(), E> {
        self.hit_if(applies && result.is_err(), exemption);
        if applies { Ok(()) } else { result }
    }

    /// Adds other counts.
    pub fn add(&mut self, other: &Self) {
        for (exemption, count) in &other.0 {
            *self.0.entry(*exemption).or_default() += count;
        }
    }

    /// The count of an exemption.
    #[must_use]
    pub fn of(&self, exemption: Exemption) -> u64 {
        self.0.get(&exemption).copied().unwrap_or(0)
    }

    /// The exemptions that were used, in the order of the list.
    pub fn used(&self) -> impl Iterator<Item = Exemption> + '_ {
        self.0.keys().copied()
    }
}

/// The first of the exemptions that applies.
pub(crate) fn first_applicable<const N: usize>(candidates: [(bool, Exemption); N]) -> Option<Exemption> {
    candidates.into_iter().find_map(|(applies, exemption)| applies.then_some(exemption))
}
