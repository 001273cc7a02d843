//! A peer, and how to reach it.

use std::{fmt, sync::Arc};

use channel::Pool;
use proto::temporal::server::api::adminservice::v1::admin_service_client::AdminServiceClient;
use replicator_types::{
    ids::ClusterId,
    version::{ClusterName, TemporalServer},
};
use tonic::{
    Request, Status,
    metadata::MetadataMap,
    service::{Interceptor, interceptor::InterceptedService},
};

use crate::introduction::Introduction;

/// A channel to another cluster. Each call on it is signed.
pub type PeerChannel = InterceptedService<Pool, Signature>;

/// Signs calls to a cluster.
#[derive(Clone)]
pub struct Signature {
    to: ClusterName,
    sign: Sign,
}

impl Signature {
    /// A signer of calls to the cluster `to`.
    #[must_use]
    pub fn new(to: ClusterName, sign: Sign) -> Self {
        Self { to, sign }
    }

    /// A client of a Temporal cluster that signs its calls.
    pub(crate) fn temporal_client(&self, channel: Pool) -> temporal_client::Client {
        let Self { to, sign } = self.clone();
        temporal_client::Client::new(channel, move |headers| sign(&to, headers))
    }
}

impl Interceptor for Signature {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        (self.sign)(&self.to, request.metadata_mut());
        Ok(request)
    }
}

/// Signs calls, and introduces their caller.
#[derive(Clone, Debug)]
pub struct Introduced(Signature, Introduction);

impl Interceptor for Introduced {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.1.call(self.0.call(request)?)
    }
}

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Signature").field(&self.to).finish()
    }
}

/// A connected remote cluster.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its name.
    pub name: ClusterName,
    /// Its id on the wire.
    pub id: ClusterId,
    /// Its address as an operator gave it, never the one that it advertises.
    pub address: String,
    /// How many shards it has.
    pub shard_count: u32,
    /// The shared channel to it. Its calls carry no API key of this cluster.
    pub channel: PeerChannel,
    /// The same channel, without signing.
    pub unsigned: Pool,
    /// For this cluster's own calls.
    pub(crate) signature: Signature,
    /// The identity that this cluster sends with every call.
    pub introduction: Introduction,
    /// Set if it is a Temporal cluster.
    pub temporal: Option<TemporalPeer>,
}

/// A peer that is a Temporal cluster.
#[derive(Clone, Debug)]
pub struct TemporalPeer {
    /// What it says of itself.
    pub server: TemporalServer,
    /// A client that signs its calls.
    pub client: temporal_client::Client,
}

impl Peer {
    /// A channel for admin calls without an introduction.
    #[must_use]
    pub fn admin_channel(&self) -> PeerChannel {
        PeerChannel::new(self.unsigned.clone(), self.signature.clone())
    }

    /// A client of its admin service. Responses may be as large as Temporal allows.
    #[must_use]
    pub fn admin(&self) -> AdminServiceClient<InterceptedService<Pool, Introduced>> {
        let introduced = Introduced(self.signature.clone(), self.introduction.clone());
        AdminServiceClient::with_interceptor(self.unsigned.clone(), introduced)
            .max_decoding_message_size(MAX_RESPONSE_SIZE)
    }
}

/// Whether an address has a host and a port, so that it can be dialled.
#[must_use]
pub fn is_address(text: &str) -> bool {
    let parts = text.parse::<tonic::codegen::http::uri::Authority>();
    parts.is_ok_and(|parts| !parts.host().is_empty() && parts.port_u16().is_some() && !text.contains('@'))
}

/// Adds this cluster's credentials to a call to another cluster.
pub type Sign = Arc<dyn Fn(&ClusterName, &mut MetadataMap) + Send + Sync>;

/// The largest response that Temporal lets a peer receive.
const MAX_RESPONSE_SIZE: usize = 128 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        for address in ["127.0.0.1:7233", "localhost:1", "[::1]:7233", "b.example.com:443"] {
            assert!(is_address(address), "{address}");
        }
        for address in ["", "host", ":7233", "host:port", "http://host:1", "host:1/path", "u@host:1", "a b:1"] {
            assert!(!is_address(address), "{address}");
        }
    }
}
