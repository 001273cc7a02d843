//! Decisions of an operator's external authorizer: the request and response formats, and a cache.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use serde_json::json;

/// A request to the external authorizer.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DecisionRequest {
    /// The subject of the caller's token; empty without a token.
    pub subject: String,
    /// The names in the caller's certificate.
    pub certificate: Vec<String>,
    /// The caller's address, without the port.
    pub address: String,
    /// The method, with its service.
    pub method: String,
    /// The namespace that the call targets, or `None` for the whole cluster.
    pub namespace: Option<String>,
    /// The role that the method requires.
    pub role: String,
    /// Whether the permissions of the token and certificate would allow the call.
    pub allowed_by_roles: bool,
    /// The verified claims of the caller's token, as a JSON object.
    #[serde(skip)]
    pub claims: Option<Arc<str>>,
}

impl DecisionRequest {
    /// The request body: a JSON object with this request as its `input`.
    #[must_use]
    pub fn body(&self) -> Vec<u8> {
        let mut input = json!(self);
        input["claims"] = self.claims.as_ref().and_then(|claims| serde_json::from_str(claims).ok()).unwrap_or_default();
        json!({ "input": input }).to_string().into_bytes()
    }
}

/// The external authorizer's decision.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Decision {
    /// The call is allowed.
    Allowed,
    /// The call is denied, for this reason.
    Denied(String),
}

#[derive(Deserialize)]
struct DecisionResponse {
    #[serde(default)]
    result: Verdict,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Verdict {
    Alone(bool),
    Explained {
        allow: bool,
        #[serde(default)]
        reason: String,
    },
}

impl Default for Verdict {
    /// A missing result denies the call.
    fn default() -> Self {
        Self::Alone(false)
    }
}

impl Decision {
    /// Parses a response body: `{"result": true}`, or `{"result": {"allow": false, "reason": "..."}}`.
    ///
    /// # Errors
    ///
    /// What is wrong with the body.
    pub fn parse(body: &[u8]) -> Result<Self, String> {
        let DecisionResponse { result } =
            serde_json::from_slice(body).map_err(|error| format!("did not return a decision: {error}"))?;
        let (is_allowed, reason) = match result {
            Verdict::Alone(is_allowed) => (is_allowed, String::new()),
            Verdict::Explained { allow, reason } => (allow, reason),
        };
        let reason = if reason.is_empty() { "the rules of this cluster do not allow it".to_owned() } else { reason };
        Ok(if is_allowed { Self::Allowed } else { Self::Denied(reason) })
    }
}

/// A cache of decisions. Clones share state.
#[derive(Clone, Debug)]
pub struct DecisionCache {
    entries: Arc<Mutex<BTreeMap<DecisionRequest, (Decision, i64)>>>,
    /// How long a decision is cached, in nanoseconds.
    ttl: i64,
}

impl DecisionCache {
    /// Creates an empty cache in which each decision is valid for the given time.
    #[must_use]
    pub fn new(ttl: Duration) -> Self {
        Self { entries: Arc::default(), ttl: i64::try_from(ttl.as_nanos()).unwrap_or(i64::MAX) }
    }

    /// The cached decision for a request, if it is still valid at `now` (nanoseconds since the Unix epoch).
    #[must_use]
    pub fn find(&self, request: &DecisionRequest, now: i64) -> Option<Decision> {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.get(request).filter(|(_, until)| now < *until).map(|(decision, _)| decision.clone())
    }

    /// Caches a decision received at `now`.
    pub fn insert(&self, request: DecisionRequest, decision: Decision, now: i64) {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if MAX_CACHED_DECISIONS <= entries.len() {
            entries.retain(|_, (_, until)| now < *until);
        }
        if MAX_CACHED_DECISIONS <= entries.len() {
            entries.clear();
        }
        entries.insert(request, (decision, now.saturating_add(self.ttl)));
    }
}

/// Maximum number of cached decisions.
const MAX_CACHED_DECISIONS: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> DecisionRequest {
        DecisionRequest {
            subject: "billing".into(),
            certificate: vec!["billing.example".into()],
            address: "10.0.0.7".into(),
            method: "temporal.api.workflowservice.v1.WorkflowService/StartWorkflowExecution".into(),
            namespace: Some("orders".into()),
            role: "write".into(),
            allowed_by_roles: true,
            claims: Some(r#"{"sub": "billing", "groups": ["finance"]}"#.into()),
        }
    }

    #[test]
    fn request_body_format() {
        let body: serde_json::Value = serde_json::from_slice(&request().body()).unwrap();
        let expected = json!({"input": {
            "subject": "billing",
            "certificate": ["billing.example"],
            "address": "10.0.0.7",
            "method": "temporal.api.workflowservice.v1.WorkflowService/StartWorkflowExecution",
            "namespace": "orders",
            "role": "write",
            "allowedByRoles": true,
            "claims": {"sub": "billing", "groups": ["finance"]},
        }});
        assert_eq!(body, expected);
    }

    #[test]
    fn response_body_parsing() {
        let check = |body: &str, expected: Result<Decision, ()>| {
            assert_eq!(Decision::parse(body.as_bytes()).map_err(drop), expected, "{body}");
        };
        let denied = |reason: &str| Ok(Decision::Denied(reason.into()));
        check(r#"{"result": true}"#, Ok(Decision::Allowed));
        check(r#"{"result": {"allow": true}, "decision_id": "1"}"#, Ok(Decision::Allowed));
        check(r#"{"result": {"allow": false, "reason": "not at night"}}"#, denied("not at night"));
        for silent in [r#"{"result": false}"#, r#"{"result": {"allow": false}}"#, "{}"] {
            check(silent, denied("the rules of this cluster do not allow it"));
        }
        for nonsense in ["", "true", r#"{"result": "yes"}"#, r#"{"result": {}}"#] {
            check(nonsense, Err(()));
        }
    }

    #[test]
    fn a_cached_decision_expires() {
        let decisions = DecisionCache::new(Duration::from_nanos(10));
        assert_eq!(decisions.find(&request(), 0), None);
        decisions.insert(request(), Decision::Allowed, 0);
        assert_eq!(decisions.find(&request(), 9), Some(Decision::Allowed));
        assert_eq!(decisions.find(&request(), 10), None);
        let other = DecisionRequest { namespace: None, ..request() };
        assert_eq!(decisions.find(&other, 1), None);
    }
}
