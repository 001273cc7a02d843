//! The checks that need to see the databases. They hear of every durable write, and of every acknowledgement.
//!
//! | Module | What it checks |
//! | --- | --- |
//! | [`in_sync`] | Each member of the committed in-sync set stores each acknowledged write. |
//! | [`one_writer`] | Two clusters never acknowledge writes at the same time. |
//! | [`erasure`] | A run is erased only after its retention, or on request. |
//! | [`stops`] | A hold and a soft deletion stop what they promise to stop. |

mod contents;
mod erasure;
mod in_sync;
mod one_writer;
mod stops;
mod writes;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorum::{Decisions, StoredLog};
use replicator::{
    ids::{NamespaceId, RunKey, WorkflowKey},
    io::{RunChange, Transaction},
    namespace::Namespace,
    placement::Placement,
};
use scenario::Scenario;
use scenario_runner::{Acknowledged, Write};
use simulations::store::Store;
use tokio::time::Instant;

pub(crate) use self::writes::Loss;
use self::{erasure::Erasures, in_sync::Suspicion, one_writer::Writers, stops::Stops, writes::Writes};
use crate::{
    ledger::Ledger,
    store::{Change, Tables},
};

/// What the checks know. A member is known by its index in the deployment.
pub(crate) struct Checks {
    ledger: Ledger,
    members: Vec<Member>,
    /// The latest state of the quorum that any member has applied, and so is committed.
    committed: Option<StoredLog>,
    /// When any cluster has first stored each failover version of a namespace.
    versions: BTreeMap<(NamespaceId, i64), Instant>,
    writes: Writes,
    suspicions: Vec<Suspicion>,
    /// When an operator has last been busy with a request that accepts a loss.
    forced_at: Option<Instant>,
    /// The workflows whose rows a fault has set against each other. The checkers of stores assume that only Meridian writes rows.
    tainted: BTreeSet<WorkflowKey>,
    /// The clusters in which a fault has made a run of a workflow unreadable.
    damaged: BTreeSet<(usize, WorkflowKey)>,
    /// When a member has last restarted to recover its database.
    recovered_at: Option<Instant>,
    /// The workflows whose latest writes an operator has let a repair give up.
    sacrificed: BTreeSet<WorkflowKey>,
    writers: Writers,
    erasures: Erasures,
    stops: Stops,
}

/// What a member has stored beside its workflows.
struct Member {
    name: String,
    namespaces: BTreeMap<NamespaceId, Namespace>,
    log: Option<StoredLog>,
    /// When a fault has last taken data from it.
    harmed_at: Option<Instant>,
}

/// Whether the quorum has decided something that its journal shows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum News {
    Nothing,
    Decision,
}

impl Checks {
    pub(crate) fn new(scenario: &Scenario, ledger: &Ledger) -> Self {
        let member = |name: &str| Member { name: name.into(), namespaces: BTreeMap::new(), log: None, harmed_at: None };
        Self {
            ledger: ledger.clone(),
            members: scenario.deployment.members().map(member).collect(),
            committed: None,
            versions: BTreeMap::new(),
            writes: Writes::default(),
            suspicions: Vec::new(),
            forced_at: None,
            tainted: BTreeSet::new(),
            damaged: BTreeSet::new(),
            recovered_at: None,
            sacrificed: BTreeSet::new(),
            writers: Writers::default(),
            erasures: Erasures::new(scenario),
            stops: Stops::new(scenario),
        }
    }

    /// Checks a write that has become durable in a member.
    pub(crate) fn on_change(&mut self, member: usize, change: Change<'_>, tables: &Tables) -> News {
        match change {
            Change::Transaction(transaction) => self.on_transaction(member, transaction, tables),
            Change::Namespaces => self.read_namespaces(member, tables),
            Change::Document(QUORUM_DOCUMENT) => return self.read_log(member, tables),
            Change::Document(_) => {}
        }
        News::Nothing
    }

