//! Gathers the evidence about one damaged run, and turns [the verdict](super::verdict) into a write for its shard.

use std::collections::BTreeSet;

use integrity::{Fault, Inspection};
use multi_host::operator_calls::failure_status;
use proto::meridian::verification::v1::{Remedy, RepairRunRequest};
use replicator::{
    history::Branch,
    ids::{EventId, RunKey, ShardId},
    io::VisibilityRecord,
    namespace::Namespace,
    ndc::RunClock,
    probes::{Probe, reach},
    task::{Category, TaskKey},
    workflow::{
        MutableState,
        copies::{Answers, Original, Remains},
        repair::{Content, Found, Repair, Source},
        state::checked::Outline,
    },
};
use store::{HistoryError, Store as _, Unavailable};
use tokio::time::Instant;
use tonic::Status;

use super::{
    copies::{IntactCopy, Peers, name_of},
    verdict::{Diagnosis, IntactState, LostState, Occasion, Offer, Pointer, Replacement, Role, Shortfall, Treatment},
};
use crate::Reconciler;

/// One request to repair a run.
#[derive(Clone, Copy)]
pub(super) struct Case<'a> {
    pub(super) here: &'a Reconciler,
    pub(super) namespace: &'a Namespace,
    pub(super) run: &'a RunKey,
    pub(super) shard: ShardId,
    pub(super) remedy: Remedy,
    pub(super) occasion: Occasion,
    /// Until when peers that lag are waited for.
    pub(super) deadline: Instant,
}

/// What is to be done about a run. `fault` and `obstacle` are clauses: what is wrong, and why that is not repaired.
pub(super) enum Plan {
    Nothing,
    /// Terminate it, and plan again. If it cannot be terminated, write this.
    Terminate {
        fault: String,
        repair: Box<Repair>,
    },
    Write {
        fault: String,
        repair: Box<Repair>,
    },
    Refuse {
        fault: String,
        obstacle: String,
    },
    /// It is open in one cluster, although another has erased it.
    Over {
        fault: String,
    },
}

