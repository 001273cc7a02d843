//! What the services for operators share: reading the fields of a request, and reporting a shard's failure.

use std::sync::Arc;

use metadata::Metadata;
use replicator::{
    ids::{NamespaceId, RunId},
    io::Failure,
    namespace::Namespace,
};
use tonic::Status;

use crate::workflow_routes;

/// The namespace of this name or id.
///
/// # Errors
///
/// The field is empty, or there is no such namespace.
pub fn named_namespace(metadata: &Metadata, named: &str) -> Result<Arc<Namespace>, Status> {
    if named.is_empty() {
        return Err(Status::invalid_argument("namespace is missing"));
    }
    let namespaces = metadata.namespaces();
    let by_id = || NamespaceId::parse(named).ok().and_then(|id| namespaces.get_by_id(id));
    namespaces.get(named).or_else(by_id).ok_or_else(|| metadata::status::namespace_not_found(named))
}

/// Converts a shard's failure to the status that an operator receives.
pub fn failure_status(failure: Failure) -> Status {
    match failure {
        Failure::NotFound(text) => Status::not_found(text),
        Failure::InvalidArgument(text) => Status::invalid_argument(text),
        Failure::ShardMoved => workflow_routes::moved(),
        Failure::Unavailable(text) | Failure::Damaged(text) => Status::unavailable(text),
        failure => Status::unavailable(format!("{failure:?}")),
    }
}

/// Parses an optional run id.
///
/// # Errors
///
/// The text is not a UUID.
pub fn run_id(text: &str) -> Result<Option<RunId>, Status> {
    let run = Some(text).filter(|text| !text.is_empty()).map(RunId::parse).transpose();
    run.map_err(|_| Status::invalid_argument("run_id is not a UUID"))
}

/// The default page size.
const DEFAULT_PAGE_SIZE: usize = 100;

/// The maximum page size.
const MAX_PAGE_SIZE: usize = 1000;

/// The effective page size for a requested one.
pub fn page_size(requested: i32) -> usize {
    usize::try_from(requested).ok().filter(|size| *size > 0).unwrap_or(DEFAULT_PAGE_SIZE).min(MAX_PAGE_SIZE)
}
