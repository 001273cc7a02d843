//! The metrics of a cluster, under the names that Temporal dashboards use.
//!
//! Counters have no `_total` suffix; times are in seconds. Each cluster of a process has its own registry.

use std::{sync::Arc, time::Duration};

use config::Service;
use frontend::metrics::Meter;
use history::{ByteCounter, Memory};
use prometheus::{
    Encoder, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder, core::Collector,
};
use replicator::{namespace::Outcome, shard::Unreplicated, version::ClusterName};
use tonic::Code;

/// The metrics of one cluster. Clones share them.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: Registry,
    families: Arc<Families>,
}

/// The metric families.
#[derive(Debug)]
pub struct Families {
    /// Whether the dynamic configuration is invalid, so that the previous one is in use.
    pub dynamic_config_update_failure: IntGauge,
    /// Certificates of this process that expire soon.
    pub certificates_expiring: IntGauge,
    /// Certificates of this process that have expired.
    pub certificates_expired: IntGauge,
    /// Seconds until each certificate expires.
    pub certificate_expires_seconds: IntGaugeVec,
    /// Reloads that found unusable certificates.
    pub certificate_refresh_failures: IntCounter,
    /// Connections with a successful TLS handshake.
    pub tls_connections: IntCounterVec,
    /// Failed TLS handshakes.
    pub tls_handshakes_refused: IntCounterVec,
    /// Requests by `operation` and `namespace`.
    pub service_requests: IntCounterVec,
    /// Requests that failed through no fault of the caller.
    pub service_errors: IntCounterVec,
    /// Failed requests by `error_type`.
    pub service_error_with_type: IntCounterVec,
    /// Requests that were rejected because the caller is not authorized.
    pub service_errors_unauthorized: IntCounterVec,
    /// Requests that were rejected because authorization could not be decided.
    pub service_errors_authorize_failed: IntCounterVec,
    /// Request latency. Long polls wait by design, which does not make them slow.
    pub service_latency: HistogramVec,
    /// Requests in flight.
    pub service_pending_requests: IntGaugeVec,
    /// Replication tasks that a peer has not acknowledged.
    pub replication_tasks_lag: IntGaugeVec,
    /// Age of the oldest of them.
    pub replication_lag_seconds: prometheus::GaugeVec,
    /// Namespaces that are being resynced to a peer.
    pub replication_seeding: IntGaugeVec,
    /// Whether a peer was disconnected for longer than tasks are kept for it.
    pub replication_gap: IntGaugeVec,
    /// How often a shard has panicked and was restarted.
    pub shard_panics: prometheus::IntCounter,
    /// Shards that panic repeatedly.
    pub shards_failing: IntGauge,
    /// Whether this cluster's quorum has a leader, and so can make decisions.
    pub quorum_leader: IntGauge,
    /// How many more quorum members can fail without losing the majority.
    pub quorum_spare_members: IntGauge,
    /// How many synchronous namespaces lack the protection of their replica.
    pub quorum_unprotected_namespaces: IntGauge,
    /// How many of them take no writes for that reason.
    pub quorum_blocked_namespaces: IntGauge,
    /// The time left on this cluster's lease for the namespaces that the quorum governs.
    pub quorum_lease_seconds: prometheus::Gauge,
    /// How long a limit has kept tasks from being sent.
    pub replication_held_back_seconds: prometheus::GaugeVec,
    /// Events of a namespace that a peer has not acknowledged.
    pub replication_lag_events: IntGaugeVec,
    /// Their bytes.
    pub replication_lag_bytes: IntGaugeVec,
    /// Age of the oldest of them.
    pub replication_namespace_lag_seconds: prometheus::GaugeVec,
    /// Shards that this host owns or is acquiring.
    pub numshards_gauge: IntGauge,
    /// The capacity of a cache, in bytes.
    pub cache_size: IntGaugeVec,
    /// The bytes in a cache.
    pub cache_usage: IntGaugeVec,
    /// The entries in a cache.
    pub cache_entries: IntGaugeVec,
    /// The entries evicted from a cache.
    pub cache_evictions: IntGaugeVec,
    /// Bytes of the requests that are waiting for a shard's reply.
    pub history_requests_waiting_bytes: IntGauge,
    /// The memory that the budgets are derived from.
    pub memory_limit_bytes: IntGauge,
    /// The estimated bytes of each use of memory.
    pub memory_held_bytes: IntGaugeVec,
    /// Requests that were rejected because the host was overloaded.
    pub history_requests_refused: IntGauge,
    /// The slots that admission control allows.
    pub admission_slots: IntGauge,
    /// The calls that wait for them.
    pub admission_waiting: IntGauge,
    /// Waiting polls.
    pub pending_polls: IntGauge,
    /// Task queues in memory.
    pub loaded_task_queue_count: IntGauge,
    /// The findings of `status` and `doctor`.
    pub health_findings: IntGaugeVec,
    /// Namespaces, by whether a write would succeed.
    pub health_namespaces: IntGaugeVec,
    /// The size of the database, once it has told it.
    pub database_size_bytes: IntGaugeVec,
    /// When the last recorded backup of the database began. Absent if none is recorded.
    pub last_backup_timestamp_seconds: IntGaugeVec,
    /// Task queues in which tasks wait and that no worker polls.
    pub task_queue_without_workers: IntGaugeVec,
    /// Tasks of peers that became durable here.
    pub replication_tasks_applied: IntCounterVec,
    /// Bytes that replication streams have sent to a peer.
    pub replication_sent_bytes: IntCounterVec,
    /// The same before compression.
    pub replication_uncompressed_bytes: IntCounterVec,
    /// Tasks of peers that cannot be applied.
    pub replication_tasks_failed: IntCounterVec,
    /// From a peer's write of a task until it is durable here.
    pub replication_latency: HistogramVec,
    /// Runs for which a peer's digest differs from ours.
    pub replication_digest_mismatches: IntCounterVec,
    /// Peers' tasks in quarantine.
    pub replication_quarantined: IntGaugeVec,
    /// Hidden runs that wait for another cluster.
    pub erasure_waiting_runs: IntGaugeVec,
    /// The size of their histories.
    pub erasure_waiting_bytes: IntGaugeVec,
    /// How long the first of them has waited.
    pub erasure_waiting_seconds: IntGaugeVec,
    /// Names that belong to two different namespaces, one of which should be in both clusters.
    pub namespace_name_collisions: IntGaugeVec,
    /// Of a split namespace: how many of the 100 hash buckets of each prefix are active in each cluster.
    pub namespace_share_percent: IntGaugeVec,
    /// Branches that were superseded by a peer's branch.
    pub replication_conflicts: IntCounterVec,
    /// Inputs of losing branches, by outcome.
    pub replication_reapplied: IntCounterVec,
    /// Shards that had to be reacquired.
    pub sharditem_acquisition_lost_count: IntCounter,
    /// Namespaces that became active here.
    pub namespace_promotions: IntCounter,
    /// Requests from runs to Nexus handlers and callback receivers.
    pub nexus_outbound_requests: IntCounterVec,
    /// How long handovers paused writes.
    pub handover_pause_seconds: HistogramVec,
    /// Handovers by outcome.
    pub handovers: IntCounterVec,
    /// The version of this binary.
    pub build_information: IntGaugeVec,
}

