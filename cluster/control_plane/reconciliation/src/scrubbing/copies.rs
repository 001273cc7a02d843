//! Reads the peers' copies of a run, and serves this cluster's copy to them.

use std::time::Duration;

use bytes::Bytes;
use host_calls::is_moved;
use metadata::PeerChannel;
use multi_host::{
    operator_calls::{failure_status, named_namespace},
    workflow_routes::host_response,
};
use proto::meridian::verification::v1::{
    ReadEventsRequest, ReadEventsResponse, ReadRunRequest, ReadRunResponse, RepairRunRequest, RepairRunResponse,
    RunName, read_run_response::Item, verification_service_client::VerificationServiceClient,
};
use replicator::{
    history::{Branch, HistoryBatch, content},
    ids::{EventId, RecordVersion, RunKey, TaskId, WorkflowKey},
    io::{ItemKey, ItemKind, StoredRun},
    namespace::Namespace,
    version::{ClusterName, FailoverVersion, Topology, VersionHistories, VersionHistory},
    workflow::{MutableState, chains::record::StartClock, copies::Candidate, state::checked::Outline},
};
use store::{HistoryError, Store};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::Reconciler;

/// What a peer has answered about a run.
pub(super) struct PeerCopy {
    pub(super) peer: ClusterName,
    client: VerificationServiceClient<PeerChannel>,
    /// `None`: it does not have the run.
    pub(super) state: Option<MutableState>,
    pub(super) is_current: bool,
    /// Whether it is known to have every write that this cluster had made when the run was inspected.
    pub(super) has_every_write: bool,
    /// Whether its version vector covers the run's start.
    pub(super) has_had_start: bool,
    /// The peer's present store has written under no lower version.
    pub(super) version_floor: FailoverVersion,
}

/// A peer's copy that matches its checksums.
#[derive(Clone, Copy)]
pub(super) struct IntactCopy<'a> {
    pub(super) answer: &'a PeerCopy,
    pub(super) state: &'a MutableState,
}

/// The answers of the namespace's other clusters.
#[derive(Default)]
pub(super) struct Peers {
    pub(super) copies: Vec<PeerCopy>,
    /// A clause about each cluster that has given no answer.
    pub(super) problems: Vec<String>,
}

impl Peers {
    pub(super) fn intact(&self) -> impl Iterator<Item = IntactCopy<'_>> {
        self.copies.iter().filter_map(|answer| Some(IntactCopy { answer, state: answer.state.as_ref()? }))
    }

    /// The peers that have had the run, and have it no longer.
    pub(super) fn erasers(&self) -> impl Iterator<Item = &ClusterName> {
        self.copies.iter().filter(|it| it.state.is_none() && it.has_had_start).map(|it| &it.peer)
    }

    /// The copies, in the order of [`Self::intact`].
    pub(super) fn candidates<'a>(&'a self, topology: &'a Topology) -> Vec<Candidate<'a>> {
        let candidate =
            |IntactCopy { answer, state }| Candidate::of(&answer.peer, state, answer.has_every_write, topology);
        self.intact().map(candidate).collect()
    }

    /// Why there is no copy, as a clause.
    pub(super) fn explain(&self) -> String {
        let lacking = self.copies.iter().map(|copy| format!("cluster {} does not have it", copy.peer));
        let all = Vec::from_iter(lacking.chain(self.problems.iter().cloned()));
        if all.is_empty() { "no other cluster has a copy".into() } else { all.join(", and ") }
    }
}

impl Reconciler {
    /// Asks the namespace's other Meridian clusters for their copies.
    /// Until `deadline`, a peer that lacks writes of this cluster is waited for.
    pub(super) async fn copies(
        &self,
        namespace: &Namespace,
        run: &RunKey,
        start: Option<StartClock>,
        deadline: Instant,
    ) -> Peers {
        let (view, mut copies, mut problems) = (self.metadata.clusters().view(), Vec::new(), Vec::new());
        for peer in view.peers.values().filter(|peer| namespace.is_on(&peer.name) && peer.temporal.is_none()) {
            let client = VerificationServiceClient::new(peer.channel.clone()).max_decoding_message_size(usize::MAX);
            let copy = timeout(PEER_TIMEOUT, self.copy_of(&peer.name, client, run, start, deadline)).await;
            match copy.unwrap_or_else(|_| Err("does not respond".into())) {
                Ok(copy) => copies.push(copy),
                Err(problem) => problems.push(format!("cluster {} {problem}", peer.name)),
            }
        }
        Peers { copies, problems }
    }

