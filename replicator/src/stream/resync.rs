//! Tracks the resyncs that a shard needs: for namespaces that it has joined, and for those whose tasks a peer has
//! deleted.
//!
//! A stream carries only new tasks and earlier unacknowledged ones. A shard that joins a namespace later, or was
//! disconnected for longer than its peers retain tasks, requests the rest: every run of the namespace, sent as ordinary
//! tasks. Progress is stored in the shard's record, so a resync resumes after a restart.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use bytes::Bytes;
use proto::meridian::persistence::v1::{self as stored, ShardRecord};

use crate::{
    ids::{ClusterId, NamespaceId, RunId, ShardId, WorkflowId},
    io::{StreamKey, StreamRole},
    stability::VersionVector,
    tables::Table,
    task::TaskKey,
    time::Timestamp,
};

/// A position in a namespace's runs, which are ordered by workflow id and run id.
pub type ResyncCursor = (WorkflowId, RunId);

/// How far the removed runs of a namespace have been sent.
#[derive(Clone, Debug, PartialEq)]
pub enum RemovalCursor {
    /// Those in memory, up to this run.
    Held(ResyncCursor),
    /// All in memory, and those in the overflow queue up to this key.
    Stored(TaskKey),
}

/// A request that a peer send all runs of a namespace.
#[derive(Clone, Debug, PartialEq)]
pub struct ResyncRequest {
    /// The namespace.
    pub namespace: NamespaceId,
    /// Resume after this run; `None` starts from the first.
    pub after: Option<ResyncCursor>,
    /// Distinguishes the responses to this request from those to earlier requests, which may still arrive.
    pub number: u64,
}

/// How far a peer has sent the runs of a namespace.
#[derive(Clone, Debug, PartialEq)]
pub struct ResyncProgress {
    /// The namespace.
    pub namespace: NamespaceId,
    /// Number of the request that this responds to; zero if the peer does not support request numbers.
    pub request_number: u64,
    /// The last run sent; `None` if there was none.
    pub after: Option<ResyncCursor>,
    /// Whether all runs have been sent.
    pub is_complete: bool,
    /// If the peer has a complete copy of the namespace: since when its store has lost no run.
    pub intact_since: Option<Timestamp>,
    /// With the last page: the writes that the peer has had.
    pub vector: VersionVector,
}

/// A shard's completed and pending resyncs.
#[derive(Debug, Default)]
pub struct Resyncs {
    /// Namespaces that have been fully resynced at least once.
    completed: Table<NamespaceId, ()>,
    /// The resyncs pending on each stream.
    pending: BTreeMap<(NamespaceId, StreamKey), PendingResync>,
    /// Namespaces for which a peer announced that a resync is needed, but for which the streams of the initial resync
    /// have not been selected yet. Not stored: all streams are selected after a restart anyway.
    awaiting_streams: BTreeSet<NamespaceId>,
    /// The last request number used.
    last_request_number: u64,
}

#[derive(Debug, Default)]
struct PendingResync {
    /// The last run that is durable here.
    after: Option<ResyncCursor>,
    /// The request's number, once it has been sent.
    request_number: Option<u64>,
}

impl Resyncs {
    pub(crate) fn table(&mut self) -> &mut Table<NamespaceId, ()> {
        &mut self.completed
    }

    /// Load from the shard's record, keeping whatever peers have sent since this host acquired the shard.
    pub fn restore(&mut self, record: &ShardRecord) {
        self.restore_pending(record);
        record.seeded.iter().filter_map(parse_id).for_each(|id| self.complete_without_sources(id));
    }

    /// Add the resyncs that are pending in a record.
    pub fn restore_pending(&mut self, record: &ShardRecord) {
        let pending = record.seeding.iter().filter_map(|row| {
            let cluster = ClusterId(row.cluster_id);
            let key = StreamKey { cluster, shard: ShardId(row.shard_id), role: StreamRole::Target };
            let run = row.run.as_ref().try_into().ok().map(RunId::from_bytes);
            let after = run.map(|run| (WorkflowId::from(row.workflow.as_str()), run));
            Some(((parse_id(&row.namespace)?, key), PendingResync { after, request_number: None }))
        });
        for (key, pending) in pending {
            self.awaiting_streams.remove(&key.0);
            self.pending.entry(key).or_insert(pending);
        }
    }

