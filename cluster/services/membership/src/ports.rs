//! The external dependencies of this crate.

use std::{future::Future, io, net::SocketAddr, pin::Pin, sync::Arc};

use environment::{Clock, Spawner};
use store::{MemberRecord, Store, StoreFuture, Unavailable};
use tokio::net::UdpSocket;
use uuid::Uuid;

/// All external dependencies.
#[derive(Clone)]
pub struct Ports {
    /// The table through which hosts discover each other.
    pub rows: Arc<dyn MemberRows>,
    /// The clock.
    pub clock: Clock,
    /// Runs background work.
    pub spawn: Spawner,
    /// A random seed, different at every start.
    pub seed: u64,
    /// Carries gossip datagrams.
    pub socket: Arc<dyn Socket>,
}

/// The rows that the hosts of a cluster write about themselves. This is the part of a store that this crate needs.
pub trait MemberRows: Send + Sync + 'static {
    /// See [`Store::members`].
    fn members(&self) -> StoreFuture<'_, Result<Vec<MemberRecord>, Unavailable>>;

    /// See [`Store::put_member`].
    fn put_member(&self, member: MemberRecord) -> StoreFuture<'_, Result<(), Unavailable>>;

    /// See [`Store::remove_members`].
    fn remove_members(&self, ids: Vec<Uuid>) -> StoreFuture<'_, Result<(), Unavailable>>;
}

impl MemberRows for Arc<dyn Store> {
    fn members(&self) -> StoreFuture<'_, Result<Vec<MemberRecord>, Unavailable>> {
        Store::members(&**self)
    }

    fn put_member(&self, member: MemberRecord) -> StoreFuture<'_, Result<(), Unavailable>> {
        Store::put_member(&**self, member)
    }

    fn remove_members(&self, ids: Vec<Uuid>) -> StoreFuture<'_, Result<(), Unavailable>> {
        Store::remove_members(&**self, ids)
    }
}

/// Carries datagrams. It may lose, duplicate and reorder them.
pub trait Socket: Send + Sync + 'static {
    /// Send a datagram. It may be lost.
    fn send(&self, to: SocketAddr, datagram: &[u8]);

    /// Waits for a datagram. A datagram that does not fit is truncated.
    fn receive<'a>(&'a self, into: &'a mut [u8]) -> Received<'a>;
}

/// Resolves to the length of a received datagram.
pub type Received<'a> = Pin<Box<dyn Future<Output = io::Result<usize>> + Send + 'a>>;

impl Socket for UdpSocket {
    fn send(&self, to: SocketAddr, datagram: &[u8]) {
        // A datagram that cannot be sent immediately counts as lost in transit.
        let _ = self.try_send_to(datagram, to);
    }

    fn receive<'a>(&'a self, into: &'a mut [u8]) -> Received<'a> {
        Box::pin(async { self.recv_from(into).await.map(|(length, _)| length) })
    }
}
