//! Handles requests to the Nexus handlers of this cluster, and callbacks to its runs: from runs, from other clusters,
//! and over HTTP.

use std::time::Duration;

use bytes::Bytes;
use frontend::{Frontend, NexusCaller};
use http::{Method, request::Parts};
use http_body_util::{BodyExt as _, Limited};
use metadata::Metadata;
use nexus::{
    failures::handler_error,
    serving,
    serving::{Handler, Route},
};
use proto::{
    grpc::Reply,
    meridian::nexus::{
        v1 as wire,
        v1::{Completion, Reference, dispatch_response::Answer, nexus_service_server},
    },
    temporal::api::{
        failure::v1::Failure,
        nexus::{
            v1 as api,
            v1::endpoint_target::{Variant as Target, Worker},
        },
        taskqueue::v1::TaskQueue,
    },
};
use replicator::{durations, ids::NamespaceId};
use tokio::time::timeout;
use tonic::{Request, Response, body::Body, metadata::MetadataMap};

use crate::{MAX_BODY_BYTES, error_of};

/// A value, or a handler error.
type Handled<T> = Result<T, Box<Failure>>;

/// The entry point for inbound Nexus requests.
#[derive(Clone)]
pub struct NexusService {
    /// The public API of this host.
    pub frontend: Frontend,
    /// Namespaces and clusters.
    pub metadata: Metadata,
}

impl NexusService {
    /// Dispatches a request to one of these workers.
    pub(crate) async fn dispatch(&self, asker: NexusCaller, to: &Worker, request: api::Request) -> Handled<Answer> {
        let task_queue = Some(TaskQueue { name: to.task_queue.clone(), ..TaskQueue::default() });
        let request = wire::DispatchRequest { namespace: to.namespace.clone(), task_queue, request: Some(request) };
        let response = self.frontend.dispatch_nexus_task(asker, &request).await.map_err(|status| error_of(&status))?;
        Ok(response.answer.unwrap_or(Answer::Response(api::Response::default())))
    }

    /// Delivers an operation's completion to the run that waits for it.
    pub(crate) async fn complete(
        &self,
        asker: NexusCaller,
        operation: Reference,
        completion: Completion,
    ) -> Handled<()> {
        let id =
            NamespaceId::parse(&operation.namespace_id).map_err(|_| handler_error(400, "invalid callback token"))?;
        let namespace = match self.metadata.namespaces().get_by_id(id) {
            Some(namespace) if namespace.is_removed() => return Err(handler_error(404, "operation not found").into()),
            Some(namespace) => namespace.name.clone(),
            // The handler's namespace may fail back to a cluster that has the caller's namespace.
            None => return Err(handler_error(503, "this cluster does not have the namespace of the caller").into()),
        };
        let request = wire::CompleteRequest { namespace, operation: Some(operation), completion: Some(completion) };
        self.frontend
            .complete_nexus_operation(asker, &request)
            .await
            .map(drop)
            .map_err(|status| error_of(&status).into())
    }

    /// Handles a request that arrived over HTTP.
    pub async fn handle_http(&self, route: Route, head: Parts, body: Body) -> Handled<http::Response<Bytes>> {
        if head.method != Method::POST {
            return Err(handler_error(400, "invalid request method: expected POST").into());
        }
        if MAX_HEADER_BYTES < head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum() {
            return Err(handler_error(400, format!("the headers have more than {MAX_HEADER_BYTES} bytes")).into());
        }
        let time_limit = match head.headers.get("request-timeout") {
            None => DEFAULT_TIMEOUT,
            Some(header) => header
                .to_str()
                .ok()
                .and_then(durations::parse_key)
                .ok_or_else(|| handler_error(400, "invalid request timeout header"))?,
        };
        let body = timeout(DEFAULT_TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()).await;
        let body = body.map_err(|_| handler_error(408, "timed out reading the body"))?;
        let body = body.map_err(|error| handler_error(400, format!("the body cannot be read: {error}")))?.to_bytes();
        let asker =
            NexusCaller::Http(MetadataMap::from_headers(head.headers.clone()), head.extensions.clone(), time_limit);
        let Route::Handler(handler, path) = route else {
            let (operation, completion) = serving::completion(&head, body)?;
            return self.complete(asker, operation, completion).await.map(|()| http::Response::default());
        };
        let (endpoint, workers) = self.find(handler)?;
        let request = api::Request { endpoint, ..serving::request(&path, &head, body)? };
        let supports_causes = request.capabilities.is_some_and(|caller| caller.temporal_failure_responses);
        Ok(serving::response(self.dispatch(asker, &workers, request).await?, supports_causes))
    }

    /// The name of a handler's endpoint, if it is addressed through one, and its workers.
    fn find(&self, handler: Handler) -> Handled<(String, Worker)> {
        let spec = match handler {
            Handler::Queue(workers) => return Ok((String::new(), workers)),
            Handler::Endpoint(id) => self.metadata.nexus_endpoints().table().spec(&id).cloned(),
        };
        let spec = spec.ok_or_else(|| handler_error(404, "nexus endpoint not found"))?;
        match spec.target.and_then(|target| target.variant) {
            Some(Target::Worker(workers)) => Ok((spec.name, workers)),
            _ => Err(handler_error(400, "the endpoint does not target workers").into()),
        }
    }
}

impl nexus_service_server::NexusService for NexusService {
    fn dispatch_nexus_task(&self, request: Request<wire::DispatchRequest>) -> Reply<'_, wire::DispatchResponse> {
        Box::pin(async move {
            let (headers, _, request) = request.into_parts();
            self.frontend.dispatch_nexus_task(NexusCaller::Authorized(headers), &request).await.map(Response::new)
        })
    }

    fn complete_nexus_operation(&self, request: Request<wire::CompleteRequest>) -> Reply<'_, wire::CompleteResponse> {
        Box::pin(async move {
            let (headers, _, request) = request.into_parts();
            self.frontend.complete_nexus_operation(NexusCaller::Authorized(headers), &request).await.map(Response::new)
        })
    }

    fn tell_endpoints(&self, request: Request<wire::TellEndpointsRequest>) -> Reply<'_, wire::TellEndpointsResponse> {
        Box::pin(async move { self.metadata.nexus_endpoints().receive(request.into_inner()).await.map(Response::new) })
    }
}

/// The timeout of a caller that specifies none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum size of a request's headers, in bytes.
const MAX_HEADER_BYTES: usize = 64 << 10;
