//! Store metrics, under the names that Temporal dashboards use.

use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock},
};

use observability::metrics::{Metrics, counter, histogram};
use prometheus::{HistogramVec, IntCounterVec};
use replicator::{
    ids::NamespaceId,
    io::{CommitOutcome, Loaded},
    namespace::Namespace,
};
use store::{HistoryError, StoreFuture, Unavailable, visibility::VisibilityError};
use tokio::time::Instant;

/// The counters. Clones share them.
#[derive(Clone)]
pub struct Counts {
    runs: Family,
    visibility: Family,
    /// The names of the namespaces, which are used as labels.
    names: Arc<RwLock<BTreeMap<NamespaceId, String>>>,
}

/// One set of metrics: either for visibility, or for runs and everything else.
#[derive(Clone)]
struct Family {
    requests: IntCounterVec,
    errors: IntCounterVec,
    errors_with_type: IntCounterVec,
    latency: HistogramVec,
}

/// An operation of a store.
#[derive(Clone, Copy)]
pub(crate) struct Operation {
    /// Temporal's name for the operation.
    pub(crate) name: &'static str,
    /// The service that uses it.
    pub(crate) service: &'static str,
    pub(crate) scope: Scope,
}

/// The namespace of an operation.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    /// No namespace: the operation is for the cluster itself.
    System,
    /// Runs of a namespace.
    Runs(NamespaceId),
    /// The visibility records of a namespace.
    Visibility(NamespaceId),
}

impl Counts {
    /// Creates the metrics, all at zero.
    pub fn new(metrics: &Metrics) -> Self {
        let family = |prefix: &str, help: &str| Family {
            requests: counter(metrics.registry(), &format!("{prefix}persistence_requests"), help, &LABELS),
            errors: counter(metrics.registry(), &format!("{prefix}persistence_errors"), "Failed requests", &LABELS),
            errors_with_type: counter(
                metrics.registry(),
                &format!("{prefix}persistence_error_with_type"),
                "Unsuccessful requests, by error type",
                &["operation", "namespace", "service_name", "error_type"],
            ),
            latency: histogram(
                metrics.registry(),
                &format!("{prefix}persistence_latency"),
                "Request latency, in seconds",
                &LABELS,
            ),
        };
        Self {
            runs: family("", "Database requests"),
            visibility: family("visibility_", "Visibility list and count requests"),
            names: Arc::default(),
        }
    }

    /// Notes the name of a namespace that was loaded or has changed.
    pub fn on_namespace(&self, namespace: &Namespace) {
        self.names.write().unwrap_or_else(PoisonError::into_inner).insert(namespace.id, namespace.name.clone());
    }

    /// Wraps a store future so that its request, latency and error are recorded.
    pub(crate) fn measured<'a, T: Send + 'a>(
        &self,
        operation: Operation,
        result: StoreFuture<'a, T>,
        error_type: impl FnOnce(&T) -> Option<&'static str> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        let family = match operation.scope {
            Scope::System | Scope::Runs(_) => self.runs.clone(),
            Scope::Visibility(_) => self.visibility.clone(),
        };
        let namespace = self.namespace(operation.scope);
        Box::pin(async move {
            let labels = [operation.name, &namespace, operation.service];
            family.requests.with_label_values(&labels).inc();
            let began = Instant::now();
            let result = result.await;
            family.latency.with_label_values(&labels).observe(began.elapsed().as_secs_f64());
            if let Some(kind) = error_type(&result) {
                let [name, namespace, service] = labels;
                family.errors_with_type.with_label_values(&[name, namespace, service, kind]).inc();
                if [UNAVAILABLE, TIMEOUT, DATA_LOSS].contains(&kind) {
                    family.errors.with_label_values(&labels).inc();
                }
            }
            result
        })
    }

    fn namespace(&self, scope: Scope) -> String {
        let (Scope::Runs(id) | Scope::Visibility(id)) = scope else { return SYSTEM.to_owned() };
        let names = self.names.read().unwrap_or_else(PoisonError::into_inner);
        names.get(&id).map_or(UNKNOWN, String::as_str).to_owned()
    }
}