    /// Save to the shard's record. A completed resync needs no row if it `is_implied` by the namespace's record.
    pub fn store(&self, record: &mut ShardRecord, is_implied: impl Fn(NamespaceId) -> bool) {
        let bytes = |id: &[u8; 16]| Bytes::copy_from_slice(id);
        record.seeded = self.completed.keys().filter(|id| !is_implied(*id)).map(|id| bytes(id.as_bytes())).collect();
        record.seeding = (self.pending.iter())
            .filter(|((namespace, _), _)| !self.awaiting_streams.contains(namespace))
            .map(|((namespace, key), pending)| stored::Seeding {
                cluster_id: key.cluster.0,
                shard_id: key.shard.0,
                namespace: bytes(namespace.as_bytes()),
                workflow: pending.after.as_ref().map(|(workflow, _)| workflow.as_str().into()).unwrap_or_default(),
                run: pending.after.as_ref().map(|(_, run)| bytes(run.as_bytes())).unwrap_or_default(),
            })
            .collect();
    }

    /// Whether the shard has completed a resync of the namespace, or has selected the streams for one.
    #[must_use]
    pub fn is_started(&self, namespace: NamespaceId) -> bool {
        self.completed.contains_key(&namespace)
            || self.is_resyncing(namespace) && !self.awaiting_streams.contains(&namespace)
    }

    /// Whether the namespace has ever been resynced.
    #[must_use]
    pub fn has_completed(&self, namespace: NamespaceId) -> bool {
        self.completed.contains_key(&namespace)
    }

    /// Whether the namespace has been resynced and no further resync is pending.
    #[must_use]
    pub fn is_complete(&self, namespace: NamespaceId) -> bool {
        self.completed.contains_key(&namespace) && !self.is_resyncing(namespace)
    }

    /// Like [`Self::is_complete`], but ignores resyncs from the peer itself, which knows what it has not sent.
    #[must_use]
    pub fn is_complete_for(&self, namespace: NamespaceId, peer: ClusterId) -> bool {
        self.completed.contains_key(&namespace) && self.pending_streams(namespace).all(|stream| stream.cluster == peer)
    }

    /// Whether a resync of the namespace is in progress.
    #[must_use]
    pub fn is_resyncing(&self, namespace: NamespaceId) -> bool {
        self.pending_streams(namespace).next().is_some()
    }

