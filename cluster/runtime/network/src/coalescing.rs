//! Sends the responses that become ready at about the same time with one system call.
//!
//! HTTP/2 flushes its connection after every response, and within a larger one. Here a flush takes effect only when the
//! runtime has run the other tasks that are ready, which costs nothing if there are none. The data is then sent by the
//! next read. That suits HTTP/2, which reads for as long as the connection is open, and no protocol that does not.

use std::{
    io,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker, ready},
};

use futures_util::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// A connection whose writes are coalesced.
pub struct Coalescing<S> {
    inner: S,
    unsent: Vec<u8>,
    /// Whether a flush was requested and has not been carried out.
    is_flushing: bool,
    turn: Arc<Turn>,
}

/// Tells when the other tasks have run.
#[derive(Default)]
struct Turn {
    has_come: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Turn {
    fn wake(self: Arc<Self>) {
        self.has_come.store(true, Ordering::Release);
        self.task.wake();
    }
}

impl<S: AsyncWrite + Unpin> Coalescing<S> {
    /// Wraps a connection.
    pub fn new(inner: S) -> Self {
        Self { inner, unsent: Vec::new(), is_flushing: false, turn: Arc::default() }
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            // A plain write would be a `send`, which the kernel leaves out of a process's I/O counters.
            match ready!(Pin::new(&mut self.inner).poll_write_vectored(context, &[io::IoSlice::new(&self.unsent)]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => drop(self.unsent.drain(..sent)),
            }
        }
        self.unsent.shrink_to(KEPT_BYTES);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.is_flushing {
            self.turn.task.register(context.waker());
            // Reading goes on while the peer is not receiving.
            self.is_flushing = !self.turn.has_come.load(Ordering::Acquire)
                || self.poll_send(context)?.is_pending()
                || Pin::new(&mut self.inner).poll_flush(context)?.is_pending();
        }
        Pin::new(&mut self.inner).poll_read(context, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        if MAX_BYTES <= self.unsent.len() {
            ready!(self.poll_send(context))?;
        }
        let taken = data.len().min(MAX_BYTES - self.unsent.len());
        self.unsent.extend_from_slice(&data[..taken]);
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.unsent.is_empty() && !self.is_flushing {
            self.is_flushing = true;
            self.turn.has_come.store(false, Ordering::Release);
            self.turn.task.register(context.waker());
            // The runtime wakes a task that yields when it has run the others, or a bounded number of them.
            let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&Waker::from(self.turn.clone())));
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

impl<S: Connected> Connected for Coalescing<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.inner.connect_info()
    }
}

/// More than this is sent without waiting.
const MAX_BYTES: usize = 64 << 10;
/// The buffer that an idle connection keeps.
const KEPT_BYTES: usize = 8 << 10;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn flushed_writes_are_sent_together_while_the_connection_waits_for_a_request() {
        let (ours, mut peer) = duplex(100);
        let mut ours = Coalescing::new(ours);
        for response in [b"one", b"two"] {
            ours.write_all(response).await.unwrap();
            ours.flush().await.unwrap();
        }
        let mut received = [0; 100];
        assert!(peer.read(&mut received).now_or_never().is_none());
        let length = tokio::select! {
            biased;
            _ = ours.read_u8() => unreachable!("the peer sends nothing"),
            length = peer.read(&mut received) => length.unwrap(),
        };
        assert_eq!(&received[..length], b"onetwo");
    }

    #[tokio::test]
    async fn a_slow_peer_gets_everything_in_order_and_holds_the_writer_back() {
        let (ours, mut peer) = duplex(1000);
        let (mut ours, sent) = (Coalescing::new(ours), Vec::from_iter((0..100_000_u32).flat_map(u32::to_le_bytes)));
        let sending = async {
            ours.write_all(&sent).await.unwrap();
            assert!(ours.unsent.len() <= MAX_BYTES);
            ours.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        tokio::join!(sending, peer.read_to_end(&mut received)).1.unwrap();
        assert!(received == sent);
    }
}
