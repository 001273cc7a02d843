//! Checkers observe the world from outside. There is one file per invariant, and each checker has its own small
//! reference model.

mod acknowledged;
pub(crate) mod agreement;
mod alone;
mod answers;
mod archived;
mod batched;
mod booked;
mod branches;
mod chained;
mod confirmed;
mod cron;
mod described;
mod dispatched;
mod filled;
mod given_again;
mod granted;
mod kin;
mod listed;
pub(crate) mod namespaces;
mod one_open_run;
mod operated;
mod ordered;
mod over;
mod pinned;
mod planned;
mod rebuilt;
mod removed;
mod repeated;
mod replay;
mod retried;
mod ruled;
mod scheduled;
mod tasks;
mod timers;
mod unbroken;
mod unstuck;
pub mod verdict;
mod versioned;
mod watermark;
mod zombies;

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
    workflow::MutableState,
};

use crate::{plan::Plan, program::Errand, store::Store};

pub use answers::{Exchange, Setting, is_pending_task, is_refused_for};
pub use filled::priority;
pub use granted::Attempt;
pub use replay::{Replay, history};

/// An event that checkers observe.
pub enum Seen<'a> {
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
    Answered {
        /// The request, the reply and the run.
        exchange: &'a Exchange<'a>,
    },
    /// A cluster has removed a run.
    Gone {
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
    /// A client or a worker sends or retries a signal.
    Asked {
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
    /// An operator removes a namespace.
    Removed {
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
        errand: Errand,
    },
    /// A client or a worker received an acknowledgement.
    Acknowledged {
        /// What was acknowledged.
        fact: &'a Fact,
    },
    /// An acknowledgement in a world with a synchronous replica, where both clusters must already have the write.
    Confirmed {
        /// One of the two clusters.
        cluster: usize,
        /// What was acknowledged.
        fact: &'a Fact,
        /// That cluster's store.
        store: &'a Store,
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
    Granted {
        /// The cluster that started the attempt.
        cluster: usize,
        /// The attempt.
        attempt: &'a Attempt,
        /// The id of the worker's poll request.
        request_id: &'a str,
    },
    /// Faults ended a while ago, and replication has caught up.
    Calm,
    /// Conflicts have become possible: a cluster took back a namespace that it had handed over, because the new side
    /// did not confirm, or a promoted cluster stopped waiting for a resync.
    BothMayWrite,
    /// A shard acknowledges to a peer's shard that every task below a watermark is durable.
    Acked {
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
    Joined {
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
            | Self::Joined { workflow, .. }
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
    pub fn of_all(text: String) -> Self {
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
    pub promise: &'static str,
    /// How it was violated.
    pub finding: Finding,
}

/// All clusters of a quiescent world, ordered by their numbers.
pub struct AtRest<'a> {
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
trait Checker {
    /// The invariant, as a sentence.
    fn promise(&self) -> &'static str;

    /// Checks an observation.
    fn see(&mut self, seen: &Seen<'_>) -> Result<(), Finding>;

    /// Checks all clusters once the world is quiescent.
    fn rest(&mut self, _world: &AtRest<'_>) -> Result<(), Finding> {
        Ok(())
    }
}

/// A set of checkers.
pub struct Checkers(Vec<Box<dyn Checker + Send>>);

impl Checkers {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self(vec![
            Box::new(unbroken::Unbroken::default()),
            Box::new(branches::Branches),
            Box::new(one_open_run::OneOpenRun::default()),
            Box::new(zombies::Zombies::default()),
            Box::new(rebuilt::Rebuilt::default()),
            Box::new(tasks::Tasks::default()),
            Box::new(timers::Timers::default()),
            Box::new(watermark::Watermark::new(plan)),
            Box::new(dispatched::Dispatched),
            Box::new(granted::Granted::default()),
            Box::new(planned::Planned::new(plan)),
            Box::new(agreement::Agreement::new(plan.old_wire.contains(&true))),
            Box::new(namespaces::Namespaces),
            Box::new(acknowledged::Acknowledged::new(plan.may_conflict())),
            Box::new(confirmed::Confirmed),
            Box::new(ordered::Ordered::new(plan.may_conflict())),
            Box::new(booked::Booked::default()),
            Box::new(over::Over::default()),
            Box::new(repeated::Repeated),
            Box::new(scheduled::Scheduled),
            Box::new(batched::Batched::default()),
            Box::new(alone::Alone),
            Box::new(archived::Archived::new(plan)),
            Box::new(operated::Operated::new(plan)),
            Box::new(pinned::Pinned::new(plan)),
            Box::new(ruled::Ruled { has_rule: plan.has_rule }),
            Box::new(kin::Kin::new(plan.may_conflict())),
            Box::new(answers::Answers),
            Box::new(chained::Chained::new(!plan.old_wire.contains(&true))),
            Box::new(described::Described::every(5)),
            Box::new(given_again::GivenAgain::default()),
            Box::new(listed::Listed::default()),
            Box::new(removed::Removed::new(plan)),
            Box::new(retried::Retried::default()),
            Box::new(unstuck::Unstuck),
        ])
    }

    /// The checkers that need only durable state and acknowledgements.
    #[must_use]
    pub fn of_stores(may_conflict: bool) -> Self {
        Self(vec![
            Box::new(unbroken::Unbroken::default()),
            Box::new(one_open_run::OneOpenRun::default()),
            Box::new(zombies::Zombies::default()),
            Box::new(rebuilt::Rebuilt::default()),
            Box::new(tasks::Tasks::default()),
            Box::new(timers::Timers::default()),
            Box::new(agreement::Agreement::default()),
            Box::new(acknowledged::Acknowledged::new(may_conflict)),
        ])
    }

    /// The remaining checkers that apply to arbitrary workflows.
    #[must_use]
    pub fn of_any_workflow() -> Self {
        Self(vec![
            Box::new(branches::Branches),
            Box::new(dispatched::Dispatched),
            Box::new(described::Described::every(1)),
            Box::new(given_again::GivenAgain::default()),
            Box::new(listed::Listed::default()),
            Box::new(retried::Retried::default()),
            Box::new(unstuck::Unstuck),
            Box::new(alone::Alone),
            Box::new(answers::Answers),
            Box::new(chained::Chained::new(true)),
            Box::new(versioned::Versioned),
        ])
    }

    /// Passes an observation to every checker.
    ///
    /// # Errors
    ///
    /// Returns the violated invariant and the finding.
    pub fn see(&mut self, seen: &Seen<'_>) -> Result<(), (&'static str, Finding)> {
        let promised =
            |checker: &mut Box<dyn Checker + Send>| checker.see(seen).map_err(|finding| (checker.promise(), finding));
        self.0.iter_mut().try_for_each(promised)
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
        let replay = Replay::of(after, store).map_err(|text| (replay::PROMISE, Finding::of(&after.run, text)))?;
        self.see(&Seen::Decided { before, after, replay: &replay })
    }

    /// Checks all clusters once the world is quiescent.
    ///
    /// # Errors
    ///
    /// Returns the violated invariant and the finding.
    pub fn rest(&mut self, world: &AtRest<'_>) -> Result<(), (&'static str, Finding)> {
        let promised =
            |checker: &mut Box<dyn Checker + Send>| checker.rest(world).map_err(|finding| (checker.promise(), finding));
        self.0.iter_mut().try_for_each(promised)
    }
}
