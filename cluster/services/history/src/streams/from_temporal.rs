//! Prepares the tasks of a stream from Temporal for their shard.
//!
//! Temporal has no window, so the stream is not read while the shard has too many tasks. And Temporal sends a state only
//! once, even if the stream then breaks: afterwards it only asks to verify that the state has arrived. Such a state is
//! fetched.

use std::{collections::BTreeSet, time::Duration};

use proto::temporal::{
    api::common::v1::WorkflowExecution,
    server::api::replication::v1::{ReplicationTask, replication_task::Attributes},
};
use replicator::{
    ids::{RunId, RunKey},
    stream::{incoming::run_key_of, temporal, translation::batches_of},
};
use tokio::time::timeout;
use tonic::Status;

use crate::temporal::Edge;

/// The state of one stream.
pub(super) struct Reader {
    edge: Edge,
    /// How many tasks were given to the shard, and how many it has finished.
    delivered: u64,
    done: watch::Receiver<u64>,
    /// The runs whose state has recently arrived on this stream, in two generations.
    synced: [BTreeSet<RunId>; 2],
}

impl Reader {
    pub(super) fn new(edge: Edge, done: watch::Receiver<u64>) -> Self {
        Self { edge, delivered: 0, done, synced: Default::default() }
    }

    /// Waits until the shard has room for more tasks, and translates them. After an error the stream must be opened again.
    pub(super) async fn prepare(&mut self, tasks: &mut [ReplicationTask]) -> Result<(), Status> {
        while WINDOW <= self.delivered.saturating_sub(*self.done.borrow_and_update()) {
            let changed = timeout(STALL_TIMEOUT, self.done.changed()).await;
            changed.ok().and_then(Result::ok).ok_or_else(|| Status::unavailable("the shard applies no tasks"))?;
        }
        self.delivered += tasks.len() as u64;
        for task in tasks.iter_mut().filter(|task| !temporal::is_without_events(task)) {
            let Some(run) = run_key_of(task) else { continue };
            match &task.attributes {
                Some(Attributes::SyncVersionedTransitionTaskAttributes(_)) => self.remember(run.run),
                Some(Attributes::VerifyVersionedTransitionTaskAttributes(_))
                    if !self.synced.iter().any(|runs| runs.contains(&run.run)) =>
                {
                    self.replace_by_state(task, &run).await?;
                }
                _ => {}
            }
            self.edge.import(run.workflow.namespace, batches_of(task)).await?;
        }
        Ok(())
    }

    async fn replace_by_state(&mut self, task: &mut ReplicationTask, run: &RunKey) -> Result<(), Status> {
        let Some(namespace) = self.edge.metadata.namespaces().get_by_id(run.workflow.namespace) else { return Ok(()) };
        let execution =
            WorkflowExecution { workflow_id: run.workflow.workflow.to_string(), run_id: run.run.to_string() };
        if let Some(state) = self.edge.peer.client.run_state(&namespace.name, &execution).await?
            && temporal::replace_verification(task, state)
        {
            self.remember(run.run);
        }
        Ok(())
    }

    fn remember(&mut self, run: RunId) {
        if MAX_REMEMBERED <= self.synced[0].len() {
            self.synced = [BTreeSet::new(), std::mem::take(&mut self.synced[0])];
        }
        self.synced[0].insert(run);
    }
}

/// The tasks that a shard may have from one stream.
const WINDOW: u64 = 256;
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_REMEMBERED: usize = 256;
