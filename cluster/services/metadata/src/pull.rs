//! Continuously reads the namespace replication queues of peers.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use environment::Backoff;
use proto::temporal::server::api::{
    adminservice::v1::GetNamespaceReplicationMessagesRequest,
    enums::v1::ReplicationTaskType,
    replication::v1::{ReplicationMessages, ReplicationTask, replication_task::Attributes},
};
use replicator_types::version::ClusterName;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status, metadata::MetadataValue};

use crate::{
    clusters::Clusters,
    feed::{NO_POSITION, WAIT_HEADER, WAIT_REQUEST},
    namespaces::Namespaces,
    peer::Peer,
    ports::Ports,
    restore::{Arbiter, RestoreRecovery},
    routings::Routings,
};

/// Reads the queue of every connected peer.
#[derive(Clone)]
pub(crate) struct Pullers {
    ports: Ports,
    clusters: Clusters,
    namespaces: Namespaces,
    routings: Routings,
    recovery: RestoreRecovery,
    stop: CancellationToken,
    skipped: Arc<Mutex<VecDeque<SkippedMessage>>>,
}

/// A message that could not be applied and was skipped. Later messages were applied.
#[derive(Clone, Debug, PartialEq)]
pub struct SkippedMessage {
    /// The peer that sent it.
    pub from: ClusterName,
    /// The message.
    pub task: ReplicationTask,
    /// Why it could not be applied.
    pub cause: String,
}

impl Pullers {
    pub(crate) fn new(
        ports: Ports,
        clusters: Clusters,
        namespaces: Namespaces,
        routings: Routings,
        recovery: RestoreRecovery,
        stop: CancellationToken,
    ) -> Self {
        Self { ports, clusters, namespaces, routings, recovery, stop, skipped: Arc::default() }
    }

    /// A clone with a different stop token.
    pub(crate) fn until(&self, stop: CancellationToken) -> Self {
        Self { stop, ..self.clone() }
    }

    /// The latest messages that could not be applied, oldest first.
    pub(crate) fn skipped(&self) -> Vec<SkippedMessage> {
        self.skipped.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    /// Run one reader for each connected peer, until `stop`.
    pub(crate) async fn run(self, arbiter: Arbiter) {
        (self.ports.spawn)(Box::pin(self.recovery.clone().run(arbiter, self.stop.clone())));
        let mut view = self.clusters.watch();
        let mut readers: BTreeMap<ClusterName, (String, CancellationToken)> = BTreeMap::new();
        loop {
            let peers = view.borrow_and_update().peers.clone();
            readers.retain(|name, (address, stop)| {
                let is_current = peers.get(name).is_some_and(|peer| peer.address == *address);
                if !is_current {
                    stop.cancel();
                }
                is_current
            });
            for (name, peer) in peers {
                readers.entry(name).or_insert_with(|| {
                    let stop = self.stop.child_token();
                    let address = peer.address.clone();
                    (self.ports.spawn)(Box::pin(Puller { shared: self.clone(), peer, stop: stop.clone() }.run()));
                    (address, stop)
                });
            }
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                changed = view.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(CLEANUP_INTERVAL) => {
                    if let Err(cause) = self.clusters.remove_retired_readers().await {
                        tracing::debug!(%cause, "cannot remove the positions of retired clusters");
                    }
                }
            }
        }
    }
}

/// Reads the queue of one peer.
struct Puller {
    shared: Pullers,
    peer: Peer,
    stop: CancellationToken,
}