    /// Checks a write that the application has been told of. `stores`: those of all clusters.
    pub(crate) fn on_acknowledged(&mut self, acknowledged: &Acknowledged, stores: &[&Store]) {
        let Some(namespace) = self.namespace_id(&acknowledged.namespace) else { return };
        let workflow = WorkflowKey { namespace, workflow: acknowledged.workflow_id.as_str().into() };
        let sent = Instant::now() - acknowledged.took;
        self.record_write(&workflow, &acknowledged.write, sent, stores);
        match &acknowledged.write {
            Write::Start { run } => self.check_one_writer(&workflow, run, sent),
            Write::Activity { .. } => self.check_activity(namespace),
            _ => {}
        }
    }

    /// Notes that an operator makes a request that accepts a loss, or has got its answer.
    pub(crate) fn on_forced_request(&mut self) {
        self.forced_at = Some(Instant::now());
    }

    /// Notes that a fault has changed a member's database.
    pub(crate) fn on_harm(&mut self, member: usize, tables: &Tables, loss: Loss) {
        self.members[member].harmed_at = Some(Instant::now());
        self.record_losses(member, &tables.rows, loss);
        self.erasures.forget(member);
        self.read_namespaces(member, tables);
        self.read_log(member, tables);
        self.ledger.restored(member, &self.untainted(&tables.rows));
    }

    /// Notes that an operator runs `replication repair --accept`.
    pub(crate) fn on_sacrifice(&mut self, namespace: &str, workflow_id: &str) {
        let workflow =
            self.namespace_id(namespace).map(|namespace| WorkflowKey { namespace, workflow: workflow_id.into() });
        self.sacrificed.extend(workflow);
    }

    /// Notes that a fault has made a run unreadable in a member.
    pub(crate) fn on_damage(&mut self, member: usize, run: &RunKey) {
        self.damaged.insert((member, run.workflow.clone()));
    }

    /// Notes that a member takes its database for restored, which voids its vote.
    pub(crate) fn on_recovery(&mut self) {
        self.recovered_at = Some(Instant::now());
    }

    /// Whether a member has lately lost data, or found that it may have.
    pub(crate) fn was_harmed_within(&self, time: Duration) -> bool {
        self.members.iter().filter_map(|it| it.harmed_at).chain(self.recovered_at).any(|at| at.elapsed() < time)
    }