impl Case<'_> {
    /// Asks the peers, and decides.
    pub(super) async fn plan(&self, mut seen: Inspection) -> Result<Plan, Status> {
        if seen.faults.is_empty() && self.occasion == Occasion::Fault {
            return Ok(Plan::Nothing);
        }
        let store = &self.here.scrubbing.store;
        seen.current = store.current(self.shard, &self.run.workflow).await.map_err(unavailable)?.map(|it| it.run.run);
        let own = seen.state.take();
        let peers = match (&own, self.remedy) {
            (None, Remedy::Discard) => Peers::default(),
            _ => {
                let start = own.as_ref().map(MutableState::start_clock);
                self.here.copies(self.namespace, self.run, start, self.deadline).await
            }
        };
        match own {
            Some(own) => self.plan_with_state(&seen, own, &peers).await,
            None => self.plan_without_state(&seen, &peers).await,
        }
    }

    /// The record and the items match their checksums.
    async fn plan_with_state(&self, seen: &Inspection, own: MutableState, peers: &Peers) -> Result<Plan, Status> {
        let outline = Outline::of(&own);
        let mut found = self.found(seen, Some(outline.clone()));
        let rival = self.other_current(&found).await?;
        let is_peers_current = peers.intact().any(|it| it.answer.is_current && it.state.digest() == own.digest());
        let becomes_current = self.becomes_current(rival.as_ref(), &own, is_peers_current);
        let should_be_current = is_peers_current && own.is_visible();
        let is_longer = |copy: &IntactCopy<'_>| {
            let theirs = Outline::of(copy.state);
            theirs.has_all_events_of(&outline) && !outline.has_all_events_of(&theirs)
        };
        let evidence = IntactState {
            remedy: self.remedy,
            occasion: self.occasion,
            role: self.role(),
            is_open: own.is_open(),
            is_running: own.execution.is_running(),
            faults: &seen.faults,
            pointer: match seen.current {
                None if should_be_current => Pointer::Missing,
                Some(other) if should_be_current && other != self.run.run && becomes_current => {
                    if own.execution.is_zombie() { Pointer::Plausible } else { Pointer::Outdated }
                }
                _ => Pointer::Plausible,
            },
            are_peers_silent: peers.copies.is_empty() && !peers.problems.is_empty(),
            is_only_copy: peers.problems.is_empty() && peers.intact().next().is_none(),
            original: self.copy_with_original(&own, peers).await,
            longer_copy: peers.intact().find(is_longer),
            eraser: peers.erasers().next(),
        };
        let Some((diagnosis, treatment)) = evidence.verdict() else {
            return if self.remedy == Remedy::Discard { Err(not_damaged()) } else { Ok(Plan::Nothing) };
        };
        let fault = describe_diagnosis(diagnosis, &seen.faults);
        match treatment {
            Treatment::RefuseToRunAgain => Ok(Plan::Over { fault }),
            Treatment::RefuseToGiveUpEvents => {
                Ok(Plan::Refuse { fault, obstacle: "that would give up its later events".into() })
            }
            Treatment::RefuseWithoutPeers => {
                Ok(Plan::Refuse { fault, obstacle: format!("it may have been rolled back, and {}", peers.explain()) })
            }
            Treatment::Discard => Ok(self.write(fault, self.with_all_rows_of(&own, found).await?, None)),
            Treatment::TerminateBeforeDiscard => {
                let found = self.with_all_rows_of(&own, found).await?;
                Ok(Plan::Terminate { fault, repair: Box::new(Repair { run: self.run.clone(), found, content: None }) })
            }
            Treatment::CatchUp(copy) => {
                reach(Probe::RolledBackRunIsFound);
                self.take_copy(fault, self.with_all_rows_of(&own, found).await?, copy, peers).await
            }
            Treatment::TakeOriginal(copy) => {
                let events = self.here.gather_events(self.run, &outline, Some(&outline), &[]).await;
                found.given_up = Some(events.map_err(Status::unavailable)?.concat());
                found.reset_run = own.local.reset_run;
                self.take_copy(fault, self.with_all_rows_of(&own, found).await?, copy, peers).await
            }
            Treatment::Rebuild | Treatment::Revive => {
                if matches!(treatment, Treatment::Revive)
                    && let Some(obstacle) = self.revive_in_erasers(peers).await?
                {
                    return Ok(Plan::Refuse { fault, obstacle });
                }
                let mut content = Content { state: own, source: Source::Own, events: None, becomes_current };
                if seen.faults.iter().any(|fault| matches!(fault, Fault::Events(_))) {
                    match self.here.gather_events(self.run, &outline, Some(&outline), &peers.copies).await {
                        Ok(events) => content.events = Some(events),
                        Err(obstacle) => {
                            return self.plan_with_lost_events((fault, obstacle), found, &content.state, peers).await;
                        }
                    }
                }
                if evidence.lacks_tasks() {
                    found.tasks = self.stored_tasks().await?;
                }
                let has_later_rival = rival.is_some_and(|it| it.has_started_after(&content.state));
                if content.state.execution.is_running() && has_later_rival && !becomes_current {
                    reach(Probe::RunWithoutPointerLoses);
                    content.state.lose_to_later_run();
                }
                reach(Probe::RepairFromOwnState);
                Ok(self.write(fault, found, Some(content)))
            }
        }
    }

    /// Has the peers that have erased the run take it back. Returns the first refusal: a peer's tombstone proves that the run is over.
    async fn revive_in_erasers(&self, peers: &Peers) -> Result<Option<String>, Status> {
        let (namespace, run) = (self.namespace.name.clone(), Some(name_of(self.run)));
        let request = RepairRunRequest { namespace, run, compare: true, remedy: Remedy::Accept.into() };
        for peer in Vec::from_iter(peers.erasers()) {
            let damage = self.here.repair_in(peer, &request).await?.damage.unwrap_or_default();
            if !damage.obstacle.is_empty() {
                return Ok(Some(format!("cluster {peer} does not take it back ({})", damage.obstacle)));
            }
        }
        Ok(None)
    }

    async fn copy_with_original<'p>(&self, own: &MutableState, peers: &'p Peers) -> Option<IntactCopy<'p>> {
        for copy in Vec::from_iter(peers.intact()) {
            if self.here.original(self.namespace, own, copy.answer, peers).await == Ok(Some(Original::Theirs)) {
                return Some(copy);
            }
        }
        None
    }

    /// Adds the tasks and branches that must go if the state is not kept.
    async fn with_all_rows_of(&self, own: &MutableState, found: Found) -> Result<Found, Status> {
        let tasks = [self.stored_tasks().await?, own.outstanding().collect()].concat();
        Ok(Found { tasks, branches: own.local.replaced_branches.clone(), ..found })
    }

    /// The record names events that no cluster has intact. An operator may go back to a peer's copy that ends before them.
    async fn plan_with_lost_events(
        &self,
        (fault, obstacle): (String, String),
        found: Found,
        own: &MutableState,
        peers: &Peers,
    ) -> Result<Plan, Status> {
        let (Remedy::Accept, Some(copy)) = (self.remedy, self.best_copy(peers)) else {
            return Ok(Plan::Refuse { fault, obstacle });
        };
        let mut found = self.with_all_rows_of(own, found).await?;
        found.given_up = Some(self.here.intact_batches_beyond(&own.histories, copy.state).await?);
        self.take_copy(fault, found, copy, peers).await
    }

    fn best_copy<'p>(&self, peers: &'p Peers) -> Option<IntactCopy<'p>> {
        let view = self.here.metadata.clusters().view();
        let topology = &view.federation.topology;
        let candidates = peers.candidates(topology);
        let answers = Answers::new((&candidates, &[]), &self.run.workflow.workflow, self.namespace, topology);
        peers.intact().nth(answers.best()?)
    }

    /// The record or the items are damaged or missing.
    async fn plan_without_state(&self, seen: &Inspection, peers: &Peers) -> Result<Plan, Status> {
        let outline = seen.stored.as_ref().and_then(|stored| Outline::read(self.run, stored.state.clone()).ok());
        let mut found = Found { tasks: self.stored_tasks().await?, ..self.found(seen, outline) };
        if seen.stored.is_none() {
            found.listed = self.listed().await?;
        }
        let view = self.here.metadata.clusters().view();
        let topology = &view.federation.topology;
        let candidates = peers.candidates(topology);
        let lacking = Vec::from_iter(peers.copies.iter().filter(|it| it.state.is_none()).map(|it| &it.peer));
        let answers = Answers::new((&candidates, &lacking), &self.run.workflow.workflow, self.namespace, topology);
        let has_rows_in_shard = !seen.faults.is_empty() || !found.tasks.is_empty();
        let has_traces = has_rows_in_shard || found.listed.is_some();
        let mut best = None;
        if let Some(index) = answers.best() {
            let (copy, candidate) = (peers.intact().nth(index).expect("a candidate has a copy"), &candidates[index]);
            found.branches = self.unclaimed_branches(Some(copy.state)).await?;
            let remains = match found.outline {
                Some(_) => Remains::Record,
                None if self.has_batch_at(&found.branches, candidate.end()).await? => Remains::LaterEvents,
                None if has_rows_in_shard => Remains::Traces,
                None => Remains::Nothing,
            };
            best = Some(Offer {
                copy,
                is_open: copy.state.is_open(),
                was_here: !has_traces && self.has_had(copy.state).await?,
                objection: answers.objection(candidate, remains),
                shortfall: shortfall(found.outline.as_ref(), remains, &Outline::of(copy.state)),
            });
        }
        let fault = if seen.faults.is_empty() { Fault::Missing.to_string() } else { describe(&seen.faults) };
        match (LostState { remedy: self.remedy, has_traces, best }).verdict() {
            Replacement::Unneeded => Ok(Plan::Nothing),
            Replacement::RefuseToRunAgain => Ok(Plan::Over { fault }),
            Replacement::RefuseWithoutCopy => Ok(Plan::Refuse { fault, obstacle: peers.explain() }),
            Replacement::RefuseCopy(copy, objection) => {
                Ok(Plan::Refuse { fault, obstacle: format!("cluster {} {objection}", copy.answer.peer) })
            }
            Replacement::Discard => {
                found.branches = self.unclaimed_branches(None).await?;
                Ok(self.write(fault, found, None))
            }
            Replacement::Take(copy, shortfall) => {
                match (shortfall, &mut found.outline) {
                    (Shortfall::Events, Some(own)) => {
                        found.given_up = Some(self.here.intact_batches_beyond(&own.histories, copy.state).await?);
                    }
                    (Shortfall::Buffer, Some(own)) => own.buffered.clear(),
                    (Shortfall::UnnamedEvents, _) => found.given_up = Some(Vec::new()),
                    (Shortfall::Nothing, _) => {}
                    (Shortfall::Events | Shortfall::Buffer, None) => unreachable!("only a record shows that shortfall"),
                }
                self.take_copy(fault, found, copy, peers).await
            }
        }
    }

    /// Whether one of these branches has an intact batch that begins with an event.
    async fn has_batch_at(&self, branches: &[Branch], first: EventId) -> Result<bool, Status> {
        let (store, workflow) = (&self.here.scrubbing.store, &self.run.workflow);
        for branch in branches {
            match store.read_history(self.shard, workflow, branch, first, first.next(), 1).await {
                Ok(_) => return Ok(true),
                Err(HistoryError::NotFound | HistoryError::DataLoss(_)) => {}
                Err(HistoryError::Unavailable(cause)) => return Err(unavailable(cause)),
            }
        }
        Ok(false)
    }

    async fn take_copy(
        &self,
        fault: String,
        found: Found,
        copy: IntactCopy<'_>,
        peers: &Peers,
    ) -> Result<Plan, Status> {
        // Events that are given up must not pass for those of the copy.
        let own = if found.given_up.is_some() { None } else { found.outline.as_ref() };
        let events = match self.here.gather_events(self.run, &Outline::of(copy.state), own, &peers.copies).await {
            Ok(events) => Some(events),
            Err(obstacle) => return Ok(Plan::Refuse { fault, obstacle }),
        };
        let current = self.other_current(&found).await?;
        let becomes_current = self.becomes_current(current.as_ref(), copy.state, copy.answer.is_current);
        if !becomes_current && needs_placement(&found, current.as_ref(), copy.state) {
            return Ok(Plan::Refuse { fault, obstacle: "it may be newer than the current run here".into() });
        }
        reach(Probe::RepairFromPeer);
        let content = Content { state: copy.state.clone(), source: Source::Peer, events, becomes_current };
        Ok(self.write(fault, found, Some(content)))
    }

    /// The workflow's current run, if that is another run and is stored.
    async fn other_current(&self, found: &Found) -> Result<Option<OtherRun>, Status> {
        let Some(run) = found.current.filter(|run| *run != self.run.run) else { return Ok(None) };
        let other = RunKey { workflow: self.run.workflow.clone(), run };
        let stored = self.here.scrubbing.store.run(self.shard, &other).await.map_err(unavailable)?;
        Ok(stored.map(|stored| match MutableState::read(stored) {
            Ok(state) => OtherRun::Intact {
                is_open: state.is_open(),
                clock: RunClock::from_state(&state),
                started: RunClock::at_start(&state),
            },
            Err(_) => OtherRun::Damaged,
        }))
    }

    /// A running run is always current. It takes the pointer from another run only if that one is closed, and a peer agrees.
    fn becomes_current(&self, current: Option<&OtherRun>, state: &MutableState, is_peers_current: bool) -> bool {
        let is_running = state.execution.is_running();
        match current {
            None => is_running || is_peers_current,
            Some(OtherRun::Intact { is_open: false, clock, .. }) if !is_running => {
                is_peers_current && *clock < RunClock::from_state(state)
            }
            Some(OtherRun::Intact { is_open: false, .. }) => is_peers_current || self.remedy == Remedy::Accept,
            Some(OtherRun::Intact { is_open: true, .. } | OtherRun::Damaged) => false,
        }
    }

    fn found(&self, seen: &Inspection, outline: Option<Outline>) -> Found {
        let items = seen.stored.iter().flat_map(|stored| &stored.items).map(|(key, _)| key.clone()).collect();
        Found {
            record: seen.stored.as_ref().map(|it| it.record),
            outline,
            current: seen.current,
            items,
            ..Found::default()
        }
    }

    fn write(&self, fault: String, found: Found, content: Option<Content>) -> Plan {
        Plan::Write { fault, repair: Box::new(Repair { run: self.run.clone(), found, content }) }
    }

    /// The run's tasks that its state would name. No index leads from a run to its tasks, so this reads the shard's queues.
    async fn stored_tasks(&self) -> Result<Vec<(Category, TaskKey)>, Status> {
        let mut keys = Vec::new();
        for category in [Category::Transfer, Category::Divergence, Category::Timer] {
            let mut after = None;
            loop {
                let page = self.here.scrubbing.store.tasks(self.shard, category, after, TASK_PAGE).await;
                let page = page.map_err(unavailable)?;
                keys.extend(page.iter().filter(|task| task.run == *self.run).map(|task| (category, task.key)));
                let Some(last) = page.get(TASK_PAGE - 1) else { break };
                after = Some(last.key);
            }
        }
        Ok(keys)
    }

    async fn unclaimed_branches(&self, copy: Option<&MutableState>) -> Result<Vec<Branch>, Status> {
        let mut trees = BTreeSet::from([self.run.run]);
        trees.extend(copy.iter().flat_map(|state| state.histories.all()).map(|history| history.branch.tree));
        self.here.scrubbing.store.unclaimed_branches(self.shard, self.run, trees).await.map_err(unavailable)
    }

    pub(super) async fn listed(&self) -> Result<Option<Box<VisibilityRecord>>, Status> {
        if !self.here.scrubbing.has_visibility {
            return Ok(None);
        }
        Ok(self.here.scrubbing.store.listed(self.run).await.map_err(unavailable)?.map(Box::new))
    }

    async fn has_had(&self, state: &MutableState) -> Result<bool, Status> {
        let is_open = state.is_open();
        let (_, has_had_start) =
            self.here.history.evidence(self.run, state.start_clock()).await.map_err(failure_status)?;
        // The caller knows better whether a closed run is due for erasure.
        Ok(has_had_start && (is_open || !state.is_visible()))
    }

    pub(super) fn role(&self) -> Role {
        let view = self.here.metadata.clusters().view();
        match self.namespace.executed_ids(view.current()).contains(&self.run.workflow.workflow) {
            true => Role::Active,
            false => Role::Standby,
        }
    }
}

