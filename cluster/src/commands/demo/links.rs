//! A link from one member of the demo to another: a TCP proxy that can be cut.

use std::net::{Ipv4Addr, SocketAddr};

use system::Failed;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    select,
    sync::watch,
};

/// One direction of a link.
pub(super) struct Link {
    pub(super) from: &'static str,
    pub(super) to: &'static str,
    /// What the first member dials in place of the second.
    pub(super) proxy: SocketAddr,
    pub(super) is_cut: watch::Sender<bool>,
}

impl Link {
    pub(super) async fn open(from: &'static str, to: &'static str, target: SocketAddr) -> Result<Self, Failed> {
        let failed = |error| Failed(format!("cannot open a port for the link from {from} to {to}: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
        let (proxy, (is_cut, cuts)) = (listener.local_addr().map_err(failed)?, watch::channel(false));
        tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                let mut cuts = cuts.clone();
                tokio::spawn(async move {
                    select! {
                        biased;
                        _ = cuts.wait_for(|is_cut| *is_cut) => {}
                        _ = relay(caller, target) => {}
                    }
                });
            }
        });
        Ok(Self { from, to, proxy, is_cut })
    }
}

async fn relay(mut caller: TcpStream, target: SocketAddr) -> std::io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    caller.set_nodelay(true).and(server.set_nodelay(true))?;
    copy_bidirectional(&mut caller, &mut server).await.map(drop)
}
