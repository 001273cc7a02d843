//! Checkers watch the world from outside. There is a file for each promise, and each checker has its own small model of
//! the truth.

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

/// Something that checkers are shown.
pub enum Seen<'a> {
    /// A transaction is durable.
    Committed {
        /// Where.
        cluster: usize,
        /// It.
        transaction: &'a Transaction,
        /// The runs that it wrote, as they rest now.
        runs: &'a [Arc<MutableState>],
        /// Everything that rests there.
        store: &'a Store,
    },
    /// A cluster has decided something about an ordinary workflow, and that is durable.
    Decided {
        /// The run before, unless it is new.
        before: Option<&'a MutableState>,
        /// The run now.
        after: &'a MutableState,
        /// What its history says.
        replay: &'a Replay<'a>,
    },
    /// A shard has answered a request.
    Answered {
        /// Both, and the run.
        exchange: &'a Exchange<'a>,
    },
    /// A cluster has removed a run.
    Gone {
        /// The run as it was stored last.
        state: &'a MutableState,
        /// The cluster's time.
        now: Timestamp,
    },
    /// A cluster's store was lost, and a copy took its place.
    Restored {
        /// Whose.
        cluster: usize,
        /// The runs that it has.
        runs: &'a [Arc<MutableState>],
        /// Everything that rests there.
        store: &'a Store,
        /// Workflows of which something is lost for good: no other cluster had it.
        lost: &'a BTreeSet<WorkflowKey>,
    },
    /// A client or a worker sends a signal, for the first time or again.
    Asked {
        /// The workflow that it is for.
        workflow: &'a WorkflowKey,
        /// The request id by which it is recognised.
        request_id: &'a str,
    },
    /// A client asks for a run to be deleted.
    Deleting {
        /// The workflow.
        workflow: &'a WorkflowKey,
    },
    /// An operator removes a namespace.
    Removed {
        /// Which one.
        namespace: NamespaceId,
    },
    /// The archive has taken a closed run.
    Archived {
        /// The run.
        state: &'a MutableState,
    },
    /// The bank carried out an activity's order.
    Booked {
        /// Its receipt.
        receipt: u64,
        /// The workflow of the activity.
        workflow: &'a WorkflowKey,
        /// The order.
        errand: Errand,
    },
    /// A client or worker got an answer that promises something.
    Acknowledged {
        /// What.
        fact: &'a Fact,
    },
    /// The same in a world in which both clusters must have it by then.
    Confirmed {
        /// One of them.
        cluster: usize,
        /// What was promised.
        fact: &'a Fact,
        /// Everything that rests there.
        store: &'a Store,
    },
    /// A report of a shard for operators.
    Reported {
        /// The cluster of the shard.
        cluster: usize,
        /// What.
        report: &'a Report,
    },
    /// A shard offers a task to workers, and no other host has taken the shard.
    Dispatched {
        /// The cluster of the shard.
        cluster: usize,
        /// The task.
        dispatch: &'a Dispatch,
        /// Its run, as it is stored.
        state: Option<&'a MutableState>,
    },
    /// A worker got an attempt.
    Granted {
        /// The cluster that gave it.
        cluster: usize,
        /// The attempt.
        attempt: &'a Attempt,
        /// The worker's request.
        request_id: &'a str,
    },
    /// Faults ended a while ago, and clusters have received everything from each other.
    Calm,
    /// A cluster took back a namespace that it had handed over, because the new side did not confirm. Or a promoted cluster
    /// has stopped waiting for a full resend.
    BothMayWrite,
    /// A shard acknowledges to a peer's shard that every task below a mark is durable.
    Acked {
        /// The cluster that acknowledges.
        by: usize,
        /// Its shard.
        by_shard: ShardId,
        /// The cluster that sent the tasks.
        source: usize,
        /// Its shard.
        source_shard: ShardId,
        /// The mark.
        low: TaskId,
    },
}

/// Something that was promised by an acknowledgement.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// A run was started.
    Started {
        /// The workflow.
        workflow: WorkflowKey,
        /// By which request.
        request_id: String,
        /// The run.
        run: RunId,
    },
    /// A run stands for a request that would have started another one.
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
        /// Of which request.
        request_id: String,
        /// The run.
        run: RunId,
    },
    /// A worker accepted an update of a run.
    Updated {
        /// The workflow.
        workflow: WorkflowKey,
        /// Of which request.
        request_id: String,
        /// The run.
        run: RunId,
    },
    /// A run was ended from outside.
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
    /// The workflow that it is about.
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
    /// The workflow it is about, if it is about one.
    pub subject: Option<WorkflowId>,
    /// What is wrong.
    pub text: String,
}

impl Finding {
    /// About no workflow in particular.
    #[must_use]
    pub fn of_all(text: String) -> Self {
        Self { subject: None, text }
    }

    /// About a run.
    #[must_use]
    pub fn of(run: &RunKey, text: String) -> Self {
        Self { subject: Some(run.workflow.workflow.clone()), text: format!("{text} (run {})", run.run) }
    }
}

/// A promise that was broken.
#[derive(Clone, Debug)]
pub struct Violation {
    /// When, after the beginning.
    pub at: Duration,
    /// The promise.
    pub promise: &'static str,
    /// How it was broken.
    pub finding: Finding,
}

/// All clusters once everything is at rest, in the order of their numbers.
pub struct AtRest<'a> {
    /// What rests in each.
    pub stores: Vec<&'a Store>,
    /// What each cluster knows of namespaces.
    pub records: Vec<&'a BTreeMap<NamespaceId, Namespace>>,
}

/// The state of a run that rests in a store.
fn state_of(store: &Store, run: &RunKey) -> Result<MutableState, Finding> {
    let stored = store.run(run).ok_or_else(|| Finding::of(run, "it is not there".into()))?;
    MutableState::decode(stored).map_err(|_| Finding::of(run, "it cannot be read".into()))
}

/// Whether workers decide what a run does. Schedules, batch jobs and the like have histories of their own kind.
#[must_use]
pub fn is_ordinary(state: &MutableState) -> bool {
    !state.run.workflow.workflow.as_str().starts_with("temporal-sys-")
}

/// Looks after one promise.
trait Checker {
    /// The promise.
    fn promise(&self) -> &'static str;

    /// Look at something.
    fn see(&mut self, seen: &Seen<'_>) -> Result<(), Finding>;

    /// Look at all clusters once everything is at rest.
    fn rest(&mut self, _world: &AtRest<'_>) -> Result<(), Finding> {
        Ok(())
    }
}

/// All of them.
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

    /// Checkers that need only what is durable and what was acknowledged.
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

    /// The others that hold whatever workflows do.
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

    /// Look at something.
    ///
    /// # Errors
    ///
    /// The promise that it breaks, and how.
    pub fn see(&mut self, seen: &Seen<'_>) -> Result<(), (&'static str, Finding)> {
        let promised =
            |checker: &mut Box<dyn Checker + Send>| checker.see(seen).map_err(|finding| (checker.promise(), finding));
        self.0.iter_mut().try_for_each(promised)
    }

    /// Look at what a cluster has decided about a run, with its history.
    ///
    /// # Errors
    ///
    /// The promise that it breaks, and how.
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

    /// Look at all clusters once everything is at rest.
    ///
    /// # Errors
    ///
    /// The promise that is broken, and how.
    pub fn rest(&mut self, world: &AtRest<'_>) -> Result<(), (&'static str, Finding)> {
        let promised =
            |checker: &mut Box<dyn Checker + Send>| checker.rest(world).map_err(|finding| (checker.promise(), finding));
        self.0.iter_mut().try_for_each(promised)
    }
}