impl Metrics {
    /// Counts a request to a Nexus handler or a callback receiver.
    pub fn nexus_request(&self, namespace: &str, method: &str, outcome: &str) {
        self.families.nexus_outbound_requests.with_label_values(&[namespace, method, outcome]).inc();
    }

    /// Creates the metrics, all at zero. Every series is labelled with the cluster's name.
    #[must_use]
    pub fn new(cluster: &str) -> Self {
        let labels = [("cluster".to_owned(), cluster.to_owned())].into();
        let registry = Registry::new_custom(None, Some(labels)).expect("a label that is a constant");
        let families = Arc::new(Families::register(&registry));
        families.build_information.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
        Self { registry, families }
    }

    /// The metric families.
    #[must_use]
    pub fn families(&self) -> &Families {
        &self.families
    }

    /// The registry in which other parts of the cluster register their metrics.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Renders the metrics in the Prometheus text format.
    #[must_use]
    pub fn render(&self) -> String {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text).expect("writing to memory cannot fail");
        String::from_utf8(text).expect("names and labels are text")
    }
}

impl Metrics {
    /// Returns the callback that gives the counter of the bytes sent to a peer.
    pub fn sent_bytes(&self) -> Arc<dyn Fn(&ClusterName) -> ByteCounter + Send + Sync> {
        let families = Arc::clone(&self.families);
        Arc::new(move |peer| {
            let all = [&families.replication_uncompressed_bytes, &families.replication_sent_bytes];
            let [before, after] = all.map(|family| family.with_label_values(&[peer.as_str()]));
            Box::new(move |plain, sent| {
                before.inc_by(plain as u64);
                after.inc_by(sent as u64);
            })
        })
    }

