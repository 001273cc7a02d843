//! Closes a connection without resetting it.
//!
//! A client goes on writing until it has read the end of the connection. A closed socket answers that with a reset, which fails the
//! client's calls before it has read their responses, or the GOAWAY that allows it to send them again.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};
use tonic::transport::server::Connected;

/// A connection whose shutdown discards what the client still sends, until the client closes its side too.
pub struct Lingering<S> {
    inner: S,
    /// Set once this side is shut down.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<S> Lingering<S> {
    /// Wraps a connection that was just accepted.
    pub fn new(inner: S) -> Self {
        Self { inner, deadline: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Lingering<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, into)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { inner, deadline } = &mut *self;
        if deadline.is_none() {
            ready!(Pin::new(&mut *inner).poll_shutdown(context))?;
        }
        let deadline = deadline.get_or_insert_with(|| Box::pin(sleep(LINGER_TIME)));
        let mut bytes = [0; 4096];
        while deadline.as_mut().poll(context).is_pending() {
            let mut discarded = ReadBuf::new(&mut bytes);
            let read = ready!(Pin::new(&mut *inner).poll_read(context, &mut discarded));
            if read.is_err() || discarded.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: Connected> Connected for Lingering<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.inner.connect_info()
    }
}

const LINGER_TIME: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use futures_util::future::join;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_can_write_until_it_has_read_the_end() {
        let (ours, mut theirs) = duplex(8);
        let server = async move { Lingering::new(ours).shutdown().await.unwrap() };
        let client = async move {
            sleep(LINGER_TIME / 2).await;
            theirs.write_all(&[0; 100]).await.unwrap();
            assert_eq!(theirs.read_to_end(&mut Vec::new()).await.unwrap(), 0);
        };
        join(server, client).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_client_does_not_keep_the_connection() {
        let (ours, mut theirs) = duplex(8);
        Lingering::new(ours).shutdown().await.unwrap();
        assert_eq!(theirs.write_all(&[0]).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
