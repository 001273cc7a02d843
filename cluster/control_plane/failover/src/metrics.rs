//! The metrics that follow from the log of failovers: automatic failovers, and which losing events are a loss.
//!
//! A cluster that is cut off still writes events that its synchronous replica never confirms. These events lose a conflict
//! later, but no caller has seen them. Only the log tells them from acknowledged events. A cluster that returns may find
//! the conflict before it has the log's entry, so the count waits for that entry.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use metadata::Metadata;
use observability::metrics::{Metrics, counter, gauge};
use prometheus::{IntCounterVec, IntGaugeVec};
use proto::meridian::timeline::v1::{FailoverEntry, FailoverLog};
use replicator::{ids::WorkflowId, io::Report, placement::IdSet, version::FailoverVersion};
use tokio::time::Instant;

use crate::log::FailoverRecorder;

/// Clones share all state.
#[derive(Clone)]
pub struct FailoverMetrics {
    log: FailoverRecorder,
    metadata: Metadata,
    lost_events: IntCounterVec,
    lost_bytes: IntCounterVec,
    unacknowledged_events: IntCounterVec,
    automatic_failovers: IntGaugeVec,
    active: IntGaugeVec,
    /// The events that are not counted yet, oldest first.
    pending: Arc<Mutex<VecDeque<LosingEvents>>>,
}

/// Events of one run that have lost a conflict.
struct LosingEvents {
    namespace: String,
    workflow: WorkflowId,
    events: u64,
    bytes: u64,
    /// `None` if no failover accounts for the events.
    conflict: Option<Conflict>,
    found: Instant,
}

struct Conflict {
    /// The cluster that wrote the first losing event.
    writer: String,
    /// The version of that event.
    lost: FailoverVersion,
    /// The last version of the branch that won.
    won: FailoverVersion,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Verdict {
    /// Every failover up to the winner's version went to a cluster that had all acknowledged writes.
    Unacknowledged,
    MayBeAcknowledged,
    /// The log lacks a failover.
    Unknown,
}

impl FailoverMetrics {
    /// Registers the metrics.
    #[must_use]
    pub fn new(metrics: &Metrics, log: FailoverRecorder, metadata: Metadata) -> Self {
        let registry = metrics.registry();
        let by_namespace = |name, help| counter(registry, name, help, &["namespace"]);
        Self {
            log,
            metadata,
            lost_events: by_namespace("replication_lost_events", "Losing events that may have been acknowledged"),
            lost_bytes: by_namespace(
                "replication_lost_bytes",
                "Bytes of losing events that may have been acknowledged",
            ),
            unacknowledged_events: by_namespace(
                "replication_unacknowledged_events",
                "Losing events that were never acknowledged",
            ),
            automatic_failovers: gauge(
                registry,
                "automatic_failover_timestamp_seconds",
                "When the quorum last moved a namespace because of a fault",
                &["namespace", "from_cluster", "to_cluster"],
            ),
            active: gauge(
                registry,
                "namespace_active",
                "The clusters in which a namespace, or a share of it, is active",
                &["namespace", "active_cluster"],
            ),
            pending: Arc::default(),
        }
    }

    /// Notes events that a shard of this host has found on a losing branch.
    pub fn on_report(&self, report: &Report) {
        let Report::EventsLost { run, events, bytes, versions } = report else { return };
        let view = self.metadata.clusters().view();
        let topology = &view.federation.topology;
        let conflict = versions.and_then(|(lost, won)| {
            Some(Conflict { writer: topology.name_of(topology.owner(lost)?)?.to_string(), lost, won })
        });
        let mut pending = self.pending();
        pending.push_back(LosingEvents {
            namespace: self.metadata.namespace_name(run.workflow.namespace),
            workflow: run.workflow.workflow.clone(),
            events: u64::try_from(*events).unwrap_or_default(),
            bytes: u64::try_from(*bytes).unwrap_or_default(),
            conflict,
            found: Instant::now(),
        });
        if MAX_PENDING < pending.len()
            && let Some(oldest) = pending.pop_front()
        {
            self.count(&oldest, oldest.judge(&self.log.get()));
        }
    }

    /// Brings the metrics up to date, for a scrape.
    pub fn measure(&self) {
        let log = self.log.get();
        // The shards must not wait for the lock while the log is searched.
        let mut waiting = std::mem::take(&mut *self.pending());
        waiting.retain(|losing| {
            let verdict = losing.judge(&log);
            let must_wait = verdict == Verdict::Unknown && losing.found.elapsed() < LOG_TIMEOUT;
            if !must_wait {
                self.count(losing, verdict);
            }
            must_wait
        });
        let mut pending = self.pending();
        waiting.append(&mut pending);
        *pending = waiting;
        drop(pending);

        self.automatic_failovers.reset();
        // The log is in the order of time, so the last entry stays.
        let automatic = log.entries.iter().filter(|entry| entry.is_automatic);
        let times = automatic.filter_map(|it| Some(([&it.namespace, &it.from_cluster, &it.to_cluster], it.time?)));
        for (labels, time) in BTreeMap::from_iter(times) {
            self.automatic_failovers.with_label_values(&labels).set(time.seconds);
        }
        self.active.reset();
        for namespace in self.metadata.namespaces().list().iter().filter(|it| !it.is_removed()) {
            for (cluster, _) in namespace.placement.shares_of(&IdSet::ALL) {
                self.active.with_label_values(&[namespace.name.as_str(), cluster.as_str()]).set(1);
            }
        }
    }

