//! Routes external requests (from one workflow to another) between shards.

use std::{future::Future, sync::Arc};

use futures_util::future::BoxFuture;
use replicator::io::{Answer, Failure, Reply, Request};

use crate::ports::CallElsewhere;

/// Sends a request to a shard of this host. `None`: the host has shut down.
pub(crate) type CallHere = Arc<dyn Fn(Request) -> BoxFuture<'static, Option<Reply>> + Send + Sync>;

/// Routes requests to any shard of the cluster, including the caller's.
#[derive(Clone)]
pub(crate) struct Neighbours {
    /// For shards of this host.
    pub(crate) here: CallHere,
    /// For shards of other hosts and clusters.
    pub(crate) elsewhere: Option<CallElsewhere>,
}

impl Neighbours {
    /// Forwards an external request to its target workflow. `None`: it must be retried.
    pub(crate) fn call(&self, request: Request) -> impl Future<Output = Option<Answer>> + Send + use<> {
        let Self { here, elsewhere } = self.clone();
        async move {
            let spare = elsewhere.is_some().then(|| request.clone());
            let reply = here(request).await?;
            match (reply, elsewhere, spare) {
                (Err(Failure::Moved | Failure::NotActive { .. }), Some(elsewhere), Some(request)) => {
                    elsewhere(request).await
                }
                (reply, ..) => Answer::of(&reply),
            }
        }
    }
}
