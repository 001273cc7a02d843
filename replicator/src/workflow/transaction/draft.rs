//! A transaction in the making: the changes of requests and tasks of one workflow, before it is closed and written.
//!
//! A [`Draft`] spans all loaded runs of one workflow id, because starting, continuing as new and replacing a run touch two
//! at once. A [`Transition`] is the view on one run. Several requests may go into one draft, so a handler checks first and
//! changes after: one that refuses leaves the draft as it was.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

use proto::temporal::api::query::v1::WorkflowQuery;

use super::limits::RunLimits;
use crate::{
    defects::{Defect, planted},
    entropy::Entropy,
    history::{HistoryBatch, Stretch, Stretches, event::HistoryEvent},
    ids::{EventId, NamespaceId, RunId, TaskId, WorkflowKey},
    io::{Failure, Reply, Report, RequestId},
    namespace::Namespace,
    nexus::Endpoints,
    routing::Routing,
    task::HistoryTask,
    time::Timestamp,
    version::{Announced, Base, ClusterName, FailoverVersion, Feature, Gap, Topology},
    workflow::{
        MutableState, conflicts::clock::RunClock, messages::updates_in_memory::UpdatesInMemory, state::weight::Stored,
    },
};

/// One transaction on one workflow, in the making.
#[derive(Debug)]
pub struct Draft<'a> {
    /// The workflow.
    pub key: &'a WorkflowKey,
    /// Its namespace, as this shard knows it now.
    pub namespace: &'a Namespace,
    /// All namespaces that this shard knows.
    pub namespaces: &'a BTreeMap<NamespaceId, Namespace>,
    /// The clusters.
    pub topology: &'a Topology,
    /// What the other clusters know.
    pub announced: &'a Announced,
    /// How large runs may grow, where this cluster decides.
    pub limits: &'a RunLimits,
    /// The Nexus endpoints that runs may call.
    pub endpoints: &'a Endpoints,
    /// The worker deployments of the namespace.
    pub routing: &'a Routing,
    /// The moment at which everything in this transaction happens.
    pub now: Timestamp,
    /// Source of ids.
    pub entropy: &'a mut Entropy,
    /// The shard's sequence, for events and tasks.
    pub task_ids: &'a mut TaskIds,
    /// The loaded runs of the workflow. The current one is always among them.
    pub runs: &'a mut BTreeMap<RunId, Box<Run>>,
    /// The current run, as of this draft.
    pub current: &'a mut Option<RunId>,
    /// The current run, as it is stored.
    pub was_current: Option<RunId>,
    /// Runs that were looked for and are not there.
    pub absent: &'a BTreeSet<RunId>,
    /// Whether the store was restored and lacks its latest state. Then nothing may be written under a version that was
    /// in use before.
    pub recovers: bool,
    /// The gap for which a peer answered last, by run, until its events have closed it.
    pub answered: &'a BTreeMap<RunId, Gap>,
    /// Runs with tasks in quarantine that may be applied any moment.
    pub quarantined: &'a BTreeSet<RunId>,
    /// The highest version of the workflow's deleted runs.
    pub buried: Option<FailoverVersion>,
    /// How far the newest run had come that a caller deleted while it was current. No older run that is closed is current.
    /// If a resend only says that a run is past, this is the next clock after that run.
    pub deleted: Option<RunClock>,
    /// Stretches of history that were read for this draft.
    pub read: &'a Stretches,
    /// Replies to earlier requests that this transaction brings (buffered queries).
    pub replies: Vec<(RequestId, Reply)>,
    /// Reports for operators.
    pub reports: Vec<Report>,
}

/// What has to be read before something can be decided.
#[derive(Clone, Debug, PartialEq)]
pub enum Need {
    /// A run of the workflow.
    Run(RunId),
    /// A stretch of history.
    Stretch(Stretch),
}

/// A loaded run.
#[derive(Clone, Debug)]
pub struct Run {
    /// Its state, as of the draft.
    pub state: MutableState,
    /// What the draft did to it.
    pub changes: Changes,
    /// The sizes of its rows.
    pub stored: Stored,
    /// Queries that wait for a workflow task. They are only in memory; when they are lost, their callers get
    /// UNAVAILABLE.
    pub queries: BTreeMap<String, BufferedQuery>,
    /// What of its updates is only in memory.
    pub updates: UpdatesInMemory,
    /// The tasks of a speculative workflow task that is only in memory.
    pub unwritten: Vec<HistoryTask>,
}

