//! One handler per method, in one file per family. A handler validates the request, executes it and builds the
//! response.

pub(crate) mod archived;
pub(crate) mod batch;
mod build_id_state;
pub(crate) mod build_ids;
pub(crate) mod cancel;
mod close_event;
pub(crate) mod delete;
pub(crate) mod deployment;
pub(crate) mod describe;
pub(crate) mod describe_deployment;
pub(crate) mod history;
pub(crate) mod multi_operation;
pub(crate) mod namespace;
pub(crate) mod nexus;
pub(crate) mod operate_activity;
pub(crate) mod pause;
pub(crate) mod poll;
pub(crate) mod poll_activity;
pub(crate) mod poll_workflow_task;
pub(crate) mod query;
pub(crate) mod reachability;
pub(crate) mod reset;
pub(crate) mod respond_activity;
pub(crate) mod respond_workflow_task;
pub(crate) mod rewind;
pub(crate) mod schedule;
pub(crate) mod signal;
mod standalone;
pub(crate) mod standalone_activity;
pub(crate) mod standalone_operation;
pub(crate) mod start;
pub(crate) mod system;
pub(crate) mod task_queue;
pub(crate) mod task_queue_config;
pub(crate) mod task_queue_partitions;
pub(crate) mod terminate;
pub(crate) mod update;
pub(crate) mod update_options;
pub(crate) mod visibility;
pub(crate) mod worker;
mod worker_selection;
pub(crate) mod workflow_rule;

use std::{pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message;
use replicator::{ids::NamespaceId, namespace::Namespace};

use crate::{
    caller::Caller, claim::undecodable, errors::Error, frontend::Frontend, quotas::Quota, validation::SizeLimits,
};

/// A call on a namespace.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) caller: &'a Caller,
    namespace: &'a Arc<Namespace>,
    /// Size limits for parts of the request.
    sizes: SizeLimits,
}

impl Call<'_> {
    fn id(&self) -> NamespaceId {
        self.namespace.id
    }

    /// The present value of a limit for the call's namespace.
    fn limit(&self, frontend: &Frontend, quota: Quota) -> usize {
        quota.of(&frontend.limits, &self.namespace.name)
    }

    /// How long a client's long poll may wait.
    ///
    /// The SDKs on Temporal's Rust core retry a call only during its first ten seconds. If a region is lost later in a long poll, they
    /// raise an error. So where a lost region is replaced automatically, their polls end sooner.
    fn long_poll_time(&self, frontend: &Frontend) -> Duration {
        let client = self.caller.header("client-name");
        let retries_briefly =
            matches!(client, "temporal-python" | "temporal-dotnet" | "temporal-ruby" | "temporal-rust");
        Duration::from_secs(if retries_briefly && frontend.outlooks.of(self.id()).is_some() { 4 } else { 20 })
    }
}

/// The future that a handler returns.
type HandlerFuture<'a> = Pin<Box<dyn Future<Output = Result<Bytes, Error>> + Send + 'a>>;

/// Decodes the request of a method and handles it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Handler {
    /// For a method that needs no namespace, or looks it up itself.
    Cluster(for<'a> fn(&'a Frontend, &'a Caller) -> HandlerFuture<'a>),
    /// For a method on an existing namespace.
    Namespace(for<'a> fn(&'a Frontend, Call<'a>) -> HandlerFuture<'a>),
}

/// Runs the handler of the called method.
pub(crate) async fn run(
    handler: Option<Handler>,
    frontend: &Frontend,
    caller: &Caller,
    namespace: Option<&Arc<Namespace>>,
) -> Result<Bytes, Error> {
    match (handler, namespace) {
        (Some(Handler::Cluster(handler)), None) => handler(frontend, caller).await,
        (Some(Handler::Namespace(handler)), Some(namespace)) => {
            let sizes = SizeLimits::for_namespace(&frontend.limits, &namespace.name);
            handler(frontend, Call { caller, namespace, sizes }).await
        }
        _ => Err(Error::Internal(format!("{} has no handler", caller.rpc.name))),
    }
}

pub(crate) fn decode<R: Message + Default>(caller: &Caller) -> Result<R, Error> {
    R::decode(caller.request.clone()).map_err(undecodable)
}

/// The id that the caller chose for an execution: its workflow id without the prefix of its kind. The chosen id may
/// itself begin with that prefix.
fn public_id(workflow_id: &str, prefix: &str) -> String {
    workflow_id.strip_prefix(prefix).unwrap_or(workflow_id).to_owned()
}

#[cfg(test)]
mod tests {
    use super::public_id;

    #[test]
    fn a_public_id_loses_only_one_prefix() {
        assert_eq!(public_id("kind:one", "kind:"), "one");
        assert_eq!(public_id("kind:kind:one", "kind:"), "kind:one");
    }
}
