//! Sends the requests of runs to Nexus handlers and callback receivers.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use adapters::{Ports, web};
use config::{Config, Destinations};
use environment::{Clock, Spawner};
use frontend::{AllowedDestinations, Frontend, NexusCaller};
use futures_util::future::BoxFuture;
use metadata::Metadata;
use nexus::{breaker::Breakers, callback_token::TokenForm, calling, failures::handler_error, tasks};
use observability::metrics::Metrics;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message;
use proto::{
    meridian::nexus::v1::{Completion, dispatch_response::Answer},
    temporal::api::{
        common::v1::callback,
        history::v1::NexusOperationScheduledEventAttributes as Scheduled,
        nexus::v1::{Request, endpoint_target::Variant as Target},
    },
};
use replicator::{
    ids::NamespaceId,
    io::{Delivery, Outbound},
    namespace::Namespace,
    nexus::{Endpoints, SYSTEM_ENDPOINT, SYSTEM_URL, origin},
};
use tokio::sync::{mpsc, oneshot};

use crate::{NexusService, outside::HttpSender, system};

/// The queue in which the shards of a host leave their outbound requests. The shards start before the frontend, which the
/// [`NexusDispatcher`] needs.
pub struct OutboundQueue {
    metadata: Metadata,
    requests: mpsc::UnboundedSender<OutboundRequest>,
}

/// A request in an [`OutboundQueue`]. Each shard bounds the number of its own.
pub struct OutboundRequest {
    from: NamespaceId,
    request: Box<Outbound>,
    delivery: oneshot::Sender<Delivery>,
}

impl OutboundQueue {
    /// The queue, and its other end for [`NexusDispatcher::run`].
    #[must_use]
    pub fn new(metadata: Metadata) -> (Self, mpsc::UnboundedReceiver<OutboundRequest>) {
        let (requests, receiver) = mpsc::unbounded_channel();
        (Self { metadata, requests }, receiver)
    }
}

/// Sends the outbound requests of all shards of a host.
pub struct NexusDispatcher {
    service: NexusService,
    spawn: Spawner,
    metadata: Metadata,
    metrics: Metrics,
    allowed: AllowedDestinations,
    clock: Clock,
    /// The URL of this cluster's HTTP port.
    own_url: Option<String>,
    client: Arc<dyn web::HttpClient>,
    breakers: Mutex<Breakers>,
}

impl history::OutboundSender for OutboundQueue {
    fn endpoints(&self) -> Arc<Endpoints> {
        self.metadata.nexus_endpoints().table().names().clone()
    }

    fn send(self: Arc<Self>, from: NamespaceId, request: Box<Outbound>) -> BoxFuture<'static, Delivery> {
        let (delivery, delivered) = oneshot::channel();
        _ = self.requests.send(OutboundRequest { from, request, delivery });
        Box::pin(async {
            delivered
                .await
                .unwrap_or_else(|_| Delivery::Blocked("the server is stopping".into(), Duration::from_secs(1)))
        })
    }
}

impl NexusDispatcher {
    /// Creates the dispatcher of this host.
    pub fn new(frontend: Frontend, metadata: Metadata, metrics: Metrics, config: &Config, ports: &Ports) -> Self {
        let scheme = if config.tls.frontend.is_some() { "https" } else { "http" };
        Self {
            service: NexusService { frontend, metadata: metadata.clone() },
            spawn: ports.spawn.clone(),
            metadata,
            metrics,
            allowed: ports.allowed.clone(),
            clock: ports.now.clone(),
            own_url: config.cluster.http_address.as_ref().map(|address| format!("{scheme}://{address}")),
            client: ports.http.clone(),
            breakers: Mutex::default(),
        }
    }