/// Compares a copy with what is left of this cluster's run. `own`: what its record says, if that is intact.
fn shortfall(own: Option<&Outline>, remains: Remains, copy: &Outline) -> Shortfall {
    match own {
        Some(own) if !copy.has_all_events_of(own) => Shortfall::Events,
        Some(own) if !own.has_all_events_of(copy) => Shortfall::Buffer,
        None if remains == Remains::LaterEvents => Shortfall::UnnamedEvents,
        Some(_) | None => Shortfall::Nothing,
    }
}

/// A workflow's current run, beside the run that is repaired.
enum OtherRun {
    Intact { is_open: bool, clock: RunClock, started: RunClock },
    Damaged,
}

impl OtherRun {
    /// While a workflow's pointer is lost, a caller can start a second run beside the open one.
    fn has_started_after(&self, state: &MutableState) -> bool {
        matches!(self, Self::Intact { started, .. } if RunClock::at_start(state) < *started)
    }
}

/// Whether a run that this cluster lacks must arrive by replication, which chooses the current run. A repair would store it behind an
/// older run. Replication would then skip its events as duplicates, and the older run would stay current for good.
fn needs_placement(found: &Found, current: Option<&OtherRun>, copy: &MutableState) -> bool {
    let may_be_newest = match current {
        Some(OtherRun::Intact { clock, .. }) => *clock < RunClock::from_state(copy),
        Some(OtherRun::Damaged) => false,
        None => found.current.is_none() && found.tasks.is_empty(),
    };
    found.record.is_none() && may_be_newest
}

fn describe_diagnosis(diagnosis: Diagnosis<'_, IntactCopy<'_>>, faults: &[Fault]) -> String {
    match diagnosis {
        Diagnosis::RewrittenEvents(copy) => {
            format!("it has gone on from an older copy, and contradicts cluster {}", copy.answer.peer)
        }
        Diagnosis::ErasedBy(peer) => format!("it is open here, but cluster {peer} has erased it"),
        Diagnosis::Faults => describe(faults),
        Diagnosis::NoCurrentRun => "its workflow has no current run".into(),
        Diagnosis::EarlierRunIsCurrent => "an earlier run is its workflow's current run".into(),
    }
}

pub(super) fn describe(faults: &[Fault]) -> String {
    Vec::from_iter(faults.iter().map(Fault::to_string)).join(", and ")
}

pub(super) fn unavailable(cause: Unavailable) -> Status {
    Status::unavailable(cause.0)
}

fn not_damaged() -> Status {
    Status::failed_precondition(
        "the run is not damaged; to remove it from all clusters, use `temporal workflow delete`",
    )
}

const TASK_PAGE: usize = 1_000;
