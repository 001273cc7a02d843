//! The connections to one address.
//!
//! A proxy limits the concurrent streams of a connection, and further calls wait without an error. So no connection gets
//! more calls than the usual proxies allow, and others are opened as needed.
//!
//! A firewall or a frozen machine leaves connections open and silent. The owner of the pool sends heartbeats, and has
//! those connections closed when one times out. But each connection may lead to another process behind the address, and the heartbeats
//! watch only one. So a connection on which a call has waited in vain takes no further calls.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};

use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use tonic::{
    Status,
    body::Body,
    codegen::{BoxFuture, StdError},
    transport::Channel,
};
use tower::{Service, ServiceExt as _};

use crate::{
    connection::Connection,
    method::{Class, Method},
    retry::may_resend,
};

/// A channel with as many connections as its calls need. Clones share them.
#[derive(Clone)]
pub struct Pool(Arc<Shared>);

struct Shared {
    dial: Box<dyn Fn() -> Channel + Send + Sync>,
    /// Each call holds a reference until its response has ended.
    connections: Mutex<BTreeMap<Class, Vec<Arc<Connection>>>>,
}

impl Pool {
    /// `dial` returns a new channel, which connects on first use.
    pub fn new(dial: impl Fn() -> Channel + Send + Sync + 'static) -> Self {
        Self(Arc::new(Shared { dial: Box::new(dial), connections: Mutex::default() }))
    }

    /// Begins a period of observation for [`Self::close_silent`].
    pub fn expect_traffic(&self) {
        self.0
            .connections
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .values()
            .flatten()
            .for_each(|it| it.expect_traffic());
    }

    /// Closes the connections that have received nothing in that period. Their calls fail, and later ones get new
    /// connections. If any other has received something, the peer is alive, and only that of the heartbeat is closed.
    pub fn close_silent(&self) {
        let mut all = self.0.connections.lock().unwrap_or_else(PoisonError::into_inner);
        let is_alive = all.values().flatten().any(|it| it.has_received());
        for (_, connections) in all.iter_mut().filter(|(class, _)| !is_alive || **class == Class::Control) {
            connections.extract_if(.., |it| !it.has_received()).for_each(|it| it.close());
        }
    }

    /// The first connection that has room, so that the last ones fall idle and are closed.
    fn connection(&self, class: Class) -> Arc<Connection> {
        let mut all = self.0.connections.lock().unwrap_or_else(PoisonError::into_inner);
        let connections = all.entry(class).or_default();
        let calls = |connection: &Arc<Connection>| Arc::strong_count(connection) - 1;
        connections.retain(|connection| !connection.is_retired() || 0 < calls(connection));
        while matches!(&connections[..], [.., before, last] if calls(last) == 0 && calls(before) < MAX_CALLS / 2) {
            connections.pop();
        }
        let with_room = connections.iter().find(|connection| !connection.is_retired() && calls(connection) < MAX_CALLS);
        let least_busy =
            || connections.iter().min_by_key(|it| calls(it)).filter(|_| MAX_CONNECTIONS <= connections.len());
        if let Some(found) = with_room.or_else(least_busy) {
            return found.clone();
        }
        let new = Arc::new(Connection::new((self.0.dial)()));
        connections.push(new.clone());
        new
    }

    async fn send(self, request: Request<Body>) -> Result<Response<Body>, StdError> {
        let method = Method(request.uri().path());
        let (class, is_read) = (method.class(), method.is_read());
        let connection = self.connection(class);
        let call = async {
            match class {
                // Its requests are a stream. It is opened again from the last acknowledgement.
                Class::Replication => Ok(connection.channel.clone().oneshot(request).await?),
                _ => send_single(&connection.channel, request, is_read).await,
            }
        };
        let expected = matches!(class, Class::Control | Class::Data).then(|| connection.expect_response());
        let response = connection.while_open(call).await?;
        drop(expected);
        Ok(proxy_error(&response).map_or_else(|| response.map(|body| connection.observe(body)), Status::into_http))
    }
}

