//! Parses the gRPC status that reports that a namespace is active in another cluster.

use alloc::string::String;

use prost::{Message, Name};
use proto::{google::rpc, temporal::api::errordetails::v1::NamespaceNotActiveFailure};

/// The active cluster, if a gRPC status with this code and these details names one.
#[must_use]
pub fn active_cluster_in(code: i32, details: &[u8]) -> Option<String> {
    if code != FAILED_PRECONDITION {
        return None;
    }
    let status = rpc::Status::decode(details).ok()?;
    let any = status.details.iter().find(|any| any.type_url == NamespaceNotActiveFailure::type_url())?;
    Some(NamespaceNotActiveFailure::decode(any.value.as_slice()).ok()?.active_cluster)
}

const FAILED_PRECONDITION: i32 = 9;
