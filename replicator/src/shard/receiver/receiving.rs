//! Routes peers' tasks to their workflows, and acknowledges those that are durable.

use alloc::{
    boxed::Box,
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use proto::{
    meridian::replication::v1::{AckExtension, Seeded, Wanted as WantedWire},
    temporal::server::api::replication::v1 as wire,
};

use super::unknown_namespaces::{Dropped, LONGEST};
use crate::{
    ids::{Life, NamespaceId, RunId, TaskId, WorkflowId, WorkflowKey},
    io::{Frame, Output, Report, StreamEvent, StreamKey},
    shard::{
        Shard,
        failover::Failover,
        timers::{RECORD_AFTER, Timer},
        work::{Arrival, How, Refused, Work, unknown_run},
    },
    stream::{
        Incoming, incoming,
        seeds::{Progress, Seeds},
        target::Target,
    },
    time::Timestamp,
    version::{FailoverVersion, Feature},
};

impl Shard {
    /// Handles an event of an inbound stream.
    pub(in crate::shard) fn on_target_event(&mut self, now: Timestamp, key: StreamKey, event: StreamEvent) {
        match event {
            StreamEvent::Opened => {
                self.receiver.targets.entry(key).or_insert_with(|| Target::new(key)).open();
                // The source's view of the quarantine may be stale, and it may not send anything soon.
                self.timers.set_if_unset(Timer::Ack, now + ACK_AFTER);
                self.receiver.seeds.on_opened(key);
                self.want_seeds(now);
            }
            StreamEvent::Closed => {
                if let Some(target) = self.receiver.targets.get_mut(&key) {
                    target.close();
                }
                self.on_stream_gone(now, key);
            }
            StreamEvent::Frame(frame) => {
                if let Frame::Tasks(messages) = *frame {
                    self.on_tasks(now, key, messages);
                }
            }
        }
        if let Some(target) = self.receiver.targets.get_mut(&key) {
            target.heard = now;
        }
    }

    /// Handles a frame of tasks. All tasks of one workflow in a frame are decided together.
    fn on_tasks(&mut self, now: Timestamp, key: StreamKey, messages: wire::WorkflowReplicationMessages) {
        let mut heard = Vec::new();
        let life = messages.meridian.as_ref().and_then(|ours| ours.life.as_ref().try_into().ok()).map(Life::from_bytes);
        if let Some(target) = self.receiver.targets.get_mut(&key).filter(|_| !messages.replication_tasks.is_empty()) {
            target.life = life;
        }
        for task in messages.replication_tasks {
            let Some(target) = self.receiver.targets.get_mut(&key) else { return };
            let id = TaskId(task.source_task_id);
            if !target.on_task(id) {
                continue;
            }
            match Incoming::parse(&task) {
                Ok(mut incoming) => {
                    target.newest = target.newest.max(Some(incoming.written));
                    // This shard may lack activity attempts that were sent earlier, because it dropped them or did not
                    // know the namespace. The states then differ, and comparing digests is meaningless.
                    let namespace = incoming.run.workflow.namespace;
                    if self.receiver.seeds.is_wanted(namespace) || !self.namespaces.contains_key(&namespace) {
                        incoming.forget_digests();
                    }
                    // The removal of an earlier run goes first. The task itself is parked behind it at the same
                    // workflow.
                    if let Some(removed) = incoming.removed.take().filter(|_| self.namespaces.contains_key(&namespace))
                    {
                        self.park_arrival(now, Arrival { stream: key, incoming: *removed, how: How::Ahead });
                    }
                    heard.extend(
                        self.park_arrival(now, Arrival { stream: key, incoming, how: How::Streamed(Box::new(task)) }),
                    );
                }
                Err(malformed) => {
                    // Tasks that precede it in the frame need not wait for it.
                    heard.drain(..).for_each(|workflow| self.advance(now, &workflow));
                    let run = incoming::run_of(&task).unwrap_or_else(unknown_run);
                    let reason = String::from(malformed.0);
                    self.quarantine(now, Refused { stream: key, source: id, run, task: Box::new(task), reason });
                }
            }
        }
        heard.drain(..).for_each(|workflow| self.advance(now, &workflow));
        let high = TaskId(messages.exclusive_high_watermark);
        let Some(target) = self.receiver.targets.get_mut(&key) else { return };
        let extension = messages.meridian.unwrap_or_default();
        if extension.gap {
            return self.on_gap(now, key, high);
        }
        target.on_watermark(high);
        let rejoined = extension.rejoined_namespace_ids.iter().filter_map(|id| NamespaceId::parse(id).ok());
        let rejoined: Vec<NamespaceId> = rejoined.collect();
        for page in extension.seeded.into_iter().filter_map(progress) {
            target.on_seeded(high, page);
        }
        for settled in extension.settled {
            if let Ok(namespace) = NamespaceId::parse(&settled.namespace_id) {
                target.on_settled(high, namespace, FailoverVersion(settled.failover_version));
            }
        }
        rejoined.into_iter().for_each(|id| self.on_rejoined(now, key, id));
        self.on_applied(now, &[]);
    }

    /// Parks a peer's task at its workflow. Returns the workflow that has to be advanced, if any.
    fn park_arrival(&mut self, now: Timestamp, arrival: Arrival) -> Option<WorkflowKey> {
        let (namespace, from) = (arrival.incoming.run.workflow.namespace, arrival.stream.cluster);
        let version = arrival.incoming.version();
        let workflow = arrival.incoming.run.workflow.clone();
        if !self.topology.is_way_of(&workflow, from, self.topology.current_id(), self.id) {
            // Another shard of this cluster has the workflow, and receives the task on its own stream.
            self.on_applied(now, arrival.acknowledges().as_slice());
            return None;
        }
        match self.namespaces.get(&namespace) {
            None => {
                self.park_until_known(now, namespace, arrival);
                None
            }
            Some(known) if !known.is_on(self.topology.current()) => {
                // This cluster no longer has the namespace.
                self.on_applied(now, arrival.acknowledges().as_slice());
                None
            }
            Some(known) => {
                if version > known.failover_version {
                    self.storage.say(Output::RefreshNamespace { namespace, from });
                }
                self.park_quietly(&workflow, Work::Incoming(Box::new(arrival)));
                Some(workflow)
            }
        }
    }

    /// Records that peers' tasks are durable or needed no write.
    pub(in crate::shard) fn on_applied(&mut self, now: Timestamp, applied: &[(StreamKey, TaskId)]) {
        for (key, task) in applied {
            if let Some(target) = self.receiver.targets.get_mut(key) {
                target.on_applied(*task);
            }
        }
        let (mut settled, mut seeded) = (Vec::new(), Vec::new());
        for target in self.receiver.targets.values_mut() {
            seeded.push((target.key, target.take_seeded()));
            settled
                .extend(target.take_settled().into_iter().map(|(namespace, version)| (target.key, namespace, version)));
            if target.owes_ack() {
                self.timers.set_if_unset(Timer::Ack, now + ACK_AFTER);
            }
        }
        for (key, namespace, version) in settled {
            self.on_settled(now, key, namespace, version);
        }
        for (key, pages) in seeded {
            self.on_pages_received(now, key, pages);
        }
        // A resync to a cluster starts once everything that the cluster has sent is durable.
        self.walk_all();
    }

    /// Sends each peer the watermark below which all of its tasks are durable.
    pub(in crate::shard) fn acknowledge(&mut self, now: Timestamp) {
        for target in self.receiver.targets.values_mut().filter(|target| target.is_open) {
            let (news, questions) =
                (target.take_ack(), questions(&mut self.receiver.seeds, &self.failover, target.key));
            let (held, held_of) = (self.quarantine.first_of(target.key), self.quarantine.namespaces_of(target.key));
            if let (Some(below), Some(life)) = (news, target.life) {
                self.receiver.acknowledged.note(target.key, life, below);
                self.timers.set_if_unset(Timer::StoreAcks, now + RECORD_AFTER);
            }
            if target.hold(held, &held_of) || news.is_some() || !questions.is_empty() {
                let state = wire::SyncReplicationState {
                    inclusive_low_watermark: news.unwrap_or_else(|| target.low()).0,
                    meridian: Some(AckExtension {
                        wanted: questions,
                        done_tasks: target.done(),
                        held_task_id: held.0,
                        held_namespace_ids: held_of.iter().map(ToString::to_string).collect(),
                        features: Feature::numbers(&Feature::ALL),
                    }),
                    ..wire::SyncReplicationState::default()
                };
                self.storage.say(Output::Frame(target.key, Box::new(Frame::Ack(state))));
            }
        }
    }

    /// Holds a peer's task until its namespace is known.
    fn park_until_known(&mut self, now: Timestamp, namespace: NamespaceId, arrival: Arrival) {
        let from = arrival.stream.cluster;
        if self.receiver.unknown.add(now, namespace, arrival) {
            self.storage.say(Output::RefreshNamespace { namespace, from });
        }
        self.drop_unknown(now, namespace);
        self.timers.set_if_unset(Timer::UnknownNamespaces, now + LONGEST);
    }

    /// Resumes the tasks that were waiting for a namespace to become known.
    pub(in crate::shard) fn go_on_with_known(&mut self, now: Timestamp, namespace: NamespaceId) {
        let arrivals = self.receiver.unknown.on_known(namespace);
        let heard: Vec<_> = arrivals.into_iter().filter_map(|arrival| self.park_arrival(now, arrival)).collect();
        heard.into_iter().for_each(|workflow| self.advance(now, &workflow));
    }

    /// Drops the tasks of unknown namespaces that have waited for too long.
    pub(in crate::shard) fn drop_all_unknown(&mut self, now: Timestamp) {
        for namespace in self.receiver.unknown.namespaces() {
            self.drop_unknown(now, namespace);
        }
        if self.receiver.unknown.has_waiting() {
            self.timers.set(Timer::UnknownNamespaces, now + LONGEST);
        }
    }

    /// Drops an unknown namespace's tasks if there are too many or they have waited for too long.
    fn drop_unknown(&mut self, now: Timestamp, namespace: NamespaceId) {
        if self.receiver.seeds.is_known(namespace) || self.receiver.seeds.is_wanted(namespace) {
            return;
        }
        let Some(Dropped { arrivals, are_first }) = self.receiver.unknown.drop_overdue(now, namespace) else { return };
        if let Some(last) = arrivals.last().filter(|_| are_first) {
            self.report(Report::Forsaken { namespace, from: last.stream.cluster });
        }
        let done: Vec<_> = arrivals.iter().filter_map(Arrival::acknowledges).collect();
        // The namespace's quarantined tasks stay in quarantine, and are retried once the namespace is known.
        self.on_applied(now, &done);
    }
}

/// Takes the resync requests to send with the next acknowledgement.
fn questions(seeds: &mut Seeds, failover: &Failover, key: StreamKey) -> Vec<WantedWire> {
    let wanted = seeds.take_unasked(key).into_iter().map(|question| WantedWire {
        namespace_id: question.namespace.to_string(),
        workflow_id: question.after.as_ref().map(|(workflow, _)| workflow.as_str().into()).unwrap_or_default(),
        run_id: question.after.map(|(_, run)| run.to_string()).unwrap_or_default(),
        question: question.number,
        is_restored: failover.is_recovering(question.namespace),
    });
    wanted.collect()
}

/// Parses a peer's announcement of a completed resync page.
fn progress(seeded: Seeded) -> Option<Progress> {
    let after = RunId::parse(&seeded.run_id).ok().map(|run| (WorkflowId::from(seeded.workflow_id), run));
    let namespace = NamespaceId::parse(&seeded.namespace_id).ok()?;
    Some(Progress { namespace, question: seeded.question, after, is_complete: seeded.is_complete })
}

/// Acknowledgements only bound what a source retains, so they are delayed briefly and batched.
const ACK_AFTER: Duration = Duration::from_millis(20);
