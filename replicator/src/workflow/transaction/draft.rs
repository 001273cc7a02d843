//! A draft is a transaction under construction: the changes that requests and tasks make to one workflow, before it is
//! closed and written.
//!
//! A [`Draft`] spans all loaded runs of one workflow id, because starting, continuing as new and replacing a run each
//! touch two runs. A [`Transition`] is the view of one run. Several requests may share a draft, so a handler validates
//! before it mutates: a rejected request leaves the draft unchanged.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

use proto::temporal::api::query::v1::WorkflowQuery;

use super::{
    changes::{Changes, TransactionPolicy},
    limits::RunLimits,
    postponed::{Need, Postponed},
    surroundings::{ErasedRuns, PendingWork, Quiescence, VersionFloor},
    task_ids::TaskIds,
};
use crate::{
    clock_trust::ClockTrust,
    defects::{Defect, planted},
    entropy::Entropy,
    history::{EventRange, HistoryBatch, LoadedRanges},
    ids::{ClusterId, EventId, RunId, WorkflowId, WorkflowKey},
    io::{Failure, Reply, Report, RequestId},
    namespace::{Namespace, NamespaceSnapshot},
    nexus::Endpoints,
    placement::Assignment,
    queue::Backlogs,
    routing::Routing,
    stability::Horizon,
    task::HistoryTask,
    time::Timestamp,
    version::{FailoverVersion, Feature, Topology},
    workflow::{
        MutableState,
        messages::updates_in_memory::UpdatesInMemory,
        resets::scan::{Scan, Scanned, Scans},
        state::size::StoredRows,
    },
};

/// A transaction on one workflow, under construction.
#[derive(Debug)]
pub struct Draft<'a> {
    /// The workflow.
    pub key: &'a WorkflowKey,
    /// The workflow's namespace, as this shard currently knows it.
    pub namespace: &'a Namespace,
    /// The workflow's active cluster and failover version.
    pub assignment: &'a Assignment,
    /// All namespaces that this shard knows.
    pub namespaces: &'a NamespaceSnapshot,
    /// The clusters.
    pub topology: &'a Topology,
    /// Which of them have stopped writing.
    pub peers: &'a dyn Quiescence,
    /// The limits that apply to changes made by this cluster.
    pub limits: &'a RunLimits,
    /// The Nexus endpoints that runs may call.
    pub endpoints: &'a Endpoints,
    /// The worker deployments of the namespace.
    pub routing: &'a Routing,
    /// The tasks that wait for workers, behind which new ones are placed.
    pub backlogs: &'a Backlogs,
    /// The time of everything that happens in this transaction.
    pub now: Timestamp,
    /// How far the clocks are trusted.
    pub clock_trust: &'a ClockTrust,
    /// Source of ids.
    pub entropy: &'a mut Entropy,
    /// The shard's task id sequence, for events and tasks.
    pub task_ids: &'a mut TaskIds,
    /// The loaded runs of the workflow. The current one is always among them.
    pub runs: &'a mut BTreeMap<RunId, Box<Run>>,
    /// The current run, as of this draft.
    pub current: &'a mut Option<RunId>,
    /// The current run, as it is stored.
    pub stored_current: Option<RunId>,
    /// Runs that were looked up and do not exist.
    pub absent: &'a BTreeSet<RunId>,
    /// The versions under which this store may write.
    pub version_floor: VersionFloor,
    /// Which runs may be erased.
    pub horizon: Horizon,
    /// What is known of the workflow's erased runs.
    pub erased: ErasedRuns,
    /// The shard's unfinished work on the workflow's runs.
    pub pending: PendingWork<'a>,
    /// The event ranges that were read for this draft.
    pub loaded_ranges: &'a LoadedRanges,
    /// The scans that were made for this draft.
    pub scans: &'a Scans,
    /// Replies to earlier requests that this transaction completes (buffered queries).
    pub replies: Vec<(RequestId, Reply)>,
    /// Reports for operators.
    pub reports: Vec<Report>,
}

