//! Exports traces of calls to a collector over OTLP.
//!
//! A call has a span on each host, a child span for the hop to another host, and one for the store write that serves
//! it. W3C trace context links them: the caller's context is adopted, and ours is propagated to other hosts. The
//! standard environment variables configure the export (`OTEL_EXPORTER_OTLP_ENDPOINT`, `OTEL_SERVICE_NAME`,
//! `OTEL_TRACES_SAMPLER` and others). Without an endpoint, calls are not traced.

#![allow(clippy::disallowed_methods, reason = "the span exporter belongs to the process, not to a simulated cluster")]

use std::{
    env,
    sync::OnceLock,
    task::{Context, Poll},
};

use futures_util::{FutureExt as _, future::BoxFuture};
use host_calls::{calls, calls::TARGET};
use http::{HeaderMap, Request, Response};
use opentelemetry::{
    KeyValue,
    propagation::{Extractor, Injector, TextMapPropagator},
    trace::TracerProvider as _,
};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::{
    Resource,
    propagation::TraceContextPropagator,
    trace::{SdkTracer, SdkTracerProvider},
};
use tls::Caller;
use tonic::{
    metadata::{MetadataKey, MetadataMap},
    service::Routes,
    transport::server::TcpConnectInfo,
};
use tower::{Service, layer::layer_fn};
use tracing::{Instrument, Level, Span, Subscriber, field::Empty, info_span, warn};
use tracing_opentelemetry::{OpenTelemetryLayer, OpenTelemetrySpanExt as _};
use tracing_subscriber::{Layer, filter::Targets, registry::LookupSpan};

/// The tracer provider of this process.
static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();

/// The endpoint in the environment; `None` if there is none, or traces are switched off.
#[must_use]
pub fn endpoint() -> Option<String> {
    let variable = |name| env::var(name).ok().filter(|value| !value.is_empty());
    let is_off = variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
        || variable("OTEL_TRACES_EXPORTER").is_some_and(|value| value == "none");
    variable("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")
        .or_else(|| variable("OTEL_EXPORTER_OTLP_ENDPOINT"))
        .filter(|_| !is_off)
}

/// Returns a layer that exports the spans of calls over gRPC to an endpoint such as `http://127.0.0.1:4317`. Must be
/// called within a runtime, and only once per process.
///
/// # Errors
///
/// If the endpoint is invalid.
pub fn layer<S>(endpoint: &str) -> Result<impl Layer<S> + Send + Sync, String>
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint).build();
    let exporter = exporter.map_err(|error| error.to_string())?;
    let mut resource = Resource::builder();
    if env::var_os("OTEL_SERVICE_NAME").is_none() {
        resource = resource.with_attribute(KeyValue::new("service.name", "meridian"));
    }
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource.build()).build();
    let tracer = provider.tracer("meridian");
    if PROVIDER.set(provider).is_err() {
        return Err("spans are already being exported".into());
    }
    calls::set_propagator(|headers| {
        TraceContextPropagator::new().inject_context(&Span::current().context(), &mut HeaderInjector(headers))
    });
    let layer: OpenTelemetryLayer<S, SdkTracer> = tracing_opentelemetry::layer().with_tracer(tracer);
    Ok(layer.with_filter(Targets::new().with_target(TARGET, Level::INFO)))
}

/// Flushes the remaining spans. Takes a few seconds at most.
pub async fn shutdown() {
    let Some(provider) = PROVIDER.get() else { return };
    match tokio::task::spawn_blocking(|| provider.shutdown()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => warn!(%error, "cannot export the remaining spans"),
        Err(error) => warn!(%error, "cannot export the remaining spans"),
    }
}

/// Wraps routes so that each call is traced, if spans are exported.
pub fn traced(routes: Routes) -> Routes {
    if PROVIDER.get().is_none() {
        return routes;
    }
    Routes::from(routes.into_axum_router().layer(layer_fn(|inner| Traced { inner })))
}

/// A service whose calls are traced.
#[derive(Clone)]
struct Traced<S> {
    inner: S,
}

impl<S, B, A> Service<Request<B>> for Traced<S>
where
    S: Service<Request<B>, Response = Response<A>, Future: Send + 'static>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let span = span(&request);
        let future = span.in_scope(|| self.inner.call(request));
        let response_span = span.clone();
        let recorded = future.inspect(move |outcome| {
            if let Ok(response) = outcome {
                // A successful call has its status in the trailers, which are not inspected here.
                let code = response.headers().get("grpc-status").and_then(|code| code.to_str().ok()).unwrap_or("0");
                response_span.record("rpc.grpc.status_code", code);
            }
        });
        recorded.instrument(span).boxed()
    }
}

/// Creates the span of a call, as a child of the caller's span if the request names one.
fn span<B>(request: &Request<B>) -> Span {
    let (service, method) = request.uri().path().trim_start_matches('/').rsplit_once('/').unwrap_or_default();
    let span = info_span!(
        target: TARGET,
        "call",
        otel.name = method,
        otel.kind = "server",
        rpc.system = "grpc",
        rpc.service = service,
        rpc.method = method,
        rpc.grpc.status_code = Empty,
        client.address = peer(request),
        temporalNamespace = Empty,
        temporalWorkflowID = Empty,
    );
    let parent = TraceContextPropagator::new().extract(&HeaderExtractor(request.headers()));
    // A span that is not recorded cannot have a parent.
    let _unrecorded = span.set_parent(parent);
    span
}

/// The caller's address, if the connection provides it.
fn peer<B>(request: &Request<B>) -> Option<String> {
    let plain = || request.extensions().get::<TcpConnectInfo>().and_then(TcpConnectInfo::remote_addr);
    let secured = request.extensions().get::<Caller>().map(|caller| caller.address);
    secured.or_else(plain).map(|address| address.to_string())
}

/// Reads the trace context from headers.
struct HeaderExtractor<'a>(&'a HeaderMap);

impl Extractor for HeaderExtractor<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(|key| key.as_str()).collect()
    }
}

/// Writes the trace context to headers.
struct HeaderInjector<'a>(&'a mut MetadataMap);

impl Injector for HeaderInjector<'_> {
    fn set(&mut self, key: &str, value: String) {
        if let (Ok(key), Ok(value)) = (MetadataKey::from_bytes(key.as_bytes()), value.parse()) {
            self.0.insert(key, value);
        }
    }
}
