//! The log of failovers, with what each has cost: the time without service (RTO), and the data that the target lacked (RPO).
//!
//! The source of a graceful failover knows its pause. The target of any failover knows when it last heard from the source. What
//! it lacked is measured when the source is back: it is the tasks that were written before the failover, and arrive after it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use documents::failover_log::by_name;
use documents::{
    document::{Document, Replicated},
    failover_log::{MAX_ENTRIES, key, merge},
};
use environment::{Clock, Spawner};
use metadata::Metadata;
use monitoring::lags::Lags;
use proto::meridian::{
    doctor::v1::ClusterState,
    timeline::v1::{FailoverEntry, FailoverLog},
};
use quorum::{
    Decisions, Governed,
    journal::{Kind, MOVED},
};
use quorum_driver::{Author, Quorum};
use replicator::{
    ids::{ClusterId, NamespaceId},
    io::Report,
    namespace::{Namespace, Outcome},
    placement::{IdSet, Placement},
    time::{Timestamp, proto_duration},
    version::ClusterName,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tracing::warn;

/// Notes who ordered a failover that the quorum decided, whether the quorum made it because of a fault, and whether its
/// rules excluded a loss.
fn add_decision(entry: &mut FailoverEntry, decisions: &Decisions) {
    let is_this = |kind: &Kind| matches!(kind, Kind::FailedOver { version, .. } if version.0 == entry.failover_version);
    let ids = IdSet::from_wire(&entry.ids).unwrap_or_default();
    let governed = decisions.namespaces.iter().find(|(id, _)| id.to_string() == entry.namespace_id).map(|(_, it)| it);
    // The log does not follow a namespace to another name.
    let subject = governed.map_or(&entry.namespace, |it| &it.name);
    let decided =
        decisions.journal.iter().rfind(|it| it.subject == *subject && is_this(&it.kind) && it.ids.overlaps(&ids));
    if let Some(decided) = decided.filter(|it| it.reason != MOVED) {
        entry.author.clone_from(&decided.requester);
    }
    if let Some(governed @ Governed { policy, .. }) =
        decided.filter(|it| it.requester == Author::quorum().as_str()).and(governed)
    {
        let returned = governed.preferred().map(|it| it.as_ref().is_some_and(|it| it.as_str() == entry.to_cluster));
        entry.is_automatic = !policy.fails_back || !returned.includes(&ids);
        entry.is_lossless = policy.is_lossless();
    }
}

/// Writes the log. Clones share all state.
#[derive(Clone)]
pub struct FailoverRecorder {
    document: Document<FailoverLog>,
    metadata: Metadata,
    clock: Clock,
    state: Arc<Mutex<State>>,
    has_news: Arc<Notify>,
    /// Held while entries are on their way to the store.
    storing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct State {
    /// Of each global namespace.
    placements: BTreeMap<NamespaceId, Placement>,
    /// Entries that are not stored yet.
    unstored: Vec<FailoverEntry>,
    /// The failovers to this cluster whose source may still send tasks. Each counts those that are not stored yet.
    unsettled: BTreeMap<(NamespaceId, Option<ClusterId>), FailoverEntry>,
    /// The forced failovers that were ordered here, and whose entries lack the author yet.
    forced: Vec<Forced>,
}

/// A failover that the quorum did not decide. Its target writes the entry, but only the cluster that got the command knows
/// the author.
#[derive(Clone, PartialEq)]
struct Forced {
    namespace: String,
    version: i64,
    ids: IdSet,
    author: Author,
    since: Instant,
}

impl Forced {
    fn is_logged_as(&self, entry: &FailoverEntry) -> bool {
        (&entry.namespace, entry.failover_version) == (&self.namespace, self.version)
            && IdSet::from_wire(&entry.ids).is_some_and(|ids| ids.overlaps(&self.ids))
    }
}

impl FailoverRecorder {
    /// A recorder that writes to this document.
    pub fn new(document: Document<FailoverLog>, metadata: Metadata, clock: Clock) -> Self {
        let recorder = Self {
            document,
            metadata,
            clock,
            state: Arc::default(),
            has_news: Arc::default(),
            storing: Arc::default(),
        };
        let here = recorder.metadata.clusters().own().name.to_string();
        for entry in recorder.get().entries.iter().filter(|it| it.to_cluster == here && !it.is_settled) {
            if let Some(namespace) = recorder.metadata.namespaces().get(&entry.namespace) {
                recorder.await_source(
                    &mut recorder.lock(),
                    namespace.id,
                    FailoverEntry { late_tasks: 0, ..entry.clone() },
                );
            }
        }
        recorder
    }

    /// Starts recording the failovers to this cluster.
    pub async fn start(&self, lags: Lags, quorum: Quorum, spawn: &Spawner) {
        let recorder = self.clone();
        self.metadata.namespaces().listen(Box::new(move |namespace| recorder.on_namespace(namespace))).await;
        let (state, has_news) = (self.state.clone(), self.has_news.clone());
        self.metadata.namespaces().listen_to_forced(Box::new(move |namespace, ids, by| {
            let forced = &mut state.lock().unwrap_or_else(PoisonError::into_inner).forced;
            forced.push(Forced {
                namespace: namespace.name.clone(),
                version: namespace.placement.version_of(ids).0,
                ids: ids.clone(),
                author: Author::named(by),
                since: Instant::now(),
            });
            forced.drain(..forced.len().saturating_sub(MAX_ENTRIES));
            has_news.notify_one();
        }));
        let recorder = self.clone();
        spawn(Box::pin(async move {
            loop {
                let is_idle = recorder.is_idle();
                let _ =
                    timeout(if is_idle { Duration::MAX } else { CHECK_INTERVAL }, recorder.has_news.notified()).await;
                // An evacuation brings hundreds.
                sleep(BATCH_DELAY).await;
                recorder.store(&lags, &quorum.decisions()).await;
                recorder.name_forced().await;
            }
        }));
    }

    /// The stored log, without the failovers of namespaces whose names have passed to others.
    pub fn get(&self) -> Arc<FailoverLog> {
        by_name(self.document.get(), self.metadata.namespaces())
    }

    /// Exchanges the log with the peers that respond promptly.
    pub(crate) async fn synchronize(&self) {
        self.document.synchronize().await;
    }

    /// Records a handover from this cluster.
    pub(crate) fn on_handover(
        &self,
        namespace: &Namespace,
        ids: &IdSet,
        to: &ClusterName,
        outcome: &Outcome,
        author: &Author,
    ) {
        let Outcome::Completed { version, paused } = outcome else { return };
        self.lock().unstored.push(FailoverEntry {
            failover_version: version.0,
            writes_paused: Some(proto_duration(*paused)),
            author: author.as_str().into(),
            is_settled: true,
            ..self.entry(namespace, ids, &namespace.home().cluster, to)
        });
        self.has_news.notify_one();
    }

    /// Counts a task that a shard of this host has applied, if it is late.
    pub fn on_report(&self, report: &Report) {
        let Report::Applied { from, namespace, written } = *report else { return };
        let mut state = self.lock();
        let Some(entry) = state.unsettled.get_mut(&(namespace, Some(from))) else { return };
        if Some(written) <= entry.time.map(Timestamp::from) {
            let (first_late_write, last_late_write) = (Some(written.into()), Some(written.into()));
            *entry = merge(
                FailoverEntry { late_tasks: entry.late_tasks + 1, first_late_write, last_late_write, ..entry.clone() },
                entry,
            );
        }
    }

    fn on_namespace(&self, namespace: &Namespace) {
        let mut state = self.lock();
        if !namespace.is_global || namespace.is_removed() {
            state.placements.remove(&namespace.id);
            return;
        }
        let Some(before) = state.placements.insert(namespace.id, namespace.placement.clone()) else { return };
        let here = self.metadata.clusters().own().name.clone();
        for (from, ids) in before.shares_of(&namespace.share_of(&here)).filter(|(from, _)| *from != here) {
            let entry = self.entry(namespace, &ids, &from, &here);
            state.unstored.push(entry.clone());
            self.await_source(&mut state, namespace.id, entry);
            self.has_news.notify_one();
        }
    }

    fn await_source(&self, state: &mut State, namespace: NamespaceId, entry: FailoverEntry) {
        let source = self.metadata.clusters().view().federation.topology.id_of(&entry.from_cluster.as_str().into());
        state.unsettled.insert((namespace, source), entry);
    }

    fn entry(&self, namespace: &Namespace, ids: &IdSet, from: &ClusterName, to: &ClusterName) -> FailoverEntry {
        FailoverEntry {
            namespace: namespace.name.clone(),
            namespace_id: namespace.id.to_string(),
            failover_version: namespace.placement.version_of(ids).0,
            ids: ids.to_wire(),
            time: Some((self.clock)().into()),
            from_cluster: from.to_string(),
            to_cluster: to.to_string(),
            from_database: self.database_of(from).unwrap_or_default(),
            ..FailoverEntry::default()
        }
    }

    fn database_of(&self, cluster: &ClusterName) -> Option<String> {
        self.metadata.clusters().view().records.get(cluster).map(|record| record.cluster_id.clone())
    }

    /// Stores the new entries and counts, and notes which sources have sent everything.
    pub async fn store(&self, lags: &Lags, decisions: &Decisions) {
        let _guard = self.storing.lock().await;
        let peers = lags.by_peer().await;
        let contact = |entry: &FailoverEntry| peers.get(entry.from_cluster.as_str()).and_then(|lag| lag.contact);
        let mut entries = std::mem::take(&mut self.lock().unstored);
        for entry in entries.iter_mut().filter(|entry| entry.writes_paused.is_none()) {
            add_decision(entry, decisions);
            // Without any contact since this cluster started, the outage has lasted for an unknown time.
            let source = peers.get(entry.from_cluster.as_str()).map(|lag| lag.heartbeats.clone()).unwrap_or_default();
            // Nor is the age of a fault known that the source reports itself.
            let silence = source
                .last_answer
                .filter(|_| source.state() != ClusterState::Faulty)
                .unwrap_or_default()
                .saturating_sub(lags.age(entry.time.map(Timestamp::from)));
            entry.outage = entry.outage.or((!source.is_punctual()).then(|| proto_duration(silence)));
        }
        let (mut late, awaited) = (Vec::new(), self.lock().unsettled.clone());
        for (id, entry) in awaited {
            let is_source_gone = self
                .database_of(&entry.from_cluster.as_str().into())
                .is_none_or(|database| !entry.from_database.is_empty() && database != entry.from_database);
            let is_settled = !is_source_gone && contact(&entry).is_some_and(|it| it.is_open) && {
                let lacking = lags.shards.lacking(id.0).await;
                lacking.unresponsive.is_empty()
                    && !lacking.missing_writes_from.contains(&entry.from_cluster.as_str().into())
            };
            let mut state = self.lock();
            let Some(counted) = state.unsettled.get_mut(&id).filter(|it| key(it) == key(&entry)) else {
                continue;
            };
            let late_tasks = std::mem::take(&mut counted.late_tasks);
            late.extend((is_settled || 0 < late_tasks).then(|| FailoverEntry {
                is_settled,
                late_tasks,
                ..counted.clone()
            }));
            if is_settled || is_source_gone {
                state.unsettled.remove(&id);
            }
        }
        entries.extend(late);
        if entries.is_empty() {
            return;
        }
        // Each host counts the tasks of its own shards.
        let add = |log: &mut FailoverLog| {
            let counts = BTreeMap::from_iter(log.entries.iter().map(|it| (key(it), it.late_tasks)));
            let stored = |it: &FailoverEntry| counts.get(&key(it)).copied().unwrap_or(0);
            let entries = entries
                .iter()
                .map(|it| FailoverEntry { late_tasks: stored(it) + it.late_tasks, ..it.clone() })
                .collect();
            log.merge_copy(FailoverLog { entries });
            Ok(())
        };
        if let Err(status) = self.document.change(add).await {
            warn!(status = status.message(), "cannot store the failover log; retrying");
            let mut state = self.lock();
            state.unstored.extend(entries);
            state.unstored.truncate(2 * MAX_ENTRIES);
        }
    }

    /// Adds the authors to the entries of forced failovers, once those entries have arrived.
    async fn name_forced(&self) {
        let (log, mut logged) = (self.document.get(), self.lock().forced.clone());
        logged.retain(|forced| log.entries.iter().rev().any(|entry| forced.is_logged_as(entry)));
        let name = |log: &mut FailoverLog| {
            for entry in log.entries.iter_mut().filter(|entry| entry.author.is_empty()) {
                let forced = logged.iter().find(|forced| forced.is_logged_as(entry));
                entry.author = forced.map_or("", |forced| forced.author.as_str()).into();
            }
            Ok(())
        };
        let is_stored = !logged.is_empty() && self.document.change(name).await.is_ok();
        self.lock().forced.retain(|it| !(is_stored && logged.contains(it)) && it.since.elapsed() < MAX_WAIT_FOR_ENTRY);
    }

    fn is_idle(&self) -> bool {
        let state = self.lock();
        state.unstored.is_empty() && state.unsettled.is_empty() && state.forced.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const BATCH_DELAY: Duration = Duration::from_millis(500);

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long the author of a forced failover is kept while the target has not logged the failover.
const MAX_WAIT_FOR_ENTRY: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(namespace: &str, millis: i64) -> FailoverEntry {
        FailoverEntry {
            namespace: namespace.into(),
            time: Some(Timestamp::from_millis(millis).into()),
            ..FailoverEntry::default()
        }
    }

    #[test]
    fn namespaces_that_have_had_the_same_name_share_no_entry() {
        let of = |id: &str, millis| FailoverEntry { namespace_id: id.into(), ..entry("shop", millis) };
        let mut log = FailoverLog { entries: vec![of("deleted", 1)] };
        // The peer of release 0.5 has dropped the ID.
        log.merge_copy(FailoverLog { entries: vec![of("successor", 9), of("", 1)] });
        assert_eq!(log.entries, [of("deleted", 1), of("successor", 9)]);
    }

    #[test]
    fn the_accounts_of_source_and_target_become_one_entry() {
        let second = Some(proto_duration(Duration::from_secs(1)));
        let source = FailoverLog {
            entries: vec![FailoverEntry { writes_paused: second, is_settled: true, ..entry("shop", 9) }],
        };
        let target =
            FailoverLog { entries: vec![entry("mail", 3), FailoverEntry { late_tasks: 2, ..entry("shop", 7) }] };
        for (mut ours, theirs) in [(source.clone(), target.clone()), (target, source)] {
            ours.merge_copy(theirs);
            let shop = FailoverEntry { writes_paused: second, is_settled: true, late_tasks: 2, ..entry("shop", 7) };
            assert_eq!(ours.entries, [entry("mail", 3), shop]);
        }
    }

    #[test]
    fn the_oldest_entries_are_dropped() {
        let mut log = FailoverLog::default();
        log.merge_copy(FailoverLog {
            entries: (0..=MAX_ENTRIES as i64).map(|it| entry(&it.to_string(), it)).collect(),
        });
        assert_eq!((log.entries.len(), log.entries[0].namespace.as_str()), (MAX_ENTRIES, "1"));
    }
}