    /// Records a finished handover.
    pub fn handover(&self, namespace: &str, to: &ClusterName, outcome: &Outcome) {
        let (name, paused) = match outcome {
            Outcome::Completed { paused, .. } => ("moved", Some(*paused)),
            Outcome::Abandoned { paused, .. } => ("kept", Some(*paused).filter(|paused| !paused.is_zero())),
            Outcome::TakenBack { paused, .. } => ("taken_back", Some(*paused)),
            Outcome::Superseded { .. } => ("overtaken", None),
        };
        self.families.handovers.with_label_values(&[namespace, to.as_str(), name]).inc();
        if let Some(paused) = paused {
            let labels = [namespace, to.as_str()];
            self.families.handover_pause_seconds.with_label_values(&labels).observe(paused.as_secs_f64());
        }
    }
}

impl Meter for Metrics {
    fn begin(&self, service: Service, operation: &'static str, namespace: &str) {
        let labels = [operation, namespace, service.as_str()];
        self.families.service_requests.with_label_values(&labels).inc();
        self.families.service_pending_requests.with_label_values(&labels).inc();
    }

    fn end(&self, service: Service, operation: &'static str, namespace: &str, code: Code, took: Duration) {
        let labels = [operation, namespace, service.as_str()];
        self.families.service_pending_requests.with_label_values(&labels).dec();
        self.families.service_latency.with_label_values(&labels).observe(took.as_secs_f64());
        if let Some(kind) = error_type(code) {
            let typed = [operation, namespace, service.as_str(), kind];
            self.families.service_error_with_type.with_label_values(&typed).inc();
        }
        if is_our_fault(code) {
            self.families.service_errors.with_label_values(&labels).inc();
        }
    }

    fn refuse(&self, operation: &'static str, is_denied: bool) {
        let families = &self.families;
        let refused =
            if is_denied { &families.service_errors_unauthorized } else { &families.service_errors_authorize_failed };
        refused.with_label_values(&[operation]).inc();
    }
}

/// The `error_type` label for a status code, as dashboards expect it.
fn error_type(code: Code) -> Option<&'static str> {
    Some(match code {
        Code::Ok => return None,
        Code::Cancelled => "serviceerror_Canceled",
        Code::Unknown => "serviceerror_Unknown",
        Code::InvalidArgument => "serviceerror_InvalidArgument",
        Code::DeadlineExceeded => "serviceerror_DeadlineExceeded",
        Code::NotFound => "serviceerror_NotFound",
        Code::AlreadyExists => "serviceerror_AlreadyExists",
        Code::PermissionDenied | Code::Unauthenticated => "serviceerror_PermissionDenied",
        Code::ResourceExhausted => "serviceerror_ResourceExhausted",
        Code::FailedPrecondition => "serviceerror_FailedPrecondition",
        Code::Aborted => "serviceerror_Aborted",
        Code::OutOfRange => "serviceerror_OutOfRange",
        Code::Unimplemented => "serviceerror_Unimplemented",
        Code::Internal => "serviceerror_Internal",
        Code::Unavailable => "serviceerror_Unavailable",
        Code::DataLoss => "serviceerror_DataLoss",
    })
}