/// The error type of a commit, if it failed.
pub(crate) fn commit_error_type(result: &Result<CommitOutcome, Unavailable>) -> Option<&'static str> {
    match result {
        Ok(CommitOutcome::Committed) => None,
        Ok(CommitOutcome::ConditionFailed) => Some("persistence_WorkflowConditionFailedError"),
        Ok(CommitOutcome::ShardOwnershipLost) => Some("persistence_ShardOwnershipLostError"),
        Ok(CommitOutcome::Unknown) => Some(TIMEOUT),
        Ok(CommitOutcome::Unavailable) | Err(_) => Some(UNAVAILABLE),
    }
}

/// The error type of a shard's read, if it failed or found nothing.
pub(crate) fn load_error_type(result: &Loaded) -> Option<&'static str> {
    match result {
        Loaded::Current(None) | Loaded::NoRuns | Loaded::Run(None) => Some(NOT_FOUND),
        Loaded::Failed(_) | Loaded::Damaged(_) => Some(UNAVAILABLE),
        _ => None,
    }
}

/// The error type of a history read, if it failed.
pub(crate) fn history_error_type<T>(result: &Result<T, HistoryError>) -> Option<&'static str> {
    result.as_ref().err().map(|error| match error {
        HistoryError::NotFound => NOT_FOUND,
        HistoryError::DataLoss(_) => DATA_LOSS,
        HistoryError::Unavailable(_) => UNAVAILABLE,
    })
}

/// The error type of a visibility query, if it failed.
pub(crate) fn visibility_error_type<T>(result: &Result<T, VisibilityError>) -> Option<&'static str> {
    result.as_ref().err().map(|error| match error {
        VisibilityError::InvalidArgument(_) => "serviceerror_InvalidArgument",
        VisibilityError::Unavailable(_) => UNAVAILABLE,
    })
}

/// The error type of any other operation, if it failed.
pub(crate) fn default_error_type<T>(result: &Result<T, Unavailable>) -> Option<&'static str> {
    result.as_ref().err().map(|_| UNAVAILABLE)
}

const LABELS: [&str; 3] = ["operation", "namespace", "service_name"];

const UNAVAILABLE: &str = "serviceerror_Unavailable";
const NOT_FOUND: &str = "serviceerror_NotFound";
const DATA_LOSS: &str = "serviceerror_DataLoss";
const TIMEOUT: &str = "persistence_TimeoutError";

/// The label for operations without a namespace.
const SYSTEM: &str = "system";

/// The label for a namespace that is gone or not known yet.
const UNKNOWN: &str = "_unknown_";

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn names_are_those_that_dashboards_know() {
        let metrics = Metrics::new("a");
        let counts = Counts::new(&metrics);
        let write = Operation { name: "UpdateWorkflowExecution", service: "history", scope: Scope::System };
        for outcome in [CommitOutcome::Committed, CommitOutcome::ShardOwnershipLost, CommitOutcome::Unknown] {
            let _ = counts.measured(write, Box::pin(ready(Ok(outcome))), commit_error_type).await;
        }
        let namespace = NamespaceId::parse("00000000-0000-0000-0000-000000000001").expect("an id");
        let list =
            Operation { name: "ListWorkflowExecutions", service: "frontend", scope: Scope::Visibility(namespace) };
        let _ = counts.measured(list, Box::pin(ready(Ok(()))), visibility_error_type).await;

        let text = metrics.render();
        let of_write = r#"namespace="system",operation="UpdateWorkflowExecution",service_name="history",cluster="a""#;
        let of_list = r#"namespace="_unknown_",operation="ListWorkflowExecutions",service_name="frontend",cluster="a""#;
        for line in [
            format!("persistence_requests{{{of_write}}} 3"),
            format!("persistence_errors{{{of_write}}} 1"),
            format!(r#"persistence_error_with_type{{error_type="persistence_ShardOwnershipLostError",{of_write}}} 1"#),
            format!("persistence_latency_count{{{of_write}}} 3"),
            format!("visibility_persistence_requests{{{of_list}}} 1"),
            format!("visibility_persistence_latency_count{{{of_list}}} 1"),
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
    }
}
