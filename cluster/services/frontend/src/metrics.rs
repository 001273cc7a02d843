//! Metrics of calls.

use std::time::Duration;

use config::Service;
use tonic::Code;

/// Counts calls.
pub trait Meter: Send + Sync + 'static {
    /// Records the start of a call. A call is counted at the frontend that receives it, and again at the service that
    /// handles it. `namespace` is `_unknown_` for a call without a namespace, or with one that does not exist.
    /// Otherwise callers could create any number of series.
    fn begin(&self, service: Service, operation: &'static str, namespace: &str);

    /// Records the end of a call with its status code, which is [`Code::Cancelled`] if the caller has gone.
    fn end(&self, service: Service, operation: &'static str, namespace: &str, code: Code, took: Duration);

    /// Records a call that failed authorization: the caller was denied or, if not `is_denied`, no decision could be
    /// made.
    fn refuse(&self, operation: &'static str, is_denied: bool);
}

/// Counts nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoopMeter;

impl Meter for NoopMeter {
    fn begin(&self, _: Service, _: &'static str, _: &str) {}

    fn end(&self, _: Service, _: &'static str, _: &str, _: Code, _: Duration) {}

    fn refuse(&self, _: &'static str, _: bool) {}
}

/// The label of calls without a namespace.
pub(crate) const UNKNOWN: &str = "_unknown_";
