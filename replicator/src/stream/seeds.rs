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
};

/// A position in a namespace's runs, which are ordered by workflow id and run id.
pub type Place = (WorkflowId, RunId);

/// A request that a peer send all runs of a namespace.
#[derive(Clone, Debug, PartialEq)]
pub struct Question {
    /// The namespace.
    pub namespace: NamespaceId,
    /// Resume after this run; `None` starts from the first.
    pub after: Option<Place>,
    /// Distinguishes the responses to this request from those to earlier requests, which may still arrive.
    pub number: u64,
}

/// How far a peer has sent the runs of a namespace.
#[derive(Clone, Debug, PartialEq)]
pub struct Progress {
    /// The namespace.
    pub namespace: NamespaceId,
    /// Number of the request that this responds to; zero if the peer does not support request numbers.
    pub question: u64,
    /// The last run sent; `None` if there was none.
    pub after: Option<Place>,
    /// Whether all runs have been sent.
    pub is_complete: bool,
}

/// A shard's completed and pending resyncs.
#[derive(Debug, Default)]
pub struct Seeds {
    /// Namespaces that have been fully resynced at least once.
    seeded: BTreeSet<NamespaceId>,
    /// The resyncs pending on each stream.
    wanted: BTreeMap<(NamespaceId, StreamKey), Wanted>,
    /// Namespaces for which a peer announced that a resync is needed, but for which the streams of the initial resync
    /// have not been selected yet. Not stored: all streams are selected after a restart anyway.
    unchosen: BTreeSet<NamespaceId>,
    /// The last request number used.
    asked: u64,
}

#[derive(Debug, Default)]
struct Wanted {
    /// The last run that is durable here.
    after: Option<Place>,
    /// The request's number, once it has been sent.
    asked: Option<u64>,
}

impl Seeds {
    /// Load from the shard's record, keeping whatever peers have sent since this host acquired the shard.
    pub fn restore(&mut self, record: &ShardRecord) {
        let id = |bytes: &Bytes| Some(NamespaceId::from_bytes(bytes.as_ref().try_into().ok()?));
        let wanted = record.seeding.iter().filter_map(|row| {
            let cluster = ClusterId(row.cluster_id);
            let key = StreamKey { cluster, shard: ShardId(row.shard_id), role: StreamRole::Target };
            let run = row.run.as_ref().try_into().ok().map(RunId::from_bytes);
            let after = run.map(|run| (WorkflowId::from(row.workflow.as_str()), run));
            Some(((id(&row.namespace)?, key), Wanted { after, asked: None }))
        });
        for (key, wanted) in wanted {
            self.unchosen.remove(&key.0);
            self.wanted.entry(key).or_insert(wanted);
        }
        self.seeded.extend(record.seeded.iter().filter_map(id));
        self.unchosen.retain(|namespace| !self.seeded.contains(namespace));
    }

    /// Save to the shard's record.
    pub fn store(&self, record: &mut ShardRecord) {
        let bytes = |id: &[u8; 16]| Bytes::copy_from_slice(id);
        record.seeded = self.seeded.iter().map(|id| bytes(id.as_bytes())).collect();
        record.seeding = (self.wanted.iter())
            .filter(|((namespace, _), _)| !self.unchosen.contains(namespace))
            .map(|((namespace, key), wanted)| stored::Seeding {
                cluster_id: key.cluster.0,
                shard_id: key.shard.0,
                namespace: bytes(namespace.as_bytes()),
                workflow: wanted.after.as_ref().map(|(workflow, _)| workflow.as_str().into()).unwrap_or_default(),
                run: wanted.after.as_ref().map(|(_, run)| bytes(run.as_bytes())).unwrap_or_default(),
            })
            .collect();
    }

    /// Whether the shard has completed a resync of the namespace, or has selected the streams for one.
    #[must_use]
    pub fn is_known(&self, namespace: NamespaceId) -> bool {
        self.seeded.contains(&namespace) || self.is_wanted(namespace) && !self.unchosen.contains(&namespace)
    }

    /// Whether the namespace has been resynced and no further resync is pending.
    #[must_use]
    pub fn is_seeded(&self, namespace: NamespaceId) -> bool {
        self.seeded.contains(&namespace) && !self.is_wanted(namespace)
    }

