//! One connection of a pool. It notes whether anything arrives, and can be closed under its calls.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use hyper::body::{Body as HttpBody, Bytes, Frame};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Status, body::Body, codegen::StdError, transport::Channel};

pub(crate) struct Connection {
    pub(crate) channel: Channel,
    has_received: AtomicBool,
    closed: CancellationToken,
}

impl Connection {
    pub(crate) fn new(channel: Channel) -> Self {
        Self { channel, has_received: AtomicBool::new(false), closed: CancellationToken::new() }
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

    /// Waits for the head of a response.
    pub(crate) async fn while_open<T>(&self, call: impl Future<Output = Result<T, StdError>>) -> Result<T, StdError> {
        self.closed.run_until_cancelled(call).await.unwrap_or_else(|| Err(silent().into()))
    }

    /// Ties the body of a response to the connection.
    pub(crate) fn observe(self: Arc<Self>, body: Body) -> Body {
        Body::new(ObservedBody { body, closed: Box::pin(self.closed.clone().cancelled_owned()), connection: self })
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
