//! Time limits for callers that never finish a request.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::Request;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep, sleep_until},
};
use tonic::{Status, body::Body, transport::server::Connected};

/// Makes the body of a request fail if it arrives too slowly, unless it is a stream of messages.
pub fn limit_body(request: Request<Body>) -> Request<Body> {
    if STREAMING_METHODS.iter().any(|method| request.uri().path().ends_with(method)) {
        return request;
    }
    request.map(|inner| Body::new(TimedBody { inner, deadline: Instant::now() + REQUEST_TIMEOUT, timer: None }))
}

struct TimedBody {
    inner: Body,
    /// Data that arrives extends it.
    deadline: Instant,
    /// Most bodies arrive with their headers, and need none.
    timer: Option<Pin<Box<Sleep>>>,
}

impl HttpBody for TimedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(context) {
            let bytes = frame.iter().flatten().find_map(Frame::data_ref).map_or(0, Bytes::len);
            self.deadline += Duration::from_secs(bytes as u64) / MIN_BYTES_PER_SECOND;
            self.timer = None;
            return Poll::Ready(frame);
        }
        let deadline = self.deadline;
        ready!(self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline))).as_mut().poll(context));
        let seconds = REQUEST_TIMEOUT.as_secs();
        let text =
            format!("the request did not arrive within {seconds} s, and 1 s for each {MIN_BYTES_PER_SECOND} bytes");
        Poll::Ready(Some(Err(Status::deadline_exceeded(text))))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// A connection that fails unless HTTP/2's preface arrives in time. From then on, pings detect a silent caller.
pub struct TimedPreface<S> {
    inner: S,
    /// The bytes that are missing, and the timer.
    awaited: Option<(usize, Pin<Box<Sleep>>)>,
}

impl<S> TimedPreface<S> {
    /// Wraps a connection that was just accepted.
    pub fn new(inner: S) -> Self {
        Self { inner, awaited: Some((PREFACE_BYTES, Box::pin(sleep(REQUEST_TIMEOUT)))) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimedPreface<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(context, into);
        if let Some((missing, timer)) = &mut self.awaited {
            *missing = missing.saturating_sub(into.filled().len() - before);
            if *missing == 0 {
                self.awaited = None;
            } else if read.is_pending() && timer.as_mut().poll(context).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimedPreface<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

impl<S: Connected> Connected for TimedPreface<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.inner.connect_info()
    }
}

/// For the preface, the headers and the body. Over HTTP/1 it also ends an idle connection, so it is longer than the
/// minute for which load balancers keep theirs.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(75);
const MIN_BYTES_PER_SECOND: u32 = 8192;
const PREFACE_BYTES: usize = 24;
const STREAMING_METHODS: [&str; 2] =
    ["AdminService/StreamWorkflowReplicationMessages", "ServerReflection/ServerReflectionInfo"];

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, duplex},
        time::timeout,
    };

    use super::*;

    /// Whether a body arrives whose sender takes ten seconds for each of its hundred parts.
    async fn arrives(path: &str, bytes: usize) -> bool {
        let parts = stream::iter(0..100).then(move |_| async move {
            sleep(Duration::from_secs(10)).await;
            Ok::<_, Status>(Frame::data(Bytes::from(vec![0; bytes])))
        });
        limit_body(Request::post(path).body(Body::new(StreamBody::new(parts))).unwrap()).collect().await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_may_be_slow_but_must_not_trickle() {
        assert!(arrives("/Service/Method", 100_000).await);
        assert!(!arrives("/Service/Method", 1).await);
        assert!(arrives("/AdminService/StreamWorkflowReplicationMessages", 1).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_only_without_its_preface() {
        for bytes in [0, PREFACE_BYTES - 1, PREFACE_BYTES] {
            let (mut caller, server) = duplex(100);
            caller.write_all(&vec![0; bytes]).await.unwrap();
            let read = timeout(10 * REQUEST_TIMEOUT, TimedPreface::new(server).read_to_end(&mut Vec::new())).await;
            assert_eq!(matches!(read, Ok(Err(_))), bytes < PREFACE_BYTES);
        }
    }
}
