//! Gossip between the hosts of a cluster: datagrams, which may be delayed, reordered or lost.

use std::{io, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use membership::{Received, Socket};
use tokio::{
    sync::{Mutex, mpsc},
    time::sleep_until,
};

use crate::{
    host::Background,
    network::{Network, Site},
};

/// A host's datagram socket.
pub(crate) struct Datagrams {
    network: Network,
    site: Site,
    /// Delivers the datagrams in flight from this host. They are dropped when the host dies, which is equivalent to
    /// loss.
    background: Background,
    received: Mutex<mpsc::UnboundedReceiver<Bytes>>,
}

impl Datagrams {
    /// Binds the socket to an address.
    pub(crate) fn open(network: &Network, site: Site, address: SocketAddr, background: &Background) -> Self {
        let (inbox, received) = mpsc::unbounded_channel();
        // A dead host receives nothing.
        network.bind_datagrams(site, address, Arc::new(move |datagram| _ = inbox.send(datagram)));
        Self { network: network.clone(), site, background: background.clone(), received: Mutex::new(received) }
    }
}

impl Socket for Datagrams {
    fn send(&self, to: SocketAddr, datagram: &[u8]) {
        let Some((inbox, arrives)) = self.network.send(self.site, to, datagram) else { return };
        let datagram = Bytes::copy_from_slice(datagram);
        self.background.spawn(async move {
            sleep_until(arrives).await;
            inbox(datagram);
        });
    }

    fn receive<'a>(&'a self, into: &'a mut [u8]) -> Received<'a> {
        Box::pin(async move {
            let received = self.received.lock().await.recv().await.ok_or(io::ErrorKind::NotConnected)?;
            let length = received.len().min(into.len());
            into[..length].copy_from_slice(&received[..length]);
            Ok(length)
        })
    }
}
