//! Resyncs to peers: a paged scan over the runs of a namespace.

use alloc::{boxed::Box, string::String, vec, vec::Vec};

use proto::meridian::replication::v1::Wanted as WantedWire;

use super::resyncs::{Removed, Walk};
use crate::{
    defects::{Defect, planted},
    ids::{Life, NamespaceId, RangeId, RunId, RunKey, ShardId, WorkflowId, shard_of},
    io::{BacklogTask, Load, LoadId, Loaded, Report, StreamKey, Transaction},
    shard::{
        Shard,
        in_flight::InFlight,
        storage::Wanted,
        timers::{RETRY, Timer},
        work::Work,
        workflows::Slot,
    },
    stream::seeds::{Place, Progress, Question},
    task::{HistoryTask, Quarantined, Removal, ReplicationTask, TaskKey, TaskKind},
    time::Timestamp,
    workflow::transaction::draft::TaskIds,
};

impl Shard {
    /// Handles a peer shard's resync requests.
    pub(super) fn on_wanted(&mut self, now: Timestamp, key: StreamKey, asked: Vec<WantedWire>) {
        let namespaces = asked.iter().filter_map(|wanted| NamespaceId::parse(&wanted.namespace_id).ok());
        // A request may come from a cluster that does not yet know that it has left. Its state at the time it left
        // still counts.
        for namespace in namespaces.filter(|id| self.is_member(key.cluster, *id)).collect::<Vec<_>>() {
            self.sender.memberships.ask(key, namespace);
        }
        let seeder = self.sender.seeders.0.entry(key).or_default();
        for wanted in asked {
            let Ok(namespace) = NamespaceId::parse(&wanted.namespace_id) else { continue };
            let after = RunId::parse(&wanted.run_id).ok().map(|run| (WorkflowId::from(wanted.workflow_id), run));
            // The peer repeats its request if the stream broke before the resync was complete.
            seeder.asked.insert(namespace, Question { namespace, after, number: wanted.question });
            if wanted.is_restored {
                seeder.restored.insert(namespace);
                self.quarantine.hurry(now, key.cluster, namespace);
            }
            if seeder.walk.as_ref().is_some_and(|walk| walk.namespace == namespace) {
                seeder.walk = None;
            }
            seeder.unread.retain(|run, _| run.workflow.namespace != namespace);
        }
        self.walk_on(key);
    }

    /// Advances all resyncs.
    pub(in crate::shard) fn walk_all(&mut self) {
        for key in self.sender.seeders.0.keys().copied().collect::<Vec<_>>() {
            self.walk_on(key);
        }
    }

    /// Advances the resyncs to one peer shard, if the previous page has been sent.
    pub(super) fn walk_on(&mut self, key: StreamKey) {
        if !self.is_ready() {
            return;
        }
        let Some(peer) = self.topology.name_of(key.cluster) else { return };
        let Some(source) = self.sender.sources.get(&key).filter(|source| source.is_open) else { return };
        let Some(seeder) = self.sender.seeders.0.get_mut(&key) else { return };
        if let Some(walk) = seeder.walk.take_if(|walk| walk.is_last && !walk.is_busy() && walk.is_told(source.sent)) {
            seeder.completed = seeder.completed.max(walk.mark.unwrap_or_default());
        }
        if seeder.walk.is_none() {
            let namespaces = &self.namespaces;
            let is_shared = |id: &NamespaceId| namespaces.get(id).is_some_and(|known| known.is_on(peer));
            let Some(next) = seeder.asked.keys().copied().find(is_shared) else { return };
            // A cluster that lost its store also gets its own writes back. So wait until everything that it has sent is
            // durable here.
            if self.receiver.targets().any(|target| target.key.cluster == key.cluster && target.owes_earlier()) {
                return;
            }
            // Without its events that are quarantined here, the peer could write different ones under the same ids and
            // versions.
            if seeder.restored.contains(&next) && self.quarantine.may_release_soon(key.cluster, next) {
                return;
            }
            seeder.restored.remove(&next);
            let written = self.storage.writes().filter_map(|flight| flight.workflow.as_ref());
            let slots = written.filter(|key| key.namespace == next).filter_map(|key| self.workflows.get(key));
            let unlisted = slots.flat_map(Slot::runs).map(|run| run.state.run.clone()).collect();
            seeder.walk = seeder.asked.remove(&next).map(|question| Walk::new(question, unlisted));
            seeder.has_passed_over |= self.quarantine.holds_in(next);
        }
        let is_due = |walk: &&mut Walk| !walk.is_last && !walk.is_busy() && walk.is_told(source.sent);
        let Some(walk) = seeder.walk.as_mut().filter(is_due) else { return };
        if let Some(Removed { after, .. }) = walk.removed.clone() {
            let namespace = walk.namespace;
            if self.send_removed(key, namespace, after) {
                return;
            }
        }
        let Some(walk) = self.sender.seeders.0.get_mut(&key).and_then(|seeder| seeder.walk.as_mut()) else { return };
        walk.removed = None;
        let (namespace, after) = (walk.namespace, walk.after.clone());
        let id = self.storage.read(Wanted::Runs(key), Load::Runs { namespace, after, limit: PAGE });
        if let Some(walk) = self.sender.seeders.0.get_mut(&key).and_then(|seeder| seeder.walk.as_mut()) {
            (walk.loading, walk.mark) = (Some(id), None);
        }
    }

