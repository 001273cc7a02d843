//! The namespace replication queue, as peers read it.
//!
//! A reader without a valid position in the queue gets a snapshot of all namespaces, and then continues from the end of
//! the queue. So nothing has to be kept for a peer that never connected. A peer that was disconnected for too long
//! misses nothing, and neither does one whose position is in a queue that this cluster has lost.

use std::{collections::BTreeMap, time::Duration};

use prost::Message;
use proto::temporal::server::api::{
    adminservice::v1::{GetNamespaceReplicationMessagesRequest, GetNamespaceReplicationMessagesResponse},
    enums::v1::NamespaceOperation,
    replication::v1::{ReplicationMessages, ReplicationTask, replication_task::Attributes},
};
use replicator_types::namespace::{Namespace, NamespaceState, replication};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::{clusters::Clusters, namespaces::Namespaces, ports::Ports, status::unavailable};

/// Header by which one Meridian cluster requests a long poll from another, and by which the other confirms it. Temporal
/// clusters neither send nor return it.
pub(crate) const WAIT_HEADER: &str = "meridian-wait";

/// The value of that header in a request. Release 0.5 sends removed namespaces only for this value.
pub(crate) const WAIT_REQUEST: &str = "removals";

/// What kind of cluster reads the queue.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Reader {
    /// It gets removed namespaces too, and an empty response to it may be delayed (a long poll).
    Meridian,
    /// It gets an answer at once, and no removed namespaces.
    Temporal,
}

/// Reads the queue for peers.
#[derive(Clone)]
pub(crate) struct Feed {
    pub(crate) ports: Ports,
    pub(crate) clusters: Clusters,
    pub(crate) namespaces: Namespaces,
    pub(crate) stop: CancellationToken,
}

impl Feed {
    /// Returns the messages since a peer's last request. An empty response may be delayed for a while.
    pub(crate) async fn messages(
        &self,
        request: &GetNamespaceReplicationMessagesRequest,
        reader: Reader,
    ) -> Result<GetNamespaceReplicationMessagesResponse, Status> {
        if request.cluster_name.is_empty() {
            return Err(Status::invalid_argument("Cluster name is not set."));
        }
        let mut published = self.namespaces.published();
        let position = self.position(request).await?;
        let until = tokio::time::sleep(MAX_WAIT);
        tokio::pin!(until);
        loop {
            published.mark_unchanged();
            let mut messages = self.read(position).await?;
            messages.replication_tasks.retain(|task| reader == Reader::Meridian || !is_removal(task));
            let has_moved = messages.last_retrieved_message_id != position.unwrap_or(NO_POSITION);
            let has_updates = has_moved || !messages.replication_tasks.is_empty();
            if has_updates || reader == Reader::Temporal {
                return Ok(GetNamespaceReplicationMessagesResponse { messages: Some(messages) });
            }
            tokio::select! {
                biased;
                // The reader retries on another host, or later.
                () = self.stop.cancelled() => return Err(Status::unavailable("the server is stopping")),
                changed = published.changed() => if changed.is_ok() { continue },
                () = &mut until => {}
            }
            return Ok(GetNamespaceReplicationMessagesResponse { messages: Some(messages) });
        }
    }

    /// The position from which the reader continues; `None` when it has no valid one. Records what the reader has
    /// processed, and deletes the messages that every peer has.
    async fn position(&self, request: &GetNamespaceReplicationMessagesRequest) -> Result<Option<i64>, Status> {
        let reader = request.cluster_name.as_str();
        let store = &self.ports.store;
        let mut acks = store.published_acks().await.map_err(|cause| unavailable(&cause))?;
        let known = acks.get(reader).copied();
        let processed = request.last_processed_message_id;
        if processed > NO_POSITION && known.is_none_or(|known| known < processed) {
            let last = store.last_published().await.map_err(|cause| unavailable(&cause))?;
            if processed <= last {
                store.ack_published(reader, Some(processed)).await.map_err(|cause| unavailable(&cause))?;
                acks.insert(reader.to_owned(), processed);
                self.trim(&acks, last).await;
            }
        }
        Ok(match request.last_retrieved_message_id {
            // The reader has restarted. Use the position that it last acknowledged.
            NO_POSITION => known,
            position => Some(position),
        })
    }

