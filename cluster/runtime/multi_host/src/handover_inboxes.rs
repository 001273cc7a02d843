//! Delivers the reports of shards, from any host, to the handovers that this host drives.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use replicator::{
    ids::{NamespaceId, ShardId},
    io::HandoverProgress,
    namespace::Namespace,
    placement::Placement,
    version::FailoverVersion,
};
use tokio::sync::{mpsc, oneshot};

/// An input to a handover.
pub enum Event {
    /// A shard reports its progress.
    Progress(ShardId, HandoverProgress),
    /// The namespace's placement has changed to this.
    Placement(Placement),
    /// The result of a write to the namespace record.
    Written(Result<FailoverVersion, String>),
    /// The target cluster is ready, or has these blockers.
    TargetReadiness(Result<(), String>),
    /// The target cluster has confirmed the switch.
    Confirmed,
    /// The target has accepted the namespace after all.
    TakeBackRefused,
    /// An operator requests an abort. The reply says whether it came in time.
    Abort(oneshot::Sender<bool>),
}

/// The inboxes of the handovers in progress. Clones share them.
#[derive(Clone, Default)]
pub struct RunningHandovers {
    inboxes: Arc<Mutex<BTreeMap<NamespaceId, mpsc::UnboundedSender<Event>>>>,
}

impl RunningHandovers {
    /// Delivers a shard's progress report.
    pub fn progress(&self, shard: ShardId, namespace: NamespaceId, progress: HandoverProgress) {
        self.send(namespace, Event::Progress(shard, progress));
    }

    /// Delivers a change of a namespace.
    pub fn changed(&self, namespace: &Namespace) {
        self.send(namespace.id, Event::Placement(namespace.placement.clone()));
    }

    /// Aborts a handover. Returns whether the abort came in time; `None` if the namespace is not being handed over.
    pub async fn abort(&self, namespace: NamespaceId) -> Option<bool> {
        let (reply, in_time) = oneshot::channel();
        self.send(namespace, Event::Abort(reply)).then_some(())?;
        in_time.await.ok()
    }

    /// Whether a namespace is being handed over by this host.
    pub fn drives(&self, namespace: NamespaceId) -> bool {
        self.inboxes.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&namespace)
    }

    /// Delivers an event. Returns whether the namespace is being handed over.
    pub fn send(&self, namespace: NamespaceId, event: Event) -> bool {
        let inboxes = self.inboxes.lock().unwrap_or_else(PoisonError::into_inner);
        inboxes.get(&namespace).is_some_and(|inbox| inbox.send(event).is_ok())
    }

    /// Creates the inbox of a handover; `None` if one is in progress.
    pub fn begin(&self, namespace: NamespaceId) -> Option<mpsc::UnboundedReceiver<Event>> {
        let (inbox, events) = mpsc::unbounded_channel();
        let mut inboxes = self.inboxes.lock().unwrap_or_else(PoisonError::into_inner);
        if inboxes.contains_key(&namespace) {
            return None;
        }
        inboxes.insert(namespace, inbox);
        Some(events)
    }

    /// The sender for the inbox of a handover in progress.
    pub fn inbox(&self, namespace: NamespaceId) -> Option<mpsc::UnboundedSender<Event>> {
        self.inboxes.lock().unwrap_or_else(PoisonError::into_inner).get(&namespace).cloned()
    }

    /// Removes the inbox of a handover.
    pub fn end(&self, namespace: NamespaceId) {
        self.inboxes.lock().unwrap_or_else(PoisonError::into_inner).remove(&namespace);
    }
}