    /// Has a peer inspect its copy of a run, and repair that copy if it can. The peer records what it finds.
    pub(crate) async fn repair_in(
        &self,
        peer: &ClusterName,
        request: &RepairRunRequest,
    ) -> Result<RepairRunResponse, Status> {
        let channel = self.metadata.clusters().view().peers.get(peer).map(|it| it.channel.clone());
        let channel = channel.ok_or_else(|| Status::unavailable(format!("cluster {peer} is not connected")))?;
        let response =
            timeout(REPAIR_TIMEOUT, VerificationServiceClient::new(channel).repair_run(request.clone())).await;
        Ok(response.map_err(|_| Status::unavailable(format!("cluster {peer} does not respond")))??.into_inner())
    }

    async fn copy_of(
        &self,
        peer: &ClusterName,
        mut client: VerificationServiceClient<PeerChannel>,
        run: &RunKey,
        start: Option<StartClock>,
        deadline: Instant,
    ) -> Result<PeerCopy, String> {
        let has_acknowledged = self.wait_for_acknowledgement(peer, &run.workflow, deadline).await;
        let (version, task) = start.unwrap_or((FailoverVersion::EMPTY, TaskId(0)));
        let request = ReadRunRequest {
            namespace: run.workflow.namespace.to_string(),
            run: Some(name_of(run)),
            start_version: version.0,
            start_task_id: task.0,
        };
        let response =
            client.read_run(request).await.map_err(|status| format!("gives no copy ({})", status.message()))?;
        let ReadRunResponse { record, items, is_current, has_applied_all, has_had_start, version_floor } =
            response.into_inner();
        let item = |Item { kind, key, value }| {
            Some((ItemKey { kind: ItemKind::ALL.into_iter().find(|it| *it as i32 == kind)?, key }, value))
        };
        let items = items.into_iter().filter_map(item).collect();
        let stored = record.map(|state| StoredRun { run: run.clone(), record: RecordVersion(0), state, items });
        let state = stored.map(MutableState::read).transpose().map_err(|_| "has a damaged copy too")?;
        let has_every_write = has_acknowledged && has_applied_all;
        let version_floor = FailoverVersion(version_floor);
        Ok(PeerCopy { peer: peer.clone(), client, state, is_current, has_every_write, has_had_start, version_floor })
    }

