//! Exemptions: the cases in which a check is skipped, its failure is excused, or the simulator repairs a world itself.
//!
//! A use is counted when the check would otherwise have failed, unless the description says what counts instead. A
//! check that runs for each cluster or each write can count the same anomaly several times.

use std::collections::BTreeMap;

/// Why an exemption exists, with a few words of explanation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reason {
    /// It stands for a known limit in `docs/supported.md`.
    KnownLimit(&'static str),
    /// The behaviour cannot be avoided, or cannot be judged from outside.
    Inherent(&'static str),
    /// It can hide a fault, or is wider than any known limit.
    Unlisted(&'static str),
}

impl Reason {
    /// The class of the reason, as reports name it.
    #[must_use]
    pub fn class(self) -> &'static str {
        match self {
            Self::KnownLimit(_) => "known limit",
            Self::Inherent(_) => "inherent",
            Self::Unlisted(_) => "unlisted",
        }
    }

    /// The explanation.
    #[must_use]
    pub fn text(self) -> &'static str {
        let (Self::KnownLimit(text) | Self::Inherent(text) | Self::Unlisted(text)) = self;
        text
    }
}

/// Defines [`Exemption`] from a list of variants, each with its name, reason and description.
macro_rules! exemptions {
    ($($variant:ident = $name:literal, $class:ident($reason:literal), $description:literal;)*) => {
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
    WritesOfDeletedWorkflow = "writes-of-deleted-workflow",
        Unlisted("wider than the deleted run"),
        "Once the deletion of one run is requested, acknowledged writes to any run of that workflow may be missing.";
    ConflictWithExpiredRun = "conflict-with-expired-run",
        Unlisted("retention does not wait for a conflict to be resolved"),
        "An input that was written outside the surviving history need not be reported if retention has removed a run \
         of its workflow.";
    WritesLostWithStore = "writes-lost-with-store",
        Inherent("data that no peer had"),
        "Acknowledged writes to a workflow may be missing if a restore erased data of it that no other cluster had.";
    InputRecordedAsLost = "input-recorded-as-lost",
        Inherent("the workflow had closed"),
        "An acknowledged signal or update may be missing if a run records that it could not be reapplied.";
    InputInConcurrentChain = "input-in-concurrent-chain",
        Unlisted("the report does not name a chain that ended by itself"),
        "An input counts as applied in a chain that ran to its end on current branches, beside the surviving one.";
    UpdateRepeatedInLaterRun = "update-repeated-in-later-run",
        Inherent("an update id belongs to one run"),
        "An update that its caller sends again may take effect again in a later run of its chain.";
    InputRepeatedWithOldPeer = "input-repeated-with-old-peer",
        Inherent("an old peer"),
        "A signal or update may take effect again in a later run of its chain if a cluster runs an earlier release.";
    StartRepeatedWithIdReuse = "start-repeated-with-id-reuse",
        Inherent("only the current run deduplicates a start"),
        "One request may start several runs of a workflow whose id may be reused.";
    StartRepeatedAfterRemoval = "start-repeated-after-removal",
        Inherent("only a stored run deduplicates a start"),
        "A client's request or a parent's event may start another run after a run of that workflow was removed, or \
         once its deletion is requested.";
    StartRepeatedInConflict = "start-repeated-in-conflict",
        Inherent("both sides may accept it"),
        "One request may start several runs of a workflow to which both sides of a failover have written.";
    SignalOrderInConflict = "signal-order-in-conflict",
        Inherent("the loser's signals come last"),
        "The signals of a workflow to which both sides of a failover have written may be out of order.";
    ChildRepeatedInConflict = "child-repeated-in-conflict",
        Inherent("both sides may start it"),
        "One event may start several runs of a child to which both sides of a failover have written.";
    WriteUncheckedOnSyncReplica = "write-unchecked-on-sync-replica",
        Unlisted("leaves a guarantee untested"),
        "The synchronous replica is not checked for terminations, attached starts and the writes of workers; each \
         skip counts.";

    // Cancellation requests.
    CancelRecordedAsInapplicable = "cancel-recorded-as-inapplicable",
        Inherent("its target had closed or was another run"),
        "A cancellation request may be without effect if a cluster recorded that it could not be reapplied.";
    CancelOfTerminatedWorkflow = "cancel-of-terminated-workflow",
        Unlisted("wider than a termination of its target"),
        "A cancellation request may be lost if a surviving run of its workflow is terminated.";

    // Conflicts.
    ConflictAfterForcedFailover = "conflict-after-forced-failover",
        Inherent("both sides may write"),
        "Any run may have a conflict in a world whose failovers are forced.";
    ConflictAfterInterruptedFailover = "conflict-after-interrupted-failover",
        Unlisted("wider than the interrupted failover"),
        "Once a handover is taken back or a promoted cluster stops waiting for a resync, any run of any namespace \
         may have a conflict.";
    ConflictOnRemovedRun = "conflict-on-removed-run",
        Unlisted("a graceful failover can conflict"),
        "With three or more clusters, a run that some cluster has removed may have a conflict although no failover \
         was forced.";
    CloseAfterEndOfWrites = "close-after-end-of-writes",
        Unlisted("wider than the close of a losing run"),
        "A shard that has reported the end of its writes may still terminate any run or fail its workflow task.";
    WorkerServesBothSides = "worker-serves-both-sides",
        KnownLimit("a worker that serves both sides of a partition"),
        "A worker's cache may differ from the history if it includes a task that the worker got from the old active \
         cluster after a task of the same run from the new one.";
    OlderOptionWithOldPeer = "older-option-with-old-peer",
        Inherent("an old peer"),
        "An older change of an option may follow a newer one in an earlier run if a cluster runs an earlier release.";
    TerminationBeforeReplacementArrives = "termination-before-replacement-arrives",
        Unlisted("the wait for the losing side is limited"),
        "A termination may be reapplied although the run that followed it loses, if that run has not arrived yet.";
    OrphanOfErasedParent = "orphan-of-erased-parent",
        Inherent("data that no peer had"),
        "A child may keep running if a restore erased data of its parent that no other cluster had.";
    OrphanOfRemovedParent = "orphan-of-removed-parent",
        Unlisted("a removal does not wait for a conflict to be resolved"),
        "The child of a losing branch may keep running if a run of its parent was deleted or has expired.";
    OrphanWithOldPeer = "orphan-with-old-peer",
        Inherent("an old peer"),
        "The child of a losing branch may keep running if a cluster runs an earlier release.";
    BatchProgressOnOtherBranch = "batch-progress-on-other-branch",
        Inherent("the losing side was further ahead"),
        "The progress of a batch job may go back when another branch becomes current.";
    CallbackStillDue = "callback-still-due",
        Unlisted("a callback can be delivered again"),
        "A callback may still be due at the end of a world that has three or more clusters or where conflicts are \
         possible.";
    EarlyOperationTimeout = "early-operation-timeout",
        Unlisted("wider than a clock that is behind"),
        "A Nexus operation may time out early by any amount under another failover version than the one that \
         scheduled it.";

    // Attempts.
    AttemptRepeatedAfterFailover = "attempt-repeated-after-failover",
        Inherent("the start may not have been replicated"),
        "An attempt with the same scheduled event id and number may go to a second worker in another cluster or \
         under another failover version.";
    AttemptRepeatedOnOtherBranch = "attempt-repeated-on-other-branch",
        Unlisted("wider than the limit on forgotten attempts"),
        "A cluster may give an attempt of an activity or workflow task with the same scheduled event id and number \
         to a second worker once another branch is current.";
    AttemptLostWithStore = "attempt-lost-with-store",
        Inherent("data that no peer had"),
        "A restored cluster may start an attempt again if it lost data of that workflow that no other cluster had.";
    SpeculativeTaskAttempt = "speculative-task-attempt",
        Inherent("a discarded task's id is used again"),
        "A speculative workflow task is not checked for going to one worker only; each skip counts.";
    RetryAfterConflict = "retry-after-conflict",
        Unlisted("wider than the attempts that conflicted"),
        "The activities of a run that has more than one branch need not follow their retry policy.";
    RetryAfterRestore = "retry-after-restore",
        Unlisted("wider than the data that was lost"),
        "Once any store is restored, no activity in any cluster needs to follow its retry policy.";
    RetryDelayOfLargeFailure = "retry-delay-of-large-failure",
        Inherent("the stored failure is truncated"),
        "A retry may have any delay after a failure that is large enough to be truncated.";

    // Removed runs.
    ClosedRunDispatchedWhereRemoved = "closed-run-dispatched-where-removed",
        KnownLimit("a removed run can reopen with three clusters"),
        "With three or more clusters and until they have caught up, a cluster may dispatch a run that it has \
         removed as closed, if another cluster has it open.";
    ClosedRunDispatchedElsewhere = "closed-run-dispatched-elsewhere",
        Inherent("the close may not have been replicated"),
        "Until clusters have caught up, one may dispatch a run that another has closed and removed.";
    RemovedCloseOnLosingBranch = "removed-close-on-losing-branch",
        Inherent("another branch won"),
        "A removed run is not checked for staying closed if a cluster continues another branch although it knows of \
         the close; each skip counts.";
    DeletedRunMayReopen = "deleted-run-may-reopen",
        Unlisted("wider than a deletion that loses a conflict"),
        "No removed run of a workflow with a requested deletion is checked for staying closed; each skip counts.";
    RemovedRunRemains = "removed-run-remains",
        Unlisted("wider than a deletion that loses a conflict"),
        "Any deleted or expired run may still be stored at the end of a world where conflicts are possible.";
    EarlyRemovalWithClockFault = "early-removal-with-clock-fault",
        Inherent("a clock may jump back"),
        "Any closed run may be removed before its retention expires in a world where a clock jumps or drifts.";
    RemovalFollowsOtherCluster = "removal-follows-other-cluster",
        Inherent("removals are replicated"),
        "A run that is neither deleted nor expired may be removed if some cluster has removed it before.";
    RunExpiredBeforeAgreement = "run-expired-before-agreement",
        Unlisted("retention does not wait for other clusters"),
        "Clusters may remove a run with different events if both sides of a failover have written to its workflow, \
         or one of them closed it without the writer's close.";
    ArchiveOfDeletedWorkflow = "archive-of-deleted-workflow",
        Unlisted("wider than the deleted run"),
        "No run of a workflow with a requested deletion needs to be archived.";

    // Replication.
    TaskOfRemovedRun = "task-of-removed-run",
        Inherent("the run no longer exists"),
        "A peer may lack an acknowledged or deleted replication task if the sender has removed the run, or a \
         tombstone covers the task.";
    TaskDroppedFromBoundedBacklog = "task-dropped-from-bounded-backlog",
        Inherent("the peer is resynced"),
        "A cluster with a bounded backlog may delete any replication task that a peer lacks.";
    TaskAfterGap = "task-after-gap",
        Unlisted("does not end with the resync"),
        "Once a cluster announces a gap to a peer or recovers from a restore, the peer may lack any of its \
         acknowledged or deleted tasks.";
    TaskOfUnknownNamespace = "task-of-unknown-namespace",
        Unlisted("does not end with the resync"),
        "Once a cluster reports a namespace as unknown, or the namespace is removed, the cluster may lack any of \
         its acknowledged or deleted tasks.";
    TaskForLateOrRestoredCluster = "task-for-late-or-restored-cluster",
        Unlisted("does not end with the resync"),
        "A cluster may lack any acknowledged or deleted task after its restore, and at any time if it joins late or \
         ever leaves.";
    TemporaryQuarantine = "temporary-quarantine",
        Inherent("a fault delays what the task needs"),
        "A task may be quarantined for one of the reasons that pass by themselves.";
    QuarantineAfterDeletion = "quarantine-after-deletion",
        KnownLimit("a deletion that loses a conflict"),
        "A task of a workflow with a requested deletion may be quarantined because its sender lacks the events \
         before it.";
    CurrentRunWithOldPeer = "current-run-with-old-peer",
        Inherent("an old peer"),
        "Clusters may disagree on the current run of a workflow with a requested deletion if one of them runs an \
         earlier release.";
    ChainRecordWithOldPeer = "chain-record-with-old-peer",
        Inherent("an old peer"),
        "Clusters may differ in the chain record of a run if one of them runs an earlier release.";
    StartRequestIdWithOldPeer = "start-request-id-with-old-peer",
        Inherent("an old peer"),
        "The runs of a chain may differ in their start request id if a cluster runs an earlier release.";

    // Calls and views.
    CallWithRetryableError = "call-with-retryable-error",
        Inherent("the outcome is open"),
        "A call that fails as not active, unavailable or resource exhausted is not compared with the API; each skip \
         counts.";
    CallInRemovedNamespace = "call-in-removed-namespace",
        Inherent("its runs are being deleted"),
        "A call in a removed namespace is not compared with the API; each skip counts.";
    CallWithSyncReplica = "call-with-sync-replica",
        Unlisted("leaves synchronous replication untested"),
        "No call is compared with the API in a world with a synchronous replica; each skip counts.";
    CallDuringRemoval = "call-during-removal",
        Unlisted("wider than the removed run"),
        "A call is not compared with the API if its cluster removed any run before the reply; each skip counts.";
    CallNotIsolated = "call-not-isolated",
        Inherent("its effect cannot be told from others"),
        "Most rules of the API are skipped for a call if something else changed its run before the reply; each skip \
         counts.";
    CallRefusedUntilUpgrade = "call-refused-until-upgrade",
        Unlisted("hides refusals without an old peer"),
        "Any call may be refused with a demand to upgrade a peer, even if all clusters run this release; each skip \
         counts.";
    EagerTaskNotRequired = "eager-task-not-required",
        Unlisted("wider than rules and worker versions"),
        "No check requires that a caller who asks for a task in the reply gets one; each such call counts.";
    QueryBeforeFirstTask = "query-before-first-task",
        Unlisted("wider than an inactive namespace"),
        "A query may fail while its run waits for its first workflow task, even if that is due before the deadline; \
         each skip counts.";
    FormerShardOwner = "former-shard-owner",
        Inherent("the store has another host's writes"),
        "Replies, dispatches and notifications are not checked if another host has acquired the shard; each skip \
         counts.";
    DescriptionNotSampled = "description-not-sampled",
        Unlisted("saves time"),
        "A run's description is compared with its history after only some decisions; each skip counts.";
    StaleBuildIds = "stale-build-ids",
        Unlisted("visibility can be out of date"),
        "The search attribute `BuildIds` of any run may be out of date in visibility.";
    StatusNotFullyCounted = "status-not-fully-counted",
        Inherent("the shard says that it does not know"),
        "What a shard reports as unreplicated is not checked while it reports the count as incomplete; each skip \
         counts.";

    // The final phase, and repairs by the simulator.
    QuarantineRemainsAfterDeletion = "quarantine-remains-after-deletion",
        KnownLimit("a deletion that loses a conflict"),
        "A task of a workflow with a requested deletion may stay in quarantine for ever if its sender lacks the \
         events before it.";
    QuarantineRemainsWithoutRun = "quarantine-remains-without-run",
        Unlisted("a task stays until an operator skips it"),
        "A task may stay in quarantine for ever if neither its sender nor its receiver has the run.";
    CallbackToLostCallerRefused = "callback-to-lost-caller-refused",
        Unlisted("hides a callback that is retried for days"),
        "Once clusters have caught up, the simulator turns a reply that the target of a Nexus request is not ready \
         into a final refusal.";
    PromptnessNotChecked = "promptness-not-checked",
        Unlisted("leaves delays untested"),
        "A world without faults is not checked for delays if it is large or scripted, or has a limited cache or \
         small pages; counts once per world.";
    RepliesWithSyncReplica = "replies-with-sync-replica",
        Unlisted("leaves synchronous replication untested"),
        "In a world with a synchronous replica, no check requires a shard to reply promptly or at all; counts once \
         per world.";
    IdleShardsNotChecked = "idle-shards-not-checked",
        Unlisted("the simulator does not report callers that left"),
        "The shards of a large or scripted world are not checked for waiting callers, cache size and stream status \
         at the end; counts once per world.";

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
        "A namespace is not checked for being served if it waits for its synchronous replica or its owner has no \
         lease; each skip counts.";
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
    pub(crate) fn excuse<E>(&mut self, result: Result<(), E>, applies: bool, exemption: Exemption) -> Result<(), E> {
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Exemption, Exemptions};

    #[test]
    fn names_are_unique_and_in_kebab_case() {
        let names: BTreeSet<&str> = Exemption::ALL.iter().map(|exemption| exemption.name()).collect();
        assert_eq!(names.len(), Exemption::ALL.len());
        let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
        for name in names {
            assert!(name.split('-').all(is_word), "{name}");
        }
    }

    #[test]
    fn only_an_excused_failure_counts() {
        let (mut exemptions, exemption) = (Exemptions::default(), Exemption::RetryAfterRestore);
        assert_eq!(exemptions.excuse(Ok::<(), &str>(()), true, exemption), Ok(()));
        assert_eq!(exemptions.excuse(Err("wrong"), false, exemption), Err("wrong"));
        assert_eq!(exemptions.used().count(), 0);
        assert_eq!(exemptions.excuse(Err("wrong"), true, exemption), Ok(()));
        assert_eq!(exemptions.of(exemption), 1);
    }
}