impl Puller {
    async fn run(self) {
        let stop = self.stop.clone();
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.read() => {}
            () = self.shared.namespaces.names().watch(&self.shared.namespaces, &self.peer) => {}
        }
    }

    async fn read(&self) {
        let mut position = NO_POSITION;
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let mut failures = 0;
        let mut is_connected = false;
        let recovery = &self.shared.recovery;
        // Request a snapshot first: a peer may hold any other request until it has an update. A restored store may lack
        // any record.
        let mut snapshot_from = Some(SNAPSHOT_POSITION);
        loop {
            let asked = Instant::now();
            let response = async {
                if !is_connected {
                    self.shared.clusters.greet(&self.peer).await?;
                }
                match snapshot_from {
                    Some(after) => self.fetch(after, NO_POSITION).await,
                    None => self.fetch(position, position).await,
                }
            };
            let response = response.await;
            is_connected = response.is_ok();
            match response {
                Ok((messages, is_long_poll)) => {
                    if WARN_AFTER_FAILURES <= failures {
                        tracing::info!(peer = %self.peer.name, "receiving namespaces from the peer again");
                    }
                    failures = 0;
                    backoff.reset();
                    if snapshot_from == Some(SNAPSHOT_POSITION) && !is_long_poll {
                        // A Temporal cluster has nothing at that position. Reading from position 0 gets what it has
                        // retained.
                        snapshot_from = recovery.needs_snapshot(&self.peer.name).then_some(0);
                        continue;
                    }
                    position = messages.last_retrieved_message_id;
                    let was_empty = messages.replication_tasks.is_empty();
                    for task in messages.replication_tasks {
                        self.apply(task).await;
                    }
                    // A reader without a position also gets all namespaces.
                    snapshot_from = None;
                    recovery.record_response(&self.peer.name);
                    if was_empty && !is_long_poll {
                        // A Temporal cluster responds immediately, so it is polled once a second.
                        tokio::time::sleep_until(asked + POLL_INTERVAL).await;
                    }
                }
                Err(cause) => {
                    failures += 1;
                    if failures == WARN_AFTER_FAILURES {
                        tracing::warn!(peer = %self.peer.name, %cause, "cannot receive namespaces from the peer");
                    }
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    /// Fetches the messages after a position, and acknowledges that everything up to `processed` was applied. Also returns
    /// whether the peer supports long polls.
    async fn fetch(&self, after: i64, processed: i64) -> Result<(ReplicationMessages, bool), Status> {
        let mut request = Request::new(GetNamespaceReplicationMessagesRequest {
            last_retrieved_message_id: after,
            last_processed_message_id: processed,
            cluster_name: self.shared.clusters.own().name.to_string(),
        });
        request.metadata_mut().insert(WAIT_HEADER, MetadataValue::from_static(WAIT_REQUEST));
        request.set_timeout(FETCH_TIMEOUT);
        let mut admin = self.peer.admin();
        let response = tokio::time::timeout(FETCH_TIMEOUT, admin.get_namespace_replication_messages(request)).await;
        let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))?;
        let is_long_poll = response.metadata().contains_key(WAIT_HEADER);
        let messages = response.into_inner().messages;
        Ok((messages.ok_or_else(|| Status::internal("a response without messages"))?, is_long_poll))
    }

    /// Applies a message, or skips and records it when that is impossible.
    async fn apply(&self, task: ReplicationTask) {
        if let Some(Attributes::NamespaceTaskAttributes(attributes)) = &task.attributes {
            self.shared.namespaces.names().receive(&self.shared.namespaces, &self.peer.name, attributes);
        }
        let mut attempt = 1;
        let cause = loop {
            match self.try_apply(&task).await {
                Ok(()) => return,
                Err(status) if is_permanent(&status) => break status.message().to_owned(),
                // The store is unavailable. That is not the message's fault, and no other message could be applied
                // either.
                Err(status) if status.code() == Code::Unavailable => {}
                Err(status) if attempt == MAX_ATTEMPTS => break status.message().to_owned(),
                Err(_) => attempt += 1,
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };
        tracing::error!(peer = %self.peer.name, cause, "skipped a namespace message that cannot be applied");
        let mut skipped = self.shared.skipped.lock().unwrap_or_else(PoisonError::into_inner);
        if skipped.len() == MAX_SKIPPED {
            skipped.pop_front();
        }
        skipped.push_back(SkippedMessage { from: self.peer.name.clone(), task, cause });
    }

    async fn try_apply(&self, task: &ReplicationTask) -> Result<(), Status> {
        match &task.attributes {
            Some(Attributes::NamespaceTaskAttributes(attributes)) => {
                self.shared.namespaces.receive((**attributes).clone()).await.map(drop)
            }
            Some(Attributes::TaskQueueUserDataAttributes(attributes)) => {
                self.shared.routings.receive_user_data((**attributes).clone()).await
            }
            _ => Err(Status::unimplemented(format!("messages of type {} are not known", type_name(task)))),
        }
    }
}

/// Whether the same message will always fail in the same way.
fn is_permanent(status: &Status) -> bool {
    matches!(status.code(), Code::InvalidArgument | Code::Unimplemented)
}

fn type_name(task: &ReplicationTask) -> String {
    ReplicationTaskType::try_from(task.task_type)
        .map_or_else(|_| task.task_type.to_string(), |known| known.as_str_name().to_owned())
}

/// A position that no queue has. A Meridian cluster responds to it with a snapshot of all namespaces.
const SNAPSHOT_POSITION: i64 = i64::MAX;

/// How often the queue is searched for positions of retired clusters.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(30);

/// Poll interval for a Temporal cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for a response. Long polls of peers are shorter than this.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Backoff after a peer did not respond. The maximum is also how long the return of a peer may go unnoticed.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// The number of consecutive failures before a warning. A peer that is starting, or does not know this cluster yet,
/// responds sooner.
const WARN_AFTER_FAILURES: u32 = 10;

/// Maximum attempts to apply a message, and the interval between them.
const MAX_ATTEMPTS: usize = 30;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How many skipped messages are remembered.
const MAX_SKIPPED: usize = 1000;
