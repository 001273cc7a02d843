//! Tracing of calls between hosts, if the binary was built with it (feature `otel` of the crate `cluster`).
//!
//! The spans have their own target, [`TARGET`], which no log uses. With tracing disabled, a span therefore costs only a
//! flag check.

use std::sync::OnceLock;

use tonic::metadata::MetadataMap;
use tracing::{Level, Span, info_span};

/// Tracing target of call spans.
pub const TARGET: &str = "calls";

/// Writes the context of the current span into the headers of a call.
pub type Propagator = fn(&mut MetadataMap);

/// Process-wide, like the span collector: a call is traced through all of the process's clusters or through none.
static PROPAGATOR: OnceLock<Propagator> = OnceLock::new();

/// Installs the propagator that adds trace context to calls to other hosts. Only the first call in a process has an
/// effect.
pub fn set_propagator(propagator: Propagator) {
    // A propagator that is already installed is kept.
    let _second = PROPAGATOR.set(propagator);
}

/// Whether calls are traced.
#[must_use]
pub fn is_tracing_enabled() -> bool {
    tracing::enabled!(target: TARGET, Level::INFO)
}

/// Creates a span for a call to another host, and injects its context into the call's headers.
#[must_use]
pub fn hop(method: &str, to: &str, headers: &mut MetadataMap) -> Span {
    let span = info_span!(target: TARGET, "hop", otel.name = method, otel.kind = "client", server.address = to);
    if let Some(propagate) = PROPAGATOR.get().filter(|_| !span.is_disabled()) {
        span.in_scope(|| propagate(headers));
    }
    span
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_trace_context_is_propagated_when_tracing_is_disabled() {
        set_propagator(|headers| drop(headers.insert("traceparent", "a trace".parse().expect("text"))));
        let mut headers = MetadataMap::new();
        assert!(hop("StartWorkflowExecution", "127.0.0.1:1", &mut headers).is_disabled());
        assert!(headers.is_empty() && !is_tracing_enabled());
    }
}
