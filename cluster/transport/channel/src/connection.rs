//! One connection of a pool. It notes whether anything arrives, and can be closed under its calls.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use hyper::body::{Body as HttpBody, Bytes, Frame};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Status, body::Body, codegen::StdError, transport::Channel};

pub(crate) struct Connection {
    pub(crate) channel: Channel,
    has_received: AtomicBool,
    /// How many heads of responses have arrived.
    responses: AtomicU64,
    is_retired: AtomicBool,
    closed: CancellationToken,
}

impl Connection {
    pub(crate) fn new(channel: Channel) -> Self {
        let (has_received, responses, is_retired, closed) = Default::default();
        Self { channel, has_received, responses, is_retired, closed }
    }

    pub(crate) fn expect_traffic(&self) {
        self.has_received.store(false, Ordering::Relaxed);
    }

    pub(crate) fn has_received(&self) -> bool {
        self.has_received.load(Ordering::Relaxed)
    }

    pub(crate) fn close(&self) {
        self.closed.cancel();
    }

    /// Whether a call has ended without a response, after a long time in which no other call got one. Such a connection takes no
    /// new calls. It is not closed, because its peer may only be slow.
    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    /// Begins a call that should be answered soon.
    pub(crate) fn expect_response(&self) -> ExpectedResponse<'_> {
        ExpectedResponse { connection: self, began: Instant::now(), responses: self.responses.load(Ordering::Relaxed) }
    }

    /// Waits for the head of a response.
    pub(crate) async fn while_open<T>(&self, call: impl Future<Output = Result<T, StdError>>) -> Result<T, StdError> {
        let response = self.closed.run_until_cancelled(call).await.unwrap_or_else(|| Err(silent().into()))?;
        self.responses.fetch_add(1, Ordering::Relaxed);
        Ok(response)
    }

    /// Ties the body of a response to the connection.
    pub(crate) fn observe(self: Arc<Self>, body: Body) -> Body {
        Body::new(ObservedBody { body, closed: Box::pin(self.closed.clone().cancelled_owned()), connection: self })
    }
}

/// A call in flight. It is dropped when the call ends in any way, also when the caller gives up.
pub(crate) struct ExpectedResponse<'a> {
    connection: &'a Connection,
    began: Instant,
    /// The connection's count at that time.
    responses: u64,
}

impl Drop for ExpectedResponse<'_> {
    fn drop(&mut self) {
        let was_silent = self.connection.responses.load(Ordering::Relaxed) == self.responses;
        if was_silent && MAX_SILENCE <= self.began.elapsed() {
            self.connection.is_retired.store(true, Ordering::Relaxed);
        }
    }
}

struct ObservedBody {
    body: Body,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    connection: Arc<Connection>,
}

impl HttpBody for ObservedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            return self.closed.as_mut().poll(context).map(|()| Some(Err(silent())));
        };
        if matches!(frame, Some(Ok(_))) {
            self.connection.has_received.store(true, Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// It has a source, like every error of the transport.
fn silent() -> Status {
    let mut status = Status::unavailable("the connection was silent, and has been closed");
    status.set_source(Arc::new(io::Error::from(io::ErrorKind::TimedOut)));
    status
}

/// A caller that gives up sooner has shown nothing about the connection.
const MAX_SILENCE: Duration = Duration::from_secs(1);