/// Sends a request that has one message. The channel reconnects by itself between the attempts.
async fn send_single(channel: &Channel, request: Request<Body>, is_read: bool) -> Result<Response<Body>, StdError> {
    let (head, body) = request.into_parts();
    let (message, mut attempt) = (body.collect().await?.to_bytes(), 1);
    loop {
        let request = Request::from_parts(head.clone(), Body::new(Full::new(message.clone())));
        match channel.clone().oneshot(request).await {
            Err(error) if attempt < MAX_ATTEMPTS && may_resend(&error, is_read) => attempt += 1,
            response => return Ok(response?),
        }
    }
}

/// The status for an error page, which would otherwise be taken for a malformed message.
fn proxy_error(response: &Response<Body>) -> Option<Status> {
    let status: fn(String) -> Status = match response.status() {
        _ if response.headers().contains_key("grpc-status") => return None,
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => Status::unavailable,
        StatusCode::TOO_MANY_REQUESTS => Status::resource_exhausted,
        StatusCode::PAYLOAD_TOO_LARGE => Status::invalid_argument,
        _ => return None,
    };
    Some(status(format!("a proxy has responded with {}", response.status())))
}

impl Service<Request<Body>> for Pool {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<Response<Body>, Status>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let response = self.clone().send(request);
        Box::pin(async move { response.await.map_err(Status::from_error) })
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pool")
    }
}

/// HAProxy allows 100 streams, nginx and AWS's ALB 128. A proxy counts a cancelled call a little longer than we do.
const MAX_CALLS: usize = 80;
/// Of one class. Beyond that, calls queue at the proxy.
const MAX_CONNECTIONS: usize = 256;
const MAX_ATTEMPTS: u32 = 4;

#[cfg(test)]
mod tests {
    use tonic::transport::Endpoint;

    use super::*;

    #[tokio::test]
    #[allow(clippy::disallowed_methods, reason = "it never connects")]
    async fn connections_follow_the_calls_of_their_class() {
        let pool = Pool::new(|| Endpoint::from_static("http://nobody.invalid:1").connect_lazy());
        let open = |class| pool.0.connections.lock().unwrap()[&class].len();
        let call = |path| pool.connection(Method(path).class());
        let poll = || call("/temporal.api.workflowservice.v1.WorkflowService/PollActivityTaskQueue");
        let polls = Vec::from_iter((0..=2 * MAX_CALLS).map(|_| poll()));
        assert_eq!(open(Class::LongPoll), 3);
        let failover = call("/meridian.failover.v1.FailoverService/HandOver");
        let signal = call("/temporal.api.workflowservice.v1.WorkflowService/SignalWorkflowExecution");
        assert!(polls.iter().chain([&signal]).all(|other| !Arc::ptr_eq(other, &failover)));
        drop(polls);
        poll();
        assert_eq!(open(Class::LongPoll), 1);
    }

    #[tokio::test(start_paused = true)]
    #[allow(clippy::disallowed_methods, reason = "it never connects")]
    async fn a_connection_that_answers_nobody_gets_no_further_calls() {
        for (millis, is_other_call_answered, is_kept) in
            [(500, false, true), (3_000, true, true), (3_000, false, false)]
        {
            let pool = Pool::new(|| Endpoint::from_static("http://nobody.invalid:1").connect_lazy());
            let first = pool.connection(Class::Data);
            let abandoned = first.expect_response();
            tokio::time::sleep(std::time::Duration::from_millis(millis)).await;
            if is_other_call_answered {
                first.while_open(async { Ok(()) }).await.unwrap();
            }
            drop(abandoned);
            assert_eq!(Arc::ptr_eq(&first, &pool.connection(Class::Data)), is_kept, "after {millis} ms");
        }
    }
}