impl Run {
    /// Who waits in memory for something that the run will do.
    pub fn callers(&self) -> impl Iterator<Item = RequestId> {
        let asking = self.queries.values().map(|query| query.request);
        asking.chain(self.updates.callers.iter().map(|caller| caller.request))
    }

    /// Forget what is only in memory. Answers who waited for it.
    pub fn forget_callers(&mut self) -> Vec<RequestId> {
        let callers = self.callers().collect();
        self.queries.clear();
        self.updates = UpdatesInMemory::default();
        callers
    }
}

/// A query that waits for the answer of a workflow task.
#[derive(Clone, Debug)]
pub struct BufferedQuery {
    /// The request that asks it.
    pub request: RequestId,
    /// The query.
    pub query: WorkflowQuery,
    /// The started workflow task that carries it, if one does.
    pub sent_with: Option<EventId>,
}

/// What a draft did to one run.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// Batches that are complete: received ones, or closed early.
    pub batches: Vec<HistoryBatch>,
    /// Batches that are added to branches which are not current, by the index of the branch.
    pub backfill: Vec<(usize, HistoryBatch)>,
    /// Events of the batch that is still open. They have ids and are applied.
    pub events: Vec<HistoryEvent>,
    /// The run has closed, and is to be archived at this time.
    pub archive_at: Option<Timestamp>,
    /// Whether the run did not exist before.
    pub created: bool,
    /// Whether state changed, by an event or without one.
    pub changed: bool,
    /// Whether a speculative workflow task was scheduled or started. That alone needs no write.
    pub speculated: bool,
    /// Whether readers of the run's state transitions need not know of the change, because it is bookkeeping.
    pub uncounted: bool,
    /// Whether something happened that the workflow must learn of.
    pub wants_workflow_task: bool,
    /// Activities that changed without an event. Peers must get the change.
    pub synced_activities: BTreeSet<EventId>,
    /// Activities whose state is sent to peers again.
    pub retold_activities: BTreeSet<EventId>,
    /// Whether a callback was delivered or given up. Peers must learn that.
    pub ended_callback: bool,
    /// A run that this one started in the same transaction.
    pub new_run: Option<RunId>,
    /// The run whose history this one shares, when a reset made it in this draft.
    pub base: Option<Base>,
    /// Whether what lists show of the run changed.
    pub visibility: bool,
    /// Whether the run follows another cluster in this draft: nothing is decided here, so no buffered event is flushed
    /// and no workflow task scheduled when the draft closes.
    pub passive: bool,
    /// Whether to check the tasks of everything that is pending, and not only of what changed. That is so with the
    /// first change after a promotion, when the state was rebuilt, and when the run became or ceased to be a zombie.
    /// Missing tasks are added, others stay.
    pub regenerate: bool,
    /// Whether matching gave a task to the wrong workers, and has to hear of the run's tasks again.
    pub is_misdirected: bool,
    /// Whether it won over an older run that another cluster has open and has to end.
    pub is_winner: bool,
}

/// The shard's sequence of task ids.
#[derive(Clone, Debug)]
pub struct TaskIds {
    next: i64,
    end: i64,
}

impl TaskIds {
    /// The sequence of a range: ids of a later range are higher than all of an earlier one.
    #[must_use]
    pub fn of_range(range: crate::ids::RangeId) -> Self {
        Self { next: range.0 << RANGE_BITS, end: (range.0 + 1) << RANGE_BITS }
    }

    /// The next id.
    ///
    /// Panics when the range is used up, which takes 2^24 ids; the shard renews its range well before.
    #[expect(clippy::should_implement_trait, reason = "it ends with the range, not with a None")]
    pub fn next(&mut self) -> TaskId {
        assert!(self.next < self.end, "the range is renewed before its ids run out");
        self.next += 1;
        TaskId(self.next - 1)
    }

    /// The id that the next call will return.
    #[must_use]
    pub fn peek(&self) -> TaskId {
        TaskId(self.next)
    }

    /// How many ids are left in the range.
    #[must_use]
    pub fn left(&self) -> i64 {
        self.end - self.next
    }

    /// Whether the last sixteenth of the range has begun.
    pub(in crate::workflow) fn are_few(&self) -> bool {
        self.left() < 1 << (RANGE_BITS - 4)
    }
}

/// Ids per range, as a power of two: Temporal's, so that ids of both compare alike.
const RANGE_BITS: u32 = 24;

