//! Keeps tasks from the workers that a namespace has excluded. Attempts that such a worker has started go on, and it may report them.

use std::sync::Arc;

use replicator::namespace::{Namespace, WorkerSelection, workers::Worker};

use super::Call;
use crate::{caller::FORWARDED_BY, frontend::Frontend};

/// Whether the caller may get tasks, by the newest record of the namespace.
pub(super) fn is_admitted(frontend: &Frontend, call: Call<'_>, identity: &str) -> bool {
    admits(frontend, call, &newest(frontend, call), identity)
}

/// Waits until the caller may get tasks, or until it may not.
pub(super) async fn until_admission_is(frontend: &Frontend, call: Call<'_>, identity: &str, is_admitted: bool) {
    let mut namespace = newest(frontend, call);
    while admits(frontend, call, &namespace, identity) != is_admitted {
        match frontend.namespaces.changed(&namespace).await {
            Some(changed) => namespace = changed,
            None => std::future::pending().await,
        }
    }
}

fn admits(frontend: &Frontend, call: Call<'_>, namespace: &Namespace, identity: &str) -> bool {
    let here = &frontend.cluster_info.cluster;
    let worker = match call.caller.was_forwarded() {
        true => Worker { cluster: call.caller.header(FORWARDED_BY), is_local: false, identity },
        false => Worker { cluster: here.as_str(), is_local: namespace.has_share_in(here), identity },
    };
    WorkerSelection(&namespace.data).admits(worker)
}

fn newest(frontend: &Frontend, call: Call<'_>) -> Arc<Namespace> {
    frontend.namespaces.by_id(call.id()).unwrap_or_else(|| call.namespace.clone())
}
