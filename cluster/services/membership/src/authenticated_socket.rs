//! A socket for authenticated gossip.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    authentication::{GossipAuthenticator, OVERHEAD},
    ports::{Received, Socket},
};

/// Signs outgoing datagrams, and delivers only incoming ones with a valid signature.
pub struct AuthenticatedSocket {
    socket: Arc<dyn Socket>,
    authenticator: Mutex<GossipAuthenticator>,
    rejected: Mutex<Rejected>,
}

/// Datagrams without a valid signature.
#[derive(Default)]
struct Rejected {
    count: u64,
    logged_at: Option<Instant>,
}

impl AuthenticatedSocket {
    /// Wraps a socket with authentication.
    #[must_use]
    pub fn new(socket: Arc<dyn Socket>, authenticator: GossipAuthenticator) -> Self {
        Self { socket, authenticator: Mutex::new(authenticator), rejected: Mutex::default() }
    }

    fn authenticator(&self) -> MutexGuard<'_, GossipAuthenticator> {
        self.authenticator.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record_rejection(&self) {
        let mut rejected = self.rejected.lock().unwrap_or_else(PoisonError::into_inner);
        rejected.count += 1;
        if rejected.logged_at.is_none_or(|logged_at| LOG_INTERVAL <= logged_at.elapsed()) {
            rejected.logged_at = Some(Instant::now());
            let count = rejected.count;
            tracing::warn!(count, "ignoring gossip that is not signed with a known key, or is a replay");
        }
    }
}

impl Socket for AuthenticatedSocket {
    fn send(&self, to: SocketAddr, datagram: &[u8]) {
        let signed = self.authenticator().sign(to, datagram);
        self.socket.send(to, &signed);
    }

    fn receive<'a>(&'a self, into: &'a mut [u8]) -> Received<'a> {
        Box::pin(async move {
            let mut buffer = vec![0; into.len() + OVERHEAD];
            loop {
                let length = self.socket.receive(&mut buffer).await?;
                let opened = self.authenticator().verify(&buffer[..length]).map(|body| {
                    into[..body.len()].copy_from_slice(body);
                    body.len()
                });
                match opened {
                    Some(length) => return Ok(length),
                    None => self.record_rejection(),
                }
            }
        })
    }
}

/// Minimum interval between log messages about rejected datagrams.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
