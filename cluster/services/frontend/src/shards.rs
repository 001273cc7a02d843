//! The frontend's interface to the shards: [`History`], or a fake in tests.

use futures_util::{FutureExt, future::BoxFuture};
use history::{Ended, Events, History, RunWatch};
use replicator::{
    ids::{EventId, RunKey},
    io::{Failure, Notification, Reply, Request, RunView},
};

/// Calls the shards. See [`History`] for the guarantees of each call.
pub trait Shards: Send + Sync + 'static {
    /// Sends a request to the workflow's shard.
    fn call(&self, request: Request) -> BoxFuture<'_, Reply>;

    /// Batches with the events from `first` up to but excluding `end`, oldest first.
    fn events<'a>(
        &'a self,
        view: &'a RunView,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> BoxFuture<'a, Result<Events, Failure>>;

    /// Batches with events before `end`, newest first.
    fn events_reverse<'a>(
        &'a self,
        view: &'a RunView,
        end: EventId,
        max_events: usize,
    ) -> BoxFuture<'a, Result<Events, Failure>>;

    /// Subscribes to future changes of a run.
    fn watch(&self, run: &RunKey) -> Box<dyn Watch>;
}

/// Waits for changes of one run.
pub trait Watch: Send {
    /// Waits for the next durable change.
    ///
    /// # Errors
    ///
    /// [`Ended`] when this host receives no more notifications for the run.
    fn changed(&mut self) -> BoxFuture<'_, Result<Notification, Ended>>;
}

impl Shards for History {
    fn call(&self, request: Request) -> BoxFuture<'_, Reply> {
        History::call(self, request).boxed()
    }

    fn events<'a>(
        &'a self,
        view: &'a RunView,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> BoxFuture<'a, Result<Events, Failure>> {
        History::events(self, view, first, end, max_events).boxed()
    }

    fn events_reverse<'a>(
        &'a self,
        view: &'a RunView,
        end: EventId,
        max_events: usize,
    ) -> BoxFuture<'a, Result<Events, Failure>> {
        History::events_reverse(self, view, end, max_events).boxed()
    }

    fn watch(&self, run: &RunKey) -> Box<dyn Watch> {
        Box::new(History::watch(self, run))
    }
}

impl Watch for RunWatch {
    fn changed(&mut self) -> BoxFuture<'_, Result<Notification, Ended>> {
        RunWatch::changed(self).boxed()
    }
}