    /// Sends a peer the next page of removed runs, following `after`. Returns whether there were any.
    ///
    /// Removals precede all other runs. Otherwise the successor of a removed run would terminate the peer's copy of it,
    /// as if that had been running until then. A peer without a copy needs them, too: another cluster that does not
    /// know of the removal may send it one.
    fn send_removed(&mut self, key: StreamKey, namespace: NamespaceId, after: Option<Place>) -> bool {
        let removed = self.tombstones.of_namespace(namespace, after.as_ref());
        let removed =
            removed.filter(|(run, _)| self.topology.is_way_of(&run.workflow, key.cluster, key.cluster, key.shard));
        let removed = removed.filter(|_| !planted(Defect::RemovedIsNotTold));
        let removed: Vec<_> = removed.take(PAGE).map(|(run, removal)| (run, removal.clone())).collect();
        let is_written = self.write_removed(key, removed, true);
        if let Some(removed) = self.walk_of(key).and_then(|walk| walk.removed.as_mut()).filter(|_| is_written) {
            removed.is_writing = true;
        }
        is_written
    }

    /// Sends a new removal to the peers whose resync of the namespace may already be past its position among the
    /// removed runs.
    pub(in crate::shard) fn send_late_removal(&mut self, run: &RunKey) {
        let namespace = run.workflow.namespace;
        let is_past = |walk: &Walk| {
            let has_begun = |removed: &Removed| removed.is_writing || removed.after.is_some();
            walk.namespace == namespace && walk.removed.as_ref().is_none_or(has_begun)
        };
        let walks = self.sender.seeders.0.iter().filter(|(_, seeder)| seeder.walk.as_ref().is_some_and(is_past));
        let is_way = |key: &StreamKey| self.topology.is_way_of(&run.workflow, key.cluster, key.cluster, key.shard);
        let keys: Vec<StreamKey> = walks.map(|(key, _)| *key).filter(is_way).collect();
        for key in keys {
            if let Some(removal) = self.tombstones.removal(run).cloned() {
                self.write_removed(key, vec![(run.clone(), removal)], false);
            }
        }
    }