/// A loaded run.
#[derive(Clone, Debug)]
pub struct Run {
    /// Its state, as of the draft.
    pub state: MutableState,
    /// The draft's changes to the run.
    pub changes: Changes,
    /// The sizes of its rows.
    pub stored_rows: StoredRows,
    /// Queries waiting for a workflow task. They exist only in memory; if they are lost, their callers get UNAVAILABLE.
    pub queries: BTreeMap<String, BufferedQuery>,
    /// The in-memory state of the run's updates.
    pub updates: UpdatesInMemory,
    /// The tasks of a speculative workflow task, which exists only in memory.
    pub speculative_tasks: Vec<HistoryTask>,
}

impl Run {
    /// All stored events of the run's current branch.
    #[must_use]
    pub fn stored_events(&self) -> EventRange {
        let current = self.state.histories.current();
        EventRange { branch: current.branch.clone(), first: EventId::FIRST, end: self.state.next_event_id() }
    }

    /// Note a change of cluster-local state, which is no state transition.
    pub fn note_bookkeeping(&mut self) {
        self.changes.note_bookkeeping(TransactionPolicy::Active);
    }

    /// The requests that are waiting in memory for this run.
    pub fn callers(&self) -> impl Iterator<Item = RequestId> {
        let queries = self.queries.values().map(|query| query.request);
        queries.chain(self.updates.callers.iter().map(|caller| caller.request))
    }

    /// Drop the in-memory queries and updates. Returns the requests that were waiting for them.
    pub fn take_callers(&mut self) -> Vec<RequestId> {
        let callers = self.callers().collect();
        self.queries.clear();
        self.updates = UpdatesInMemory::default();
        callers
    }
}

/// A query waiting for the result of a workflow task.
#[derive(Clone, Debug)]
pub struct BufferedQuery {
    /// The request that issued the query.
    pub request: RequestId,
    /// The query.
    pub query: WorkflowQuery,
    /// The started workflow task that carries the query, if any.
    pub sent_with: Option<EventId>,
}

/// A draft's view of one run.
#[derive(Debug)]
pub struct Transition<'d> {
    /// The run.
    pub run: &'d mut Run,
    /// The time of the transaction.
    pub now: Timestamp,
    /// The version of new events: the namespace's failover version, but never below that of the last event.
    pub version: FailoverVersion,
    /// The run's namespace.
    pub namespace: &'d Namespace,
    /// All namespaces that this shard knows.
    pub namespaces: &'d NamespaceSnapshot,
    /// The clusters.
    pub topology: &'d Topology,
    /// The run's limits.
    pub limits: &'d RunLimits,
    /// The Nexus endpoints that the run may call.
    pub endpoints: &'d Endpoints,
    /// The worker deployments of the namespace.
    pub routing: &'d Routing,
    /// Source of ids.
    pub entropy: &'d mut Entropy,
    /// The shard's task id sequence.
    pub task_ids: &'d mut TaskIds,
}

impl Transition<'_> {
    /// Whether a Temporal cluster has the namespace, and so may take the run over at any time.
    #[must_use]
    pub fn is_shared_with_temporal(&self) -> bool {
        self.topology.find_temporal(self.namespace.members()).is_some()
    }

    /// Names a cluster of the namespace that may not support a feature, in a sentence for callers. While there is
    /// one, the feature's events must not be written.
    #[must_use]
    pub fn cluster_lacking(&self, feature: Feature) -> Option<String> {
        self.topology.cluster_lacking(self.namespace.members(), feature)
    }
}

/// Whether a cluster of the namespace may have been restored from a backup. Its peers see only that versions were skipped.
#[must_use]
pub fn was_restored(namespace: &Namespace, topology: &Topology) -> bool {
    let lowest = topology.version_after_restore(topology.current(), FailoverVersion::EMPTY);
    namespace.resumed_in.is_some() || lowest.is_some_and(|lowest| lowest.0 / 2 < namespace.version_step_bound())
}

impl<'a> Draft<'a> {
    /// The current run, if the workflow has one.
    #[must_use]
    pub fn current_run(&self) -> Option<&Run> {
        self.runs.get(self.current.as_ref()?).map(|run| &**run)
    }

