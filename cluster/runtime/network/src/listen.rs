//! The sockets that a cluster listens on.
//!
//! A process opens all its sockets before anything else, so a port that is in use yields a one-line error and nothing
//! is left half started. A socket inherited from systemd replaces the one with the same address.

#![allow(clippy::disallowed_methods, reason = "sockets are opened here")]

use std::{collections::BTreeMap, io, net::SocketAddr};

use config::{Config, Service};
use listenfd::ListenFd;
use tokio::net::{TcpListener, UdpSocket};

/// The sockets of one cluster.
#[derive(Debug)]
pub struct Listeners {
    /// For gRPC, if the process runs a frontend.
    pub grpc: Option<TcpListener>,
    /// For gRPC from the other processes of the cluster, if there are any.
    pub internal: Option<TcpListener>,
    /// For gossip with the other processes, if there are any.
    pub gossip: Option<UdpSocket>,
    /// For `/healthz`, if configured.
    pub http: Option<TcpListener>,
    /// For `/metrics`, if configured.
    pub metrics: Option<TcpListener>,
}

/// A socket could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address} for {purpose} of cluster {cluster}: {}", cause(error))]
pub struct ListenError {
    cluster: String,
    purpose: &'static str,
    address: SocketAddr,
    /// The system's error. It is part of the message, and so not a separate source.
    error: io::Error,
}

impl Listeners {
    /// Opens the sockets that a configuration specifies.
    ///
    /// # Errors
    ///
    /// [`ListenError`]; no socket is left open.
    pub async fn bind(config: &Config) -> Result<Self, ListenError> {
        let failed =
            |purpose, address, error| ListenError { cluster: config.cluster.name.clone(), purpose, address, error };
        let inherited = inherited_sockets().map_err(|error| failed("gRPC", config.frontend.grpc, error))?;
        let named = [Some(config.frontend.grpc), config.frontend.http, config.metrics];
        if let Some(address) = inherited.keys().find(|address| !named.contains(&Some(**address))) {
            let error = io::Error::other("this address is not in the configuration; change ListenStream");
            return Err(failed("the socket unit", *address, error));
        }
        let bind = async |purpose, address: SocketAddr| {
            let opened = match inherited.get(&address) {
                Some(socket) => socket.try_clone().and_then(TcpListener::from_std),
                None => TcpListener::bind(address).await,
            };
            opened.map_err(|error| failed(purpose, address, error))
        };
        let optional = async |purpose, address: Option<SocketAddr>| match address {
            Some(address) => bind(purpose, address).await.map(Some),
            None => Ok(None),
        };
        let is_frontend = config.host.is_none_or(|host| host.services.contains(Service::Frontend));
        let gossip = match config.host.map(|host| host.gossip) {
            Some(address) => Some(UdpSocket::bind(address).await.map_err(|error| failed("gossip", address, error))?),
            None => None,
        };
        let http = if is_frontend { config.frontend.http } else { config.host.and_then(|host| host.http) };
        Ok(Self {
            grpc: optional("gRPC", is_frontend.then_some(config.frontend.grpc)).await?,
            internal: optional("internal gRPC", config.host.map(|host| host.internal)).await?,
            gossip,
            http: optional("HTTP", http).await?,
            metrics: optional("metrics", config.metrics).await?,
        })
    }
}

/// The sockets inherited from systemd, which keeps them open across restarts.
fn inherited_sockets() -> io::Result<BTreeMap<SocketAddr, std::net::TcpListener>> {
    let (mut inherited, mut sockets) = (ListenFd::from_env(), BTreeMap::new());
    for number in 0..inherited.len() {
        if let Some(socket) = inherited.take_tcp_listener(number)? {
            socket.set_nonblocking(true)?;
            sockets.insert(socket.local_addr()?, socket);
        }
    }
    Ok(sockets)
}

fn cause(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "the port is in use".to_owned(),
        io::ErrorKind::AddrNotAvailable => "this machine does not have that address".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied; ports below 1024 require root".to_owned(),
        _ => error.to_string(),
    }
}
