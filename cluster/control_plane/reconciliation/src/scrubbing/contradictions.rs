//! A writer whose copy of a run has gone back in time may write other events under the IDs and the version of the lost ones. No version
//! history tells the two apart, so replication cannot resolve that.
//!
//! **The events that were written first stand.** A cluster that has the later ones reports damage, and an operator lets it take the
//! original. A cluster that has the original then drops the later events from its quarantine.

use std::{collections::BTreeSet, time::Duration};

use documents::scrubs::repairs;
use multi_host::operator_calls::failure_status;
use prost::Message as _;
use proto::{
    meridian::verification::v1::RepairRunRequest,
    temporal::server::api::replication::v1::{ReplicationTask, replication_task::Attributes},
};
use replicator::{
    ids::{EventId, RunKey, ShardId},
    io::QuarantinedTask,
    namespace::Namespace,
    ndc::resolution::is_written_again,
    probes::{Probe, reach},
    stream::incoming::{Incoming, IncomingKind},
    version::{ClusterName, FailoverVersion, VersionHistoryItem},
    workflow::{
        MutableState,
        copies::{Original, Writer},
        state::checked::Outline,
    },
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tracing::{info, warn};

use super::{
    copies::{ACKNOWLEDGEMENT_TIMEOUT, PeerCopy, Peers, name_of},
    repair_run,
};
use crate::{Reconciler, repair::copy_branches};

impl Reconciler {
    /// Which side has the original, if a peer's copy contradicts this cluster's. The error is a clause.
    pub(super) async fn original(
        &self,
        namespace: &Namespace,
        own: &MutableState,
        copy: &PeerCopy,
        peers: &Peers,
    ) -> Result<Option<Original>, String> {
        let is_comparable =
            |theirs: &&MutableState| theirs.local.branch_checksums != own.local.branch_checksums && !own.is_imported();
        let Some(theirs) = copy.state.as_ref().filter(is_comparable).map(Outline::of) else { return Ok(None) };
        let outline = Outline::of(own);
        let here = self.gather_events(&own.run, &outline, Some(&outline), &[]).await?;
        let there = self.gather_events(&own.run, &theirs, None, std::slice::from_ref(copy)).await?;
        let writer = |version| self.writer_of(version, namespace, peers);
        Ok(here.iter().find_map(|own| there.iter().find_map(|theirs| Original::of(own, theirs, writer))))
    }

    /// A writer that has not answered counts as the same store, because no stream carries the events that a restored one writes again.
    fn writer_of(&self, version: FailoverVersion, namespace: &Namespace, peers: &Peers) -> Writer {
        let view = self.metadata.clusters().view();
        let topology = &view.federation.topology;
        let is_writer = |cluster: &ClusterName| topology.id_of(cluster) == topology.owner(version);
        let mut floors = peers
            .copies
            .iter()
            .map(|it| (&it.peer, it.version_floor))
            .chain([(view.current(), namespace.version_floor)]);
        match floors.find(|(cluster, _)| is_writer(cluster)) {
            Some((_, floor)) if version < floor => Writer::RestoredStore,
            Some(_) | None => Writer::SameStore,
        }
    }

    /// Looks for contradictions behind the tasks that stay in this host's quarantine, and retries the tasks of runs that a cluster has
    /// repaired. Never returns.
    pub(super) async fn follow_quarantine(&self) {
        let (mut delay, mut before, mut examined) = (FIRST_DELAY, BTreeSet::new(), 0);
        let (mut scrubs, mut known_repairs) = (self.scrubbing.results.subscribe(), BTreeSet::new());
        loop {
            sleep(FIRST_DELAY).await;
            _ = timeout(delay - FIRST_DELAY, scrubs.wait_for(|it| repairs(it) != known_repairs)).await;
            let all = self.history.quarantined().await;
            let all_repairs = repairs(&self.scrubbing.results.get());
            let repaired_runs =
                BTreeSet::from_iter(all_repairs.difference(&known_repairs).map(|it| it.run_id.as_str()));
            for (shard, tasks) in &all {
                self.retry_repaired(*shard, tasks, &repaired_runs).await;
            }
            known_repairs = all_repairs;
            let runs = BTreeSet::from_iter(
                all.iter().flat_map(|(shard, tasks)| tasks.iter().map(|it| (*shard, it.run.clone()))),
            );
            // Each round goes on where the last has ended, so that runs which stay do not keep the others waiting.
            let mut lasting = Vec::from_iter(runs.intersection(&before));
            let first = examined % lasting.len().max(1);
            lasting.rotate_left(first);
            examined = first + MAX_RUNS;
            for (shard, run) in lasting.into_iter().take(MAX_RUNS) {
                let tasks = Vec::from_iter(all[shard].iter().filter(|it| it.run == *run));
                if let Err(status) = Box::pin(self.examine(*shard, run, &tasks)).await {
                    info!(status = status.message(), "cannot compare a run that has tasks in quarantine");
                }
            }
            delay = if runs == before && !runs.is_empty() { MAX_DELAY.min(delay * 2) } else { FIRST_DELAY };
            before = runs;
        }
    }

    /// A task that has waited for the repair of its sender's run must not wait for the end of its backoff too.
    async fn retry_repaired(&self, shard: ShardId, tasks: &[QuarantinedTask], runs: &BTreeSet<&str>) {
        // Only the first task of a run has been tried.
        for task in tasks.iter().filter(|it| 0 < it.tries && runs.contains(it.run.run.to_string().as_str())) {
            // A shard that has moved retries all its tasks.
            _ = self.history.retry_quarantined(shard, task.task).await;
        }
    }

    async fn examine(&self, shard: ShardId, run: &RunKey, tasks: &[&QuarantinedTask]) -> Result<(), Status> {
        let stored = self.scrubbing.store.run(shard, run).await.ok().flatten();
        let own = stored.and_then(|stored| MutableState::read(stored).ok());
        let Some((own, namespace)) = own.zip(self.metadata.namespaces().get_by_id(run.workflow.namespace)) else {
            return Ok(());
        };
        let (name, view) = (name_of(run), self.metadata.clusters().view());
        let comparison =
            RepairRunRequest { namespace: namespace.name.clone(), run: Some(name.clone()), compare: true, remedy: 0 };
        let peers = self.copies(&namespace, run, None, Instant::now() + ACKNOWLEDGEMENT_TIMEOUT).await;
        for copy in &peers.copies {
            let sender = view.federation.topology.id_of(&copy.peer);
            let sent = Vec::from_iter(tasks.iter().copied().filter(|it| Some(it.from.cluster) == sender));
            match (self.original(&namespace, &own, copy, &peers).await.map_err(Status::unavailable)?, &copy.state) {
                (Some(Original::Theirs), _) => return repair_run(self, comparison).await.map(drop),
                // The peer has the later events, and cannot notice the contradiction by itself.
                (Some(Original::Own), _) => self.repair_in(&copy.peer, &comparison).await.map(drop)?,
                (None, Some(theirs)) if sent.iter().any(|it| is_given_up(it, &own, theirs)) => {
                    // The tasks were sent before this copy was read, so the copy has whichever of their events still count.
                    let branches = theirs.histories.all().iter().map(|it| it.versions.to_string()).collect();
                    copy_branches(self, (&namespace, &name), &copy.peer, branches, theirs.histories.current_index())
                        .await?;
                    let obsolete = sent.into_iter().filter(|it| is_about_events(it) || is_given_up(it, &own, theirs));
                    let obsolete = obsolete.map(|it| it.task).collect();
                    self.history.skip_quarantined(shard, obsolete).await.map_err(failure_status)?;
                    reach(Probe::RewrittenEventsAreDropped);
                    warn!(namespace = namespace.name, workflow = %run.workflow.workflow, peer = %copy.peer, "dropped events that their writer has given up");
                }
                (None, _) => {}
            }
        }
        Ok(())
    }
}

/// Whether a task names events that its sender has given up, so that no retry can apply the task.
fn is_given_up(task: &QuarantinedTask, own: &MutableState, sender: &MutableState) -> bool {
    match parse(task).map(|it| it.kind) {
        // A task that carries events which do not contradict the stored ones may be their only copy, and must stay.
        Some(IncomingKind::History(history)) => is_written_again(own, &history.versions, &history.batches),
        Some(IncomingKind::Reference { versions, .. } | IncomingKind::Activity { versions, .. }) => {
            sender.histories.containing(versions.last()).is_none()
        }
        Some(IncomingKind::Deletion { .. }) => false,
        // A sender reads a task's events when it sends the task, and so may have found other events under their IDs.
        None => last_named_event(task).is_some_and(|event| sender.histories.containing(event).is_none()),
    }
}

/// The end of the version history that a task names, whatever events the task carries.
fn last_named_event(task: &QuarantinedTask) -> Option<VersionHistoryItem> {
    let Attributes::HistoryTaskAttributes(history) = ReplicationTask::decode(task.message.clone()).ok()?.attributes?
    else {
        return None;
    };
    let last = history.version_history_items.last()?;
    Some(VersionHistoryItem { event_id: EventId(last.event_id), version: FailoverVersion(last.version) })
}

/// Whether a task does no more than a copy of its sender's branches does.
fn is_about_events(task: &QuarantinedTask) -> bool {
    let has_events = |it: &Incoming| matches!(it.kind, IncomingKind::History(_) | IncomingKind::Reference { .. });
    parse(task).is_some_and(|it| has_events(&it) && !it.hides_run)
}

fn parse(task: &QuarantinedTask) -> Option<Incoming> {
    Incoming::parse(&ReplicationTask::decode(task.message.clone()).ok()?).ok()
}

/// Most tasks leave the quarantine within this time.
const FIRST_DELAY: Duration = Duration::from_secs(5);
const MAX_DELAY: Duration = Duration::from_secs(300);
/// In one round. Each costs a read of its history in every cluster.
const MAX_RUNS: usize = 32;