    /// The stored events of a range.
    ///
    /// # Errors
    ///
    /// The range must be read first.
    pub fn events(&self, range: &EventRange) -> Result<&'a [HistoryBatch], Need> {
        self.loaded_ranges.get(range).map(Vec::as_slice).ok_or_else(|| Need::Events(range.clone()))
    }

    /// The result of a scan.
    ///
    /// # Errors
    ///
    /// The scan must be made first.
    pub fn scanned(&self, scan: Scan) -> Result<&'a Scanned, Need> {
        self.scans.get(&scan).map(AsRef::as_ref).ok_or_else(|| Need::Scan(Box::new(scan)))
    }

    /// Requires that those of these runs that are loaded are as they are stored.
    ///
    /// # Errors
    ///
    /// [`Postponed::AfterWrite`] if the draft has changed one of them.
    pub fn require_untouched(&self, runs: impl IntoIterator<Item = RunId>) -> Result<(), Postponed> {
        runs.into_iter().filter_map(|id| self.runs.get(&id)).try_for_each(|run| run.changes.require_untouched())
    }

    /// See [`Transition::is_shared_with_temporal`].
    #[must_use]
    pub fn is_shared_with_temporal(&self) -> bool {
        self.topology.find_temporal(self.namespace.members()).is_some()
    }

    /// Require that no Temporal cluster has the namespace, because it could not run `what`.
    ///
    /// # Errors
    ///
    /// [`Failure::FailedPrecondition`], naming that cluster.
    pub fn require_no_temporal(&self, what: &str) -> Result<(), Failure> {
        let temporal = self.topology.find_temporal(self.namespace.members());
        temporal.map_or(Ok(()), |(name, server)| Err(Failure::FailedPrecondition(server.cannot_take_over(name, &what))))
    }

    /// Require that every cluster of the namespace supports a feature ([`Transition::cluster_lacking`]).
    ///
    /// # Errors
    ///
    /// [`Failure::FailedPrecondition`], naming a cluster that does not.
    pub fn require_feature(&self, feature: Feature) -> Result<(), Failure> {
        let refusal = self.topology.cluster_lacking(self.namespace.members(), feature);
        refusal.map_or(Ok(()), |text| Err(Failure::FailedPrecondition(text)))
    }

    /// Whether the workflow is active in this cluster.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.namespace.executes(self.assignment, self.topology.current())
    }

    /// See [`Quiescence::is_quiesced`].
    #[must_use]
    pub fn is_quiesced(&self, peer: ClusterId) -> bool {
        self.peers.is_quiesced(peer, self.namespace, &self.key.workflow)
    }

    /// Require that this cluster may write for the workflow.
    ///
    /// # Errors
    ///
    /// [`Failure::NotActive`], naming the active cluster.
    pub fn require_active(&self) -> Result<(), Failure> {
        if self.is_active() || planted(Defect::StandbyWrites) {
            return Ok(());
        }
        if self.namespace.is_importing() {
            let name = &self.namespace.name;
            return Err(Failure::FailedPrecondition(format!(
                "namespace {name} runs nothing until `meridian import --activate`"
            )));
        }
        if self.namespace.may_write(self.assignment, self.topology.current()) {
            return Err(Failure::Unavailable(
                "the workflow is suspended since the store was restored from a backup".into(),
            ));
        }
        Err(self.not_active(self.assignment.cluster.as_str().into()))
    }

    /// Require that this cluster may write to a run. The namespace must be active here, and neither the run's last
    /// event nor an activity attempt may have a higher version than the namespace's. A higher version means that
    /// another cluster is active, and that this cluster has not learned of the failover yet.
    ///
    /// # Errors
    ///
    /// [`Failure::NotActive`], naming the active cluster.
    pub fn require_active_for(&self, run: RunId) -> Result<(), Failure> {
        self.require_active()?;
        let last = self.runs.get(&run).map(|run| run.state.newest_version());
        let ours = self.assignment.version;
        let is_newer = |last: &FailoverVersion| *last > ours && !planted(Defect::WriteUnderOlderVersion);
        let Some(last) = last.filter(is_newer) else { return Ok(()) };
        let owner = self.topology.owner(last).and_then(|owner| self.topology.name_of(owner));
        Err(self.not_active(owner.map_or_else(String::new, |name| name.as_str().into())))
    }

    /// Whether this store may add events under a version, even if another cluster is active by now. It may not if a lost
    /// store had that version: a peer may have other events with the same ids.
    #[must_use]
    pub fn may_write_under(&self, version: FailoverVersion) -> bool {
        self.topology.is_mine(version) && matches!(self.version_floor, VersionFloor::At(floor) if floor <= version)
    }

    /// Whether the store was restored from a backup and lacks its latest state.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        self.version_floor == VersionFloor::Recovering
    }

    /// Whether this shard has everything that was written under a failover version, and will ever receive.
    #[must_use]
    pub fn has_all_writes_of(&self, version: FailoverVersion) -> bool {
        let mut writers =
            self.namespace.peers(self.topology).filter(|peer| self.topology.owner(version) == Some(*peer));
        writers.all(|peer| self.is_quiesced(peer))
    }

    /// The members that may have been active after a failover version and before the present one, and have not quiesced. For
    /// example, `c` with version 3 is among them for version 2 if the namespace has version 11.
    pub fn unquiesced_after(&self, version: FailoverVersion) -> impl Iterator<Item = ClusterId> {
        self.unquiesced_for(&self.key.workflow, version)
    }

    /// The same for any workflow of the namespace.
    pub fn unquiesced_for(&self, workflow: &WorkflowId, version: FailoverVersion) -> impl Iterator<Item = ClusterId> {
        let (topology, namespace, present) =
            (self.topology, self.namespace, self.namespace.assignment(workflow).version);
        let later = namespace
            .members()
            .filter_map(move |name| topology.next_version(name, FailoverVersion(version.0.saturating_add(1))));
        let owners = later.filter(move |it| *it < present).filter_map(|it| topology.owner(it));
        owners.filter(|peer| *peer != topology.current_id() && !self.peers.is_quiesced(*peer, namespace, workflow))
    }

    /// Whether events may have been written under an earlier version that this shard does not have.
    #[must_use]
    pub fn may_lack_writes(&self) -> bool {
        self.may_lack_writes_of(self.namespace, &self.key.workflow)
    }

    fn may_lack_writes_of(&self, namespace: &Namespace, workflow: &WorkflowId) -> bool {
        let active = self.topology.id_of(&namespace.assignment(workflow).cluster);
        let mut standbys = namespace.peers(self.topology).filter(|peer| Some(*peer) != active);
        self.peers.is_restored()
            || self.peers.has_restored_peer()
            || standbys.any(|peer| !self.peers.is_quiesced(peer, namespace, workflow))
            || !self.peers.are_former_members_quiesced(namespace, workflow)
    }

    /// Whether a failover may have lost a workflow in `target`, or its reply, which a run has been waiting for since an
    /// event of version `since`.
    #[must_use]
    pub fn may_have_lost(&self, target: &Namespace, workflow: &str, since: FailoverVersion) -> bool {
        let may_have_moved_alone = target.id != self.namespace.id || target.was_split_since(since);
        let has_failed_over = may_have_moved_alone && !target.failover_history.is_empty();
        since < self.assignment.version && self.may_lack_writes()
            || has_failed_over
                && (self.may_lack_writes_of(target, &workflow.into()) || was_restored(target, self.topology))
    }

    fn not_active(&self, active: String) -> Failure {
        let current = self.topology.current().as_str().into();
        Failure::NotActive { namespace: self.namespace.name.clone(), current, active }
    }

    /// The view of a loaded run.
    pub fn transition(&mut self, run: RunId) -> Option<Transition<'_>> {
        let run = self.runs.get_mut(&run)?;
        Some(Transition {
            version: self.assignment.version.max(run.state.last_write_version()),
            run,
            now: self.now,
            namespace: self.namespace,
            namespaces: self.namespaces,
            topology: self.topology,
            limits: self.limits,
            endpoints: self.endpoints,
            routing: self.routing,
            entropy: self.entropy,
            task_ids: self.task_ids,
        })
    }

    /// The given run, or else the current run, unless it is hidden.
    #[must_use]
    pub fn resolve(&self, run: Option<RunId>) -> Option<RunId> {
        let exists = |run: &RunId| self.runs.get(run).is_some_and(|run| run.state.is_visible());
        run.or(*self.current).filter(exists)
    }
}