    /// Resyncs a run, if necessary, after its last task has left quarantine. If the cluster that sent the task was
    /// restored from a backup, it may have lost those events, and its resync did not include them. Then only this
    /// cluster has them, and sends the run to all peers. `is_inherited` means that a previous owner of the shard may
    /// have seen evidence of such a restore.
    pub(in crate::shard) fn resend_released(
        &mut self,
        now: Timestamp,
        run: &RunKey,
        last: &Quarantined,
        is_inherited: bool,
    ) {
        let (from, task) = (last.cluster, last.source);
        // Only frames with tasks carry the store incarnation. But a restored store's task ids are far above all earlier
        // ones.
        let leap = TaskIds::of_range(RangeId(0).next(true)).peek().0 / 2;
        let has_passed_over =
            self.sender.seeders.0.iter().any(|(key, seeder)| key.cluster == from && seeder.has_passed_over);
        let is_restored = self.receiver.targets().filter(|target| target.key.cluster == from).any(|target| {
            target.life.is_some_and(|life| life != Life::FIRST) || task.0 < target.low().0.saturating_sub(leap)
        });
        if !is_inherited && !has_passed_over && !is_restored {
            return;
        }
        let is_way = |key: &StreamKey| {
            self.is_member(key.cluster, run.workflow.namespace)
                && self.topology.is_way_of(&run.workflow, key.cluster, key.cluster, key.shard)
        };
        for key in self.sender.sources.keys().copied().filter(is_way).collect::<Vec<_>>() {
            self.park(now, run.workflow.clone(), Work::Seed(run.clone(), key));
        }
    }

    /// Writes the tasks that replicate removed runs to a peer, and returns whether there were any. If the runs are a
    /// page of the peer's scan, the scan continues after the last of them.
    fn write_removed(&mut self, key: StreamKey, removed: Vec<(RunKey, Removal)>, by_walk: bool) -> bool {
        let Some(ids) = self.storage.ids() else { return false };
        let lowest = ids.peek();
        let tasks = removed.into_iter().map(|(run, removal)| {
            let (version, removal) = (removal.last().version, Box::new(removal));
            let deletion = ReplicationTask::Deletion { written: self.sender.pumped, removal, to: Some(key.cluster) };
            let key = TaskKey { fire_time: Timestamp::ZERO, id: ids.next() };
            HistoryTask { key, run, version, kind: TaskKind::Replication(deletion) }
        });
        let tasks: Vec<HistoryTask> = tasks.collect();
        let Some(last) = tasks.last().map(|task| (task.run.workflow.workflow.clone(), task.run.run)) else {
            return false;
        };
        let Some(transaction) = self.storage.transaction() else { return false };
        let transaction = Transaction { tasks: tasks.clone(), ..transaction };
        let rows = tasks.into_iter().map(|task| BacklogTask { task, events: Vec::new(), new_run_events: None });
        let removed = by_walk.then_some((key, last));
        let flight = InFlight { lowest, rows: rows.collect(), removed, ..InFlight::default() };
        self.storage.write(transaction, flight);
        true
    }

    /// Handles the outcome of writing the removals up to `last`.
    pub(in crate::shard) fn on_removed_written(&mut self, key: StreamKey, last: Place, is_written: bool) {
        if let Some(removed) = self.walk_of(key).and_then(|walk| walk.removed.as_mut()) {
            removed.is_writing = false;
            if is_written {
                removed.after = Some(last);
            }
        }
    }

    fn walk_of(&mut self, key: StreamKey) -> Option<&mut Walk> {
        self.sender.seeders.0.get_mut(&key)?.walk.as_mut()
    }

    /// Handles a loaded page of a namespace's runs.
    pub(in crate::shard) fn on_runs_loaded(&mut self, now: Timestamp, key: StreamKey, id: LoadId, loaded: Loaded) {
        let topology = &self.topology;
        let (ours, theirs) = (topology.shards_of(topology.current_id()), topology.shards_of(key.cluster));
        let here = self.id;
        let walk = self.sender.seeders.0.get_mut(&key).and_then(|seeder| seeder.walk.as_mut());
        let Some(walk) = walk.filter(|walk| walk.loading == Some(id)) else { return };
        walk.loading = None;
        let Loaded::Runs(runs) = loaded else {
            self.timers.set_if_unset(Timer::Send, now + RETRY);
            return;
        };
        walk.is_last = runs.len() < PAGE;
        walk.after = runs.last().map(|run| (run.workflow.workflow.clone(), run.run)).or(walk.after.take());
        let is_of = |run: &RunKey, count: Option<u32>, shard: ShardId| {
            count.is_none_or(|count| shard_of(run.workflow.namespace, &run.workflow.workflow, count) == shard)
        };
        let concerned = runs
            .into_iter()
            .chain(walk.unlisted.drain(..))
            .filter(|run| is_of(run, ours, here) && is_of(run, theirs, key.shard));
        walk.writing = concerned.collect();
        for run in walk.writing.clone() {
            self.park(now, run.workflow.clone(), Work::Seed(run, key));
        }
        self.finish_page(now, key);
    }

