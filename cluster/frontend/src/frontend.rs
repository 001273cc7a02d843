//! Everything a handler uses.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use authorization::ClusterTokens;
use config::Setting;
use hosts::Hosts;
use http::Extensions;
use matching::{MatchedTask, Matching};
use metadata::PeerChannel;
use proto::temporal::api::workflowservice::v1::get_system_info_response::Capabilities;
use replicator::{
    ids::{RunId, WorkflowKey},
    io::{Call, Request, Response, RunView},
    namespace::Namespace,
    time::Timestamp,
    version::ClusterName,
};
use tokio::{sync::watch, time::sleep};
use tonic::metadata::MetadataMap;
use uuid::Uuid;

use crate::{
    entrance::{Entrance, Origin, Origins},
    errors::Error,
    lists::Lists,
    long_polls::LongPolls,
    metrics::Meter,
    namespaces::Namespaces,
    rates::{Limits, Rates},
    redirection_policy::Policy,
    refused_workers::RefusedWorkers,
    shards::Shards,
    workers::Workers,
};

/// Tells the time.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Tells where callbacks may go now.
pub type Allowed = Arc<dyn Fn() -> Arc<config::Destinations> + Send + Sync>;

/// Draws new ids.
pub type Uuids = Arc<dyn Fn() -> Uuid + Send + Sync>;

/// Tells whether this cluster may answer for a namespace.
pub type Lease = Arc<dyn Fn(&Namespace) -> Result<(), NoLease> + Send + Sync>;

/// Why it may not.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NoLease {
    /// The cluster that may, if that is known.
    pub active: Option<ClusterName>,
    /// For callers.
    pub text: String,
}

/// Returns the channel to a cluster, if it is connected.
pub type Peers = Arc<dyn Fn(&ClusterName) -> Option<PeerChannel> + Send + Sync>;

/// This cluster, for callers who ask about it.
#[derive(Clone, Debug)]
pub struct About {
    /// Its name.
    pub cluster: ClusterName,
    /// The name of this host's machine.
    pub host: String,
    /// The id that its store was given at its first start.
    pub cluster_id: Uuid,
    /// How many shards it has.
    pub shard_count: u32,
    /// Its id among clusters.
    pub initial_failover_version: i64,
    /// Distance between two failover versions of one cluster.
    pub failover_version_increment: i64,
    /// The kind of its database, such as `sqlite`.
    pub store: String,
    /// The same of where its lists are.
    pub lists: String,
}

/// Everything that a frontend needs.
pub struct Parts {
    /// This cluster.
    pub about: About,
    /// What SDKs are told that they may use: [`crate::capabilities::of_system`].
    pub capabilities: Capabilities,
    /// Its namespaces.
    pub namespaces: Arc<dyn Namespaces>,
    /// The shards of this host.
    pub shards: Arc<dyn Shards>,
    /// The task queues of this host.
    pub matching: Matching,
    /// The other hosts of the cluster; `None` when there are none.
    pub hosts: Option<Hosts>,
    /// Tells whether this cluster may answer for a namespace.
    pub lease: Lease,
    /// Lists and counts of its runs.
    pub lists: Arc<dyn Lists>,
    /// Its archives, if it has any.
    pub archives: Option<Arc<archive::Archives>>,
    /// Channels to other clusters.
    pub peers: Peers,
    /// Which calls are forwarded to them.
    pub policy: Policy,
    /// Rate limits.
    pub limits: Limits,
    /// Where callbacks may go.
    pub allowed: Allowed,
    /// Counts calls.
    pub meter: Arc<dyn Meter>,
    /// Tells where calls come from.
    pub origins: Origins,
    /// The clock.
    pub clock: Clock,
    /// Random ids.
    pub uuids: Uuids,
}

/// The public API of one cluster. Clones share everything.
#[derive(Clone)]
pub struct Frontend {
    parts: Arc<Parts>,
    pub(crate) long_polls: LongPolls,
    pub(crate) rates: Rates,
    pub(crate) refused_workers: RefusedWorkers,
    pub(crate) workers: Arc<Workers>,
    /// This process: see [`Self::start_id`].
    life: Uuid,
    /// Counts polls, to spread them over the partitions of their queues.
    polls: Arc<AtomicU64>,
    /// Whether this host is about to stop.
    stopping: Arc<watch::Sender<bool>>,
    /// What stands before it.
    pub(crate) entrance: Entrance,
}