    /// Without evidence, events count as lost.
    fn count(&self, losing: &LosingEvents, verdict: Verdict) {
        let namespace = [&losing.namespace];
        if verdict == Verdict::Unacknowledged {
            self.unacknowledged_events.with_label_values(&namespace).inc_by(losing.events);
        } else {
            self.lost_events.with_label_values(&namespace).inc_by(losing.events);
            self.lost_bytes.with_label_values(&namespace).inc_by(losing.bytes);
        }
    }

    fn pending(&self) -> MutexGuard<'_, VecDeque<LosingEvents>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LosingEvents {
    /// Follows the workflow's failovers from the writer of the events to the writer of the winning branch. The first
    /// failover alone proves nothing: its target has the acknowledged events, but a later target may lack them.
    fn judge(&self, log: &FailoverLog) -> Verdict {
        let Some(Conflict { writer, lost, won }) = &self.conflict else { return Verdict::MayBeAcknowledged };
        let is_between = |entry: &&FailoverEntry| {
            (lost.0 + 1..=won.0).contains(&entry.failover_version)
                && entry.namespace == self.namespace
                && IdSet::from_wire(&entry.ids).unwrap_or_default().contains(&self.workflow)
        };
        let mut failovers = Vec::from_iter(log.entries.iter().filter(is_between));
        failovers.sort_by_key(|entry| entry.failover_version);
        let is_graceful = |entry: &FailoverEntry| entry.writes_paused.is_some();
        if failovers.iter().any(|entry| !entry.is_lossless && !is_graceful(entry)) {
            return Verdict::MayBeAcknowledged;
        }
        let is_complete = failovers.first().is_some_and(|first| first.from_cluster == *writer)
            && failovers.windows(2).all(|pair| pair[0].to_cluster == pair[1].from_cluster)
            && failovers.last().is_some_and(|last| last.failover_version == won.0);
        match is_complete {
            false => Verdict::Unknown,
            true if failovers[0].is_lossless => Verdict::Unacknowledged,
            // A graceful failover leaves no events behind, so something else has gone wrong.
            true => Verdict::MayBeAcknowledged,
        }
    }
}

/// How long the count waits for an entry of the log. Peers exchange the log within seconds of a reconnection.
const LOG_TIMEOUT: Duration = Duration::from_secs(30);

const MAX_PENDING: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges events that `a` wrote under version 1. Each failover is written `FROM TO VERSION KIND [PREFIX]`.
    fn judge(won: i64, failovers: &[&str]) -> Verdict {
        let entry = |text: &&str| {
            let words = Vec::from_iter(text.split(' '));
            FailoverEntry {
                namespace: "shop".into(),
                from_cluster: words[0].into(),
                to_cluster: words[1].into(),
                failover_version: words[2].parse().unwrap(),
                is_lossless: words[3] == "lossless",
                writes_paused: (words[3] == "graceful").then(Default::default),
                ids: words.get(4).map_or(IdSet::ALL, |prefix| IdSet::select(prefix, 100)).to_wire(),
                ..FailoverEntry::default()
            }
        };
        let conflict = Some(Conflict { writer: "a".into(), lost: FailoverVersion(1), won: FailoverVersion(won) });
        let (namespace, workflow) = ("shop".into(), "eu-1".into());
        let losing = LosingEvents { namespace, workflow, events: 1, bytes: 1, conflict, found: Instant::now() };
        losing.judge(&FailoverLog { entries: failovers.iter().map(entry).collect() })
    }

    #[test]
    fn events_are_no_loss_if_every_failover_kept_the_acknowledged_writes() {
        assert_eq!(judge(2, &["a b 2 lossless"]), Verdict::Unacknowledged);
        assert_eq!(judge(3, &["b c 3 graceful", "a b 2 lossless"]), Verdict::Unacknowledged);
        assert_eq!(judge(2, &["a b 2 lossless", "b c 3 forced"]), Verdict::Unacknowledged, "b wrote the winner");
        assert_eq!(judge(2, &["a b 2 lossless eu-", "a b 2 forced us-"]), Verdict::Unacknowledged);
    }

    #[test]
    fn events_are_a_loss_if_any_failover_may_have_left_acknowledged_writes_behind() {
        assert_eq!(judge(2, &["a b 2 forced"]), Verdict::MayBeAcknowledged);
        assert_eq!(judge(3, &["a b 2 lossless", "b c 3 forced"]), Verdict::MayBeAcknowledged);
        assert_eq!(judge(3, &["a b 2 forced", "b c 3 lossless"]), Verdict::MayBeAcknowledged);
        assert_eq!(judge(2, &["a b 2 forced eu-", "a b 2 lossless us-"]), Verdict::MayBeAcknowledged);
        assert_eq!(judge(2, &["a b 2 graceful"]), Verdict::MayBeAcknowledged);
    }

    #[test]
    fn a_log_with_a_gap_proves_nothing() {
        assert_eq!(judge(2, &[]), Verdict::Unknown);
        assert_eq!(judge(2, &["a b 2 lossless us-"]), Verdict::Unknown);
        assert_eq!(judge(3, &["a b 2 lossless"]), Verdict::Unknown);
        assert_eq!(judge(3, &["b c 3 lossless"]), Verdict::Unknown);
        assert_eq!(judge(102, &["a b 2 lossless", "c b 102 lossless"]), Verdict::Unknown);
    }
}