    /// Sends each request of the queue in a task of its own. An attempt ends when its shard no longer waits for it.
    pub fn run(self, mut requests: mpsc::UnboundedReceiver<OutboundRequest>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let dispatcher = Arc::new(self);
            while let Some(OutboundRequest { from, request, mut delivery }) = requests.recv().await {
                let sender = dispatcher.clone();
                (dispatcher.spawn)(Box::pin(async move {
                    let delivered = tokio::select! {
                        biased;
                        () = delivery.closed() => return,
                        delivered = sender.send(from, request) => delivered,
                    };
                    _ = delivery.send(delivered);
                }));
            }
        })
    }

    async fn send(&self, from: NamespaceId, request: Box<Outbound>) -> Delivery {
        let Some(from) = self.metadata.namespaces().get_by_id(from) else {
            return Delivery::Blocked("the server is starting".into(), Duration::from_secs(1));
        };
        let service = &self.service;
        let account = (from.id, history::CallKind::Waiting);
        let Ok(_held) = service.frontend.call_bytes().reserve(account, bytes_in_flight(&request)) else {
            let reason = "The namespace's requests have used up their share of the memory for calls.";
            return Delivery::Blocked(reason.into(), Duration::from_secs(1));
        };
        let attempt = Attempt { dispatcher: self, service, from: &from, allowed: (self.allowed)() };
        let (method, delivery) = match &*request {
            Outbound::Start { operation, link, .. } if operation.endpoint == SYSTEM_ENDPOINT => {
                let started = system::start(&service.frontend, &from.name, operation, link, ATTEMPT_TIMEOUT);
                ("StartOperation", Box::pin(started).await)
            }
            Outbound::Start { operation, reference, link, timeout } => {
                let view = self.metadata.clusters().view();
                let temporal = view.federation.topology.find_temporal(from.members());
                let form = temporal.map_or(TokenForm::Meridian, |_| TokenForm::Temporal { namespace: &from.name });
                let start = |callback| tasks::start(operation, (reference, form), link, *timeout, callback);
                ("StartOperation", attempt.call_handler(operation, true, &start).await)
            }
            Outbound::Cancel { operation, token } => {
                ("CancelOperation", attempt.call_handler(operation, false, &|_| tasks::cancel(operation, token)).await)
            }
            Outbound::Callback { to, completion } => ("Callback", attempt.call_back(to, completion).await),
        };
        let outcome = match &delivery {
            Delivery::Started(..) | Delivery::Ended(..) | Delivery::Accepted => "answered",
            Delivery::Refused(_) => "refused",
            Delivery::Failed(_) => "failed",
            Delivery::Blocked(..) => "blocked",
        };
        self.metrics.nexus_request(&from.name, method, outcome);
        delivery
    }
}

/// One attempt to send a request.
struct Attempt<'a> {
    dispatcher: &'a NexusDispatcher,
    service: &'a NexusService,
    from: &'a Namespace,
    allowed: Arc<Destinations>,
}

