//! A writer whose copy of a run has gone back in time may write other events under the IDs and the version of the lost ones. No version
//! history tells the two apart, so replication cannot resolve that.
//!
//! **The events that were written first stand.** A cluster that has the later ones reports damage, and an operator lets it take the
//! original. A cluster that has the original then drops the later events from its quarantine.

use std::{collections::BTreeSet, time::Duration};

use multi_host::operator_calls::failure_status;
use prost::Message as _;
use proto::{
    meridian::verification::v1::RepairRunRequest,
    temporal::server::api::replication::v1::{HistoryTaskAttributes, ReplicationTask, replication_task::Attributes},
};
use replicator::{
    ids::{EventId, RunKey, ShardId},
    io::QuarantinedTask,
    ndc::resolution::WRITTEN_AGAIN,
    probes::{Probe, reach},
    version::{FailoverVersion, VersionHistoryItem},
    workflow::{MutableState, copies::Original, state::checked::Outline},
};
use tokio::time::{Instant, sleep};
use tonic::Status;
use tracing::{info, warn};

use super::{
    copies::ACKNOWLEDGEMENT_TIMEOUT,
    copies::{PeerCopy, name_of},
    repair_run,
};
use crate::{Reconciler, repair::copy_branches};

impl Reconciler {
    /// Which side has the original, if a peer's copy contradicts this cluster's. The error is a clause.
    pub(super) async fn original(&self, own: &MutableState, copy: &PeerCopy) -> Result<Option<Original>, String> {
        let is_comparable =
            |theirs: &&MutableState| theirs.local.branch_checksums != own.local.branch_checksums && !own.is_imported();
        let Some(theirs) = copy.state.as_ref().filter(is_comparable).map(Outline::of) else { return Ok(None) };
        let outline = Outline::of(own);
        let here = self.gather_events(&own.run, &outline, Some(&outline), &[]).await?;
        let there = self.gather_events(&own.run, &theirs, None, std::slice::from_ref(copy)).await?;
        Ok(here.iter().find_map(|own| there.iter().find_map(|theirs| Original::of(own, theirs))))
    }

    /// Looks for contradictions behind the tasks that stay in this host's quarantine. Never returns.
    pub(super) async fn follow_quarantine(&self) {
        let (mut delay, mut before, mut examined) = (FIRST_DELAY, BTreeSet::new(), 0);
        loop {
            sleep(delay).await;
            let all = self.history.quarantined().await;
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

    async fn examine(&self, shard: ShardId, run: &RunKey, tasks: &[&QuarantinedTask]) -> Result<(), Status> {
        let stored = self.scrubbing.store.run(shard, run).await.ok().flatten();
        let own = stored.and_then(|stored| MutableState::read(stored).ok());
        let Some((own, namespace)) = own.zip(self.metadata.namespaces().get_by_id(run.workflow.namespace)) else {
            return Ok(());
        };
        let (name, view) = (name_of(run), self.metadata.clusters().view());
        let comparison =
            RepairRunRequest { namespace: namespace.name.clone(), run: Some(name.clone()), compare: true, remedy: 0 };
        for copy in self.copies(&namespace, run, None, Instant::now() + ACKNOWLEDGEMENT_TIMEOUT).await.0 {
            let sender = view.federation.topology.id_of(&copy.peer);
            let sent = Vec::from_iter(tasks.iter().copied().filter(|it| Some(it.from.cluster) == sender));
            match (self.original(&own, &copy).await.map_err(Status::unavailable)?, &copy.state) {
                (Some(Original::Theirs), _) => return repair_run(self, comparison).await.map(drop),
                // The peer has the later events, and cannot notice the contradiction by itself.
                (Some(Original::Own), _) => self.repair_in(&copy.peer, &comparison).await.map(drop)?,
                (None, Some(theirs)) if sent.iter().any(|it| is_given_up(it, theirs)) => {
                    // The tasks were sent before this copy was read, so the copy has whichever of their events still count.
                    let branches = theirs.histories.all().iter().map(|it| it.versions.to_string()).collect();
                    copy_branches(self, (&namespace, &name), &copy.peer, branches, theirs.histories.current_index())
                        .await?;
                    let obsolete =
                        sent.into_iter().filter(|it| as_history_task(it).is_some()).map(|it| it.task).collect();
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
fn is_given_up(task: &QuarantinedTask, sender: &MutableState) -> bool {
    if task.reason == WRITTEN_AGAIN {
        return true;
    }
    let Some(history) = as_history_task(task) else { return false };
    let must_be_fetched = history.events.is_none() && history.events_batches.is_empty();
    let Some(last) = history.version_history_items.last() else { return false };
    let last = VersionHistoryItem { event_id: EventId(last.event_id), version: FailoverVersion(last.version) };
    must_be_fetched && !sender.histories.all().iter().any(|branch| branch.versions.contains(last))
}

fn as_history_task(task: &QuarantinedTask) -> Option<HistoryTaskAttributes> {
    match ReplicationTask::decode(task.message.clone()).ok()?.attributes? {
        Attributes::HistoryTaskAttributes(history) => Some(history),
        _ => None,
    }
}

/// Most tasks leave the quarantine within this time.
const FIRST_DELAY: Duration = Duration::from_secs(5);
const MAX_DELAY: Duration = Duration::from_secs(300);
/// In one round. Each costs a read of its history in every cluster.
const MAX_RUNS: usize = 32;
