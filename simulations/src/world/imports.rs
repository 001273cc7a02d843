//! Imports the runs of the first cluster, as `meridian import` does, into a shard outside the world. Passes run while the source
//! is still writing, and take its runs in any order. After each pass the copies must be in the state of their originals.

use std::{sync::Arc, time::Duration};

use proto::temporal::api::common::v1::WorkflowExecution;
use replicator::{
    ids::{EventId, RunKey, ShardId, WorkflowKey},
    io::{Load, Loaded, Output, RequestId, RunChange},
    namespace::Namespace,
    shard::Shard,
    stream::import::ImportedRun,
    time::Timestamp,
    version::Topology,
    workflow::{MutableState, activities::activity::Activity, views::describe::describe},
};

use super::{Cluster, Event, INCREMENT, World, cluster_id};
use crate::{
    checkers::{Checkers, Finding, Observation, is_ordinary},
    plan::namespace_name,
    random::Random,
    store::Store,
    trace::name,
};

type Verdict<T = ()> = Result<T, (&'static str, Finding)>;

/// The cluster that imports: one shard, over a store without faults.
pub(super) struct Importer {
    shard: Shard,
    store: Store,
    namespaces: Vec<Namespace>,
    checkers: Checkers,
    random: Random,
}

impl World {
    /// Runs a pass, if this world has an import.
    pub(super) fn import(&mut self) {
        if !self.plan.is_imported {
            return;
        }
        let mut importer = self.importer.take().unwrap_or_else(|| Box::new(Importer::new(self)));
        self.coverage.hit("path: runs imported");
        let is_deleted = |workflow: &WorkflowKey| self.clients.iter().any(|client| client.deletes(workflow));
        if let Err((invariant, finding)) = importer.pass(&self.clusters[0], self.now, &is_deleted) {
            self.report_violation(invariant, finding);
        }
        let pause = importer.random.duration(crate::random::Range::millis(100, 3_000));
        self.importer = Some(importer);
        if !self.is_healed {
            self.after(pause, Event::Import);
        }
    }
}

impl Importer {
    fn new(world: &World) -> Self {
        let topology = Topology::new(INCREMENT, name(0).into(), cluster_id(0)).expect("a valid cluster");
        let mut shard = Shard::new(SHARD, topology, world.plan.seed);
        let namespace = |(tracked, number): (&super::TrackedNamespace, u32)| {
            let mut record = Namespace::local(tracked.id, namespace_name(number), name(0).into(), RETENTION);
            record.data.insert(Namespace::IMPORT_KEY.into(), Namespace::IMPORT_RUNNING.into());
            record
        };
        let namespaces = Vec::from_iter(world.namespaces.iter().zip(0..).map(namespace));
        namespaces.iter().for_each(|record| shard.handle_namespace(world.now, record.clone()));
        shard.acquire();
        let random = Random::of(world.plan.seed, "import", 1);
        Self { shard, store: Store::default(), namespaces, checkers: Checkers::of_stores(false), random }
    }

    fn pass(&mut self, source: &Cluster, now: Timestamp, is_deleted: &dyn Fn(&WorkflowKey) -> bool) -> Verdict {
        self.drain(now)?;
        let mut originals = Vec::from_iter(source.states.values().filter(|state| is_ordinary(state)));
        let mut left = originals.clone();
        while !left.is_empty() {
            let original = left.swap_remove(self.random.index(left.len()));
            if !self.copy(source, original, now)? {
                originals.retain(|other| other.run != original.run);
            }
        }
        for original in originals {
            let (run, copy) = (&original.run, self.state(&original.run));
            // A deleted run stays here, and leaves the source without a reliable current run.
            let is_current = |store: &Store| store.current(&run.workflow) == Some(run.run);
            let is_displaced = is_current(&source.store) && !is_current(&self.store) && !is_deleted(&run.workflow);
            let part = match &copy {
                None => Some("existence"),
                Some(_) if is_displaced => Some("place as the current run"),
                Some(copy) => difference(original, copy),
            };
            if let Some(part) = part {
                return Err((INVARIANT, Finding::of(run, format!("the copy differs in its {part}"))));
            }
        }
        Ok(())
    }

    /// Returns `false` if the run is rightly refused: an earlier pass has copied a branch that has lost since, as after a
    /// handover that was taken back.
    fn copy(&mut self, source: &Cluster, original: &MutableState, now: Timestamp) -> Verdict<bool> {
        let (run, refused) = (&original.run, |text| (INVARIANT, Finding::of(&original.run, text)));
        let namespace = self.namespaces.iter().find(|it| it.id == run.workflow.namespace).expect("a known namespace");
        let batches =
            source.store.events(&original.histories.current().branch, EventId::FIRST, original.next_event_id());
        let events = batches.flat_map(|batch| batch.iter().cloned()).collect();
        let execution =
            WorkflowExecution { workflow_id: run.workflow.workflow.to_string(), run_id: run.run.to_string() };
        let imported = ImportedRun::new(namespace, &execution, events, &|_| None).map_err(refused)?;
        let stored = self.state(run);
        let last_event = |stored: &MutableState| {
            let batches = self.store.events(&stored.histories.current().branch, EventId::FIRST, stored.next_event_id());
            batches.last()?.last().cloned()
        };
        if stored.as_ref().and_then(last_event).is_some_and(|last| imported.diverges_from(&last)) {
            let has_conflict = 1 < original.histories.all().len();
            return if has_conflict {
                Ok(false)
            } else {
                Err(refused("its history is taken for another branch".into()))
            };
        }
        let activities = describe(original, namespace, now).pending_activities;
        let attempts = activities.iter().filter_map(|activity| imported.activity_task(activity, stored.as_ref()));
        let first = stored.as_ref().map_or(EventId::FIRST, MutableState::next_event_id);
        for task in imported.events_task(first).into_iter().chain(attempts) {
            self.shard.apply_task(now, RequestId(self.random.number()), cluster_id(0), &task);
            self.drain(now).map_err(|(invariant, finding)| (invariant, Finding::of(run, finding.text)))?;
        }
        Ok(true)
    }

    fn drain(&mut self, now: Timestamp) -> Verdict {
        while let Some(output) = self.shard.poll_output() {
            match output {
                Output::Load(id, Load::PeerHistory { .. }) => self.shard.handle_loaded(now, id, Loaded::PeerNotFound),
                Output::Load(id, load) => self.shard.handle_loaded(now, id, self.store.read(SHARD, &load, usize::MAX)),
                Output::Commit(transaction) => {
                    let outcome = self.store.write(&transaction);
                    let written = transaction.runs.iter().filter(|write| matches!(write.change, RunChange::Put { .. }));
                    let runs = Vec::from_iter(written.filter_map(|write| self.state(&write.run)).map(Arc::new));
                    self.checkers.observe(&Observation::Committed {
                        cluster: 0,
                        transaction: &transaction,
                        runs: &runs,
                        store: &self.store,
                    })?;
                    self.shard.handle_commit(now, transaction.id, outcome);
                }
                Output::Reply(_, reply) if reply.is_err() => {
                    return Err((INVARIANT, Finding::global(format!("it is refused with {reply:?}"))));
                }
                Output::Dispatch(_) | Output::Call(..) | Output::Outbound(..) => {
                    return Err((INVARIANT, Finding::global("it runs before the import has ended".into())));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn state(&self, run: &RunKey) -> Option<MutableState> {
        MutableState::decode(self.store.run(run)?).ok()
    }
}

/// The first part in which a copy differs from its original.
fn difference(original: &MutableState, copy: &MutableState) -> Option<&'static str> {
    let close = |state: &MutableState| state.execution.close().map(|close| (close.status, close.time, close.next_run));
    // The result of an activity is not in the history while it is buffered.
    let attempts = |state: &MutableState| {
        let pending = original.activities.table.iter().filter(|(_, it)| original.is_open() && !it.is_closing);
        let attempt = |it: &Activity| {
            let timeout = it.attributes.start_to_close_timeout;
            (
                it.attempt_number(),
                it.started.is_some(),
                it.heartbeat_details().cloned(),
                it.control.pause.is_some(),
                timeout,
            )
        };
        Vec::from_iter(pending.map(|(id, _)| state.activities.table.get(id).map(attempt)))
    };
    let parts = [
        ("length", original.next_event_id() == copy.next_event_id()),
        ("close", close(original) == close(copy)),
        ("timers", original.timers.table.keys().eq(copy.timers.table.keys())),
        ("activities", attempts(original) == attempts(copy)),
        ("last workflow task", original.workflow_task.last_completed == copy.workflow_task.last_completed),
    ];
    parts.into_iter().find(|(_, is_equal)| !is_equal).map(|(part, _)| part)
}

const INVARIANT: &str = "an imported run is in the state of its original";
const SHARD: ShardId = ShardId(1);
const RETENTION: Duration = Duration::from_secs(24 * 3600);
