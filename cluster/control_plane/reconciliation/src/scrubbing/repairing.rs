//! Decides what may be written for one damaged run, and has its shard write that.
//!
//! | What is intact here | What proves the content |
//! | --- | --- |
//! | The record and the items | Their checksums prove the events, from whichever cluster. Tasks follow from the state. |
//! | Less | A peer's copy that matches its own checksums, if it has [all that this cluster has acknowledged](replicator::workflow::copies). |
//!
//! A run that was rolled back matches its checksums. Only the rows that follow from its state give it away: its tasks, its pointer and
//! its visibility record. So those are written anew only after the peers were asked: otherwise the repair would erase the evidence,
//! and an activity that has completed since would run again.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use documents::scrubs::subject;
use host_calls::is_moved;
use integrity::{Fault, Inspection, inspect};
use multi_host::{operator_calls::failure_status, workflow_routes::host_response};
use proto::meridian::verification::v1::{
    Damage, Remedy, RepairRunRequest, RepairRunResponse, Sacrifice, Scrubs,
    verification_service_client::VerificationServiceClient,
};
use replicator::{
    history::Branch,
    ids::{EventId, RunKey, ShardId},
    io::Failure,
    namespace::Namespace,
    ndc::RunClock,
    probes::{Probe, reach},
    task::{Category, TaskKey},
    version::Topology,
    workflow::{
        MutableState,
        copies::{Answers, Candidate, Original, Remains},
        repair::{Content, Found, Repair, Source},
        state::checked::Outline,
    },
};
use store::{HistoryError, Store as _, Unavailable};
use tokio::time::{Instant, sleep};
use tonic::Status;
use tracing::{error, warn};

use super::{
    copies::{ACKNOWLEDGEMENT_TIMEOUT, PeerCopy},
    sacrifices::time_after,
};
use crate::Reconciler;

/// Serves `RepairRun`, on the host that owns the run.
pub(crate) async fn repair_run(here: &Reconciler, request: RepairRunRequest) -> Result<RepairRunResponse, Status> {
    let (namespace, run) = here.run_key(&request.namespace, request.run.as_ref())?;
    let remedy = Remedy::try_from(request.remedy).map_err(|_| Status::invalid_argument("remedy is not known"))?;
    let shard = here.history.shard_of(&run.workflow);
    let compares = request.compare || remedy != Remedy::Unspecified;
    let case = Case {
        here,
        namespace: &namespace,
        run: &run,
        shard,
        remedy,
        compares,
        deadline: Instant::now() + ACKNOWLEDGEMENT_TIMEOUT,
    };
    let mut route = here.route_to(&run.workflow);
    loop {
        let response = match route.next().await? {
            None => Box::pin(case.repair_and_record()).await,
            Some(host) => {
                let mut client = VerificationServiceClient::new(host.channel());
                host_response(host.await_response(client.repair_run(request.clone())).await)
            }
        };
        if !response.as_ref().is_err_and(is_moved) {
            return response;
        }
    }
}

/// One request to repair a run.
struct Case<'a> {
    here: &'a Reconciler,
    namespace: &'a Namespace,
    run: &'a RunKey,
    shard: ShardId,
    remedy: Remedy,
    /// Whether the peers are asked even if the run matches its checksums, or is not here.
    compares: bool,
    /// Until when peers that lag are waited for.
    deadline: Instant,
}

/// What is to be done about a run. The strings are clauses: what is wrong, and why that is not repaired.
enum Plan {
    Nothing,
    Write(String, Box<Repair>),
    Refuse(String, String),
    /// It is open in one cluster, although another has erased it.
    Over(String),
}

