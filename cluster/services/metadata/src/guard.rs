//! Rejects the calls of a cluster that is not the one that it claims to be.

use replicator_types::ids::ClusterId;
use tonic::{Request, Status, service::Interceptor};

use crate::{
    certificate::Certificate,
    clusters::{Clusters, View},
    introduction::Introduction,
};

/// Rejects calls of clusters that are not who they claim to be, for all methods.
#[derive(Clone)]
pub struct Guard(Clusters);

impl Guard {
    /// Checks each call against the clusters that are known at that time.
    #[must_use]
    pub fn new(clusters: Clusters) -> Self {
        Self(clusters)
    }
}

impl Interceptor for Guard {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(caller) = Introduction::from_metadata(request.metadata())? {
            let view = self.0.view();
            // The next check refuses a caller that is no peer.
            if let Some(peer) = view.peers.get(&caller.name) {
                Certificate::check(request.extensions(), peer.name.as_str(), &peer.address)?;
            }
            caller.check(&view).inspect_err(|refusal| {
                let (cluster, reason) = (&caller.name, refusal.message());
                if view.peers.contains_key(cluster) {
                    tracing::warn!(%cluster, reason, "rejected a call from a peer");
                } else {
                    // Two clusters are connected one after the other, so this is normal for a moment. If it lasts, the
                    // caller reports it.
                    tracing::info!(%cluster, reason, "rejected a call from a cluster that is not connected");
                }
            })?;
            // The caller may have been upgraded since it last described itself.
            view.check_format(&caller.name).inspect_err(|_| self.0.refresh_peer(&caller.name))?;
            // Only streams are rejected for wrong shard counts, where they are served. Namespace replication must go on.
            if caller.check_shard_counts(&view).is_err() {
                self.0.refresh_peer(&caller.name);
            }
        }
        // Streams name their reader by cluster id. Streams of Temporal clusters carry no other identity.
        let reader = request.metadata().get(READER).and_then(|id| id.to_str().ok()?.parse().ok());
        if let Some(peer) = reader.and_then(|id| self.0.view().peer(ClusterId(id)).cloned()) {
            Certificate::check(request.extensions(), peer.name.as_str(), &peer.address)?;
        }
        Ok(request)
    }
}

/// The header of a stream that names its reader.
const READER: &str = "temporal-client-cluster-id";

impl Introduction {
    /// Checks the introduction against the known clusters.
    ///
    /// # Errors
    ///
    /// `FailedPrecondition`, naming the mismatch.
    pub fn check(&self, view: &View) -> Result<(), Status> {
        let topology = &view.federation.topology;
        let refuse = |text: String| Err(Status::failed_precondition(text));
        let name = &self.name;
        if self.to != topology.current_id() {
            return refuse(format!(
                "this is cluster {} with id {}, not {}",
                view.current(),
                topology.current_id(),
                self.to
            ));
        }
        let Some(known) = view.records.get(name).filter(|_| name != view.current()) else {
            return refuse(format!("cluster {name} is not known here"));
        };
        if !view.peers.contains_key(name) {
            return refuse(format!("cluster {name} is not connected here"));
        }
        match self.difference(known) {
            None => Ok(()),
            Some((field, here, claimed)) => {
                refuse(format!("cluster {name} is known here with the {field} {here}, and says that it has {claimed}"))
            }
        }
    }

    /// Checks that both clusters pair their shards alike. Otherwise a stream would skip workflows.
    ///
    /// # Errors
    ///
    /// `Unavailable`: one of the two has yet to learn the other's new count.
    pub fn check_shard_counts(&self, view: &View) -> Result<(), Status> {
        let (topology, claimed) = (&view.federation.topology, self.shard_counts);
        for (name, id, claimed) in [(&self.name, self.id, claimed.caller), (view.current(), self.to, claimed.receiver)]
        {
            if let Some(known) = topology.shards_of(id).filter(|known| *known != claimed) {
                let text = format!(
                    "cluster {name} has {known} shards according to the receiver, and {claimed} according to the caller"
                );
                return Err(Status::unavailable(text));
            }
        }
        Ok(())
    }
}
