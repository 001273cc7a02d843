//! Full resends from peers: how this cluster gets what the streams no longer have, when it joins late or was
//! disconnected for too long. `resending` is the other side.

use alloc::{collections::BTreeSet, string::ToString, vec::Vec};

use proto::meridian::replication::v1::{Seeded, Wanted as WantedWire};

use super::{Shard, recovery::Recoveries};
use crate::{
    ids::{NamespaceId, RunId, TaskId, WorkflowId},
    io::{Report, StreamKey, StreamRole},
    namespace::Namespace,
    stream::{
        seeds::{Progress, Seeds},
        target::Target,
    },
    time::Timestamp,
};

impl Shard {
    /// Ask for a full resend of each namespace that this shard never had completely. Its record shows which.
    pub(super) fn want_seeds(&mut self, now: Timestamp) {
        if !self.is_record_read {
            return;
        }
        self.forget_who_left(now);
        self.ask_to_recover(now);
        let me = self.topology.current().clone();
        for namespace in self.namespaces.values() {
            if namespace.is_replicated() && namespace.is_on(&me) {
                if self.seeds.is_known(namespace.id) || self.recoveries.hold(namespace.id) {
                    continue;
                }
                for stream in self.senders(namespace) {
                    self.seeds.want(stream, namespace.id);
                }
            } else if self.seeds.forget(namespace.id) {
                self.chores.record = Some(now);
            }
        }
        if self.targets.values().any(|target| target.is_open && self.seeds.owes_question(target.key)) {
            self.chores.ack.get_or_insert(now);
        }
    }

    /// The streams on which a full resend of a namespace is to come: those from every other cluster that has it. The
    /// active cluster alone is not enough: it may lack something that another one wrote before, and that is sent to
    /// nobody again. None while no such stream is open.
    fn senders(&self, namespace: &Namespace) -> BTreeSet<StreamKey> {
        let ids = namespace.members().filter_map(|name| self.topology.id_of(name));
        let senders: BTreeSet<_> = ids.filter(|id| *id != self.topology.current_id()).collect();
        let open = self.targets.values().filter(|target| target.is_open && senders.contains(&target.key.cluster));
        let mut streams: BTreeSet<StreamKey> = open.map(|target| target.key).collect();
        if streams.is_empty() {
            return streams;
        }
        // Clusters that are not connected yet have to send theirs, too.
        for sender in &senders {
            let key = |shard| StreamKey { cluster: *sender, shard, role: StreamRole::Target };
            streams.extend(self.topology.joined(self.id, *sender).map(key));
        }
        streams
    }

    /// A peer has deleted tasks that it had not sent here: ask it for a full resend. Its watermark counts once that
    /// request is stored.
    pub(super) fn on_gap(&mut self, now: Timestamp, key: StreamKey, high: TaskId) {
        let Some(peer) = self.topology.name_of(key.cluster) else { return };
        let me = self.topology.current();
        let shared = self
            .namespaces
            .values()
            .filter(|namespace| namespace.is_replicated() && namespace.is_on(me) && namespace.is_on(peer));
        for namespace in shared.map(|namespace| namespace.id).collect::<Vec<_>>() {
            self.seeds.want_too(key, namespace);
        }
        self.gaps.push((key, high));
        self.chores.record = Some(now);
        self.report(Report::Gap { from: key.cluster, is_new: !self.acknowledged.has_any(key) });
        self.want_seeds(now);
    }

    /// A peer says that this cluster had left a namespace, and has it again. If this is news, ask the peer for a full
    /// resend: what was written meanwhile was not sent here.
    pub(super) fn on_rejoined(&mut self, now: Timestamp, key: StreamKey, id: NamespaceId) {
        let me = self.topology.current();
        // It knows that it left, and asks when it learns that it is back.
        let knows = self.namespaces.get(&id).is_some_and(|namespace| !namespace.is_on(me));
        if knows || self.seeds.wanted_of(id).any(|stream| stream == key) {
            return;
        }
        self.seeds.want_too(key, id);
        self.chores.record = Some(now);
        self.chores.ack.get_or_insert(now);
    }

    /// Pages of a full resend are durable here.
    pub(super) fn on_pages_received(&mut self, now: Timestamp, key: StreamKey, pages: Vec<Progress>) {
        for progress in pages {
            let namespace = progress.namespace;
            let is_complete = progress.is_complete;
            if self.seeds.on_told(key, progress) {
                self.chores.record = Some(now);
                if is_complete {
                    self.on_resent(now, key, namespace);
                    // An acknowledgement tells the peer that nothing more is wanted. A page without tasks causes none.
                    self.targets.entry(key).and_modify(Target::repeat_ack);
                    self.chores.ack.get_or_insert(now);
                }
            }
            if !self.seeds.is_wanted(namespace) && self.reapplications.on_resent(namespace) {
                self.chores.reapply = Some(now);
            }
        }
        self.end_recoveries(now);
    }

    /// The requests for full resends that go with the next acknowledgement.
    pub(super) fn questions(seeds: &mut Seeds, recoveries: &Recoveries, key: StreamKey) -> Vec<WantedWire> {
        let wanted = seeds.take_unasked(key).into_iter().map(|question| WantedWire {
            namespace_id: question.namespace.to_string(),
            workflow_id: question.after.as_ref().map(|(workflow, _)| workflow.as_str().into()).unwrap_or_default(),
            run_id: question.after.map(|(_, run)| run.to_string()).unwrap_or_default(),
            question: question.number,
            is_restored: recoveries.hold(question.namespace),
        });
        wanted.collect()
    }

    /// Whether this shard has had all of a namespace.
    #[must_use]
    pub fn is_seeded(&self, namespace: NamespaceId) -> bool {
        self.seeds.is_seeded(namespace) && !self.recoveries.hold(namespace)
    }

    /// Whether a connected cluster is sending this shard a full resend of a namespace.
    pub(super) fn is_being_seeded(&self, namespace: NamespaceId) -> bool {
        let is_there = |stream| self.targets.get(&stream).is_some_and(|target| target.is_open);
        self.seeds.wanted_of(namespace).any(is_there)
    }

    /// The full resends that this shard waits for: namespace and stream.
    pub fn seeding(&self) -> impl Iterator<Item = (NamespaceId, StreamKey)> + '_ {
        self.seeds.wanted()
    }
}

/// A completed page, as a peer sent it.
pub(super) fn progress(seeded: Seeded) -> Option<Progress> {
    let after = RunId::parse(&seeded.run_id).ok().map(|run| (WorkflowId::from(seeded.workflow_id), run));
    let namespace = NamespaceId::parse(&seeded.namespace_id).ok()?;
    Some(Progress { namespace, question: seeded.question, after, is_complete: seeded.is_complete })
}
