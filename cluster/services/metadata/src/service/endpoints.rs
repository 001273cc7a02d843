//! Validation of operators' requests about Nexus endpoints.

use prost::Message;
use proto::temporal::api::{
    nexus::v1::{EndpointSpec, endpoint_target::Variant},
    operatorservice::v1::{ListNexusEndpointsRequest, ListNexusEndpointsResponse},
};
use tonic::{Status, transport::Uri};
use uuid::Uuid;

use crate::{Namespaces, nexus_endpoints::Table};

/// Validates an endpoint specification.
pub(super) fn validate_spec(spec: Option<EndpointSpec>, namespaces: &Namespaces) -> Result<EndpointSpec, Status> {
    let spec = spec.unwrap_or_default();
    let invalid = |text: &str| Err(Status::invalid_argument(text));
    let is_plain = spec.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let has_ends = spec.name.starts_with(|first: char| first.is_ascii_alphabetic()) && !spec.name.ends_with('-');
    if !is_plain || !has_ends || !(2..=200).contains(&spec.name.len()) {
        return invalid("spec.name needs 2 to 200 letters, digits and hyphens: a letter first, and no hyphen last");
    }
    if 20_000 < spec.description.as_ref().map_or(0, Message::encoded_len) {
        return invalid("spec.description may have at most 20000 bytes");
    }
    match spec.target.as_ref().and_then(|target| target.variant.as_ref()) {
        None => invalid("spec.target is not set"),
        Some(Variant::Worker(workers)) if workers.namespace.is_empty() => {
            invalid("spec.target.worker.namespace is not set")
        }
        Some(Variant::Worker(workers)) if namespaces.get(&workers.namespace).is_none() => Err(
            Status::failed_precondition(format!("spec.target.worker.namespace: {:?} is not found", workers.namespace)),
        ),
        Some(Variant::Worker(workers)) if !is_queue(&workers.task_queue) => {
            invalid("spec.target.worker.task_queue needs 1 to 1000 bytes, and may not begin with /_sys/")
        }
        Some(Variant::External(outside)) if !is_url(&outside.url) => {
            invalid("spec.target.external.url needs http or https and a host, no user or query, and 4096 bytes at most")
        }
        Some(_) => Ok(spec),
    }
}

fn is_queue(name: &str) -> bool {
    (1..=1000).contains(&name.len()) && !name.starts_with("/_sys/")
}

fn is_url(url: &str) -> bool {
    let is_web = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.authority().is_some_and(|host| !host.as_str().contains('@'))
    };
    url.len() <= 4096 && !url.contains(['?', '#']) && url.parse().is_ok_and(is_web)
}

/// Parses an endpoint id into its stored form.
pub(super) fn id(given: &str) -> Result<String, Status> {
    Uuid::parse_str(given)
        .map(|id| id.to_string())
        .map_err(|_| Status::invalid_argument("id is not set, or is not a UUID"))
}

/// The id and version of an endpoint that is to be deleted.
pub(super) fn id_and_version(given: &str, version: i64) -> Result<(String, i64), Status> {
    if version < 1 { Err(Status::invalid_argument("version must be positive")) } else { Ok((id(given)?, version)) }
}

/// A page of the list.
pub(super) fn page(table: &Table, request: &ListNexusEndpointsRequest) -> Result<ListNexusEndpointsResponse, Status> {
    if !request.name.is_empty() {
        let endpoints = table.names().get(&request.name).and_then(|id| table.get(id)).into_iter().collect();
        return Ok(ListNexusEndpointsResponse { endpoints, ..Default::default() });
    }
    let size = match usize::try_from(request.page_size) {
        Ok(0) => 100,
        Ok(size @ ..=1000) => size,
        _ => return Err(Status::invalid_argument("page_size must be 0 to 1000")),
    };
    let first = match &request.next_page_token[..] {
        [] => String::new(),
        token => {
            id(&String::from_utf8_lossy(token)).map_err(|_| Status::invalid_argument("next_page_token is invalid"))?
        }
    };
    let mut rest = table.from(&first);
    let endpoints = rest.by_ref().take(size).collect();
    Ok(ListNexusEndpointsResponse {
        endpoints,
        next_page_token: rest.next().map(|next| next.id.into()).unwrap_or_default(),
    })
}

/// Refuses to delete a namespace that is the target of an endpoint.
pub(super) fn check_unused(table: &Table, namespace: &str) -> Result<(), Status> {
    let targets_namespace = |spec: &EndpointSpec| {
        let target = spec.target.as_ref().and_then(|target| target.variant.as_ref());
        matches!(target, Some(Variant::Worker(workers)) if workers.namespace == namespace)
    };
    let Some(spec) = table.from("").filter_map(|endpoint| endpoint.spec).find(targets_namespace) else { return Ok(()) };
    Err(Status::failed_precondition(format!(
        "cannot delete a namespace that is a target of a Nexus endpoint {}",
        spec.name
    )))
}