/// Whether an error is the server's fault, and so matters to operators. Caller errors do not count.
fn is_our_fault(code: Code) -> bool {
    matches!(code, Code::Unknown | Code::Internal | Code::Unavailable | Code::DataLoss | Code::DeadlineExceeded)
}

impl Families {
    /// Records the unreplicated data of a namespace for a peer.
    pub fn lag(&self, namespace: &str, peer: &str, unreplicated: &Unreplicated, age: Duration) {
        let labels = [namespace, peer];
        let gauge = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        self.replication_lag_events.with_label_values(&labels).set(gauge(unreplicated.events));
        self.replication_lag_bytes.with_label_values(&labels).set(gauge(unreplicated.bytes));
        self.replication_namespace_lag_seconds.with_label_values(&labels).set(age.as_secs_f64());
    }

    /// Records the memory use of this host's shards.
    pub fn memory(&self, memory: &Memory, admission: history::AdmissionStats) {
        let of_workflows = ["mutablestate"];
        let gauge = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let total = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        self.cache_size.with_label_values(&of_workflows).set(gauge(memory.limit));
        self.cache_usage.with_label_values(&of_workflows).set(gauge(memory.cached));
        self.cache_entries.with_label_values(&of_workflows).set(gauge(memory.workflows));
        self.cache_evictions.with_label_values(&of_workflows).set(total(memory.evicted));
        self.history_requests_waiting_bytes.set(gauge(memory.waiting));
        self.history_requests_refused.set(total(memory.refused + admission.shed));
        self.admission_slots.set(gauge(admission.limit));
        self.admission_waiting.set(gauge(admission.waiting));
    }

