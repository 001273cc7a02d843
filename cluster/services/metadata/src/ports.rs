//! What this crate needs from the rest of the process.

use std::{future::Future, pin::Pin, sync::Arc};

use channel::Pool;
use environment::{Clock, Spawner};
use replicator_types::version::ClusterName;
use store::Store;
use tonic::{
    metadata::{MetadataMap, MetadataValue},
    transport::Channel,
};

use crate::peer::{Sign, Signature};

/// Returns a channel to exactly this address, which an operator gave. The channel connects when it is first used.
pub type Dial = Arc<dyn Fn(&str) -> Channel + Send + Sync>;

/// Returns the `authorization` header for this cluster's own calls to an address, if it has an API key for it.
pub type ApiKey = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// Notifies the other hosts of this cluster that the metadata has changed. Waits until each has received that or is
/// currently unreachable.
pub type NotifyHosts = Arc<dyn Fn() -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// The external dependencies of this crate.
#[derive(Clone)]
pub struct Ports {
    /// The cluster's store.
    pub store: Arc<dyn Store>,
    /// The clock.
    pub clock: Clock,
    /// Runs background work.
    pub spawn: Spawner,
    /// Connects to peers.
    pub dial: Dial,
    /// Signs calls to peers.
    pub sign: Sign,
    /// Authenticates this cluster to Temporal.
    pub api_key: ApiKey,
    /// Seeds the ids of new namespaces; different at every start.
    pub seed: u64,
    /// Notifies the other hosts; `None` when there are none.
    pub notify_hosts: Option<NotifyHosts>,
}

impl Ports {
    /// New connections to an address.
    pub(crate) fn pool(&self, address: &str) -> Pool {
        let (dial, address) = (self.dial.clone(), address.to_owned());
        Pool::new(move || dial(&address))
    }

    /// Signs calls to a cluster, which may be forwarded ones.
    pub(crate) fn signature(&self, to: &ClusterName) -> Signature {
        Signature::new(to.clone(), self.sign.clone())
    }

    /// Signs this cluster's own calls, and adds its API key. A forwarded call must not get the key, or its caller would
    /// have an administrator's rights.
    pub(crate) fn admin_signature(&self, to: &ClusterName, address: &str) -> Signature {
        let (sign, api_key, address) = (self.sign.clone(), self.api_key.clone(), address.to_owned());
        let sign = move |to: &ClusterName, headers: &mut MetadataMap| {
            sign(to, headers);
            add_api_key(&api_key, &address, headers);
        };
        Signature::new(to.clone(), Arc::new(sign))
    }

    /// Notifies the other hosts of a durable change.
    pub(crate) async fn notify_hosts(&self) {
        if let Some(notify_hosts) = &self.notify_hosts {
            notify_hosts().await;
        }
    }
}

/// Adds the API key for an address to a call, if there is one.
pub(crate) fn add_api_key(api_key: &ApiKey, address: &str, headers: &mut MetadataMap) {
    if let Some(Ok(mut value)) = api_key(address).map(MetadataValue::try_from) {
        value.set_sensitive(true);
        headers.insert("authorization", value);
    }
}
