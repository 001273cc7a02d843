//! Ends write pauses whose handover driver is gone.
//!
//! The shards resume writes on their own when a pause expires; this module also corrects the namespace record. In a
//! multi-host cluster, the other hosts detect sooner that the host that drove a handover is gone, and end its pause.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use environment::{Clock, Spawner};
use host_calls::Hosts;
use metadata::{Metadata, Namespaces};
use multi_host::{handover_inboxes::RunningHandovers, is_driven_elsewhere};
use replicator::{
    ids::NamespaceId,
    namespace::{Namespace, Refusal, handover::change},
    time::Timestamp,
};
use tokio::sync::mpsc;

/// Called at process start: no handover that an earlier process began is still in progress.
pub async fn release_orphans(namespaces: &Namespaces) {
    for namespace in namespaces.list() {
        if namespace.replication_state.pause().is_some_and(|pause| pause.to.is_some()) {
            release(namespaces, &namespace, Timestamp::MAX).await;
        }
    }
}

/// Starts the task that ends expired pauses, and the pauses of handovers without a driver.
pub async fn start(metadata: &Metadata, drivers: Drivers, clock: Clock, spawn: &Spawner) {
    let (changes, receiver) = mpsc::unbounded_channel();
    let listener = move |namespace: &Arc<Namespace>| _ = changes.send(namespace.clone());
    metadata.namespaces().listen(Box::new(listener)).await;
    spawn(Box::pin(reap(metadata.namespaces().clone(), drivers, clock, receiver)));
}

/// The hosts that may drive a handover.
pub struct Drivers {
    /// This host.
    pub running: RunningHandovers,
    /// The other hosts.
    pub hosts: Option<Hosts>,
}

impl Drivers {
    /// Whether this host is responsible for orphaned handovers. Hosts may briefly disagree, but only one of them ends a
    /// pause.
    fn is_responsible(&self) -> bool {
        self.hosts.as_ref().is_some_and(|hosts| {
            let view = hosts.view();
            view.all().map(|member| member.id).min() == Some(view.me().id)
        })
    }

    /// Whether writes are paused for a handover that no host is driving.
    async fn is_orphaned(&self, namespace: &Namespace) -> bool {
        let is_handover = namespace.replication_state.pause().is_some_and(|pause| pause.to.is_some());
        match &self.hosts {
            Some(hosts) if is_handover && !self.running.drives(namespace.id) => {
                !is_driven_elsewhere(hosts, namespace.id).await
            }
            _ => false,
        }
    }
}

async fn reap(
    namespaces: Namespaces,
    drivers: Drivers,
    clock: Clock,
    mut changes: mpsc::UnboundedReceiver<Arc<Namespace>>,
) {
    let mut pauses: BTreeMap<NamespaceId, Arc<Namespace>> = BTreeMap::new();
    loop {
        let due = pauses.values().filter_map(|namespace| until(namespace)).min();
        let sleep = async {
            match due {
                Some(due) => tokio::time::sleep(due.sleep_duration(clock())).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            changed = changes.recv() => {
                let Some(namespace) = changed else { return };
                match until(&namespace) {
                    Some(_) => _ = pauses.insert(namespace.id, namespace),
                    None => _ = pauses.remove(&namespace.id),
                }
            }
            () = sleep => {
                let over = pauses.extract_if(.., |_, namespace| until(namespace).is_none_or(|until| until <= clock()));
                for (_, namespace) in over.collect::<Vec<_>>() {
                    release(&namespaces, &namespace, clock()).await;
                }
            }
            () = tokio::time::sleep(ORPHAN_CHECK_INTERVAL), if !pauses.is_empty() && drivers.is_responsible() => {
                for namespace in pauses.values() {
                    // The result arrives through the listener, like any other change.
                    if drivers.is_orphaned(namespace).await && let Some(until) = until(namespace) {
                        release(&namespaces, namespace, until).await;
                    }
                }
            }
        }
    }
}

fn until(namespace: &Namespace) -> Option<Timestamp> {
    namespace.replication_state.pause().map(|pause| pause.until)
}

/// Resumes writes if the pause expires no later than `now`.
async fn release(namespaces: &Namespaces, namespace: &Namespace, now: Timestamp) {
    let decide = move |old: &Namespace, _, _: &_| match until(old) {
        Some(until) if until <= now => Ok(change::release(old)),
        _ => Err(Refusal::InvalidArgument("the pause was already released or replaced".into())),
    };
    match namespaces.change(namespace.name.clone(), decide).await {
        Ok(_) => tracing::warn!(namespace = namespace.name, "released an abandoned write pause; writes resume"),
        Err(cause) => tracing::debug!(namespace = namespace.name, cause = cause.message(), "nothing to release"),
    }
}

/// How long after the start of a pause its handover is checked for a driver. Most handovers have finished by then.
const ORPHAN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
