//! Namespace methods, which are delegated to the crate `metadata`. Responses that describe a namespace also contain the
//! request size limits, because workers enforce them.

use std::collections::BTreeMap;

use metadata::service::Requester;
use proto::temporal::api::{
    namespace::v1::{NamespaceInfo, namespace_info},
    workflowservice::v1 as api,
};
use replicator::namespace::GroupMembership;

use crate::{caller::Caller, errors::Error, frontend::Frontend, validation::SizeLimits};

pub(crate) async fn register(
    frontend: &Frontend,
    caller: &Caller,
    request: api::RegisterNamespaceRequest,
) -> Result<api::RegisterNamespaceResponse, Error> {
    authorize_group(frontend, caller, &request.namespace, &request.data).await?;
    Ok(frontend.namespaces.register(request).await?)
}

pub(crate) async fn describe(
    frontend: &Frontend,
    request: api::DescribeNamespaceRequest,
) -> Result<api::DescribeNamespaceResponse, Error> {
    let mut response = frontend.namespaces.describe(&request)?;
    add_limits(frontend, response.namespace_info.as_mut());
    Ok(response)
}

pub(crate) async fn list(
    frontend: &Frontend,
    request: api::ListNamespacesRequest,
) -> Result<api::ListNamespacesResponse, Error> {
    let mut response = frontend.namespaces.list(&request)?;
    response.namespaces.iter_mut().for_each(|namespace| add_limits(frontend, namespace.namespace_info.as_mut()));
    Ok(response)
}

pub(crate) async fn update(
    frontend: &Frontend,
    caller: &Caller,
    request: api::UpdateNamespaceRequest,
) -> Result<api::UpdateNamespaceResponse, Error> {
    if let Some(info) = &request.update_info {
        authorize_group(frontend, caller, &request.namespace, &info.data).await?;
    }
    let requester = Requester {
        name: frontend.subject(&caller.headers, &caller.origin).map(|subject| subject.0),
        force: caller.force()?,
        timeout: caller.deadline.map(|deadline| deadline.since(frontend.now())),
    };
    let mut response = frontend.namespaces.update(request, requester).await?;
    add_limits(frontend, response.namespace_info.as_mut());
    Ok(response)
}

pub(crate) async fn deprecate(
    frontend: &Frontend,
    request: api::DeprecateNamespaceRequest,
) -> Result<api::DeprecateNamespaceResponse, Error> {
    Ok(frontend.namespaces.deprecate(request).await?)
}

/// Adds the current limits.
fn add_limits(frontend: &Frontend, info: Option<&mut NamespaceInfo>) {
    let Some(info) = info else { return };
    let sizes = SizeLimits::for_namespace(&frontend.limits, &info.name);
    let bytes = |size| i64::try_from(size).unwrap_or(i64::MAX);
    if let Some(capabilities) = &mut info.capabilities {
        capabilities.worker_poll_complete_on_shutdown = super::worker::cancels_polls_on_shutdown(frontend, &info.name);
    }
    info.limits = Some(namespace_info::Limits {
        blob_size_limit_error: bytes(sizes.blob),
        memo_size_limit_error: bytes(sizes.memo),
        workflow_task_completion_size_limit_error: 0,
    });
}

/// The quorum moves a group to where its first namespace is. So joining a group, or changing the position in one, takes the right to
/// update the group's other namespaces.
async fn authorize_group(
    frontend: &Frontend,
    caller: &Caller,
    namespace: &str,
    data: &BTreeMap<String, String>,
) -> Result<(), Error> {
    let Some(joined) = GroupMembership::of(data).filter(|_| frontend.access_control.guard.is_some()) else {
        return Ok(());
    };
    if frontend.namespaces.by_name(namespace).is_some_and(|it| GroupMembership::of(&it.data).as_ref() == Some(&joined))
    {
        return Ok(());
    }
    for member in frontend.namespaces.members_of_group(&joined.group).into_iter().filter(|it| it != namespace) {
        // The refusal must not reveal which namespaces exist.
        frontend.authorize_caller(caller, Some(&member)).await.map_err(|refusal| match refusal {
            Error::Denied(_) => Error::Denied(format!(
                "joining group {:?} requires the role admin in each of its namespaces",
                joined.group
            )),
            other => other,
        })?;
    }
    Ok(())
}
