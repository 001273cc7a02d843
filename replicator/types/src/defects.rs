//! Known defects, planted one at a time to check that the simulator finds them.
//!
//! [`planted`] is a constant `false` in every ordinary build, so the code that it guards is compiled out. Only a build
//! with the feature `defects`, which the simulator makes for its own use, can plant one. A house test checks that
//! nothing else enables the feature.

macro_rules! defects {
    ($($(#[doc = $sentence:literal])+ $name:ident,)+) => {
        /// A known defect.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub enum Defect {
            $($(#[doc = $sentence])+ $name,)+
        }

        impl Defect {
            /// All defects.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// A one-sentence description of the defect.
            #[must_use]
            pub fn sentence(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($($sentence),+).trim(),)+
                }
            }
        }
    };
}

defects! {
    /// A standby handles requests as if it were active.
    StandbyDecides,
    /// A run that has events of a newer version is written to under an older one.
    NewerRunIsWrittenTo,
    /// A store accepts writes from a shard's former owner.
    StaleRangeIsAccepted,
    /// Outputs leave a shard before the write that they depend on is durable.
    AckBeforeDurable,
    /// Callers get a success response for a write that failed.
    FailedWriteIsAcknowledged,
    /// A write with an unknown outcome is treated as successful.
    DoubtIsSuccess,
    /// After a write with an unknown outcome, the shard continues under the same range id.
    DoubtIsNotFenced,
    /// A failed write is not retried.
    RetriesAreForgotten,
    /// A workflow's current-run pointer is not updated.
    PointerStays,
    /// Obsolete tasks stay in their queues.
    TasksOutliveTheirReason,
    /// Timers are not loaded when a shard starts.
    TimersAreNotReadBack,
    /// A shard forgets the timer that a new one pushes over the edge of its window.
    EvictedTimerIsSkipped,
    /// A shard never reads the first task that did not fit into the window of a task queue.
    FirstStoredTaskIsSkipped,
    /// A shard takes a page of a queue as it was read, without the writes that committed meanwhile.
    PageMissesWrites,
    /// A shard decides without the tombstones that it does not hold in memory.
    StoredTombstonesAreIgnored,
    /// A timer fires after half its duration.
    TimerIsEarly,
    /// A retried signal is applied twice.
    SignalCountsTwice,
    /// Tasks are acknowledged to a peer before they are durable.
    HeardIsAcknowledged,
    /// No task is ever acknowledged to a peer.
    NothingIsAcknowledged,
    /// Tasks are sent while one with a lower id is still being written.
    InFlightIsPassedOver,
    /// A replication task is deleted when one peer has it, rather than when all peers have it.
    LetGoTooEarly,
    /// Tasks that are only in the store are not sent to a lagging peer.
    StoreIsNotAsked,
    /// A backlog read is assumed to include tasks that were written while it was in flight.
    BacklogIsTrustedTooFar,
    /// A reopened stream resumes after the last sent task, rather than after the last acknowledged one.
    ReconnectGoesOn,
    /// The common ancestor of two branches is taken from the longer branch.
    AncestorIsTooHigh,
    /// The first branch that shares events with a peer's is chosen, rather than the one that shares most.
    AncestorIsTheFirst,
    /// Missing events are not fetched.
    GapIsPassedOver,
    /// A peer's task that cannot be applied is dropped and acknowledged.
    RefusedIsDropped,
    /// Of two branches, the one with the lower version becomes current.
    LowerBranchWins,
    /// A zombie has tasks as if it were running.
    ZombieHasTasks,
    /// An input of a losing branch is reapplied even if the winner already has it.
    InputIsGivenTwice,
    /// Inputs of losing branches are never reapplied.
    DebtIsForgotten,
    /// A standby keeps no tasks, and a promoted cluster generates none.
    StandbyKeepsNoTasks,
    /// A promoted cluster does not process the tasks that were waiting.
    PromotionOffersNothing,
    /// Timers that came due while the namespace was active elsewhere do not fire after it fails back.
    MissedTimersAreForgotten,
    /// A promoted cluster does not wait for the old active cluster.
    NobodyIsWaitedFor,
    /// A cluster announces that a namespace is quiesced while a write is in flight.
    SettledTooEarly,
    /// A cluster that has a share never announces the other workflow IDs as quiesced.
    ShareIsNeverQuiesced,
    /// A parent looks for a lost child of its own namespace only after it has failed over itself.
    ChildMovesWithParent,
    /// The tasks of all shares wait in one window.
    StandbyTasksFillWindow,
    /// A poll waits for the tasks of two shares at once, and the slower one is dropped.
    PollWaitsInTwoShares,
    /// The replica of a share counts at once for the workflow IDs that move into it.
    MovedIdsCountAsConfirmed,
    /// Events that are buffered behind a started workflow task are not flushed when the namespace fails over.
    KeptBackIsForgotten,
    /// A failover picks a version below the previous one.
    VersionGoesBack,
    /// A failover in a peer's namespace record is ignored.
    FailoverIsNotBelieved,
    /// The restore of a store from a backup goes unnoticed.
    RestoredIsTrusted,
    /// Runs are forgotten when their retention expires, although a disconnected cluster still has them open.
    EndIsForgotten,
    /// A cluster that left a namespace is treated as if it had never been a member.
    LeaverIsForgotten,
    /// A task whose events are gone is dropped, together with the successor run.
    GoneIsPassedOver,
    /// A cluster that rejoins a namespace is not notified that it had left.
    ReturnIsNotTold,
    /// A cluster that joins a namespace is not notified of removed runs.
    RemovedIsNotTold,
    /// A workflow with a cron schedule is not repeated after it succeeds.
    ScheduleEnds,
    /// A schedule acts twice for the same time.
    ScheduleActsTwice,
    /// The outcome of a standalone activity is lost if it took more than one attempt.
    OutcomeIsForgotten,
    /// Retention removes a run that is not archived yet.
    RetentionOvertakesArchival,
    /// A promoted cluster does not send the Nexus requests and callbacks that are due.
    OutboundIsForgotten,
    /// A Nexus operation's completion that only a losing branch has is not reapplied to the winner.
    CompletionIsLeftBehind,
    /// A workflow that continues as new loses its callbacks.
    CallbacksAreNotCarried,
    /// A callback that arrives before the events of its caller is rejected permanently.
    EarlyCompletionIsRefused,
    /// A run that is loaded from the store loses its pinned version.
    PinIsForgotten,
    /// Children and successor runs of a pinned run start on the current worker version.
    PinIsNotInherited,
    /// Tasks do not go to the worker version that an operator chose for their run.
    OverrideIsIgnored,
    /// A run with a build assigned by build-id rules is routed like a new run.
    BuildIsForgotten,
    /// An activity that a worker started eagerly is also offered to other workers.
    EagerIsOffered,
    /// Workflow rules are not applied to retries.
    RuleIsIgnored,
    /// The caller of an update gets its reply before the write is durable.
    UpdateIsAnsweredEarly,
    /// A batch job restarts from the beginning when another cluster continues it.
    BatchBeginsAnew,
    /// Peers' tasks resurrect runs of a removed namespace.
    RemovedNamespaceTakesTasks,
    /// A cluster treats a replicated namespace removal as an ordinary change.
    RemovalIsForgotten,
    /// A schedule skips some of its times.
    ScheduleMissesTime,
    /// An update that a losing branch had accepted is not reapplied to the winner.
    AcceptedIsLeftBehind,
    /// A child that closes does not notify its parent.
    ParentIsNotTold,
    /// The reset of a run does not check whether its children have closed.
    ResetForgetsChildren,
    /// A promoted cluster does not resume external requests between workflows.
    CallsAreForgotten,
    /// A child is started again when the response to its start was lost.
    ChildIsStartedAgain,
    /// Workers are offered paused activities.
    PausedIsOffered,
    /// Workers are offered tasks of paused workflows.
    PausedRunIsOffered,
    /// The pause of an activity is not replicated.
    PauseIsNotTold,
    /// A request that was attached to a run is attached again when it is retried.
    JoinIsForgotten,
    /// A shard that has lost its range reports its count of unreplicated data as complete.
    LostShardKnowsAll,
    /// A closed run stays current although a newer one was deleted.
    OlderRunStaysCurrent,
    /// A run that survives a deletion is not sent back, so the cluster that deleted it is missing its losing branches.
    SurvivorIsNotSentBack,
    /// A cluster that joins a namespace treats a closed run as current, although a newer one was deleted earlier.
    PastRunIsCurrent,
    /// A losing reset reapplies inputs to the winner that the winner's own reset had excluded.
    LosingResetOwesItsBase,
    /// A closed run that descends from a losing branch does not lose with it.
    DescendantDoesNotLose,
    /// A run does not inherit the request ids that its chain has consumed.
    ChainForgetsInputs,
    /// A worker may continue the winning branch from its cache of a losing one.
    StaleCacheIsTrusted,
    /// A losing branch's change of a setting overrides a newer one.
    OlderSettingWins,
    /// A child that a losing branch started is left running.
    OrphanIsLeftRunning,
    /// A cluster learns of a peer's features only if that peer has connected to it.
    FeaturesNeedAcknowledgement,
    /// A cluster that removes a run assumes that third clusters have received its close.
    FrontierIsIgnored,
    /// Retention removes a run whose losing branch has not been settled.
    RetentionOvertakesReapplication,
    /// A branch that retention removed before it was replicated is not reported.
    ExpiredBranchIsNotReported,
    /// The caller of a Nexus operation keeps waiting for a handler that was lost.
    LostHandlerIsAwaited,
    /// A restored cluster keeps the open runs of its backup that have since been removed everywhere.
    BackupReopensRuns,
    /// A version vector covers the task ids that a restore has skipped.
    VectorCoversGaps,
    /// A run is erased when its retention expires, whether or not it is stable.
    UnstableRunIsErased,
    /// A peer applies the tasks in a restored cluster's backup again.
    BackupTasksAreNew,
    /// Writes are acknowledged to callers before the synchronous replica has them.
    PartnerIsNotWaitedFor,
    /// A promoted replica discards its copies of the old active cluster's buffered signals.
    PeerSignalsAreDropped,
    /// A promoted replica goes on without delivering its copies of the old active cluster's buffered signals.
    PeerSignalsAreNotDelivered,
    /// The quorum appoints a synchronous replica that is missing writes acknowledged before its appointment.
    PartnerIsNamedTooEarly,
    /// A cluster measures its lease from the response, rather than from the request.
    LeaseCountsFromTheAnswer,
    /// A cluster whose store has failed keeps renewing its lease.
    LeaseOutlivesTheStore,
    /// A lease leaves no margin for clock drift.
    LeaseIgnoresDrift,
    /// A cluster accepts a lease before it has stored that it needs one.
    LeaseIsAcceptedEarly,
    /// A quorum member forgets its lease grants when it restarts.
    PromiseIsForgotten,
    /// A quorum member forgets its vote when it restarts.
    VoteIsForgotten,
    /// A cluster gets a lease although it has not learned that a namespace was taken over from it.
    StaleMemberIsBelieved,
    /// The quorum promotes a cluster that has left the in-sync set.
    DroppedReplicaIsPromoted,
    /// Results, histories and tasks do not wait for the synchronous replica.
    ReadsAreNotConfirmed,
    /// Callbacks do not wait for the synchronous replica.
    CallbacksAreNotConfirmed,
    /// Changes of task queue settings and deployments do not wait for the synchronous replica.
    SettingsAreNotConfirmed,
    /// A cluster enters the in-sync set without the writes of a lost third cluster.
    ReplicaLacksEarlierWrites,
    /// Two restores of one backup have the same identity and task ids, and nothing detects that.
    RestoreRepeatsIdentity,
    /// A store that has gone back in time stays in the in-sync set.
    RollbackIsIgnored,
    /// A deleted run is erased before it has notified its parent, or closed its children.
    DeletionOvertakesCalls,
    /// A closed parent forgets a child as soon as the child's cluster has answered that it has applied the parent close policy.
    ClosePolicyIsLostWithShare,
    /// Packets of the quorum are not relayed around a broken link.
    PacketsAreNotRelayed,
}

/// Whether a defect is planted.
#[cfg(not(feature = "defects"))]
#[must_use]
pub const fn planted(_: Defect) -> bool {
    false
}

#[cfg(feature = "defects")]
pub use switch::{plant, planted};

#[cfg(feature = "defects")]
mod switch {
    use core::sync::atomic::{AtomicU8, Ordering};

    use super::Defect;

    /// The one-based number of the planted defect.
    static PLANTED: AtomicU8 = AtomicU8::new(0);

    /// Whether a defect is planted.
    #[must_use]
    pub fn planted(defect: Defect) -> bool {
        PLANTED.load(Ordering::Relaxed) == number(defect)
    }

    /// Plants a defect, or none. Call only while nothing is running: a simulation has the same defect from start to
    /// end.
    pub fn plant(defect: Option<Defect>) {
        PLANTED.store(defect.map_or(0, number), Ordering::Relaxed);
    }

    fn number(defect: Defect) -> u8 {
        defect as u8 + 1
    }
}
