//! Checkers observe the world from outside. There is one file per invariant, and each checker has its own small
//! reference model.

mod acknowledged_exactly_once;
mod api_conformance;
mod archived_before_removal;
mod batch_progress_monotonic;
mod branches_diverge;
mod chain_inheritance;
mod child_started_once;
mod closed_stays_closed;
pub(crate) mod clusters_converge;
mod cron;
mod cron_repeats;
mod defaults;
mod describe_matches_history;
mod erased_when_stable;
mod history_is_contiguous;
mod inputs_reapplied_in_order;
mod latest_setting_wins;
mod lost_writes;
pub mod namespaces_converge;
mod newest_option_wins;
mod nexus_operation_ends_once;
mod no_conflict_when_connected;
mod no_early_timers;
mod no_stuck_runs;
mod one_open_run;
mod one_worker_per_attempt;
mod only_intended_removals;
mod only_pending_dispatched;
mod orphans_are_closed;
mod peer_signals_delivered;
mod pinned_run_keeps_version;
mod queues_match_state;
mod replaced_run_survives;
mod replay;
mod retries_follow_policy;
mod run_log;
mod schedule_acts_once;
mod side_effects_match_history;
mod signals_stay_ordered;
mod standalone_activity_outcome;
mod state_matches_history;
mod summary_matches_state;
mod sync_replica_has_writes;
pub mod verdict;
mod versioning_matches_history;
mod visibility_matches_state;
mod watermark_is_durable;
mod worker_state_matches_history;
mod workflow_rules_enforced;
mod workflows;
mod zombies_are_passive;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use replicator::{
    ids::{EventId, NamespaceId, RunId, RunKey, ShardId, TaskId, WorkflowId, WorkflowKey},
    io::{Dispatch, Report, Transaction},
    namespace::Namespace,
    time::Timestamp,
    version::FailoverVersion,
    workflow::MutableState,
};

use crate::{exemption::Exemptions, plan::Plan, program::ActivityKind, store::Store};

use run_log::RunLog;
use workflows::Workflows;

pub use api_conformance::{
    ClusterContext, Exchange, has_evicted_worker, has_inherited_signal, is_pending_task, is_refused_for,
};
pub use defaults::priority;
pub use one_worker_per_attempt::{Attempt, OneWorkerPerAttempt};
pub use replay::{Replay, history};
pub use sync_replica_has_writes::has_write;