    /// The streams on which a resync of the namespace is pending.
    pub fn pending_streams(&self, namespace: NamespaceId) -> impl Iterator<Item = StreamKey> + '_ {
        let first = StreamKey { cluster: ClusterId(i32::MIN), shard: ShardId(0), role: StreamRole::Source };
        let rest = self.pending.range((namespace, first)..).map(|(key, _)| *key);
        rest.take_while(move |(of, _)| *of == namespace).map(|(_, stream)| stream)
    }

    /// Select a stream for the namespace, and schedule a resync on it from the first run.
    pub fn start(&mut self, stream: StreamKey, namespace: NamespaceId) {
        self.awaiting_streams.remove(&namespace);
        self.pending.insert((namespace, stream), PendingResync::default());
    }

    /// Count the namespace as resynced, because no peer could resync it or needs to.
    pub fn complete_without_sources(&mut self, namespace: NamespaceId) {
        self.awaiting_streams.remove(&namespace);
        self.completed.insert(namespace, ());
    }

    /// Schedule a resync on the stream of a peer that reports that this shard is missing tasks. If the shard never had
    /// the namespace, it must still select the streams of all other clusters.
    pub fn start_for_gap(&mut self, stream: StreamKey, namespace: NamespaceId) {
        if !self.is_started(namespace) {
            self.awaiting_streams.insert(namespace);
        }
        self.pending.insert((namespace, stream), PendingResync::default());
    }

    /// Returns the stream's unsent requests and marks them as sent.
    pub fn take_unsent_requests(&mut self, stream: StreamKey) -> Vec<ResyncRequest> {
        let unsent =
            self.pending.iter_mut().filter(|((_, of), pending)| *of == stream && pending.request_number.is_none());
        unsent
            .map(|((namespace, _), pending)| {
                self.last_request_number += 1;
                pending.request_number = Some(self.last_request_number);
                ResyncRequest { namespace: *namespace, after: pending.after.clone(), number: self.last_request_number }
            })
            .collect()
    }

    /// Whether the stream has an unsent request for the namespace.
    #[must_use]
    pub fn has_unsent_request(&self, stream: StreamKey, namespace: NamespaceId) -> bool {
        self.pending.get(&(namespace, stream)).is_some_and(|pending| pending.request_number.is_none())
    }

    /// The stream opened: its pending resyncs must be requested again.
    pub fn on_opened(&mut self, stream: StreamKey) {
        for (_, pending) in self.pending.iter_mut().filter(|((_, of), _)| *of == stream) {
            pending.request_number = None;
        }
    }

    /// Record that the runs up to a cursor arrived on a stream and are durable here. Returns whether the progress was
    /// accepted. A response to an earlier request is ignored: the peer sent it before deleting more tasks, which may be
    /// missing.
    pub fn on_progress(&mut self, stream: StreamKey, progress: ResyncProgress) -> bool {
        let key = (progress.namespace, stream);
        let Some(pending) = self.pending.get_mut(&key) else { return false };
        if progress.request_number != 0 && pending.request_number != Some(progress.request_number) {
            return false;
        }
        pending.after = progress.after.max(pending.after.take());
        if progress.is_complete {
            self.pending.remove(&key);
            if !self.is_resyncing(progress.namespace) && !self.awaiting_streams.remove(&progress.namespace) {
                self.completed.insert(progress.namespace, ());
            }
        }
        true
    }

    /// Forget a namespace that this cluster has left. If it rejoins, it needs a complete resync.
    pub fn forget(&mut self, namespace: NamespaceId) -> bool {
        let had_pending = self.retain_in(namespace, |_| false);
        self.awaiting_streams.remove(&namespace);
        self.completed.remove(&namespace).is_some() || had_pending
    }

    /// Cancel a namespace's resyncs from clusters that were removed or have left it. Returns whether any were pending.
    /// If so, the other clusters are asked again, because they may have received more since their own resync.
    pub fn retain_in(&mut self, namespace: NamespaceId, is_member: impl Fn(ClusterId) -> bool) -> bool {
        let departed: Vec<_> = self.pending_streams(namespace).filter(|stream| !is_member(stream.cluster)).collect();
        departed.iter().for_each(|stream| drop(self.pending.remove(&(namespace, *stream))));
        !departed.is_empty()
    }

    /// All pending resyncs.
    pub fn pending(&self) -> impl Iterator<Item = (NamespaceId, StreamKey)> + '_ {
        self.pending.keys().copied()
    }
}

