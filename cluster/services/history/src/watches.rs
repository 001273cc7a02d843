//! Wakes callers that wait for a run to change.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use replicator::{
    ids::{RunKey, ShardId},
    io::Notification,
};

use crate::outcomes::Outcomes;

/// The waiting callers, by run. Runs without any take no memory. The order is fixed, so that simulations are
/// deterministic.
#[derive(Default)]
pub(crate) struct Watches {
    runs: Mutex<BTreeMap<RunKey, (ShardId, Weak<Channel>)>>,
    /// Sees every change too, whether or not a caller waits for it.
    pub(crate) outcomes: Outcomes,
}

type Channel = watch::Sender<Update>;

/// The latest update of a watched run.
#[derive(Clone)]
enum Update {
    None,
    Changed(Notification),
    Ended,
}

/// This host no longer owns the run's shard, so no more updates will come.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Ended;

impl Watches {
    /// Wait for changes of `run` from now on.
    pub(crate) fn watch(self: &Arc<Self>, shard: ShardId, run: &RunKey) -> RunWatch {
        let mut runs = self.lock();
        let known = runs.get(run).and_then(|(_, channel)| channel.upgrade());
        // The watchers of an ended channel are about to find out. A new watcher gets a new channel.
        let known = known.filter(|channel| !matches!(*channel.borrow(), Update::Ended));
        let channel = known.unwrap_or_else(|| {
            let channel = Arc::new(watch::Sender::new(Update::None));
            runs.insert(run.clone(), (shard, Arc::downgrade(&channel)));
            channel
        });
        let mut changes = channel.subscribe();
        changes.mark_unchanged();
        RunWatch { run: run.clone(), changes, channel, watches: Arc::clone(self) }
    }

    /// Notifies the watchers of a durable change of a run.
    pub(crate) fn notify(&self, notification: Notification) {
        if let Some(status) = notification.closed_as {
            self.outcomes.count(notification.run.workflow.namespace, status);
        }
        let channel = self.lock().get(&notification.run).and_then(|(_, channel)| channel.upgrade());
        if let Some(channel) = channel {
            channel.send_replace(Update::Changed(notification));
        }
    }

    /// Ends the watches of a shard that this host no longer owns.
    pub(crate) fn end(&self, shard: ShardId) {
        let ended: Vec<_> = {
            let runs = self.lock();
            let in_shard = runs.values().filter(|(of, _)| *of == shard);
            in_shard.filter_map(|(_, channel)| channel.upgrade()).collect()
        };
        for channel in ended {
            channel.send_replace(Update::Ended);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RunKey, (ShardId, Weak<Channel>)>> {
        self.runs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for changes of one run.
pub struct RunWatch {
    run: RunKey,
    changes: watch::Receiver<Update>,
    /// Keeps the channel alive for as long as it has a watcher.
    channel: Arc<Channel>,
    watches: Arc<Watches>,
}

impl RunWatch {
    /// The latest durable change since the last call, or since the watch began.
    ///
    /// # Errors
    ///
    /// [`Ended`] when no more updates will come.
    pub async fn changed(&mut self) -> Result<Notification, Ended> {
        loop {
            self.changes.changed().await.map_err(|watch::Closed| Ended)?;
            match self.changes.borrow_and_update().clone() {
                Update::None => {}
                Update::Changed(notification) => return Ok(notification),
                Update::Ended => return Err(Ended),
            }
        }
    }
}

impl Drop for RunWatch {
    fn drop(&mut self) {
        let mut runs = self.watches.lock();
        let is_mine = runs.get(&self.run).is_some_and(|(_, channel)| channel.as_ptr() == Arc::as_ptr(&self.channel));
        if is_mine && Arc::strong_count(&self.channel) == 1 {
            runs.remove(&self.run);
        }
    }
}