/// An event that checkers observe.
pub enum Observation<'a> {
    /// A transaction is durable.
    Committed {
        /// The cluster.
        cluster: usize,
        /// The transaction.
        transaction: &'a Transaction,
        /// The runs that it wrote, as now stored.
        runs: &'a [Arc<MutableState>],
        /// The cluster's store.
        store: &'a Store,
    },
    /// A cluster's own decision about an ordinary workflow is durable.
    Decided {
        /// The run before the decision, unless it is new.
        before: Option<&'a MutableState>,
        /// The run after the decision.
        after: &'a MutableState,
        /// The replay of its history.
        replay: &'a Replay<'a>,
    },
    /// A shard has replied to a request.
    Replied {
        /// The request, the reply and the run.
        exchange: &'a Exchange<'a>,
    },
    /// A cluster is about to remove a run.
    Removing {
        /// The cluster.
        cluster: usize,
        /// The run.
        state: &'a Arc<MutableState>,
        /// The cluster's store, which still has the run's events.
        store: &'a Store,
    },
    /// A cluster has removed a run.
    RunRemoved {
        /// The run as it was last stored.
        state: &'a MutableState,
        /// The cluster's time.
        now: Timestamp,
    },
    /// A cluster's store was lost and restored from a backup.
    Restored {
        /// The cluster.
        cluster: usize,
        /// The runs in the backup.
        runs: &'a [Arc<MutableState>],
        /// The restored store.
        store: &'a Store,
        /// Workflows that permanently lost data, because no other cluster had it.
        lost: &'a BTreeSet<WorkflowKey>,
    },
    /// A cluster's store is about to be replaced by a backup.
    Restoring {
        /// The cluster.
        cluster: usize,
        /// Its store.
        lost: &'a Store,
        /// Those of the other clusters.
        others: &'a [&'a Store],
    },
    /// A stopped cluster was copied to a store with another number of shards.
    Resharded {
        /// The cluster.
        cluster: usize,
        /// Its new store.
        store: &'a Store,
    },
    /// A client or a worker sends or retries a signal.
    SignalSent {
        /// The target workflow.
        workflow: &'a WorkflowKey,
        /// The request id by which the signal is deduplicated.
        request_id: &'a str,
    },
    /// A client requests the deletion of a run.
    Deleting {
        /// The workflow.
        workflow: &'a WorkflowKey,
    },
    /// An operator has updated a namespace.
    NamespaceUpdated {
        /// The cluster's time.
        now: Timestamp,
        /// The record before the update.
        old: &'a Namespace,
        /// The record after it.
        new: &'a Namespace,
    },
    /// A cluster's namespace records were lost and restored from a backup.
    NamespacesRestored {
        /// The records that all clusters have afterwards.
        records: &'a [Namespace],
    },
    /// An operator removes a namespace.
    NamespaceRemoved {
        /// The namespace.
        namespace: NamespaceId,
    },
    /// A closed run was archived.
    Archived {
        /// The run.
        state: &'a MutableState,
    },
    /// The bank booked an activity's transaction.
    Booked {
        /// The receipt.
        receipt: u64,
        /// The workflow of the activity.
        workflow: &'a WorkflowKey,
        /// The transaction.
        activity: ActivityKind,
    },
    /// A client or a worker received an acknowledgement.
    Acknowledged {
        /// What was acknowledged.
        fact: &'a Fact,
    },
    /// An acknowledgement in a world with a synchronous replica, where two clusters must already have the write.
    SyncAcknowledged {
        /// What was acknowledged.
        fact: &'a Fact,
        /// Each cluster's store, and whether it was restored.
        stores: &'a [(&'a Store, bool)],
        /// Whether a cluster has removed the namespace or a run of that workflow.
        is_removed: bool,
    },
    /// A shard emits a report for operators.
    Reported {
        /// The cluster of the shard.
        cluster: usize,
        /// The report.
        report: &'a Report,
    },
    /// A shard dispatches a task, and no other host has acquired the shard.
    Dispatched {
        /// The cluster of the shard.
        cluster: usize,
        /// The task.
        dispatch: &'a Dispatch,
        /// The task's run, as stored.
        state: Option<&'a MutableState>,
    },
    /// A worker got an attempt.
    AttemptStarted {
        /// The cluster that started the attempt.
        cluster: usize,
        /// The attempt.
        attempt: &'a Attempt,
        /// The id of the worker's poll request.
        request_id: &'a str,
    },
    /// A cluster accepted a workflow task's completion from a worker whose cache differs from the task's history.
    StaleCompletionAccepted {
        /// The run.
        run: &'a RunKey,
        /// The first event that differs.
        differs_at: EventId,
        /// Whether the cache includes a task that the worker got after one of a higher failover version.
        has_gone_back: bool,
    },
    /// Faults ended a while ago, and replication has caught up.
    CaughtUp,
    /// An operator has forced a failover without regard for the active cluster.
    Forced {
        /// The namespace.
        namespace: NamespaceId,
        /// The failover version of the new side.
        version: FailoverVersion,
    },
    /// Conflicts have become possible: a cluster took back a namespace that it had handed over, because the new side
    /// did not confirm, or a promoted cluster stopped waiting for a resync.
    ConflictsPossible {
        /// The namespace.
        namespace: NamespaceId,
    },
    /// Whether a cluster is a member of every namespace, as far as any cluster knows, and has synchronized them all.
    Membership {
        /// The cluster.
        cluster: usize,
        /// Whether it is.
        is_complete: bool,
    },
    /// A shard acknowledges to a peer's shard that every task below a watermark is durable.
    WatermarkAcked {
        /// The cluster that acknowledges.
        by: usize,
        /// The acknowledging shard.
        by_shard: ShardId,
        /// The cluster that sent the tasks.
        source: usize,
        /// The sending shard.
        source_shard: ShardId,
        /// The watermark.
        low: TaskId,
    },
}