/// One run of a draft.
#[derive(Debug)]
pub struct Transition<'d> {
    /// The run.
    pub run: &'d mut Run,
    /// The moment.
    pub now: Timestamp,
    /// Version that new events get: the namespace's, and never below the last event's.
    pub version: FailoverVersion,
    /// The run's namespace.
    pub namespace: &'d Namespace,
    /// All namespaces that this shard knows.
    pub namespaces: &'d BTreeMap<NamespaceId, Namespace>,
    /// The clusters.
    pub topology: &'d Topology,
    /// What the other clusters know.
    pub announced: &'d Announced,
    /// How large it may grow.
    pub limits: &'d RunLimits,
    /// The Nexus endpoints that it may call.
    pub endpoints: &'d Endpoints,
    /// The worker deployments of its namespace.
    pub routing: &'d Routing,
    /// Source of ids.
    pub entropy: &'d mut Entropy,
    /// The shard's sequence.
    pub task_ids: &'d mut TaskIds,
}

impl Transition<'_> {
    /// A cluster of the namespace that does not know a feature, or has not said yet that it does. Events of that
    /// feature may not be written then.
    #[must_use]
    pub fn lacks(&self, feature: Feature) -> Option<&ClusterName> {
        lacks(self.namespace, self.topology, self.announced, feature)
    }
}

fn lacks<'n>(
    namespace: &'n Namespace,
    topology: &Topology,
    announced: &Announced,
    feature: Feature,
) -> Option<&'n ClusterName> {
    let mut others = namespace.members().filter(|name| *name != topology.current());
    others.find(|name| topology.id_of(name).is_none_or(|id| !announced.knows(id, feature)))
}

impl Draft<'_> {
    /// Refuse what a cluster of the namespace does not know ([`Transition::lacks`]).
    ///
    /// # Errors
    ///
    /// [`Failure::FailedPrecondition`], naming the cluster.
    pub fn require_known(&self, feature: Feature) -> Result<(), Failure> {
        let Some(cluster) = lacks(self.namespace, self.topology, self.announced, feature) else { return Ok(()) };
        let text = format!("cluster {cluster} of the namespace does not know {feature} yet: upgrade it");
        Err(Failure::FailedPrecondition(text))
    }

    /// Refuse unless this cluster may write for the namespace.
    ///
    /// # Errors
    ///
    /// [`Failure::NotActive`], naming the cluster to ask.
    pub fn require_active(&self) -> Result<(), Failure> {
        if self.namespace.is_active_in(self.topology.current()) || planted(Defect::StandbyDecides) {
            return Ok(());
        }
        Err(self.not_active(self.namespace.active.as_str().into()))
    }

    /// The same for one run. Also, neither its last event nor an attempt may have a higher version than the namespace
    /// has here. Otherwise another cluster is active, and this one has not heard of it yet.
    ///
    /// # Errors
    ///
    /// [`Failure::NotActive`], naming the cluster to ask.
    pub fn require_active_for(&self, run: RunId) -> Result<(), Failure> {
        self.require_active()?;
        let last = self.runs.get(&run).map(|run| run.state.newest_version());
        let ours = self.namespace.failover_version;
        let is_newer = |last: &FailoverVersion| *last > ours && !planted(Defect::NewerRunIsWrittenTo);
        let Some(last) = last.filter(is_newer) else { return Ok(()) };
        let owner = self.topology.owner(last).and_then(|owner| self.topology.name_of(owner));
        Err(self.not_active(owner.map_or_else(String::new, |name| name.as_str().into())))
    }

    fn not_active(&self, active: String) -> Failure {
        let current = self.topology.current().as_str().into();
        Failure::NotActive { namespace: self.namespace.name.clone(), current, active }
    }

    /// The view on a loaded run.
    pub fn transition(&mut self, run: RunId) -> Option<Transition<'_>> {
        let run = self.runs.get_mut(&run)?;
        Some(Transition {
            version: self.namespace.failover_version.max(run.state.last_write_version()),
            run,
            now: self.now,
            namespace: self.namespace,
            namespaces: self.namespaces,
            topology: self.topology,
            announced: self.announced,
            limits: self.limits,
            endpoints: self.endpoints,
            routing: self.routing,
            entropy: self.entropy,
            task_ids: self.task_ids,
        })
    }

    /// The named run, or the current one, unless it was deleted.
    #[must_use]
    pub fn resolve(&self, run: Option<RunId>) -> Option<RunId> {
        let is_here = |run: &RunId| self.runs.get(run).is_some_and(|run| !run.state.local.is_deleted);
        run.or(*self.current).filter(is_here)
    }
}