    /// Keeps workflows from the checkers of stores.
    pub(crate) fn taint<'a>(&mut self, runs: impl Iterator<Item = &'a RunKey>) {
        for run in runs {
            if self.tainted.insert(run.workflow.clone()) {
                self.ledger.count("exempt: rows-contradict-each-other");
            }
        }
    }

    /// The part of a store that the checkers of stores judge.
    pub(crate) fn untainted(&self, store: &Store) -> Store {
        store.without(|workflow| self.tainted.contains(workflow))
    }

    /// The part of a store that all clusters must have in the end. Each cluster lets a run expire in its own time.
    pub(crate) fn lasting(&self, store: &Store) -> Store {
        let expired = self.erasures.expired();
        store.without(|workflow| self.tainted.contains(workflow) || expired.contains(workflow))
    }

    /// The committed state of the quorum, if there is one.
    pub(crate) fn decisions(&self) -> Option<Arc<Decisions>> {
        self.committed.as_ref().map(|log| log.decisions.clone())
    }

    pub(crate) fn namespace_id(&self, name: &str) -> Option<NamespaceId> {
        self.members.iter().flat_map(|it| it.namespaces.values()).find(|it| it.name == name).map(|it| it.id)
    }

    /// Whether any cluster has a namespace as soft-deleted.
    pub(crate) fn is_soft_deleted(&self, name: &str) -> bool {
        self.members.iter().flat_map(|it| it.namespaces.values()).any(|it| it.name == name && it.is_soft_deleted())
    }

    /// The newest placement of a namespace that the clusters have stored.
    pub(crate) fn placement(&self, namespace: NamespaceId) -> Option<Placement> {
        let placements =
            self.members.iter().filter_map(|it| it.namespaces.get(&namespace)).map(|it| it.placement.clone());
        placements.reduce(|newest, other| newest.merge(&other))
    }

    /// When any cluster has first stored a failover version of a namespace.
    pub(crate) fn first_stored(&self, namespace: NamespaceId, version: i64) -> Option<Instant> {
        self.versions.get(&(namespace, version)).copied()
    }

    fn on_transaction(&mut self, member: usize, transaction: &Transaction, tables: &Tables) {
        let workflows = BTreeSet::from_iter(transaction.runs.iter().map(|write| &write.run.workflow));
        if workflows.iter().all(|workflow| !self.tainted.contains(workflow)) {
            self.ledger.committed(member, transaction, tables);
            self.check_erasures(member, transaction, &tables.rows);
        }
        self.writers.on_transaction(transaction, &tables.rows);
        self.check_stops(member, transaction, &tables.rows);
        let erases = transaction.runs.iter().any(|write| matches!(write.change, RunChange::Delete { .. }));
        for workflow in workflows {
            self.follow_writes(member, workflow, &tables.rows, erases);
        }
    }

    fn read_namespaces(&mut self, member: usize, tables: &Tables) {
        self.members[member].namespaces = tables.namespaces().into_iter().map(|it| (it.id, it)).collect();
        for namespace in self.members[member].namespaces.values() {
            for active in namespace.placement.values() {
                self.versions.entry((namespace.id, active.version.0)).or_insert_with(Instant::now);
            }
        }
        self.stops.on_namespaces(member, &self.members[member].namespaces);
    }

    fn read_log(&mut self, member: usize, tables: &Tables) -> News {
        self.members[member].log = tables.document(QUORUM_DOCUMENT).and_then(|bytes| StoredLog::read(&bytes).ok());
        let logs = || self.members.iter().filter_map(|it| it.log.as_ref()).filter(|log| !log.voters.is_empty());
        let position = |log: &StoredLog| (log.group.generation, log.decisions.index);
        let Some(newest) = logs().max_by_key(|log| position(log)).cloned() else { return News::Nothing };
        let is_continued = |known: &StoredLog| {
            newest.group == known.group
                && logs().any(|log| log.group == known.group && known.decisions.index <= log.last_index)
        };
        // After a rebuild, or a restore of every member, the earlier decisions bind nobody.
        let before = self.committed.clone().filter(is_continued).map(|log| log.decisions);
        if before.as_ref().is_some_and(|before| newest.decisions.index <= before.index) {
            return News::Nothing;
        }
        let (after, known) = (newest.decisions.clone(), before.as_ref().map_or(0, |it| it.index));
        self.committed = Some(newest);
        let mut news = News::Nothing;
        for entry in after.journal.iter().filter(|it| known < it.index) {
            self.ledger.note(format!(
                "journal, entry {}: {} {}: {} ({})",
                entry.index, entry.subject, entry.ids, entry.kind, entry.reason
            ));
            news = News::Decision;
        }
        self.check_decision(before.as_deref(), &after);
        news
    }

    fn index_of(&self, name: &str) -> Option<usize> {
        self.members.iter().position(|it| it.name == name)
    }

    /// A forced request may take effect long after its answer, because its proposal can wait behind a cut link.
    fn may_be_forced(&self) -> bool {
        self.forced_at.is_some_and(|at| at.elapsed() < FORCE_HORIZON)
    }

    /// Whether a cluster has taken a workflow over without the quorum, so that the log says nothing about it.
    fn is_ahead_of_log(&self, workflow: &WorkflowKey, logged: &Placement) -> bool {
        let mut stored = self.members.iter().filter_map(|it| it.namespaces.get(&workflow.namespace));
        stored.any(|it| logged.get(&workflow.workflow).version < it.placement.get(&workflow.workflow).version)
    }
}

const QUORUM_DOCUMENT: &str = "quorum";

/// Longer than the faults of a generated scenario last.
const FORCE_HORIZON: Duration = Duration::from_secs(45);