/// What an acknowledgement guarantees.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// A run was started.
    Started {
        /// The workflow.
        workflow: WorkflowKey,
        /// The request that started the run.
        request_id: String,
        /// The run.
        run: RunId,
    },
    /// A start request attached to an existing run instead of starting a new one.
    Attached {
        /// The workflow.
        workflow: WorkflowKey,
        /// The request.
        request_id: String,
        /// The run.
        run: RunId,
    },
    /// A run has a signal.
    Signaled {
        /// The workflow.
        workflow: WorkflowKey,
        /// The signal's request id.
        request_id: String,
        /// The run.
        run: RunId,
    },
    /// A worker accepted an update of a run.
    Updated {
        /// The workflow.
        workflow: WorkflowKey,
        /// The update's id.
        request_id: String,
        /// The run.
        run: RunId,
    },
    /// A run was terminated.
    Terminated {
        /// The workflow.
        workflow: WorkflowKey,
    },
    /// A workflow task was completed.
    WorkflowTaskCompleted {
        /// The run.
        run: RunKey,
        /// The event that scheduled the task.
        scheduled: EventId,
    },
    /// An activity was completed.
    ActivityCompleted {
        /// The run.
        run: RunKey,
        /// The event that scheduled the activity.
        scheduled: EventId,
    },
}

impl Fact {
    /// The workflow that the fact is about.
    #[must_use]
    pub fn workflow(&self) -> &WorkflowKey {
        match self {
            Self::Started { workflow, .. }
            | Self::Attached { workflow, .. }
            | Self::Signaled { workflow, .. }
            | Self::Updated { workflow, .. }
            | Self::Terminated { workflow } => workflow,
            Self::WorkflowTaskCompleted { run, .. } | Self::ActivityCompleted { run, .. } => &run.workflow,
        }
    }
}

/// What a checker found wrong.
#[derive(Clone, Debug, Default)]
pub struct Finding {
    /// The affected workflow, if there is one.
    pub subject: Option<WorkflowId>,
    /// What is wrong.
    pub text: String,
}

impl Finding {
    /// A finding about no particular workflow.
    #[must_use]
    pub fn global(text: String) -> Self {
        Self { subject: None, text }
    }

    /// A finding about a run.
    #[must_use]
    pub fn of(run: &RunKey, text: String) -> Self {
        Self { subject: Some(run.workflow.workflow.clone()), text: format!("{text} (run {})", run.run) }
    }
}

/// A violated invariant.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The time since the world began.
    pub at: Duration,
    /// The invariant.
    pub invariant: &'static str,
    /// How it was violated.
    pub finding: Finding,
}

/// All clusters of a quiescent world, ordered by their numbers.
pub struct QuiescentWorld<'a> {
    /// Each cluster's store.
    pub stores: Vec<&'a Store>,
    /// Each cluster's namespace records.
    pub records: Vec<&'a BTreeMap<NamespaceId, Namespace>>,
}

/// Decodes the state of a stored run.
fn state_of(store: &Store, run: &RunKey) -> Result<MutableState, Finding> {
    let stored = store.run(run).ok_or_else(|| Finding::of(run, "it is not in the store".into()))?;
    MutableState::decode(stored).map_err(|_| Finding::of(run, "it cannot be decoded".into()))
}

/// Whether workers drive a run. Schedules, batch jobs and the like have their own kinds of history.
#[must_use]
pub fn is_ordinary(state: &MutableState) -> bool {
    !state.run.workflow.workflow.as_str().starts_with("temporal-sys-")
}

/// Checks one invariant.
pub trait Checker {
    /// The invariant, as a sentence.
    fn invariant(&self) -> &'static str;

