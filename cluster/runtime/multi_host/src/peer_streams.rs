//! Proxies the replication streams of peers.
//!
//! A peer dials any frontend, but the shard may be on another host. The stream is then proxied to that host, byte for
//! byte. It ends when either end closes it, or when the host is gone; the peer then reconnects.

use std::{
    convert::Infallible,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use host_calls::{Hosts, Owner};
use http::{Request, Response};
use hyper::body::{Bytes, Frame, SizeHint};
use replicator::ids::ShardId;
use tokio::time::sleep;
use tonic::{Status, body::Body, codegen::Service, server::NamedService};
use tower::ServiceExt as _;

/// Wraps a service so that its streams are served by the host that owns the shard.
#[derive(Clone)]
pub struct StreamProxy<S> {
    /// Serves the shards of this host.
    pub local: S,
    /// The other hosts; `None` in a cluster of one host.
    pub hosts: Option<Hosts>,
}

impl<S: NamedService> NamedService for StreamProxy<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for StreamProxy<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.local.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let shard = self.hosts.as_ref().and_then(|_| shard(&request));
        let (Some(hosts), Some(shard)) = (self.hosts.clone(), shard) else { return Box::pin(self.local.call(request)) };
        let mut local = self.local.clone();
        Box::pin(async move {
            let give_up = sleep(OWNER_TIMEOUT);
            tokio::pin!(give_up);
            loop {
                match hosts.shard_owner(shard) {
                    Owner::Local => return local.call(request).await,
                    Owner::Remote(host) => {
                        let gone = {
                            let host = host.clone();
                            async move { host.wait_until_gone().await }
                        };
                        return Ok(match host.channel().oneshot(request).await {
                            Ok(response) => response.map(|body| Body::new(ProxiedBody { body, gone: Box::pin(gone) })),
                            Err(error) => {
                                tracing::debug!(host = host.member().address, %error, "cannot proxy a stream");
                                unavailable(shard)
                            }
                        });
                    }
                    Owner::Unassigned => {}
                }
                tokio::select! {
                    biased;
                    () = &mut give_up => return Ok(unavailable(shard)),
                    () = sleep(RETRY_INTERVAL) => {}
                }
            }
        })
    }
}

fn unavailable(shard: ShardId) -> Response<Body> {
    Status::unavailable(format!("shard {shard} is moving to another host")).into_http()
}

/// The shard of a stream, if the request is for one.
fn shard(request: &Request<Body>) -> Option<ShardId> {
    if !request.uri().path().ends_with(METHOD) {
        return None;
    }
    request.headers().get(SHARD)?.to_str().ok()?.parse().ok().map(ShardId)
}

/// The other host's response body, which fails when that host is gone.
struct ProxiedBody {
    body: Body,
    gone: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl hyper::body::Body for ProxiedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.gone.as_mut().poll(context).is_ready() {
            return Poll::Ready(Some(Err(Status::unavailable("the host of the shard is gone"))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The only streaming method.
const METHOD: &str = "/StreamWorkflowReplicationMessages";

/// The header that names the shard.
const SHARD: &str = "temporal-server-shard-id";

/// The delay before a shard's owner is looked up again.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How long a stream waits for its shard to have an owner. The peer then reconnects.
const OWNER_TIMEOUT: Duration = Duration::from_secs(5);