    fn register(registry: &Registry) -> Self {
        let request = ["operation", "namespace", "service_name"];
        let error = ["operation", "namespace", "service_name", "error_type"];
        let cache = ["cache_type"];
        Self {
            dynamic_config_update_failure: unlabelled_gauge(
                registry,
                "dynamic_config_update_failure",
                "Whether the dynamic configuration is invalid and the previous one is in use",
            ),
            certificates_expiring: unlabelled_gauge(registry, "certificates_expiring", "Certificates that expire soon"),
            certificates_expired: unlabelled_gauge(registry, "certificates_expired", "Certificates that have expired"),
            certificate_expires_seconds: gauge(
                registry,
                "certificate_expires_seconds",
                "Seconds until a certificate expires, by configuration key",
                &["certificate"],
            ),
            certificate_refresh_failures: {
                let help = "Certificate reloads that failed";
                registered(registry, IntCounter::new("certificate_refresh_failures", help).expect(CONSTANT))
            },
            tls_connections: counter(registry, "tls_connections", "Successful TLS handshakes", &["port"]),
            tls_handshakes_refused: counter(
                registry,
                "tls_handshakes_refused",
                "Failed TLS handshakes",
                &["port", "reason"],
            ),
            service_requests: counter(registry, "service_requests", "Requests", &request),
            service_errors: counter(registry, "service_errors", "Requests that failed with a server error", &request),
            service_error_with_type: counter(registry, "service_error_with_type", "Errors by type", &error),
            service_errors_unauthorized: counter(
                registry,
                "service_errors_unauthorized",
                "Requests rejected because the caller is not authorized",
                &["operation"],
            ),
            service_errors_authorize_failed: counter(
                registry,
                "service_errors_authorize_failed",
                "Requests rejected because authorization could not be decided",
                &["operation"],
            ),
            service_latency: histogram(registry, "service_latency", "How long requests took, in seconds", &request),
            service_pending_requests: gauge(registry, "service_pending_requests", "Requests in flight", &request),
            replication_tasks_lag: gauge(
                registry,
                "replication_tasks_lag",
                "Replication tasks that a peer has not acknowledged",
                &["to_cluster"],
            ),
            replication_lag_seconds: {
                let opts =
                    Opts::new("replication_lag_seconds", "Age of the oldest task that a peer has not acknowledged");
                registered(registry, prometheus::GaugeVec::new(opts, &["to_cluster"]).expect(CONSTANT))
            },
            replication_seeding: gauge(
                registry,
                "replication_seeding",
                "Namespaces that are being resynced to a peer",
                &["to_cluster"],
            ),
            replication_gap: gauge(
                registry,
                "replication_gap",
                "Whether a peer was disconnected for longer than tasks are kept for it",
                &["to_cluster"],
            ),
            shard_panics: counter(registry, "shard_panics", "Shard panics", &[]).with_label_values::<&str>(&[]),
            shards_failing: unlabelled_gauge(registry, "shards_failing", "Shards that panic repeatedly"),
            quorum_leader: unlabelled_gauge(registry, "quorum_leader", "Whether the quorum has a leader"),
            quorum_spare_members: unlabelled_gauge(
                registry,
                "quorum_spare_members",
                "Quorum members that can fail without losing the majority",
            ),
            quorum_unprotected_namespaces: unlabelled_gauge(
                registry,
                "quorum_unprotected_namespaces",
                "Synchronous namespaces for which zero RPO is not in force",
            ),
            quorum_blocked_namespaces: unlabelled_gauge(
                registry,
                "quorum_blocked_namespaces",
                "Synchronous namespaces that take no writes for lack of a cluster that is in sync",
            ),
            quorum_lease_seconds: {
                let help = "Seconds left on this cluster's lease for the namespaces that the quorum governs";
                registered(registry, prometheus::Gauge::new("quorum_lease_seconds", help).expect(CONSTANT))
            },
            replication_held_back_seconds: {
                let opts =
                    Opts::new("replication_held_back_seconds", "How long a limit has kept tasks from being sent");
                registered(registry, prometheus::GaugeVec::new(opts, &["to_cluster", "limit"]).expect(CONSTANT))
            },
            replication_lag_events: gauge(
                registry,
                "replication_lag_events",
                "Events of a namespace that a peer has not acknowledged",
                &["namespace", "to_cluster"],
            ),
            replication_lag_bytes: gauge(
                registry,
                "replication_lag_bytes",
                "Bytes of the events that a peer has not acknowledged",
                &["namespace", "to_cluster"],
            ),
            replication_namespace_lag_seconds: {
                let help = "Age of the oldest event of a namespace that a peer has not acknowledged";
                let opts = Opts::new("replication_namespace_lag_seconds", help);
                registered(registry, prometheus::GaugeVec::new(opts, &["namespace", "to_cluster"]).expect(CONSTANT))
            },
            numshards_gauge: unlabelled_gauge(
                registry,
                "numshards_gauge",
                "Shards that this host owns or is acquiring",
            ),
            cache_size: gauge(registry, "cache_size", "Capacity of a cache, in bytes", &cache),
            cache_usage: gauge(registry, "cache_usage", "Bytes in a cache", &cache),
            cache_entries: gauge(registry, "cache_entries", "Entries in a cache", &cache),
            cache_evictions: gauge(registry, "cache_evictions", "Entries evicted from a cache", &cache),
            history_requests_waiting_bytes: unlabelled_gauge(
                registry,
                "history_requests_waiting_bytes",
                "Bytes of requests waiting for a shard's reply",
            ),
            memory_limit_bytes: unlabelled_gauge(registry, "memory_limit_bytes", "Memory that the process may use"),
            memory_held_bytes: gauge(registry, "memory_held_bytes", "Estimated bytes of each use of memory", &["use"]),
            history_requests_refused: unlabelled_gauge(
                registry,
                "history_requests_refused",
                "Requests rejected because the host was overloaded",
            ),
            admission_slots: unlabelled_gauge(registry, "admission_slots", "Slots that admission control allows"),
            admission_waiting: unlabelled_gauge(registry, "admission_waiting", "Calls waiting for admission"),
            pending_polls: unlabelled_gauge(registry, "pending_polls", "Waiting polls"),
            loaded_task_queue_count: unlabelled_gauge(registry, "loaded_task_queue_count", "Task queues in memory"),
            health_findings: gauge(
                registry,
                "health_findings",
                "The findings of status and doctor",
                &["check", "level", "subject"],
            ),
            health_namespaces: gauge(
                registry,
                "health_namespaces",
                "Namespaces, by whether a write would succeed",
                &["state"],
            ),
            database_size_bytes: gauge(registry, "database_size_bytes", "The size of the database", &[]),
            last_backup_timestamp_seconds: gauge(
                registry,
                "last_backup_timestamp_seconds",
                "When the last recorded backup of the database began, in seconds since the Unix epoch",
                &[],
            ),
            task_queue_without_workers: gauge(
                registry,
                "task_queue_without_workers",
                "Tasks wait in the queue, and no worker has polled it for 20 seconds",
                &["namespace", "taskqueue", "task_type"],
            ),
            replication_tasks_applied: counter(
                registry,
                "replication_tasks_applied",
                "Tasks of peers that became durable here",
                &["from_cluster"],
            ),
            replication_sent_bytes: counter(
                registry,
                "replication_sent_bytes",
                "Bytes that replication streams have sent",
                &["to_cluster"],
            ),
            replication_uncompressed_bytes: counter(
                registry,
                "replication_uncompressed_bytes",
                "Bytes that replication streams have sent, before compression",
                &["to_cluster"],
            ),
            replication_tasks_failed: counter(
                registry,
                "replication_tasks_failed",
                "Tasks of peers that cannot be applied",
                &["from_cluster"],
            ),
            replication_latency: histogram(
                registry,
                "replication_latency",
                "From a peer's write of a task until it is durable here, in seconds",
                &["from_cluster"],
            ),
            replication_digest_mismatches: counter(
                registry,
                "replication_digest_mismatches",
                "Runs for which a peer's digest differs from this cluster's",
                &["from_cluster"],
            ),
            replication_quarantined: gauge(
                registry,
                "replication_quarantined",
                "Quarantined tasks of peers",
                &["namespace", "from_cluster"],
            ),
            erasure_waiting_runs: gauge(
                registry,
                "erasure_waiting_runs",
                "Hidden runs that wait for another cluster",
                &["namespace"],
            ),
            erasure_waiting_bytes: gauge(
                registry,
                "erasure_waiting_bytes",
                "History size of the hidden runs that wait",
                &["namespace"],
            ),
            erasure_waiting_seconds: gauge(
                registry,
                "erasure_waiting_seconds",
                "How long hidden runs have waited",
                &["namespace"],
            ),
            namespace_name_collisions: gauge(
                registry,
                "namespace_name_collisions",
                "Names that belong to two namespaces, one of which should be in both clusters",
                &["namespace", "from_cluster", "to_cluster"],
            ),
            namespace_share_percent: gauge(
                registry,
                "namespace_share_percent",
                "The percentage of a split namespace's workflow IDs with a prefix that are active in a cluster",
                &["namespace", "prefix", "active_cluster"],
            ),
            replication_conflicts: counter(
                registry,
                "replication_conflicts",
                "Branches superseded by a peer's branch",
                &["namespace"],
            ),
            replication_reapplied: counter(
                registry,
                "replication_reapplied",
                "Inputs of losing branches, by outcome",
                &["namespace", "outcome"],
            ),
            sharditem_acquisition_lost_count: {
                let help = "Shards that had to be reacquired";
                registered(registry, IntCounter::new("sharditem_acquisition_lost_count", help).expect(CONSTANT))
            },
            namespace_promotions: {
                let help = "Namespaces that became active here";
                registered(registry, IntCounter::new("namespace_promotions", help).expect(CONSTANT))
            },
            nexus_outbound_requests: counter(
                registry,
                "nexus_outbound_requests",
                "Requests to Nexus handlers, and callbacks",
                &["namespace", "method", "outcome"],
            ),
            handover_pause_seconds: histogram(
                registry,
                "handover_pause_seconds",
                "How long handovers paused writes",
                &["namespace", "to_cluster"],
            ),
            handovers: counter(registry, "handovers", "Handovers by outcome", &["namespace", "to_cluster", "outcome"]),
            build_information: gauge(registry, "build_information", "Version of this binary", &["build_version"]),
        }
    }
}

