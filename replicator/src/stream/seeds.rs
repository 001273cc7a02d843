//! The full resends that a shard needs: of namespaces that it joined, and of those whose tasks a peer has deleted.
//!
//! A stream has what is written from now on, and what was written before and not acknowledged. A shard that joins a
//! namespace later, or was disconnected for longer than its peers keep tasks, asks for the rest: every run of the
//! namespace, as ordinary tasks. How far that went is part of the shard's record, so a restart does not begin it anew.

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

/// A place in the runs of a namespace, which are ordered by workflow and run.
pub type Place = (WorkflowId, RunId);

/// A request to a peer: send all runs of a namespace.
#[derive(Clone, Debug, PartialEq)]
pub struct Question {
    /// The namespace.
    pub namespace: NamespaceId,
    /// The runs after this one; `None`: from the first.
    pub after: Option<Place>,
    /// Tells its answers from those to earlier requests, which may still come.
    pub number: u64,
}

/// The runs of a namespace that were sent, up to a place.
#[derive(Clone, Debug, PartialEq)]
pub struct Progress {
    /// The namespace.
    pub namespace: NamespaceId,
    /// The request that it answers; zero: the peer does not know of numbers.
    pub question: u64,
    /// The last run; `None`: none at all.
    pub after: Option<Place>,
    /// Whether there are no more.
    pub is_complete: bool,
}

/// The full resends that a shard has had, and those that it still needs.
#[derive(Debug, Default)]
pub struct Seeds {
    /// Namespaces of which it once had everything.
    seeded: BTreeSet<NamespaceId>,
    /// What each stream still has to bring.
    wanted: BTreeMap<(NamespaceId, StreamKey), Wanted>,
    /// Namespaces that are wanted from a peer that said so, while the streams for their first full resend are not chosen yet.
    /// They are not stored: after a restart every stream is chosen anyway.
    unchosen: BTreeSet<NamespaceId>,
    /// Numbers of requests that were used.
    asked: u64,
}

#[derive(Debug, Default)]
struct Wanted {
    /// The last run that is durable here.
    after: Option<Place>,
    /// The number of the request, if it was sent.
    asked: Option<u64>,
}

impl Seeds {
    /// Read from the shard's record. What peers have sent since this host took the shard stays.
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

    /// Put it into the shard's record.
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

    /// Whether the shard has had a full resend of the namespace, or has chosen the streams for one.
    #[must_use]
    pub fn is_known(&self, namespace: NamespaceId) -> bool {
        self.seeded.contains(&namespace) || self.is_wanted(namespace) && !self.unchosen.contains(&namespace)
    }

    /// Whether the shard has everything of the namespace, and needs nothing again.
    #[must_use]
    pub fn is_seeded(&self, namespace: NamespaceId) -> bool {
        self.seeded.contains(&namespace) && !self.is_wanted(namespace)
    }

    /// Whether a full resend of the namespace is not complete.
    #[must_use]
    pub fn is_wanted(&self, namespace: NamespaceId) -> bool {
        self.wanted_of(namespace).next().is_some()
    }

    /// The streams on which something of the namespace is still to come.
    pub fn wanted_of(&self, namespace: NamespaceId) -> impl Iterator<Item = StreamKey> + '_ {
        let first = StreamKey { cluster: ClusterId(i32::MIN), shard: ShardId(0), role: StreamRole::Source };
        let rest = self.wanted.range((namespace, first)..).map(|(key, _)| *key);
        rest.take_while(move |(of, _)| *of == namespace).map(|(_, stream)| stream)
    }

    /// Choose a stream for the namespace, and ask for all of it there, from its first run.
    pub fn want(&mut self, stream: StreamKey, namespace: NamespaceId) {
        self.unchosen.remove(&namespace);
        self.wanted.insert((namespace, stream), Wanted::default());
    }

    /// A peer says that this shard lacks something: ask on its stream. If the shard never had the namespace, it still has to
    /// choose the streams of all other clusters.
    pub fn want_too(&mut self, stream: StreamKey, namespace: NamespaceId) {
        if !self.is_known(namespace) {
            self.unchosen.insert(namespace);
        }
        self.wanted.insert((namespace, stream), Wanted::default());
    }

    /// The requests that were not sent on a stream yet. They count as sent from now on.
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

    /// Whether a request has to be sent on a stream.
    #[must_use]
    pub fn owes_question(&self, stream: StreamKey) -> bool {
        self.wanted.iter().any(|((_, of), wanted)| *of == stream && wanted.asked.is_none())
    }

    /// The stream opened: what it still has to bring is requested again.
    pub fn on_opened(&mut self, stream: StreamKey) {
        for (_, wanted) in self.wanted.iter_mut().filter(|((_, of), _)| *of == stream) {
            wanted.asked = None;
        }
    }

    /// Runs up to a place came on a stream, and are durable here. Answers whether that counts. An answer to an earlier
    /// request does not: the peer sent it before it deleted some tasks, and those may be missing.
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

    /// This cluster no longer has the namespace. If it joins again, it needs everything.
    pub fn forget(&mut self, namespace: NamespaceId) -> bool {
        let before = self.wanted.len();
        self.wanted.retain(|(of, _), _| *of != namespace);
        self.unchosen.remove(&namespace);
        self.seeded.remove(&namespace) || before != self.wanted.len()
    }

    /// Expect nothing from clusters that are gone or have left a namespace. Answers whether something was expected.
    /// Then the other clusters are asked again, because they may have received more since their resend.
    pub fn retain(&mut self, is_there: impl Fn(NamespaceId, ClusterId) -> bool) -> bool {
        let before = self.wanted.len();
        self.wanted.retain(|(namespace, stream), _| is_there(*namespace, stream.cluster));
        before != self.wanted.len()
    }

    /// What is still to come.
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

    /// The next request, with the place from which it goes on.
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

    /// A peer may report deleted tasks twice in a short time, and so gets two requests. Only the answer to the second
    /// one has what was deleted in between.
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