    /// Whether a resync of the namespace is in progress.
    #[must_use]
    pub fn is_wanted(&self, namespace: NamespaceId) -> bool {
        self.wanted_of(namespace).next().is_some()
    }

    /// The streams on which a resync of the namespace is pending.
    pub fn wanted_of(&self, namespace: NamespaceId) -> impl Iterator<Item = StreamKey> + '_ {
        let first = StreamKey { cluster: ClusterId(i32::MIN), shard: ShardId(0), role: StreamRole::Source };
        let rest = self.wanted.range((namespace, first)..).map(|(key, _)| *key);
        rest.take_while(move |(of, _)| *of == namespace).map(|(_, stream)| stream)
    }

    /// Select a stream for the namespace, and schedule a resync on it from the first run.
    pub fn want(&mut self, stream: StreamKey, namespace: NamespaceId) {
        self.unchosen.remove(&namespace);
        self.wanted.insert((namespace, stream), Wanted::default());
    }

    /// Schedule a resync on the stream of a peer that reports that this shard is missing tasks. If the shard never had
    /// the namespace, it must still select the streams of all other clusters.
    pub fn want_too(&mut self, stream: StreamKey, namespace: NamespaceId) {
        if !self.is_known(namespace) {
            self.unchosen.insert(namespace);
        }
        self.wanted.insert((namespace, stream), Wanted::default());
    }

    /// Returns the stream's unsent requests and marks them as sent.
    pub fn take_unasked(&mut self, stream: StreamKey) -> Vec<Question> {
        let unasked = self.wanted.iter_mut().filter(|((_, of), wanted)| *of == stream && wanted.asked.is_none());
        unasked
            .map(|((namespace, _), wanted)| {
                self.asked += 1;
                wanted.asked = Some(self.asked);
                Question { namespace: *namespace, after: wanted.after.clone(), number: self.asked }
            })
            .collect()
    }

    /// Whether the stream has an unsent request.
    #[must_use]
    pub fn owes_question(&self, stream: StreamKey) -> bool {
        self.wanted.iter().any(|((_, of), wanted)| *of == stream && wanted.asked.is_none())
    }

    /// The stream opened: its pending resyncs must be requested again.
    pub fn on_opened(&mut self, stream: StreamKey) {
        for (_, wanted) in self.wanted.iter_mut().filter(|((_, of), _)| *of == stream) {
            wanted.asked = None;
        }
    }

    /// Record that the runs up to a cursor arrived on a stream and are durable here. Returns whether the progress was
    /// accepted. A response to an earlier request is ignored: the peer sent it before deleting more tasks, which may be
    /// missing.
    pub fn on_told(&mut self, stream: StreamKey, progress: Progress) -> bool {
        let key = (progress.namespace, stream);
        let Some(wanted) = self.wanted.get_mut(&key) else { return false };
        if progress.question != 0 && wanted.asked != Some(progress.question) {
            return false;
        }
        wanted.after = progress.after.max(wanted.after.take());
        if progress.is_complete {
            self.wanted.remove(&key);
            if !self.is_wanted(progress.namespace) && !self.unchosen.remove(&progress.namespace) {
                self.seeded.insert(progress.namespace);
            }
        }
        true
    }

    /// Forget a namespace that this cluster has left. If it rejoins, it needs a complete resync.
    pub fn forget(&mut self, namespace: NamespaceId) -> bool {
        let before = self.wanted.len();
        self.wanted.retain(|(of, _), _| *of != namespace);
        self.unchosen.remove(&namespace);
        self.seeded.remove(&namespace) || before != self.wanted.len()
    }

    /// Cancel the resyncs from clusters that were removed or have left the namespace. Returns whether any were pending.
    /// If so, the other clusters are asked again, because they may have received more since their own resync.
    pub fn retain(&mut self, is_there: impl Fn(NamespaceId, ClusterId) -> bool) -> bool {
        let before = self.wanted.len();
        self.wanted.retain(|(namespace, stream), _| is_there(*namespace, stream.cluster));
        before != self.wanted.len()
    }

    /// All pending resyncs.
    pub fn wanted(&self) -> impl Iterator<Item = (NamespaceId, StreamKey)> + '_ {
        self.wanted.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored(record: &ShardRecord) -> Seeds {
        let mut seeds = Seeds::default();
        seeds.restore(record);
        seeds
    }

    fn stream(shard: u32) -> StreamKey {
        StreamKey { cluster: ClusterId(2), shard: ShardId(shard), role: StreamRole::Target }
    }

    fn place(number: u8) -> Place {
        ("order".into(), RunId::from_bytes([number; 16]))
    }

    fn namespace() -> NamespaceId {
        NamespaceId::from_bytes([7; 16])
    }

    fn told(question: u64, after: u8, is_complete: bool) -> Progress {
        Progress { namespace: namespace(), question, after: Some(place(after)), is_complete }
    }

    /// The number and cursor of the next request.
    fn ask(seeds: &mut Seeds, shard: u32) -> Option<(u64, Option<Place>)> {
        seeds.take_unasked(stream(shard)).pop().map(|question| (question.number, question.after))
    }

    #[test]
    fn a_namespace_is_told_when_every_stream_has_told_it() {
        let mut seeds = Seeds::default();
        seeds.want(stream(1), namespace());
        seeds.want(stream(2), namespace());
        assert_eq!(ask(&mut seeds, 1), Some((1, None)));
        assert_eq!(ask(&mut seeds, 1), None);
        assert!(seeds.on_told(stream(1), told(1, 9, true)));
        assert!(!seeds.on_told(stream(1), told(1, 9, true)), "it is no news");
        assert_eq!(seeds.wanted().collect::<Vec<_>>(), [(namespace(), stream(2))]);
        assert_eq!(ask(&mut seeds, 2), Some((2, None)));
        assert!(seeds.on_told(stream(2), told(2, 9, true)));
        assert!(seeds.is_known(namespace()) && seeds.wanted().next().is_none());
    }

    #[test]
    fn a_restart_goes_on_where_it_was() {
        let mut seeds = Seeds::default();
        seeds.want(stream(1), namespace());
        assert_eq!(ask(&mut seeds, 1), Some((1, None)));
        seeds.on_told(stream(1), told(1, 3, false));
        let mut record = ShardRecord::default();
        seeds.store(&mut record);
        let mut seeds = restored(&record);
        assert_eq!(ask(&mut seeds, 1), Some((1, Some(place(3)))));
        seeds.on_opened(stream(1));
        assert!(seeds.owes_question(stream(1)), "a new stream is asked again");
        assert_eq!(ask(&mut seeds, 1), Some((2, Some(place(3)))));
        seeds.on_told(stream(1), Progress { namespace: namespace(), question: 2, after: None, is_complete: true });
        seeds.store(&mut record);
        assert!(record.seeding.is_empty());
        assert!(restored(&record).is_known(namespace()));
    }

    /// A peer may report deleted tasks twice in quick succession, and so receive two requests. Only the response to the
    /// second covers the tasks deleted in between.
    #[test]
    fn an_answer_to_an_earlier_question_is_none_to_the_last_one() {
        let mut seeds = Seeds::default();
        seeds.want(stream(1), namespace());
        assert_eq!(ask(&mut seeds, 1), Some((1, None)));
        seeds.want(stream(1), namespace());
        assert!(!seeds.on_told(stream(1), told(1, 9, true)), "what was let go since is asked next");
        assert_eq!(ask(&mut seeds, 1), Some((2, None)));
        assert!(!seeds.on_told(stream(1), told(1, 9, true)));
        assert!(seeds.on_told(stream(1), told(2, 9, true)));
        assert!(seeds.is_seeded(namespace()));
    }

    #[test]
    fn a_peer_that_knows_no_numbers_is_believed() {
        let mut seeds = Seeds::default();
        seeds.want(stream(1), namespace());
        assert!(seeds.on_told(stream(1), told(0, 9, true)));
    }

    #[test]
    fn what_left_and_comes_back_is_wanted_again() {
        let mut seeds = Seeds::default();
        seeds.want(stream(1), namespace());
        ask(&mut seeds, 1);
        seeds.on_told(stream(1), told(1, 1, true));
        assert!(seeds.forget(namespace()));
        assert!(!seeds.is_known(namespace()));
        seeds.want(stream(1), namespace());
        assert!(seeds.retain(|_, cluster| cluster != ClusterId(2)));
        assert!(!seeds.is_known(namespace()), "somebody else is to tell it");
    }
}