/// Registers a histogram of durations, in seconds.
pub fn histogram(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> HistogramVec {
    let opts = HistogramOpts::new(name, help).buckets(LATENCIES.to_vec());
    registered(registry, HistogramVec::new(opts, labels).expect(CONSTANT))
}

/// Registers a counter.
pub fn counter(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    registered(registry, IntCounterVec::new(Opts::new(name, help), labels).expect(CONSTANT))
}

/// Registers a family of gauges with fractional values.
pub fn float_gauge(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> prometheus::GaugeVec {
    registered(registry, prometheus::GaugeVec::new(Opts::new(name, help), labels).expect("a valid name"))
}

/// Registers a family of gauges.
pub fn gauge(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    registered(registry, IntGaugeVec::new(Opts::new(name, help), labels).expect(CONSTANT))
}

fn unlabelled_gauge(registry: &Registry, name: &str, help: &str) -> IntGauge {
    registered(registry, IntGauge::new(name, help).expect(CONSTANT))
}

fn registered<C: Collector + Clone + 'static>(registry: &Registry, family: C) -> C {
    registry.register(Box::new(family.clone())).expect(CONSTANT);
    family
}

const CONSTANT: &str = "names are constants, each used once";

/// Latency buckets in seconds. A call that this host serves takes about a millisecond, a long poll about a minute.
const LATENCIES: [f64; 16] =
    [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 70.0];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_that_dashboards_know() {
        let metrics = Metrics::new("a");
        metrics.begin(Service::Frontend, "StartWorkflowExecution", "default");
        metrics.end(
            Service::Frontend,
            "StartWorkflowExecution",
            "default",
            Code::InvalidArgument,
            Duration::from_millis(3),
        );
        let text = metrics.render();
        let lines = [
            "# TYPE service_requests counter",
            "service_requests{namespace=\"default\",operation=\"StartWorkflowExecution\",service_name=\"frontend\",\
             cluster=\"a\"} 1",
            "service_latency_bucket{namespace=\"default\",operation=\"StartWorkflowExecution\",\
             service_name=\"frontend\",cluster=\"a\",le=\"0.005\"} 1",
            "service_error_with_type{error_type=\"serviceerror_InvalidArgument\",namespace=\"default\",\
             operation=\"StartWorkflowExecution\",service_name=\"frontend\",cluster=\"a\"} 1",
            "pending_polls{cluster=\"a\"} 0",
        ];
        assert!(!text.contains("service_errors{"), "it is the caller's");
        for line in lines {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
        assert!(!text.contains("_total"), "{text}");
    }

    #[test]
    fn clusters_of_one_process_count_apart() {
        let (a, b) = (Metrics::new("a"), Metrics::new("b"));
        a.families().pending_polls.set(3);
        assert!(b.render().contains("pending_polls{cluster=\"b\"} 0"));
    }
}
