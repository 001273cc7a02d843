//! Reads the namespace from an encoded request without decoding the rest of it.

use bytes::{Buf, Bytes};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::{
    errors::Error,
    rpc::{Rpc, Scope},
};

/// The namespace that an encoded request names.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Claim {
    /// The namespace's name; empty when there is none.
    pub namespace: String,
    /// The task or query token; empty when there is none.
    pub token: Bytes,
}

impl Claim {
    /// Reads the namespace and token fields, and skips the others.
    pub(crate) fn read(rpc: &Rpc, request: &Bytes) -> Result<Self, Error> {
        let (field, has_token) = match rpc.scope {
            Scope::Cluster => return Ok(Self::default()),
            Scope::Name(field) | Scope::Field(field) | Scope::Creates(field) => (field, false),
            Scope::Token(field) => (field, true),
        };
        let mut claim = Self::default();
        let mut namespace = Bytes::new();
        // If a field occurs twice, the last occurrence wins.
        each_field(request, |tag, value| {
            if tag == field {
                namespace = value;
            } else if has_token && tag == TOKEN {
                claim.token = value;
            }
        })?;
        claim.namespace = String::from_utf8(namespace.into()).map_err(undecodable)?;
        Ok(claim)
    }
}

/// Returns the contents of a string or bytes field; empty if the field is missing. Repeated occurrences are
/// concatenated, which for messages yields the merged message.
pub(crate) fn field(message: &Bytes, number: u32) -> Result<Bytes, Error> {
    let mut found = Vec::new();
    each_field(message, |tag, value| {
        if tag == number {
            found.push(value);
        }
    })?;
    Ok(match found.len() {
        1 => found.swap_remove(0),
        _ => found.concat().into(),
    })
}

/// Returns the last value of a string field of an encoded message.
pub(crate) fn text(message: &Bytes, number: u32) -> Result<String, Error> {
    let mut found = Bytes::new();
    each_field(message, |tag, value| {
        if tag == number {
            found = value;
        }
    })?;
    String::from_utf8(found.into()).map_err(undecodable)
}

/// Visits every length-delimited field (string, bytes or message) of an encoded message.
pub(crate) fn each_field(message: &Bytes, mut visit: impl FnMut(u32, Bytes)) -> Result<(), Error> {
    let mut rest = message.clone();
    while rest.has_remaining() {
        let (tag, wire_type) = decode_key(&mut rest).map_err(undecodable)?;
        if wire_type == WireType::LengthDelimited {
            let len = usize::try_from(decode_varint(&mut rest).map_err(undecodable)?).unwrap_or(usize::MAX);
            if rest.remaining() < len {
                return Err(undecodable("a field extends past the end of the message"));
            }
            visit(tag, rest.split_to(len));
        } else {
            skip_field(wire_type, tag, &mut rest, DecodeContext::default()).map_err(undecodable)?;
        }
    }
    Ok(())
}

/// The error for a request that cannot be decoded. The client is at fault, but gRPC reports this as an internal error.
pub(crate) fn undecodable(cause: impl std::fmt::Display) -> Error {
    tonic::Status::internal(format!("error unmarshalling request: {cause}")).into()
}

/// Field number of the task token or query token in every request that has one.
pub(crate) const TOKEN: u32 = 1;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;
    use proto::temporal::api::workflowservice::v1 as api;

    use super::*;
    use crate::rpcs::WORKFLOW;

    #[test]
    fn a_claim_is_found_among_other_fields() {
        let request = api::RespondWorkflowTaskCompletedRequest {
            task_token: Bytes::from_static(b"token"),
            identity: "me".into(),
            namespace: "orders".into(),
            return_new_workflow_task: true,
            ..Default::default()
        };
        let claim = Claim { namespace: "orders".into(), token: Bytes::from_static(b"token") };
        check("RespondWorkflowTaskCompleted", &request, claim);
        let request = api::StartWorkflowExecutionRequest {
            namespace: "orders".into(),
            workflow_id: "w".into(),
            ..Default::default()
        };
        check("StartWorkflowExecution", &request, Claim { namespace: "orders".into(), token: Bytes::new() });
        check("StartWorkflowExecution", &api::StartWorkflowExecutionRequest::default(), Claim::default());
        check("DescribeNamespace", &request, Claim { namespace: "orders".into(), token: Bytes::new() });
        check("ListNamespaces", &request, Claim::default());
    }

    #[track_caller]
    fn check(method: &str, request: &impl Message, expected: Claim) {
        let claim = Claim::read(WORKFLOW.find(method).unwrap(), &request.encode_to_vec().into());
        assert_eq!(claim.ok(), Some(expected));
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let bytes = Bytes::from(bytes);
            for rpc in WORKFLOW.rpcs() {
                let _ = Claim::read(rpc, &bytes);
            }
        }
    }
}