impl Case<'_> {
    async fn repair_and_record(&self) -> Result<RepairRunResponse, Status> {
        let (mut repaired, mut was_stored) = (None::<String>, false);
        let may_write = self.here.history.repairs_automatically() || self.remedy != Remedy::Unspecified;
        let (mut outcome, mut is_sacrifice) = (None, false);
        for _ in 0..MAX_ATTEMPTS {
            let has_visibility = self.here.scrubbing.has_visibility;
            let seen = inspect(&self.here.scrubbing.store, self.shard, self.run, has_visibility).await;
            let seen = seen.map_err(unavailable)?;
            was_stored |= repaired.is_none() && (seen.stored.is_some() || !seen.faults.is_empty());
            // After a write, the next round checks its result. A lost record may have left items behind, which only then show.
            let is_back_intact = repaired.is_some() && seen.state.is_some() && seen.faults.is_empty();
            let plan = match self.remedy == Remedy::Discard && is_back_intact {
                // A peer's task that had waited in quarantine has created the discarded run anew.
                true => Plan::Nothing,
                false => Box::pin(self.plan(seen.clone())).await?,
            };
            if let Plan::Write(fault, repair) = &plan
                && !is_sacrifice
                && Box::pin(self.gives_up_writes(repair, seen)).await?
            {
                self.prepare_sacrifice(fault).await?;
                is_sacrifice = true;
            }
            outcome = match plan {
                Plan::Nothing => Some((repaired.clone(), String::new(), false)),
                Plan::Refuse(fault, obstacle) => {
                    reach(Probe::RepairIsRefused);
                    Some((Some(fault), obstacle, false))
                }
                Plan::Over(fault) => Some((Some(fault), OVER.into(), true)),
                Plan::Write(fault, _) if !may_write => Some((Some(fault), REPAIR_IS_OFF.into(), false)),
                Plan::Write(fault, repair) => match self.here.history.repair(*repair).await {
                    Ok(()) => {
                        repaired.get_or_insert(fault);
                        None
                    }
                    Err(Failure::FailedPrecondition(obstacle)) => Some((Some(fault), obstacle, false)),
                    Err(Failure::Unavailable(_) | Failure::Damaged(_)) => {
                        sleep(RETRY_DELAY).await;
                        None
                    }
                    Err(failure) => return Err(failure_status(failure)),
                },
            };
            if outcome.is_some() {
                break;
            }
        }
        let busy = || Status::unavailable("the run changed during every attempt to repair it; try again");
        let (fault, obstacle, is_over) = outcome.ok_or_else(busy)?;
        let damage = self.entry(fault.clone().unwrap_or_default(), obstacle);
        // A comparison reports a run that is missing without a trace. It is no damage until something here refers to it.
        let is_traced = was_stored || !damage.obstacle.is_empty() && self.listed().await?.is_some();
        let is_finding = fault.is_some() && is_traced || self.here.has_finding(&damage);
        if is_finding || is_sacrifice {
            self.here.record(damage.clone()).await?;
        }
        if repaired.is_some() && was_stored {
            self.here.scrubbing.needs_comparison.store(true, Relaxed);
        }
        Ok(RepairRunResponse { damage: fault.map(|_| damage), is_over })
    }

    /// Whether a repair is one that only the operator's remedy allows, and that may leave this cluster with less than it has confirmed.
    async fn gives_up_writes(&self, repair: &Repair, seen: Inspection) -> Result<bool, Status> {
        Ok(match self.remedy {
            Remedy::Unspecified => false,
            Remedy::Discard => repair.content.is_none(),
            Remedy::Accept => {
                matches!(Case { remedy: Remedy::Unspecified, ..*self }.plan(seen).await?, Plan::Refuse(..))
            }
        })
    }

    async fn prepare_sacrifice(&self, fault: &str) -> Result<(), Status> {
        let damage = self.entry(fault.to_owned(), "an operator's remedy is being applied".into());
        match self.is_active() {
            true => self.here.set_sacrifice(&damage, Sacrifice::Final).await,
            false => self.here.leave_in_sync_set(&damage, &self.run.workflow).await,
        }
    }

    async fn plan(&self, mut seen: Inspection) -> Result<Plan, Status> {
        if seen.faults.is_empty() && !self.compares {
            return Ok(Plan::Nothing);
        }
        let store = &self.here.scrubbing.store;
        seen.current = store.current(self.shard, &self.run.workflow).await.map_err(unavailable)?.map(|it| it.run.run);
        let needs_peers = !(self.remedy == Remedy::Discard && seen.state.is_none());
        let (copies, problems) = match needs_peers {
            true => {
                self.here
                    .copies(self.namespace, self.run, seen.state.as_ref().map(MutableState::start_clock), self.deadline)
                    .await
            }
            false => Default::default(),
        };
        let peers = Peers { copies, problems };
        let Some(own) = seen.state.take() else { return self.plan_without_state(&seen, &peers).await };
        for (copy, original) in peers.states() {
            if self.here.original(&own, copy).await == Ok(Some(Original::Theirs)) {
                return self.plan_with_rewritten_events(&seen, own, (copy, original), &peers).await;
            }
        }
        self.plan_with_state(&seen, own, &peers).await
    }

    /// A peer has the original of events that were [written again](super::contradictions) here.
    async fn plan_with_rewritten_events(
        &self,
        seen: &Inspection,
        own: MutableState,
        (copy, original): (&PeerCopy, &MutableState),
        peers: &Peers,
    ) -> Result<Plan, Status> {
        let fault = format!("it has gone on from an older copy, and contradicts cluster {}", copy.peer);
        if self.remedy == Remedy::Unspecified {
            return Ok(Plan::Refuse(fault, "that would give up its later events".into()));
        }
        let outline = Outline::of(&own);
        let events =
            self.here.gather_events(self.run, &outline, Some(&outline), &[]).await.map_err(Status::unavailable)?;
        let found = Found {
            tasks: [self.stored_tasks().await?, own.outstanding().collect()].concat(),
            given_up: Some(events.concat()),
            branches: own.local.replaced_branches.clone(),
            ..self.found(seen, Some(outline))
        };
        match self.remedy {
            Remedy::Discard => Ok(self.write(fault, found, None)),
            _ => self.take_copy(fault, found, copy, original, peers).await,
        }
    }

    /// The record and the items match their checksums.
    async fn plan_with_state(&self, seen: &Inspection, mut own: MutableState, peers: &Peers) -> Result<Plan, Status> {
        let outline = Outline::of(&own);
        let lacks_tasks = seen.faults.iter().any(|fault| matches!(fault, Fault::Tasks(_) | Fault::Pointer));
        let may_be_rolled_back = lacks_tasks || seen.faults.contains(&Fault::Visibility);
        let is_active = self.is_active();
        let eraser = peers.copies.iter().find(|copy| copy.state.is_none() && copy.has_had_start);
        let eraser = eraser.filter(|_| own.is_open() && (lacks_tasks || self.compares && !is_active));
        let is_peers_current = peers.states().any(|(copy, state)| copy.is_current && state.digest() == own.digest());
        let mut found = self.found(seen, Some(outline.clone()));
        let rival = self.other_current(&found).await?;
        let becomes_current = self.becomes_current(rival.as_ref(), &own, is_peers_current);
        let is_pointer_wrong =
            self.compares && seen.current != Some(self.run.run) && is_peers_current && own.is_visible();
        let fault = match (eraser, &seen.faults[..]) {
            (Some(copy), _) => format!("it is open here, but cluster {} has erased it", copy.peer),
            (None, []) if is_pointer_wrong && seen.current.is_none() => "its workflow has no current run".into(),
            (None, []) if is_pointer_wrong && becomes_current && !own.execution.is_zombie() => {
                "an earlier run is its workflow's current run".into()
            }
            (None, []) if self.remedy == Remedy::Discard => return Err(not_damaged()),
            (None, []) => return Ok(Plan::Nothing),
            (None, faults) => describe(faults),
        };
        if self.remedy == Remedy::Discard {
            found.tasks = [self.stored_tasks().await?, own.outstanding().collect()].concat();
            found.branches = own.local.replaced_branches;
            return Ok(self.write(fault, found, None));
        }
        // `--accept` keeps the run by giving it new tasks. A standby that has its tasks would gain nothing from that write.
        if eraser.is_some() && !(self.remedy == Remedy::Accept && (lacks_tasks || is_active)) {
            return Ok(Plan::Over(fault));
        }
        let is_ahead = |state: &MutableState| {
            let theirs = Outline::of(state);
            theirs.has_all_events_of(&outline) && !outline.has_all_events_of(&theirs)
        };
        if let Some((copy, state)) = peers.states().find(|(_, state)| may_be_rolled_back && is_ahead(state)) {
            reach(Probe::RolledBackRunIsFound);
            found.tasks = [self.stored_tasks().await?, own.outstanding().collect()].concat();
            found.branches = own.local.replaced_branches;
            return self.take_copy(fault, found, copy, state, peers).await;
        }
        let is_unconfirmed =
            may_be_rolled_back && own.is_open() && peers.copies.is_empty() && !peers.problems.is_empty();
        if is_unconfirmed && self.remedy != Remedy::Accept {
            return Ok(Plan::Refuse(fault, format!("it may have been rolled back, and {}", peers.explain())));
        }
        let events = match seen.faults.iter().any(|fault| matches!(fault, Fault::Events(_))) {
            false => None,
            true => match self.here.gather_events(self.run, &outline, Some(&outline), &peers.copies).await {
                Ok(events) => Some(events),
                Err(obstacle) => return self.plan_with_lost_events((fault, obstacle), found, own, peers).await,
            },
        };
        if lacks_tasks {
            found.tasks = self.stored_tasks().await?;
        }
        if own.execution.is_running() && rival.is_some_and(|it| it.has_started_after(&own)) && !becomes_current {
            reach(Probe::RunWithoutPointerLoses);
            own.lose_to_later_run();
        }
        reach(Probe::RepairFromOwnState);
        Ok(self.write(fault, found, Some(Content { state: own, source: Source::Own, events, becomes_current })))
    }

    /// The record names events that no cluster has intact. An operator may go back to a peer's copy that ends before them.
    async fn plan_with_lost_events(
        &self,
        (fault, obstacle): (String, String),
        found: Found,
        own: MutableState,
        peers: &Peers,
    ) -> Result<Plan, Status> {
        let Some((copy, state)) = self.best_copy(peers).filter(|_| self.remedy == Remedy::Accept) else {
            return Ok(Plan::Refuse(fault, obstacle));
        };
        let found = Found {
            tasks: [self.stored_tasks().await?, own.outstanding().collect()].concat(),
            given_up: Some(self.here.intact_batches_beyond(&own.histories, state).await?),
            branches: own.local.replaced_branches,
            ..found
        };
        self.take_copy(fault, found, copy, state, peers).await
    }

    fn best_copy<'p>(&self, peers: &'p Peers) -> Option<(&'p PeerCopy, &'p MutableState)> {
        let view = self.here.metadata.clusters().view();
        let topology = &view.federation.topology;
        let candidates = peers.candidates(topology);
        let answers = Answers::new((&candidates, &[]), &self.run.workflow.workflow, self.namespace, topology);
        peers.states().nth(answers.best()?)
    }

    /// The record or the items are damaged or missing.
    async fn plan_without_state(&self, seen: &Inspection, peers: &Peers) -> Result<Plan, Status> {
        let outline = seen.stored.as_ref().and_then(|stored| Outline::read(self.run, stored.state.clone()).ok());
        let mut found = self.found(seen, outline);
        found.tasks = self.stored_tasks().await?;
        let fault = if seen.faults.is_empty() { Fault::Missing.to_string() } else { describe(&seen.faults) };
        let view = self.here.metadata.clusters().view();
        let topology = &view.federation.topology;
        let candidates = peers.candidates(topology);
        let lacking = Vec::from_iter(peers.copies.iter().filter(|it| it.state.is_none()).map(|it| &it.peer));
        let answers = Answers::new((&candidates, &lacking), &self.run.workflow.workflow, self.namespace, topology);
        let best = answers.best().and_then(|index| Some((peers.states().nth(index)?, &candidates[index])));
        let leaves_no_trace = seen.faults.is_empty() && found.tasks.is_empty();
        if seen.stored.is_none() && (self.remedy == Remedy::Discard || best.is_none()) {
            found.listed = self.listed().await?;
            if leaves_no_trace && found.listed.is_none() {
                return Ok(Plan::Nothing);
            }
        }
        if self.remedy == Remedy::Discard {
            found.branches = self.unclaimed_branches(None).await?;
            return Ok(self.write(fault, found, None));
        }
        let Some(((copy, state), candidate)) = best else { return Ok(Plan::Refuse(fault, peers.explain())) };
        found.branches = self.unclaimed_branches(Some(state)).await?;
        if self.remedy != Remedy::Accept {
            // An erasure leaves no trace. So a run that every member has had, and of which nothing is here, is over.
            if leaves_no_trace && self.has_had(state).await? && self.listed().await?.is_none() {
                return Ok(if state.is_open() { Plan::Over(fault) } else { Plan::Nothing });
            }
            let remains = match found.outline {
                Some(_) => Remains::Record,
                None if self.has_batch_at(&found.branches, candidate.end()).await? => Remains::LaterEvents,
                None if leaves_no_trace => Remains::Nothing,
                None => Remains::Traces,
            };
            if let Some(objection) = answers.objection(candidate, remains) {
                return Ok(Plan::Refuse(fault, format!("cluster {} {objection}", copy.peer)));
            }
        } else if let Some(own) = found.outline.as_ref().filter(|own| !Outline::of(state).has_all_events_of(own)) {
            // The operator gives up the events that only this cluster has.
            found.given_up = Some(self.here.intact_batches_beyond(&own.histories, state).await?);
        } else if found.outline.is_none() && self.has_batch_at(&found.branches, candidate.end()).await? {
            // No record says where those events end.
            found.given_up = Some(Vec::new());
        } else if let Some(own) = found.outline.as_mut().filter(|own| !own.has_all_events_of(&Outline::of(state))) {
            // Likewise the events that this cluster had buffered when the peer took the run over.
            own.buffered.clear();
        }
        self.take_copy(fault, found, copy, state, peers).await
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
        copy: &PeerCopy,
        state: &MutableState,
        peers: &Peers,
    ) -> Result<Plan, Status> {
        let wanted = Outline::of(state);
        let own = found.outline.as_ref().filter(|_| found.given_up.is_none());
        let events = match self.here.gather_events(self.run, &wanted, own, &peers.copies).await {
            Ok(events) => Some(events),
            Err(obstacle) => return Ok(Plan::Refuse(fault, obstacle)),
        };
        let current = self.other_current(&found).await?;
        let becomes_current = self.becomes_current(current.as_ref(), state, copy.is_current);
        if !becomes_current && needs_placement(&found, current.as_ref(), state) {
            return Ok(Plan::Refuse(fault, "it may be newer than the current run here".into()));
        }
        reach(Probe::RepairFromPeer);
        Ok(self.write(
            fault,
            found,
            Some(Content { state: state.clone(), source: Source::Peer, events, becomes_current }),
        ))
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
        Plan::Write(fault, Box::new(Repair { run: self.run.clone(), found, content }))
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

    async fn listed(&self) -> Result<Option<Box<replicator::io::VisibilityRecord>>, Status> {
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

    fn is_active(&self) -> bool {
        let view = self.here.metadata.clusters().view();
        self.namespace.executed_ids(view.current()).contains(&self.run.workflow.workflow)
    }

    fn entry(&self, fault: String, obstacle: String) -> Damage {
        Damage {
            cluster: self.here.metadata.clusters().own().name.to_string(),
            namespace: self.namespace.name.clone(),
            workflow_id: self.run.workflow.workflow.to_string(),
            run_id: self.run.run.to_string(),
            fault,
            obstacle,
            time: Some((self.here.now)().into()),
            ..Damage::default()
        }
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

/// The answers of the namespace's other clusters.
struct Peers {
    copies: Vec<PeerCopy>,
    /// A clause about each cluster that has given no copy.
    problems: Vec<String>,
}

impl Peers {
    fn states(&self) -> impl Iterator<Item = (&PeerCopy, &MutableState)> {
        self.copies.iter().filter_map(|copy| Some((copy, copy.state.as_ref()?)))
    }

    /// The copies, in the order of [`Self::states`].
    fn candidates<'a>(&'a self, topology: &'a Topology) -> Vec<Candidate<'a>> {
        self.states().map(|(it, state)| Candidate::of(&it.peer, state, it.has_every_write, topology)).collect()
    }

    /// Why there is no copy, as a clause.
    fn explain(&self) -> String {
        let lacking = self.copies.iter().map(|copy| format!("cluster {} does not have it", copy.peer));
        let all = Vec::from_iter(lacking.chain(self.problems.iter().cloned()));
        if all.is_empty() { "no other cluster has a copy".into() } else { all.join(", and ") }
    }
}

impl Reconciler {
    /// Whether the same copy of a run is recorded as damaged and not repaired.
    fn has_finding(&self, damage: &Damage) -> bool {
        self.scrubbing.results.get().damage.iter().any(|it| subject(it) == subject(damage) && !it.obstacle.is_empty())
    }

    /// Stores an entry, unless it only repeats a finding. An entry without a fault closes the earlier finding.
    pub(super) async fn record(&self, mut damage: Damage) -> Result<(), Status> {
        let earlier = self.scrubbing.results.get().damage.iter().find(|it| subject(it) == subject(&damage)).cloned();
        if let Some(earlier) = earlier {
            if !damage.obstacle.is_empty() && (&earlier.fault, &earlier.obstacle) == (&damage.fault, &damage.obstacle) {
                return Ok(());
            }
            damage.time = Some(time_after(Some(&earlier), (self.now)()).into());
            damage.sacrifice = earlier.sacrifice;
            if damage.fault.is_empty() {
                damage.fault = earlier.fault;
            }
        }
        let Damage { namespace, workflow_id: workflow, run_id: run, fault, obstacle, .. } = &damage;
        match obstacle.as_str() {
            "" => warn!(namespace, workflow, run, fault, "stored data was damaged, and is repaired"),
            _ => error!(namespace, workflow, run, fault, obstacle, "stored data is damaged, and cannot be repaired"),
        }
        self.scrubbing.results.merge(Scrubs { damage: vec![damage], ..Scrubs::default() }).await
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

pub(super) const REPAIR_IS_OFF: &str = "history.repairDamagedRuns is false";
const OVER: &str = "it would run a second time";
/// A repair fails if the run is written between its inspection and the repair's write.
const MAX_ATTEMPTS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(50);
const TASK_PAGE: usize = 1_000;