    /// Deletes the messages that every connected peer has received, and those beyond the limit for a peer that does not
    /// read.
    async fn trim(&self, acks: &BTreeMap<String, i64>, last: i64) {
        let view = self.clusters.view();
        let acked_by_all =
            view.records.keys().filter(|name| *name != view.current()).filter_map(|name| acks.get(name.as_str())).min();
        let acked_by_all = acked_by_all.copied().unwrap_or(NO_POSITION);
        let trim_to = acked_by_all.max(last - MAX_QUEUE_LENGTH);
        if trim_to > NO_POSITION
            && let Err(cause) = self.ports.store.forget_published(trim_to).await
        {
            tracing::warn!(%cause, "cannot trim acknowledged messages from the namespace replication queue");
        }
    }

    async fn read(&self, position: Option<i64>) -> Result<ReplicationMessages, Status> {
        let store = &self.ports.store;
        let Some(position) = position else { return self.snapshot().await };
        let rows = store.published(position, PAGE_SIZE).await.map_err(|cause| unavailable(&cause))?;
        let is_next = match rows.first() {
            Some((first, _)) => *first == position + 1,
            // The reader is at the end, unless later messages were deleted or the queue never reached its position.
            None => store.last_published().await.map_err(|cause| unavailable(&cause))? == position,
        };
        if !is_next {
            return self.snapshot().await;
        }
        let mut messages = ReplicationMessages { last_retrieved_message_id: position, ..Default::default() };
        for (id, bytes) in rows {
            messages.last_retrieved_message_id = id;
            match ReplicationTask::decode(bytes) {
                Ok(task) => messages.replication_tasks.push(task),
                Err(error) => tracing::error!(id, %error, "skipping a stored namespace message that cannot be decoded"),
            }
        }
        Ok(messages)
    }

    /// A snapshot of every global namespace, with the end of the queue as read before the snapshot.
    async fn snapshot(&self) -> Result<ReplicationMessages, Status> {
        let store = &self.ports.store;
        // A change may be in the queue and not in memory yet. A reader that continues after it would never get it.
        let mut locked = self.namespaces.lock_writes().await;
        let mut last = store.last_published().await.map_err(|cause| unavailable(&cause))?;
        locked.read().await?;
        let mut namespaces = self.namespaces.list();
        // The reader must learn that a namespace has given up its name before it learns of the next owner.
        namespaces.sort_by_key(|it| (!it.is_deleted(), it.deletion.is_none()));
        let is_replicated =
            |namespace: &Namespace| namespace.state != NamespaceState::Deleted || namespace.is_removed();
        let replicated = namespaces.into_iter().filter(|namespace| namespace.is_global && is_replicated(namespace));
        let tasks: Vec<_> =
            replicated.map(|namespace| replication::task(&namespace, NamespaceOperation::Update)).collect();
        if last == NO_POSITION
            && let Some(first) = tasks.first()
        {
            // Temporal's messages cannot express the end of an empty queue. Publishing a duplicate message gives it an
            // end.
            let repeated = store.publish(vec![first.encode_to_vec().into()]).await;
            last = repeated.map_err(|cause| unavailable(&cause))?;
        }
        Ok(ReplicationMessages { replication_tasks: tasks, last_retrieved_message_id: last, ..Default::default() })
    }
}

/// Whether a message says that a namespace was deleted or removed.
fn is_removal(task: &ReplicationTask) -> bool {
    let Some(Attributes::NamespaceTaskAttributes(namespace)) = &task.attributes else { return false };
    let deletion = namespace.meridian.as_ref().and_then(|ours| ours.deletion.as_ref());
    deletion.is_some_and(|it| it.erase_time.is_some())
        || namespace.info.as_ref().is_some_and(|info| info.state == NamespaceState::Deleted as i32)
}

/// The position before the first message. Readers also send it to resume from their last position.
pub(crate) const NO_POSITION: i64 = -1;

/// Messages per response, as in Temporal.
const PAGE_SIZE: usize = 100;

/// The maximum delay of a response: short enough that proxies do not consider the connection dead.
const MAX_WAIT: Duration = Duration::from_secs(20);

/// The number of messages kept for a peer that does not read. Beyond that it gets a snapshot instead.
const MAX_QUEUE_LENGTH: i64 = 10_000;