impl Frontend {
    /// A frontend of these parts.
    #[must_use]
    pub fn new(parts: Parts) -> Self {
        let stopping = Arc::new(watch::Sender::new(false));
        let long_polls = LongPolls::new(parts.limits.clone());
        let life = (parts.uuids)();
        Self {
            parts: Arc::new(parts),
            long_polls,
            rates: Rates::default(),
            refused_workers: RefusedWorkers::default(),
            workers: Arc::default(),
            life,
            polls: Arc::default(),
            stopping,
            entrance: Entrance::default(),
        }
    }

    /// The same frontend, but callers pass this first.
    #[must_use]
    pub fn behind(self, entrance: Entrance) -> Self {
        Self { entrance, ..self }
    }

    /// Where a call comes from, if somebody wants to know. `is_inside`: another host of the cluster forwarded it.
    pub(crate) fn origin(&self, extensions: &Extensions, headers: &MetadataMap, is_inside: bool) -> Origin {
        if !self.entrance.is_closed() {
            return Origin::default();
        }
        let mut origin = (self.origins)(extensions);
        origin.is_peer |= self.has_shown_secret(headers) == Some(true);
        origin.behind(headers, is_inside)
    }

    /// Whether the caller has shown the secret of a connected cluster; `None`: it has shown none.
    pub(crate) fn has_shown_secret(&self, headers: &MetadataMap) -> Option<bool> {
        let shown = headers.get(ClusterTokens::HEADER)?.to_str().unwrap_or_default();
        let cluster = self.entrance.clusters.caller(shown);
        Some(cluster.is_some_and(|cluster| (self.peers)(&cluster.into()).is_some()))
    }

    /// Whether the caller has shown a secret that this cluster shares with somebody.
    pub(crate) fn has_shown_any_secret(&self, headers: &MetadataMap) -> bool {
        let shown = headers.get(ClusterTokens::HEADER).and_then(|shown| shown.to_str().ok());
        shown.is_some_and(|shown| self.entrance.clusters.caller(shown).is_some())
    }

    /// Tells other clusters by the secrets that they show.
    #[must_use]
    pub fn clusters(&self) -> &ClusterTokens {
        &self.entrance.clusters
    }

    /// This host is about to stop: no poll waits on other hosts any more, and those that do are called back.
    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Whether this host is about to stop.
    pub(crate) fn stops(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Wait until this host has been about to stop for so long.
    pub(crate) async fn has_stopped_for(&self, long: Duration) {
        // This call itself holds a sender, so the channel is never closed.
        let _ = self.stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
        sleep(long).await;
    }

    /// How many polls came before.
    pub(crate) fn next_poll(&self) -> u64 {
        self.polls.fetch_add(1, Ordering::Relaxed)
    }

    /// Whether a dynamic switch is set to on for a namespace. One that is not set is off.
    pub(crate) fn is_enabled(&self, setting: Setting, namespace: &str) -> bool {
        (self.limits)(setting, namespace) == Some(1)
    }

    /// The present time.
    pub(crate) fn now(&self) -> Timestamp {
        (self.parts.clock)()
    }

    /// A new id, as text.
    pub(crate) fn fresh_id(&self) -> String {
        (self.parts.uuids)().to_string()
    }

    /// The request id under which a task from this host's queues is started, the same for every poll. If a poll breaks
    /// off meanwhile, the task goes to the next one. The shard then gets the same id again, and repeats its answer. It
    /// would refuse another id, and no worker would have the task until it times out.
    pub(crate) fn start_id(&self, task: &MatchedTask) -> String {
        let offer = task.handed().serial.0;
        Uuid::from_u128(self.life.as_u128().wrapping_add(offer.into())).to_string()
    }

    /// Send a request to a shard.
    pub(crate) async fn ask(&self, workflow: WorkflowKey, run: Option<RunId>, call: Call) -> Result<Response, Error> {
        Ok(self.shards.call(Request { workflow, run, call }).await?)
    }

    /// Send a request to a shard that has no answer but success.
    pub(crate) async fn tell(&self, workflow: WorkflowKey, run: Option<RunId>, call: Call) -> Result<(), Error> {
        match self.ask(workflow, run, call).await? {
            Response::Done => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// The present state of a run, for reading its history.
    pub(crate) async fn view(&self, workflow: WorkflowKey, run: Option<RunId>) -> Result<RunView, Error> {
        match self.ask(workflow, run, Call::View).await? {
            Response::View(view) => Ok(*view),
            other => Err(unexpected(&other)),
        }
    }
}

impl std::ops::Deref for Frontend {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.parts
    }
}

/// The answer does not fit the request.
pub(crate) fn unexpected(response: &Response) -> Error {
    Error::Internal(format!("a shard answered {response:?}"))
}
