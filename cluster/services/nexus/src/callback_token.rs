//! The token with which a handler's callback names its operation.
//!
//! Temporal's form is always accepted. It is given out while Temporal has the caller's namespace, because the callback may
//! then reach that cluster.

use std::collections::BTreeMap;

use base64::{
    Engine as _,
    engine::general_purpose::{URL_SAFE, URL_SAFE_NO_PAD},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message;
use proto::{
    meridian::nexus::v1::Reference,
    temporal::server::api::{
        persistence::v1::{StateMachineKey, StateMachineRef, VersionedTransition},
        token::v1::NexusOperationCompletion,
    },
};
use replicator_types::version::temporal::CALLER_NAMESPACE_HEADER;
use serde_json::{Value, json};

use crate::headers::CALLBACK_TOKEN;

/// Which servers can read a token.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TokenForm<'a> {
    /// Meridian, in every release.
    Meridian,
    /// Temporal, too.
    Temporal {
        /// The name of the caller's namespace.
        namespace: &'a str,
    },
}

/// The headers that a handler is to send with its callback.
pub(crate) fn headers(reference: &Reference, form: TokenForm<'_>) -> BTreeMap<String, String> {
    let mut headers = BTreeMap::from([(CALLBACK_TOKEN.to_owned(), encode(reference, form))]);
    if let TokenForm::Temporal { namespace } = form {
        headers.insert(CALLER_NAMESPACE_HEADER.into(), utf8_percent_encode(namespace, NON_ALPHANUMERIC).to_string());
    }
    headers
}

fn encode(reference: &Reference, form: TokenForm<'_>) -> String {
    if form == TokenForm::Meridian {
        return URL_SAFE_NO_PAD.encode(reference.encode_to_vec());
    }
    let transition = Some(VersionedTransition { namespace_failover_version: reference.version, transition_count: 0 });
    let token = NexusOperationCompletion {
        namespace_id: reference.namespace_id.clone(),
        workflow_id: reference.workflow_id.clone(),
        run_id: reference.run_id.clone(),
        request_id: reference.request_id.clone(),
        r#ref: Some(StateMachineRef {
            path: vec![StateMachineKey { r#type: OPERATION.into(), id: reference.event_id.to_string() }],
            machine_initial_versioned_transition: transition,
            machine_last_update_versioned_transition: transition,
            ..Default::default()
        }),
        ..Default::default()
    };
    json!({"v": 1, "d": URL_SAFE.encode(token.encode_to_vec())}).to_string()
}

pub(crate) fn decode(token: &str) -> Option<Reference> {
    decode_temporal(token).or_else(|| Reference::decode(URL_SAFE_NO_PAD.decode(token).ok()?.as_slice()).ok())
}

pub(crate) fn decode_temporal(token: &str) -> Option<Reference> {
    let envelope: Value = serde_json::from_str(token).ok()?;
    let token =
        NexusOperationCompletion::decode(URL_SAFE.decode(envelope.get("d")?.as_str()?).ok()?.as_slice()).ok()?;
    let machine = token.r#ref?;
    Some(Reference {
        namespace_id: token.namespace_id,
        workflow_id: token.workflow_id,
        run_id: token.run_id,
        event_id: machine.path.first().filter(|key| key.r#type == OPERATION)?.id.parse().ok()?,
        version: machine.machine_initial_versioned_transition.unwrap_or_default().namespace_failover_version,
        request_id: token.request_id,
    })
}

/// The type of the state machine that runs an operation in Temporal.
const OPERATION: &str = "nexusoperations.Operation";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_round_trip() {
        let (workflow_id, request_id) = ("größer".into(), "request".into());
        let reference = Reference { workflow_id, request_id, event_id: 5, version: 12, ..Reference::default() };
        for form in [TokenForm::Meridian, TokenForm::Temporal { namespace: "shop" }] {
            assert_eq!(decode(&encode(&reference, form)), Some(reference.clone()));
        }
        for token in ["{}", r#"{"v": 1, "d": "!"}"#, r#"{"v": 1, "d": ""}"#, "?"] {
            assert_eq!(decode(token), None, "{token}");
        }
    }
}
