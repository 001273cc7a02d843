//! The caller of a method, with its headers and its deadline.

use std::time::Duration;

use bytes::Bytes;
use replicator::{namespace::Force, time::Timestamp};
use tonic::{Status, metadata::MetadataMap};

use crate::{access_control::Origin, rpc::Rpc};

/// An incoming call.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// The method.
    pub rpc: &'static Rpc,
    /// The encoded request.
    pub request: Bytes,
    /// Headers.
    pub headers: MetadataMap,
    /// Where the call comes from. Only determined if authorization or auditing is enabled.
    pub origin: Origin,
    /// The caller's deadline, if it has one.
    pub deadline: Option<Timestamp>,
    /// Whether another host of this cluster forwarded the call. Such a call is served here or rejected.
    pub is_internal: bool,
}

impl Caller {
    /// The text of a header. Empty when it is missing or not text.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Whether the caller is a tool that shows stored history to people.
    pub(crate) fn shows_history_to_people(&self) -> bool {
        matches!(self.header("client-name"), "temporal-cli" | "temporal-ui")
    }

    /// Whether the caller follows a retry or a cron schedule by the next run id of any close event.
    pub(crate) fn follows_next_run_id(&self) -> bool {
        self.header("supported-features").split(',').any(|feature| feature.trim() == "follows-next-run-id")
    }

    /// Whether an operator calls one of the methods needed to inspect namespaces and fail them over. SDKs do not claim
    /// to be operators, and the claim has no effect on the methods that applications use.
    pub(crate) fn is_operator(&self) -> bool {
        let method = self.rpc.name;
        self.header(CALLER_TYPE) == "operator"
            && matches!(method, "GetClusterInfo" | "ListNamespaces" | "DescribeNamespace" | "UpdateNamespace")
    }

    /// When a change of the active cluster is forced.
    pub(crate) fn force(&self) -> Result<Force, Status> {
        // The commands and drills of release 0.5 change the active cluster only to force it. Their mark is that they claim to be
        // operators and name no client, whereas SDKs, Temporal's CLI and the HTTP API all name one.
        let is_of_release_0_5 = self.is_operator() && self.header("client-name").is_empty();
        let unmarked = if is_of_release_0_5 { Force::IfTargetIsHeard } else { Force::IfActiveIsDown };
        Ok(requested_force(&self.headers)?.unwrap_or(unmarked))
    }

    /// Whether another cluster forwarded the call. Such a call is served here or rejected.
    pub(crate) fn was_forwarded(&self) -> bool {
        self.header(FORWARDED) == "true"
    }

    /// Whether the caller requires this cluster to serve the call, even if it is not active.
    pub(crate) fn disables_forwarding(&self) -> bool {
        matches!(self.header(REDIRECTION), "false" | "0" | "f" | "F" | "FALSE" | "False")
    }
}

/// The mark of a forced failover, if a request has one.
///
/// # Errors
///
/// The header has an unknown value.
pub fn requested_force(headers: &MetadataMap) -> Result<Option<Force>, Status> {
    let Some(value) = headers.get(Force::HEADER) else { return Ok(None) };
    let unknown = || Status::invalid_argument(format!("{}: unknown value {value:?}", Force::HEADER));
    value.to_str().ok().and_then(Force::parse).map(Some).ok_or_else(unknown)
}

/// Temporal's header for the kind of caller.
const CALLER_TYPE: &str = "caller-type";

/// Header by which a caller disables forwarding.
pub(crate) const REDIRECTION: &str = "xdc-redirection";

/// Header of a call that was forwarded.
pub(crate) const FORWARDED: &str = "xdc-redirection-api";

/// Header of a forwarded call: the cluster that forwarded it.
pub(crate) const FORWARDED_BY: &str = "xdc-redirection-source-cell";

/// Header of a call that a Meridian cluster forwarded: the failover version under which the receiver is active.
pub(crate) const FORWARDED_VERSION: &str = "meridian-failover-version";

/// Header of a call that a Meridian cluster forwarded: the id of its namespace. The name may belong to another
/// namespace here.
pub(crate) const FORWARDED_NAMESPACE: &str = "meridian-namespace-id";

/// Header of a forwarded call: the process that forwarded it. A poll ends when that process begins to shut down.
pub(crate) const FORWARDED_BY_HOST: &str = "meridian-passed-by";

/// Copies the headers with the given names.
pub(crate) fn select_headers(given: &MetadataMap, names: &[&'static str]) -> MetadataMap {
    let mut kept = MetadataMap::new();
    for name in names {
        if let Some(value) = given.get(*name) {
            kept.insert(*name, value.clone());
        }
    }
    kept
}

/// Headers about the caller and the trace. A host without tracing forwards these as well.
pub(crate) const PROPAGATED_HEADERS: [&str; 10] = [
    "authorization",
    "client-name",
    "client-version",
    "supported-server-versions",
    "supported-features",
    "caller-name",
    "caller-type",
    "call-initiation",
    "traceparent",
    "tracestate",
];

/// Parses the `grpc-timeout` header. A malformed header counts as no timeout.
pub(crate) fn timeout(headers: &MetadataMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || 8 < digits.len() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let amount: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(amount * 3600),
        "M" => Duration::from_secs(amount * 60),
        "S" => Duration::from_secs(amount),
        "m" => Duration::from_millis(amount),
        "u" => Duration::from_micros(amount),
        "n" => Duration::from_nanos(amount),
        _ => return None,
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::rpcs::WORKFLOW;

    /// A call of this method with these headers and no request.
    pub(crate) fn caller(method: &str, headers: &[(&'static str, &str)]) -> Caller {
        let mut map = MetadataMap::new();
        for (name, value) in headers {
            map.insert(*name, value.parse().unwrap());
        }
        let rpc = WORKFLOW.find(method).unwrap();
        Caller {
            rpc,
            request: Bytes::new(),
            headers: map,
            origin: Origin::default(),
            deadline: None,
            is_internal: false,
        }
    }

    #[test]
    fn timeouts() {
        let check = |text: &str, expected| {
            let mut headers = MetadataMap::new();
            headers.insert("grpc-timeout", text.parse().unwrap());
            assert_eq!(timeout(&headers), expected, "{text}");
        };
        check("70S", Some(Duration::from_secs(70)));
        check("70000m", Some(Duration::from_secs(70)));
        check("1u", Some(Duration::from_micros(1)));
        check("99999999H", Some(Duration::from_secs(99_999_999 * 3600)));
        check("0n", Some(Duration::ZERO));
        for nonsense in ["", "S", "5", "-1S", "+1S", "1.5S", "999999999S", "1s", "1 S"] {
            check(nonsense, None);
        }
        assert_eq!(timeout(&MetadataMap::new()), None);
    }
}