/// Reads a namespace ID of sixteen bytes.
pub(crate) fn parse_id(bytes: &Bytes) -> Option<NamespaceId> {
    bytes.as_ref().try_into().ok().map(NamespaceId::from_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored(record: &ShardRecord) -> Resyncs {
        let mut resyncs = Resyncs::default();
        resyncs.restore(record);
        resyncs
    }

    fn stream(shard: u32) -> StreamKey {
        StreamKey { cluster: ClusterId(2), shard: ShardId(shard), role: StreamRole::Target }
    }

    fn cursor(number: u8) -> ResyncCursor {
        ("order".into(), RunId::from_bytes([number; 16]))
    }

    fn namespace() -> NamespaceId {
        NamespaceId::from_bytes([7; 16])
    }

    fn progress(request_number: u64, after: u8, is_complete: bool) -> ResyncProgress {
        ResyncProgress {
            namespace: namespace(),
            request_number,
            after: Some(cursor(after)),
            is_complete,
            intact_since: None,
            vector: Default::default(),
        }
    }

    /// The number and cursor of the next request.
    fn next_request(resyncs: &mut Resyncs, shard: u32) -> Option<(u64, Option<ResyncCursor>)> {
        resyncs.take_unsent_requests(stream(shard)).pop().map(|request| (request.number, request.after))
    }

    #[test]
    fn a_resync_completes_when_every_stream_has_completed() {
        let mut resyncs = Resyncs::default();
        resyncs.start(stream(1), namespace());
        resyncs.start(stream(2), namespace());
        assert_eq!(next_request(&mut resyncs, 1), Some((1, None)));
        assert_eq!(next_request(&mut resyncs, 1), None);
        assert!(resyncs.on_progress(stream(1), progress(1, 9, true)));
        assert!(!resyncs.on_progress(stream(1), progress(1, 9, true)), "it is no news");
        assert_eq!(resyncs.pending().collect::<Vec<_>>(), [(namespace(), stream(2))]);
        assert_eq!(next_request(&mut resyncs, 2), Some((2, None)));
        assert!(resyncs.on_progress(stream(2), progress(2, 9, true)));
        assert!(resyncs.is_started(namespace()) && resyncs.pending().next().is_none());
    }

    #[test]
    fn a_resync_resumes_after_a_restart() {
        let mut resyncs = Resyncs::default();
        resyncs.start(stream(1), namespace());
        assert_eq!(next_request(&mut resyncs, 1), Some((1, None)));
        resyncs.on_progress(stream(1), progress(1, 3, false));
        let mut record = ShardRecord::default();
        resyncs.store(&mut record, |_| false);
        let mut resyncs = restored(&record);
        assert_eq!(next_request(&mut resyncs, 1), Some((1, Some(cursor(3)))));
        resyncs.on_opened(stream(1));
        assert!(resyncs.has_unsent_request(stream(1), namespace()), "a new stream is asked again");
        assert_eq!(next_request(&mut resyncs, 1), Some((2, Some(cursor(3)))));
        resyncs.on_progress(stream(1), ResyncProgress { after: None, ..progress(2, 0, true) });
        resyncs.store(&mut record, |_| false);
        assert!(record.seeding.is_empty());
        assert!(restored(&record).is_started(namespace()));
    }

    /// A peer may report deleted tasks twice in quick succession, and so receive two requests. Only the response to the
    /// second covers the tasks deleted in between.
    #[test]
    fn a_response_to_an_earlier_request_is_ignored() {
        let mut resyncs = Resyncs::default();
        resyncs.start(stream(1), namespace());
        assert_eq!(next_request(&mut resyncs, 1), Some((1, None)));
        resyncs.start(stream(1), namespace());
        assert!(!resyncs.on_progress(stream(1), progress(1, 9, true)), "what was let go since is asked next");
        assert_eq!(next_request(&mut resyncs, 1), Some((2, None)));
        assert!(!resyncs.on_progress(stream(1), progress(1, 9, true)));
        assert!(resyncs.on_progress(stream(1), progress(2, 9, true)));
        assert!(resyncs.is_complete(namespace()));
    }

    #[test]
    fn progress_without_a_request_number_is_accepted() {
        let mut resyncs = Resyncs::default();
        resyncs.start(stream(1), namespace());
        assert!(resyncs.on_progress(stream(1), progress(0, 9, true)));
    }

    #[test]
    fn a_rejoined_namespace_is_resynced_again() {
        let mut resyncs = Resyncs::default();
        resyncs.start(stream(1), namespace());
        next_request(&mut resyncs, 1);
        resyncs.on_progress(stream(1), progress(1, 1, true));
        assert!(resyncs.forget(namespace()));
        assert!(!resyncs.is_started(namespace()));
        resyncs.start(stream(1), namespace());
        assert!(resyncs.retain_in(namespace(), |cluster| cluster != ClusterId(2)));
        assert!(!resyncs.is_started(namespace()), "somebody else is to tell it");
    }
}
