//! Routes external requests (from one workflow to another) between shards.

use std::{future::Future, sync::Arc};

use futures_util::future::BoxFuture;
use replicator::io::{CallOutcome, Failure, Reply, Request};

use crate::ports::RemoteCall;

/// Sends a request to a shard of this host. `None`: the host has shut down.
pub(crate) type LocalCall = Arc<dyn Fn(Request) -> BoxFuture<'static, Option<Reply>> + Send + Sync>;

/// Routes requests to any shard of the cluster, including the caller's.
#[derive(Clone)]
pub(crate) struct ShardRouter {
    /// For shards of this host.
    pub(crate) local: LocalCall,
    /// For shards of other hosts and clusters.
    pub(crate) remote: Option<RemoteCall>,
}

impl ShardRouter {
    /// Forwards an external request to its target workflow. `None`: it must be retried.
    pub(crate) fn call(&self, request: Request) -> impl Future<Output = Option<CallOutcome>> + Send + use<> {
        let Self { local, remote } = self.clone();
        async move {
            let spare = remote.is_some().then(|| request.clone());
            let reply = local(request).await?;
            match (reply, remote, spare) {
                (Err(Failure::ShardMoved | Failure::NotActive { .. }), Some(remote), Some(request)) => {
                    remote(request).await
                }
                (reply, ..) => CallOutcome::from_reply(&reply),
            }
        }
    }
}