    /// Checks an observation, and counts the exemptions that it uses.
    fn observe(&mut self, observation: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding>;

    /// Checks all clusters once the world is quiescent.
    fn check_quiescent(&mut self, _world: &QuiescentWorld<'_>, _exemptions: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }

    /// Checks all workflows, including their removed runs, once the world is quiescent.
    fn check_workflows(&mut self, _workflows: &Workflows<'_>, _exemptions: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }
}

/// A set of checkers.
pub struct Checkers {
    all: Vec<Box<dyn Checker + Send>>,
    exemptions: Exemptions,
    /// `None` if no checker needs it.
    log: Option<RunLog>,
}

impl Checkers {
    fn of(all: Vec<Box<dyn Checker + Send>>) -> Self {
        Self { all, exemptions: Exemptions::default(), log: None }
    }

    fn with_log(self, may_conflict: bool) -> Self {
        Self { log: Some(RunLog::new(may_conflict)), ..self }
    }

    /// How often the checkers have used each exemption.
    #[must_use]
    pub fn exemptions(&self) -> &Exemptions {
        &self.exemptions
    }

    pub(crate) fn new(plan: &Plan) -> Self {
        let temporal = plan.temporal.map(|it| it.cluster);
        let has_temporal = temporal.is_some();
        Self::of(vec![
            Box::new(history_is_contiguous::HistoryIsContiguous::default()),
            Box::new(branches_diverge::BranchesDiverge),
            Box::new(one_open_run::OneOpenRun::default()),
            Box::new(zombies_are_passive::ZombiesArePassive::default()),
            Box::new(state_matches_history::StateMatchesHistory::default()),
            Box::new(queues_match_state::QueuesMatchState::default()),
            Box::new(no_early_timers::NoEarlyTimers::default()),
            Box::new(watermark_is_durable::WatermarkIsDurable::new(plan)),
            Box::new(only_pending_dispatched::OnlyPendingDispatched),
            Box::new(one_worker_per_attempt::OneWorkerPerAttempt::default()),
            Box::new(no_conflict_when_connected::NoConflictWhenConnected::default()),
            Box::new(clusters_converge::ClustersConverge::new(temporal)),
            Box::new(namespaces_converge::NamespacesConverge),
            Box::new(latest_setting_wins::LatestSettingWins::default()),
            Box::new(acknowledged_exactly_once::AcknowledgedExactlyOnce::new(temporal)),
            Box::new(sync_replica_has_writes::SyncReplicaHasWrites),
            Box::new(peer_signals_delivered::PeerSignalsDelivered::default()),
            Box::new(signals_stay_ordered::SignalsStayOrdered::default()),
            Box::new(side_effects_match_history::SideEffectsMatchHistory::default()),
            Box::new(closed_stays_closed::ClosedStaysClosed::new(plan.temporal.map(|it| it.cluster))),
            Box::new(erased_when_stable::ErasedWhenStable::new(plan)),
            Box::new(cron_repeats::CronRepeats),
            Box::new(schedule_acts_once::ScheduleActsOnce),
            Box::new(batch_progress_monotonic::BatchProgressMonotonic::default()),
            Box::new(standalone_activity_outcome::StandaloneActivityOutcome),
            Box::new(archived_before_removal::ArchivedBeforeRemoval::new(plan)),
            Box::new(nexus_operation_ends_once::NexusOperationEndsOnce::new(plan.has_steady_clocks())),
            Box::new(pinned_run_keeps_version::PinnedRunKeepsVersion::new(plan)),
            Box::new(workflow_rules_enforced::WorkflowRulesEnforced { has_rule: plan.has_rule }),
            Box::new(child_started_once::ChildStartedOnce),
            Box::new(orphans_are_closed::OrphansAreClosed::new(plan)),
            Box::new(newest_option_wins::NewestOptionWins { has_temporal }),
            Box::new(replaced_run_survives::ReplacedRunSurvives),
            Box::new(worker_state_matches_history::WorkerStateMatchesHistory),
            Box::new(api_conformance::ApiConformance),
            Box::new(chain_inheritance::ChainInheritance::new(!has_temporal)),
            Box::new(describe_matches_history::DescribeMatchesHistory::every(5)),
            Box::new(inputs_reapplied_in_order::InputsReappliedInOrder),
            Box::new(visibility_matches_state::VisibilityMatchesState::default()),
            Box::new(only_intended_removals::OnlyIntendedRemovals::new(plan)),
            Box::new(retries_follow_policy::RetriesFollowPolicy::new(plan.retries_activities)),
            Box::new(no_stuck_runs::NoStuckRuns),
        ])
        .with_log(plan.may_conflict())
    }

    /// The checkers that need only durable state and acknowledgements.
    #[must_use]
    pub fn of_stores(may_conflict: bool) -> Self {
        Self::of(vec![
            Box::new(history_is_contiguous::HistoryIsContiguous::default()),
            Box::new(one_open_run::OneOpenRun::default()),
            Box::new(zombies_are_passive::ZombiesArePassive::default()),
            Box::new(state_matches_history::StateMatchesHistory::default()),
            Box::new(queues_match_state::QueuesMatchState::default()),
            Box::new(no_early_timers::NoEarlyTimers::default()),
            Box::new(clusters_converge::ClustersConverge::default()),
            Box::new(acknowledged_exactly_once::AcknowledgedExactlyOnce::new(None)),
        ])
        .with_log(may_conflict)
    }

    /// The checkers for the decisions and replies of arbitrary workflows and schedules, among this many clusters.
    #[must_use]
    pub fn of_any_workflow(clusters: usize) -> Self {
        Self::of(vec![
            Box::new(branches_diverge::BranchesDiverge),
            Box::new(only_pending_dispatched::OnlyPendingDispatched),
            Box::new(describe_matches_history::DescribeMatchesHistory::every(1)),
            Box::new(inputs_reapplied_in_order::InputsReappliedInOrder),
            Box::new(visibility_matches_state::VisibilityMatchesState::default()),
            Box::new(retries_follow_policy::RetriesFollowPolicy::default()),
            Box::new(no_stuck_runs::NoStuckRuns),
            Box::new(standalone_activity_outcome::StandaloneActivityOutcome),
            Box::new(api_conformance::ApiConformance),
            Box::new(chain_inheritance::ChainInheritance::new(true)),
            Box::new(versioning_matches_history::VersioningMatchesHistory),
            Box::new(summary_matches_state::SummaryMatchesState),
            Box::new(acknowledged_exactly_once::AcknowledgedExactlyOnce::new(None)),
            Box::new(sync_replica_has_writes::SyncReplicaHasWrites),
            Box::new(nexus_operation_ends_once::NexusOperationEndsOnce::new(true)),
            Box::new(schedule_acts_once::ScheduleFollowsCallers { has_two_clusters: clusters <= 2 }),
        ])
    }

    /// Passes an observation to every checker.
    ///
    /// # Errors
    ///
    /// Returns the violated invariant and the finding.
    pub fn observe(&mut self, observation: &Observation<'_>) -> Result<(), (&'static str, Finding)> {
        if let Some(log) = &mut self.log {
            log.observe(observation);
        }
        let check = |checker: &mut Box<dyn Checker + Send>| {
            checker.observe(observation, &mut self.exemptions).map_err(|finding| (checker.invariant(), finding))
        };
        self.all.iter_mut().try_for_each(check)
    }

    /// Replays a run's history and checks a cluster's decision about that run.
    ///
    /// # Errors
    ///
    /// Returns the violated invariant and the finding.
    pub fn decided(
        &mut self,
        before: Option<&MutableState>,
        after: &MutableState,
        store: &Store,
    ) -> Result<(), (&'static str, Finding)> {
        if !is_ordinary(after) {
            return Ok(());
        }
        let replay = Replay::of(after, store).map_err(|text| (replay::INVARIANT, Finding::of(&after.run, text)))?;
        self.observe(&Observation::Decided { before, after, replay: &replay })
    }

    /// Checks all clusters once the world is quiescent.
    ///
    /// # Errors
    ///
    /// Returns the violated invariant and the finding.
    pub fn check_quiescent(&mut self, world: &QuiescentWorld<'_>) -> Result<(), (&'static str, Finding)> {
        let check = |checker: &mut Box<dyn Checker + Send>| {
            checker.check_quiescent(world, &mut self.exemptions).map_err(|finding| (checker.invariant(), finding))
        };
        self.all.iter_mut().try_for_each(check)?;
        let Some(log) = &self.log else { return Ok(()) };
        let workflows = workflows::collect(world, log).map_err(|finding| ("stored runs can be read", finding))?;
        self.all.iter_mut().try_for_each(|checker| {
            checker.check_workflows(&workflows, &mut self.exemptions).map_err(|finding| (checker.invariant(), finding))
        })
    }
}

/// The failure of an activity attempt that a failover retries without backoff.
pub(crate) const LOST_ATTEMPT: &str = "the cluster that started this attempt was lost";
