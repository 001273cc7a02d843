//! Known defects, planted one at a time, to see whether the simulator finds them.
//!
//! [`planted`] is a constant `false` in every ordinary build, and what stands behind it compiles to nothing. Only a build
//! with the feature `defects`, which the simulator makes for itself alone, has a switch. A test of the house rules holds
//! that nothing else turns it on.

macro_rules! defects {
    ($($(#[doc = $sentence:literal])+ $name:ident,)+) => {
        /// A known defect.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub enum Defect {
            $($(#[doc = $sentence])+ $name,)+
        }

        impl Defect {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// What goes wrong.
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
    /// A standby decides requests as if it were active.
    StandbyDecides,
    /// A run that has events of a newer version is written to under an older one.
    NewerRunIsWrittenTo,
    /// A store takes writes of a shard's former owner.
    StaleRangeIsAccepted,
    /// Outputs leave a shard before the write that they depend on is durable.
    AckBeforeDurable,
    /// Callers get a success for a write that failed.
    FailedWriteIsAcknowledged,
    /// A write with an unknown outcome is taken for one that succeeded.
    DoubtIsSuccess,
    /// After a write with an unknown outcome, the shard goes on in the same range.
    DoubtIsNotFenced,
    /// What could not be written is not tried again.
    RetriesAreForgotten,
    /// The pointer to a workflow's current run stays where it is.
    PointerStays,
    /// Tasks that nobody needs any more stay in their queues.
    TasksOutliveTheirReason,
    /// Timers are not read back when a shard starts.
    TimersAreNotReadBack,
    /// A timer is due after half its time.
    TimerIsEarly,
    /// A signal that is sent again counts twice.
    SignalCountsTwice,
    /// Tasks are acknowledged to a peer before they are durable.
    HeardIsAcknowledged,
    /// No task is ever acknowledged to a peer.
    NothingIsAcknowledged,
    /// Tasks are sent while one with a lower id is still being written.
    InFlightIsPassedOver,
    /// A replication task is deleted when one peer has it, and not when all have it.
    LetGoTooEarly,
    /// Tasks that are only in the store are not sent to a peer that is behind.
    StoreIsNotAsked,
    /// A read of old tasks counts as complete for what was written while it was under way.
    BacklogIsTrustedTooFar,
    /// A stream that opens again goes on after the last task that was sent, not after the last one that was
    /// acknowledged.
    ReconnectGoesOn,
    /// Two branches are taken to share all that the longer one has.
    AncestorIsTooHigh,
    /// Of all branches that share something with a peer's, the first one counts, not the one that shares most.
    AncestorIsTheFirst,
    /// Missing events are not fetched.
    GapIsPassedOver,
    /// A peer's task that cannot be applied is dropped, and acknowledged.
    RefusedIsDropped,
    /// Of two branches the one of the lower version becomes current.
    LowerBranchWins,
    /// A zombie has tasks as if it ran.
    ZombieHasTasks,
    /// An input of a losing branch is applied again even if the winner has it.
    InputIsGivenTwice,
    /// Inputs of losing branches are never applied.
    DebtIsForgotten,
    /// A standby has no tasks, and a promoted cluster makes none.
    StandbyKeepsNoTasks,
    /// A promoted cluster does not look at the tasks that were waiting.
    PromotionOffersNothing,
    /// Timers that came due while the namespace was active elsewhere do not fire when it is back.
    MissedTimersAreForgotten,
    /// A promoted cluster does not wait for the old active cluster.
    NobodyIsWaitedFor,
    /// A cluster says that it writes no more for a namespace while a write is under way.
    SettledTooEarly,
    /// Events that are buffered behind a started workflow task are not written when the namespace moves.
    KeptBackIsForgotten,
    /// A failover takes a version that is lower than the last one.
    VersionGoesBack,
    /// The record of a failover that a peer sends is ignored.
    FailoverIsNotBelieved,
    /// A store that was restored from a backup is taken for the old one.
    RestoredIsTrusted,
    /// Runs are forgotten when their retention is over, though a disconnected cluster has them open.
    EndIsForgotten,
    /// A cluster that left a namespace counts as one that never had it.
    LeaverIsForgotten,
    /// A task whose events are gone is dropped, and with it the run that follows.
    GoneIsPassedOver,
    /// A cluster that left a namespace and is back is not told that it had left.
    ReturnIsNotTold,
    /// A cluster that joins a namespace is not told which runs were removed.
    RemovedIsNotTold,
    /// A workflow with a schedule is not repeated after it has succeeded.
    ScheduleEnds,
    /// A schedule acts again at a time that it has acted at.
    ScheduleActsTwice,
    /// How an activity without a workflow ended is forgotten if that took it more than one attempt.
    OutcomeIsForgotten,
    /// Retention removes a run that is not archived yet.
    RetentionOvertakesArchival,
    /// A promoted cluster does not send the Nexus requests and callbacks that are due.
    OutboundIsForgotten,
    /// The end of a Nexus operation that only a losing branch has is not given to the winner.
    CompletionIsLeftBehind,
    /// A workflow that continues as new loses its callbacks.
    CallbacksAreNotCarried,
    /// A callback that comes before the events of its caller is refused for good.
    EarlyCompletionIsRefused,
    /// A run that is read from the store is not pinned any more.
    PinIsForgotten,
    /// Children and next runs of a pinned run begin on the current version of workers.
    PinIsNotInherited,
    /// Tasks do not go to the version of workers that an operator chose for their run.
    OverrideIsIgnored,
    /// A run that has a build by build-id rules goes where new runs go.
    BuildIsForgotten,
    /// An activity that a worker took with its completion is offered to others, too.
    EagerIsOffered,
    /// Workflow rules do not hold for retries.
    RuleIsIgnored,
    /// The caller of an update is answered before the write is durable.
    UpdateIsAnsweredEarly,
    /// A batch job that another cluster goes on with begins anew.
    BatchBeginsAnew,
    /// Peers' tasks bring runs of a removed namespace back.
    RemovedNamespaceTakesTasks,
    /// A cluster that is told of the removal of a namespace takes it for an ordinary change.
    RemovalIsForgotten,
    /// A schedule leaves out some of its times.
    ScheduleMissesTime,
    /// An update that a losing branch had accepted is not given to the winner.
    AcceptedIsLeftBehind,
    /// A child that closes does not tell its parent.
    ParentIsNotTold,
    /// The reset of a run does not ask whether its children are over.
    ResetForgetsChildren,
    /// A promoted cluster does not go on with what workflows want of each other.
    CallsAreForgotten,
    /// A child is started again when the answer to its start was lost.
    ChildIsStartedAgain,
    /// Workers are offered paused activities.
    PausedIsOffered,
    /// Workers are offered tasks of paused workflows.
    PausedRunIsOffered,
    /// Other clusters are not told that an activity was paused.
    PauseIsNotTold,
    /// A request that joined a run joins it again when it is repeated.
    JoinIsForgotten,
    /// A shard that has lost its range says that it has counted all that a peer lacks.
    LostShardKnowsAll,
    /// A closed run stays current although a newer one was deleted.
    OlderRunStaysCurrent,
    /// A run that survives a deletion is not sent back, so the cluster that deleted it lacks its losing branches.
    SurvivorIsNotSentBack,
    /// A cluster that joins a namespace takes a closed run for the current one, although a newer one was deleted before.
    PastRunIsCurrent,
    /// A reset that loses gives the winner inputs which the winner's own reset had left out.
    LosingResetOwesItsBase,
    /// Callers are told of writes that the cluster which has to confirm them does not have.
    PartnerIsNotWaitedFor,
    /// The quorum names a partner that lacks what was acknowledged before it was one.
    PartnerIsNamedTooEarly,
    /// A cluster counts its lease from the answer, not from the question.
    LeaseCountsFromTheAnswer,
    /// A cluster whose store has died goes on asking for its lease.
    LeaseOutlivesTheStore,
    /// A lease leaves no margin for clocks that drift.
    LeaseIgnoresDrift,
    /// A cluster accepts a lease before it has stored that it needs one.
    LeaseIsAcceptedEarly,
    /// A member of the quorum that was restarted does not know that it has promised something.
    PromiseIsForgotten,
    /// A member of the quorum forgets its vote when it is restarted.
    VoteIsForgotten,
    /// A cluster gets a lease though it has not heard that a namespace was taken from it.
    StaleMemberIsBelieved,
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

    /// The planted defect, counted from 1.
    static PLANTED: AtomicU8 = AtomicU8::new(0);

    /// Whether a defect is planted.
    #[must_use]
    pub fn planted(defect: Defect) -> bool {
        PLANTED.load(Ordering::Relaxed) == number(defect)
    }

    /// Plant a defect, or none. Only while nothing runs: a run has one defect from its beginning to its end.
    pub fn plant(defect: Option<Defect>) {
        PLANTED.store(defect.map_or(0, number), Ordering::Relaxed);
    }

    fn number(defect: Defect) -> u8 {
        defect as u8 + 1
    }
}