    /// Waits briefly until a peer has acknowledged all that this cluster has written so far in a workflow's namespace.
    async fn wait_for_acknowledgement(&self, peer: &ClusterName, workflow: &WorkflowKey, deadline: Instant) -> bool {
        let asked_at = (self.now)();
        loop {
            let lags = self.lags.by_peer().await;
            let Some(lag) = lags.get(peer.as_str()).filter(|lag| lag.is_connected) else { return false };
            let oldest = lag.unreplicated.get(&workflow.namespace).and_then(|it| it.since);
            let is_resyncing = lag.has_gap || lag.resyncing.contains(&workflow.namespace);
            if lag.is_complete && !is_resyncing && oldest.is_none_or(|oldest| asked_at < oldest) {
                return true;
            }
            if deadline <= Instant::now() {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// All batches of each branch of `wanted`. Each batch comes from the first place that has it intact: this cluster's branches in
    /// `own`, then the peers'. The error is a clause.
    pub(super) async fn gather_events(
        &self,
        run: &RunKey,
        wanted: &Outline,
        own: Option<&Outline>,
        copies: &[PeerCopy],
    ) -> Result<Vec<Vec<HistoryBatch>>, String> {
        let own = own.iter().flat_map(|outline| outline.histories.all()).map(|history| (None, history));
        let theirs = copies.iter().filter_map(|copy| Some((copy, copy.state.as_ref()?.histories.all())));
        let all = Vec::from_iter(own.chain(theirs.flat_map(|(copy, all)| all.iter().map(move |it| (Some(copy), it)))));
        let mut events = Vec::new();
        for (index, history) in wanted.histories.all().iter().enumerate() {
            let sources = Vec::from_iter(all.iter().filter_map(|(copy, other)| {
                let end = other.versions.lowest_common_ancestor(&history.versions)?.event_id.next();
                Some(EventSource { copy: *copy, branch: &other.branch, end })
            }));
            // A place may have intact batches with other content, as after a rollback. The next attempt then does without it.
            let mut result = Err("no other cluster has its events".into());
            for skipped in 0..sources.len() {
                let batches = self.read_branch(&run.workflow, &history.versions, &sources[skipped..]).await;
                let is_proved = batches.as_ref().is_ok_and(|it| wanted.has_checksum(index, content::sum(it)));
                result = batches.and_then(|it| if is_proved { Ok(it) } else { Err(NO_MATCH.into()) });
                if result.is_ok() {
                    break;
                }
            }
            events.push(result?);
        }
        Ok(events)
    }

    /// The batches of this cluster's current branch that a copy lacks, without those that cannot be read.
    pub(super) async fn intact_batches_beyond(
        &self,
        own: &VersionHistories,
        copy: &MutableState,
    ) -> Result<Vec<HistoryBatch>, Status> {
        let (history, workflow) = (own.current(), &copy.run.workflow);
        let shared = history.versions.lowest_common_ancestor(&copy.histories.current().versions);
        let (mut batches, mut next) = (Vec::new(), shared.map_or(EventId::FIRST, |it| it.event_id.next()));
        let (shard, end) = (self.history.shard_of(workflow), history.versions.last().event_id.next());
        while next < end {
            let batch = match self.scrubbing.store.read_history(shard, workflow, &history.branch, next, end, 1).await {
                Ok(page) => page.batches.into_iter().next().and_then(|it| HistoryBatch::from_bytes(it.events).ok()),
                Err(HistoryError::NotFound | HistoryError::DataLoss(_)) => None,
                Err(HistoryError::Unavailable(cause)) => return Err(Status::unavailable(cause.0)),
            };
            // Nothing says where a lost batch ends, so each later event is tried as the beginning of a batch.
            next = batch.as_ref().map_or(next, HistoryBatch::last).next();
            batches.extend(batch);
        }
        Ok(batches)
    }

    async fn read_branch(
        &self,
        workflow: &WorkflowKey,
        versions: &VersionHistory,
        sources: &[EventSource<'_>],
    ) -> Result<Vec<HistoryBatch>, String> {
        let (mut batches, mut next) = (Vec::<HistoryBatch>::new(), EventId::FIRST);
        while next <= versions.last().event_id {
            // A page with one damaged batch fails whole. If each place has damage in it, the batches are read one by one.
            let attempts = [PAGE_EVENTS, 1].into_iter().flat_map(|size| sources.iter().map(move |it| (it, size)));
            let mut page = None;
            for (source, size) in Vec::from_iter(attempts.filter(|(source, _)| next < source.end)) {
                page = self.read_page(workflow, source, next, size).await;
                if page.is_some() {
                    break;
                }
            }
            batches.extend(page.ok_or_else(|| format!("no cluster that responds has event {next} intact"))?);
            next = batches.last().map_or(next, |last| last.last().next());
        }
        Ok(batches)
    }

    /// At least one batch, beginning at `first`.
    async fn read_page(
        &self,
        workflow: &WorkflowKey,
        source: &EventSource<'_>,
        first: EventId,
        max_events: i32,
    ) -> Option<Vec<HistoryBatch>> {
        let request = ReadEventsRequest {
            namespace: workflow.namespace.to_string(),
            workflow_id: workflow.workflow.to_string(),
            branch_token: source.branch.token(),
            first_event_id: first.0,
            end_event_id: source.end.0,
            max_events,
        };
        let response = match source.copy {
            None => read_events(self, request).await.ok()?,
            Some(copy) => {
                timeout(PEER_TIMEOUT, copy.client.clone().read_events(request)).await.ok()?.ok()?.into_inner()
            }
        };
        let batches = response.batches.into_iter().map(HistoryBatch::from_bytes).collect::<Result<Vec<_>, _>>().ok()?;
        let follow = |next: EventId, it: &HistoryBatch| (it.first() == next).then(|| it.last().next());
        batches.iter().try_fold(first, follow).filter(|end| first < *end).map(|_| batches)
    }
}

/// A branch of some cluster that has the wanted events before `end`.
struct EventSource<'a> {
    /// `None`: this cluster.
    copy: Option<&'a PeerCopy>,
    branch: &'a Branch,
    end: EventId,
}

/// Serves `ReadRun`, from the host that owns the run.
pub(crate) async fn read_run(here: &Reconciler, request: ReadRunRequest) -> Result<ReadRunResponse, Status> {
    let (_, run) = here.run_key(&request.namespace, request.run.as_ref())?;
    let mut route = here.route_to(&run.workflow);
    loop {
        let response = match route.next().await? {
            None => {
                read_run_here(here, &run, (FailoverVersion(request.start_version), TaskId(request.start_task_id))).await
            }
            Some(host) => {
                let mut client = VerificationServiceClient::new(host.channel()).max_decoding_message_size(usize::MAX);
                host_response(host.await_response(client.read_run(request.clone())).await)
            }
        };
        if !response.as_ref().is_err_and(is_moved) {
            return response;
        }
    }
}

async fn read_run_here(here: &Reconciler, run: &RunKey, start: StartClock) -> Result<ReadRunResponse, Status> {
    // The evidence comes first, so that the rows are at least as new.
    let (has_applied_all, has_had_start) = here.history.evidence(run, start).await.map_err(failure_status)?;
    let (store, shard) = (&here.scrubbing.store, here.history.shard_of(&run.workflow));
    let current = store.current(shard, &run.workflow).await.map_err(|cause| Status::unavailable(cause.0))?;
    let is_current = current.as_ref().is_some_and(|current| current.run == *run);
    let stored =
        if is_current { current } else { store.run(shard, run).await.map_err(|it| Status::unavailable(it.0))? };
    let (record, items) = stored.map_or((None, Vec::new()), |stored| (Some(stored.state), stored.items));
    let items =
        items.into_iter().map(|(ItemKey { kind, key }, value)| Item { kind: kind as i32, key, value }).collect();
    let version_floor = here.metadata.namespaces().get_by_id(run.workflow.namespace).map_or(0, |it| it.version_floor.0);
    Ok(ReadRunResponse { record, items, is_current, has_applied_all, has_had_start, version_floor })
}

/// Serves `ReadEvents`.
pub(crate) async fn read_events(here: &Reconciler, request: ReadEventsRequest) -> Result<ReadEventsResponse, Status> {
    let namespace = named_namespace(&here.metadata, &request.namespace)?.id;
    let workflow = WorkflowKey { namespace, workflow: request.workflow_id.as_str().into() };
    let branch = Branch::from_token(&request.branch_token);
    let branch = branch.map_err(|_| Status::invalid_argument("branch_token is malformed"))?;
    let (first, end) = (EventId(request.first_event_id), EventId(request.end_event_id));
    if first < EventId::FIRST || end <= first {
        return Err(Status::invalid_argument("first_event_id must be at least 1, and below end_event_id"));
    }
    let (shard, max_events) = (here.history.shard_of(&workflow), request.max_events.clamp(1, PAGE_EVENTS));
    let page =
        here.scrubbing.store.read_history(shard, &workflow, &branch, first, end, max_events.unsigned_abs() as usize);
    let batches: Vec<Bytes> = match page.await {
        Ok(page) => page.batches.into_iter().map(|batch| batch.events).collect(),
        Err(HistoryError::NotFound) => return Err(Status::not_found("the branch has no such events")),
        Err(HistoryError::DataLoss(text)) => return Err(Status::data_loss(text)),
        Err(HistoryError::Unavailable(cause)) => return Err(Status::unavailable(cause.0)),
    };
    Ok(ReadEventsResponse { batches })
}

pub(super) fn name_of(run: &RunKey) -> RunName {
    RunName { workflow_id: run.workflow.workflow.to_string(), run_id: run.run.to_string() }
}

const NO_MATCH: &str = "no cluster has events that match its checksum";
const PAGE_EVENTS: i32 = 1_000;
const PEER_TIMEOUT: Duration = Duration::from_secs(15);
/// A peer may have to wait for each of its own peers.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
/// How long one request waits for peers that lag, over all peers and all its rounds. An operator's command waits twice as long.
pub(super) const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
