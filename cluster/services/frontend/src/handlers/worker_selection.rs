//! Keeps tasks from the workers that a namespace has excluded, and from all workers during a hold or a soft deletion.
//!
//! Attempts that an excluded or held worker has started go on, and it may report them. Its polls wait and are not refused, because an SDK
//! shuts a worker down after some refusals.

use std::sync::Arc;

use replicator::{
    namespace::{Holds, Namespace, WorkerSelection, workers::Worker},
    time::Timestamp,
};
use tokio::{select, time::sleep};

use super::Call;
use crate::{caller::FORWARDED_BY, frontend::Frontend};

/// A worker that asks for a task.
#[derive(Clone, Copy)]
pub(super) struct Asker<'a> {
    pub(super) identity: &'a str,
    /// The normal task queue of the task. If it is unknown, the hold of any task queue applies.
    pub(super) task_queue: Option<&'a str>,
}

/// Whether the caller may get tasks, by the newest record of the namespace.
pub(super) fn is_admitted(frontend: &Frontend, call: Call<'_>, asker: Asker<'_>) -> bool {
    refused_until(frontend, call, &newest(frontend, call), asker).is_none()
}

/// Waits until the caller may get tasks, or until it may not.
pub(super) async fn until_admission_is(frontend: &Frontend, call: Call<'_>, asker: Asker<'_>, is_admitted: bool) {
    let mut namespace = newest(frontend, call);
    loop {
        let refusal = refused_until(frontend, call, &namespace, asker);
        if refusal.is_none() == is_admitted {
            return;
        }
        let hold_ends = async {
            match refusal.filter(|end| *end != Timestamp::MAX) {
                Some(end) => sleep(end.sleep_duration(frontend.now())).await,
                None => std::future::pending().await,
            }
        };
        select! {
            biased;
            changed = frontend.namespaces.changed(&namespace) => match changed {
                Some(changed) => namespace = changed,
                None => std::future::pending().await,
            },
            () = hold_ends => {}
        }
    }
}

/// Until when the caller gets no tasks, unless the namespace changes; `None` if it may get them now.
fn refused_until(frontend: &Frontend, call: Call<'_>, namespace: &Namespace, asker: Asker<'_>) -> Option<Timestamp> {
    let (here, identity) = (&frontend.cluster_info.cluster, asker.identity);
    let worker = match call.caller.was_forwarded() {
        true => Worker { cluster: call.caller.header(FORWARDED_BY), is_local: false, identity },
        false => Worker { cluster: here.as_str(), is_local: namespace.has_share_in(here), identity },
    };
    if namespace.is_soft_deleted() || !WorkerSelection(&namespace.data).admits(worker) {
        return Some(Timestamp::MAX);
    }
    Holds(&namespace.data).end_for(asker.task_queue, frontend.now())
}

fn newest(frontend: &Frontend, call: Call<'_>) -> Arc<Namespace> {
    frontend.namespaces.by_id(call.id()).unwrap_or_else(|| call.namespace.clone())
}
