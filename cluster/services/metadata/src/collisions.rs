//! Compares the names of this cluster's namespaces with those of a peer.

use environment::Backoff;
use futures_util::future::join_all;
use proto::temporal::server::api::replication::v1::NamespaceTaskAttributes;
use replicator_types::{
    namespace::{
        Collision,
        collision::{NameClaim, between},
    },
    version::ClusterName,
};
use tonic::Status;

use crate::{
    names::{
        INITIAL_BACKOFF, MAX_BACKOFF, MAX_CONCURRENT_LOOKUPS, NEW_PEER_TIMEOUT, Names, RECHECK_INTERVAL, look_up,
        refusal,
    },
    namespaces::Namespaces,
    peer::{Peer, PeerChannel},
};

impl Names {
    /// Refuse to connect a cluster when a shared namespace of one of the two has the name of another namespace in the
    /// other.
    ///
    /// # Errors
    ///
    /// Like [`Self::check_change`].
    pub(crate) async fn check_new_peer(
        &self,
        namespaces: &Namespaces,
        peer: &ClusterName,
        channel: PeerChannel,
    ) -> Result<(), Status> {
        let here = &self.clusters.own().name;
        let all = namespaces.list();
        let compare = async {
            for some in all.chunks(MAX_CONCURRENT_LOOKUPS) {
                let responses = join_all(some.iter().map(|ours| look_up(channel.clone(), &ours.name, peer))).await;
                for (ours, response) in some.iter().zip(responses) {
                    let theirs = response.ok().flatten();
                    if let Some(found) =
                        theirs.and_then(|theirs| between(&ours.name, &NameClaim::from_namespace(ours, here), &theirs))
                    {
                        return Err(refusal(&found));
                    }
                }
            }
            Ok(())
        };
        // What could not be compared in time is compared once the two are connected.
        tokio::time::timeout(NEW_PEER_TIMEOUT, compare).await.unwrap_or(Ok(()))
    }

    /// Compare shared names with a peer for as long as it is connected, and names of local namespaces once.
    pub(crate) async fn watch(&self, namespaces: &Namespaces, peer: &Peer) {
        let mut published = namespaces.published();
        self.same().retain(|(of, _)| *of != peer.name);
        let mut is_first = true;
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            published.mark_unchanged();
            let here = &self.clusters.own().name;
            let mut is_reachable = true;
            for ours in namespaces.list() {
                let is_shared = ours.is_global && ours.is_on(&peer.name);
                // If it is the peer's namespace that is shared, the peer replicates it to this cluster.
                let needs_check = is_shared || is_first || self.is_found(&peer.name, &ours.name);
                if ours.is_deleted() || !needs_check || self.is_same(&peer.name, ours.id) {
                    continue;
                }
                match look_up(peer.admin_channel(), &ours.name, &peer.name).await {
                    Ok(theirs) => {
                        let claim = NameClaim::from_namespace(&ours, here);
                        if theirs.as_ref().is_some_and(|theirs| theirs.is_same(&claim)) {
                            self.same().insert((peer.name.clone(), ours.id));
                        }
                        self.record(&peer.name, &ours.name, theirs.and_then(|t| between(&ours.name, &claim, &t)));
                    }
                    Err(cause) => {
                        tracing::debug!(peer = %peer.name, cause = cause.message(), "names cannot be compared yet");
                        is_reachable = false;
                        break;
                    }
                }
            }
            if !is_reachable {
                tokio::time::sleep(backoff.next_delay()).await;
                continue;
            }
            is_first = false;
            backoff.reset();
            tokio::select! {
                biased;
                changed = published.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RECHECK_INTERVAL) => {}
            }
        }
    }

    /// Checks a shared namespace received from a peer.
    pub(crate) fn receive(&self, namespaces: &Namespaces, peer: &ClusterName, task: &NamespaceTaskAttributes) {
        let Some(name) = task.info.as_ref().map(|info| info.name.as_str()) else { return };
        let ours = namespaces.get(name).map(|ours| NameClaim::from_namespace(&ours, &self.clusters.own().name));
        let theirs = NameClaim::from_task(task, peer);
        self.record(peer, name, ours.zip(theirs).and_then(|(ours, theirs)| between(name, &ours, &theirs)));
    }

    /// Collisions that were found and still exist, as far as is known here.
    pub(crate) fn collisions(&self, namespaces: &Namespaces) -> Vec<Collision> {
        let (view, here) = (self.clusters.view(), &self.clusters.own().name);
        let still_exists = |found: &Collision| {
            let ours = namespaces.get(&found.name);
            let is_shared = found.from != *here || ours.is_some_and(|ours| ours.is_on(&found.to));
            let other = if found.from == *here { &found.to } else { &found.from };
            is_shared && view.records.contains_key(other)
        };
        self.found().values().filter(|found| still_exists(found)).cloned().collect()
    }
}