impl Attempt<'_> {
    /// `request` gets the URL at which the handler is to call back.
    async fn call_handler(
        &self,
        operation: &Scheduled,
        is_start: bool,
        request: &(dyn Fn(String) -> Request + Sync),
    ) -> Delivery {
        let (table, name) = (self.dispatcher.metadata.nexus_endpoints().table(), &operation.endpoint);
        // An endpoint may have been deleted and created again.
        let spec = table.spec(&operation.endpoint_id).or_else(|| table.spec(table.names().get(name)?));
        match spec.and_then(|spec| spec.target.as_ref()?.variant.as_ref()) {
            None if table.was_deleted(&operation.endpoint_id) => {
                Delivery::Refused(handler_error(404, "endpoint not registered"))
            }
            None => Delivery::Failed(handler_error(503, format!("this cluster has not heard of endpoint {name} yet"))),
            Some(Target::Worker(workers)) => {
                let dispatched = async {
                    let response = self
                        .service
                        .dispatch(NexusCaller::Run(ATTEMPT_TIMEOUT), workers, request(SYSTEM_URL.into()))
                        .await;
                    // Errors in one operation's code, and a namespace that is failing over, must not block other
                    // operations.
                    let is_down = matches!(response, Ok(Answer::Silence(_)));
                    (
                        response
                            .map_or_else(|error| tasks::failed(*error), |response| tasks::delivery(response, is_start)),
                        is_down,
                    )
                };
                // The new active cluster makes its own attempt. If this one were forwarded there, a worker might answer it in the place
                // of that attempt, and a standby cannot record the answer.
                tokio::select! {
                    biased;
                    () = self.until_failover() => Delivery::Blocked("The namespace has failed over.".into(), Duration::ZERO),
                    delivery = self.with_breaker(name, dispatched) => delivery,
                }
            }
            Some(Target::External(handler)) => {
                let namespace = utf8_percent_encode(&self.from.name, NON_ALPHANUMERIC).to_string();
                match self.allowed.callback_url(
                    self.dispatcher.own_url.as_deref(),
                    &namespace,
                    &self.from.id.to_string(),
                ) {
                    Ok(callback) => {
                        self.send_out(
                            name,
                            calling::request(&handler.url, &request(callback), ATTEMPT_TIMEOUT),
                            is_start,
                        )
                        .await
                    }
                    Err(why) => Delivery::Failed(handler_error(500, why)),
                }
            }
        }
    }

    /// Waits until the caller's namespace has no share in this cluster any more.
    async fn until_failover(&self) {
        let metadata = &self.dispatcher.metadata;
        let mut known = metadata.namespaces().get_by_id(self.from.id);
        while let Some(namespace) = known {
            if !namespace.has_share_in(&metadata.clusters().own().name) {
                return;
            }
            known = metadata.namespaces().changed(&namespace).await;
        }
        std::future::pending().await
    }

    async fn call_back(&self, to: &callback::Nexus, completion: &Completion) -> Delivery {
        // Temporal names its own HTTP port before release 1.30. The caller has moved here with the handler.
        let is_for_this_cluster = || {
            let caller = tasks::temporal_reference(&to.header).and_then(|it| NamespaceId::parse(&it.namespace_id).ok());
            caller.is_some_and(|id| self.dispatcher.metadata.namespaces().get_by_id(id).is_some())
        };
        if to.url == SYSTEM_URL || is_for_this_cluster() {
            let completed = async {
                self.service
                    .complete(NexusCaller::Run(ATTEMPT_TIMEOUT), tasks::reference(&to.header)?, completion.clone())
                    .await
            };
            return completed.await.map_or_else(|error| tasks::failed(*error), |()| Delivery::Accepted);
        }
        // The URL was allowed when it was registered, but that may have been long ago, or in another cluster.
        match self.allowed.check_url(&self.from.name, &to.url) {
            Ok(()) => self.send_out(origin(&to.url), calling::callback(to, completion), false).await,
            Err(why) => Delivery::Failed(handler_error(503, why)),
        }
    }

    async fn send_out(
        &self,
        destination: &str,
        request: Result<http::Request<bytes::Bytes>, String>,
        is_start: bool,
    ) -> Delivery {
        let outside = HttpSender {
            client: &*self.dispatcher.client,
            allowed: &self.allowed,
            namespace: &self.from.name,
            time_limit: ATTEMPT_TIMEOUT,
        };
        let sent = async {
            let delivery = Box::pin(outside.send(request, is_start)).await;
            let is_down = matches!(delivery, Delivery::Failed(_));
            (delivery, is_down)
        };
        self.with_breaker(destination, sent).await
    }

    /// Sends a request unless the destination's circuit breaker is open. `sent` also returns whether the destination
    /// failed.
    async fn with_breaker(&self, destination: &str, sent: impl Future<Output = (Delivery, bool)>) -> Delivery {
        let (to, now) = ((self.from.id, destination.to_owned()), &self.dispatcher.clock);
        let breakers = || self.dispatcher.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(backoff) = breakers().admit(now(), &to) {
            return Delivery::Blocked("The circuit breaker is open.".into(), backoff);
        }
        let (delivery, is_down) = sent.await;
        breakers().record(now(), to, is_down);
        delivery
    }
}

/// The memory that a request takes until it is answered. It is converted, and then encoded.
fn bytes_in_flight(request: &Outbound) -> usize {
    const COPIES: usize = 2;
    COPIES
        * match request {
            Outbound::Start { operation, .. } => operation.encoded_len(),
            Outbound::Cancel { token, .. } => token.len(),
            Outbound::Callback { to, completion } => to.encoded_len() + completion.encoded_len(),
        }
}

/// How long one attempt may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