    /// Records that the resync tasks of these runs were written or were not needed.
    pub(in crate::shard) fn on_seeded(&mut self, now: Timestamp, seeded: &[(StreamKey, RunKey)]) {
        for (key, run) in seeded {
            if let Some(seeder) = self.sender.seeders.0.get_mut(key) {
                seeder.unread.remove(run);
                self.pass(now, *key, run);
            }
        }
    }

    /// Stops the scan from waiting for a run.
    fn pass(&mut self, now: Timestamp, key: StreamKey, run: &RunKey) {
        let walk = self.sender.seeders.0.get_mut(&key).and_then(|seeder| seeder.walk.as_mut());
        if walk.is_some_and(|walk| walk.writing.remove(run)) {
            self.finish_page(now, key);
        }
    }

    /// Once the whole page is written, queues the announcement of its completion behind its tasks.
    fn finish_page(&mut self, now: Timestamp, key: StreamKey) {
        if self.storage.range().is_none() {
            return;
        }
        let end = self.storage.drawn_end();
        let Some(seeder) = self.sender.seeders.0.get_mut(&key) else { return };
        let Some(walk) = seeder.walk.as_mut().filter(|walk| !walk.is_busy() && walk.mark.is_none()) else { return };
        walk.mark = Some(end);
        let (namespace, question, is_complete) = (walk.namespace, walk.question, walk.is_last);
        seeder.owes.push((end, Progress { namespace, question, after: walk.after.clone(), is_complete }));
        self.pump_soon(now);
    }

    /// Handles a run that cannot be read. It is retried with exponential backoff for as long as the stream is open. The
    /// scan waits for a while, because the store's failure may be transient. Then it skips the run and reports that to
    /// operators.
    pub(in crate::shard) fn on_seed_unreadable(&mut self, now: Timestamp, run: RunKey, key: StreamKey, reason: String) {
        let Some(seeder) = self.sender.seeders.0.get_mut(&key) else { return };
        let unread = seeder.unread.entry(run.clone()).or_default();
        let again = now + (RETRY * (1 << unread.tries.min(LONGEST_PAUSE)));
        unread.tries += 1;
        unread.again = Some(again);
        let tries = unread.tries;
        self.timers.set_no_later_than(Timer::ResyncRetry, again);
        if tries == MOST_READS {
            self.pass(now, key, &run);
            self.report(Report::Untold { run, to: key.cluster, reason });
        }
    }

    /// Retries the unreadable runs whose backoff is over.
    pub(in crate::shard) fn read_unread(&mut self, now: Timestamp) {
        let mut due = Vec::new();
        for (key, seeder) in &mut self.sender.seeders.0 {
            for (run, unread) in &mut seeder.unread {
                if unread.again.is_some_and(|again| again <= now) {
                    unread.again = None;
                    due.push((run.clone(), *key));
                }
            }
        }
        let all = self.sender.seeders.0.values().flat_map(|seeder| seeder.unread.values());
        self.timers.replace(Timer::ResyncRetry, all.filter_map(|unread| unread.again).min());
        for (run, key) in due {
            self.park(now, run.workflow.clone(), Work::Seed(run, key));
        }
    }
}

/// Runs per page. New writes are delayed by at most one page.
const PAGE: usize = 64;
/// How often a run is read before the scan skips it. These attempts take half a minute.
const MOST_READS: u32 = 10;
/// How many times the backoff doubles.
const LONGEST_PAUSE: u32 = 6;
