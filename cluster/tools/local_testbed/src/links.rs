//! The link from one member to another: a TCP proxy with latency.
//!
//! A cut link is silent, like a network that drops packets. Connections stay open, and their bytes arrive after the repair.

use std::{collections::BTreeSet, io, net::SocketAddr, time::Duration};

use bytes::BytesMut;
use futures_util::future::try_join;
use scenario::Faults;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{mpsc, watch},
    time::{Instant, sleep_until, timeout},
};

use crate::sockets::{Sockets, listen};

#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) ends: [String; 2],
    pub(crate) latency: Duration,
    pub(crate) faults: watch::Receiver<Faults>,
    /// The members that cannot open connections.
    pub(crate) without_addresses: watch::Receiver<BTreeSet<String>>,
}

impl Link {
    /// Returns what the first member dials to reach the second, which listens at `target`.
    pub(crate) async fn open(self, target: String) -> Result<SocketAddr, String> {
        listen(Sockets::ANY_PORT, move |caller| self.clone().relay(caller, target.clone())).await
    }

    async fn relay(mut self, mut caller: TcpStream, target: String) -> io::Result<()> {
        let [from, to] = &self.ends;
        if self.without_addresses.borrow().contains(from) {
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        _ = timeout(CONNECT_TIMEOUT, self.faults.wait_for(|it| !it.is_cut(from, to) && !it.is_cut(to, from))).await?;
        let mut server = TcpStream::connect(target).await?;
        server.set_nodelay(true)?;
        let ((from_caller, to_caller), (from_server, to_server)) = (caller.split(), server.split());
        try_join(self.carry([from, to], from_caller, to_server), self.carry([to, from], from_server, to_caller))
            .await
            .map(drop)
    }

    async fn carry(&self, [from, to]: [&str; 2], mut source: ReadHalf<'_>, mut sink: WriteHalf<'_>) -> io::Result<()> {
        let (sender, mut in_flight) = mpsc::channel(MAX_CHUNKS);
        let send = async move {
            let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
            while source.read_buf(&mut buffer).await.is_ok_and(|length| 0 < length) {
                let arrival = Instant::now() + self.latency + self.faults.borrow().link_delay(from, to);
                _ = sender.send((arrival, buffer.to_vec())).await;
                buffer.clear();
            }
            Ok(())
        };
        let mut faults = self.faults.clone();
        let deliver = async {
            loop {
                let chunk = in_flight.recv().await;
                if let Some((arrival, _)) = chunk.as_ref().filter(|(arrival, _)| Instant::now() < *arrival) {
                    sleep_until(*arrival).await;
                }
                _ = faults.wait_for(|it| !it.is_cut(from, to)).await;
                match chunk {
                    // What a killed member had on its way is lost with it, as in a simulation.
                    Some((_, bytes)) if !self.faults.borrow().is_killed(from, 0) => sink.write_all(&bytes).await?,
                    _ => return Err::<(), _>(io::ErrorKind::ConnectionAborted.into()),
                }
            }
        };
        try_join(send, deliver).await.map(drop)
    }
}

/// That of a server's own connections.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CHUNK_BYTES: usize = 16 << 10;
const MAX_CHUNKS: usize = 1_024;
