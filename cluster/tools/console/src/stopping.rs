//! The changes that stop a namespace or keep it: holds, soft deletions, and the protection from deletion.

use std::collections::BTreeMap;

use procedures::{holds, policies::data_updates};
use proto::temporal::api::{
    operatorservice::v1::{
        RestoreNamespaceRequest, SoftDeleteNamespaceRequest, operator_service_client::OperatorServiceClient,
    },
    workflowservice::v1::workflow_service_client::WorkflowServiceClient,
};
use replicator_types::{namespace::removal::PROTECTED_KEY, time::Timestamp};
use tonic::Status;

use super::channel::UserChannel;
use crate::request::PageRequest;

pub(super) async fn hold(channel: UserChannel, name: &str, form: &PageRequest, now: Timestamp) -> Result<(), Status> {
    let length = if form.field("for").trim().is_empty() { None } else { Some(form.duration("for")?) };
    let until = holds::end(length, now).map_err(|why| Status::invalid_argument(format!("for: {why}")))?;
    let reason = Some(form.field("reason").trim()).filter(|it| !it.is_empty()).unwrap_or("set in the console");
    set(channel, name, holds::set([task_queue(form)], until, reason)).await
}

/// Ends one hold.
pub(super) async fn release(channel: UserChannel, name: &str, form: &PageRequest) -> Result<(), Status> {
    set(channel, name, holds::release([task_queue(form)])).await
}

pub(super) async fn protect(channel: UserChannel, name: &str, is_protected: bool) -> Result<(), Status> {
    set(channel, name, [(PROTECTED_KEY.into(), is_protected.to_string())].into()).await
}

pub(super) async fn soft_delete(channel: UserChannel, name: &str, form: &PageRequest) -> Result<(), Status> {
    form.require_confirmation("a soft deletion")?;
    let request = SoftDeleteNamespaceRequest { namespace: name.into(), ..Default::default() };
    OperatorServiceClient::new(channel).soft_delete_namespace(request).await.map(drop)
}

pub(super) async fn restore(channel: UserChannel, name: &str) -> Result<(), Status> {
    let request = RestoreNamespaceRequest { namespace: name.into(), ..Default::default() };
    OperatorServiceClient::new(channel).restore_namespace(request).await.map(drop)
}

/// `None` for the whole namespace.
fn task_queue(form: &PageRequest) -> Option<&str> {
    Some(form.field("task_queue")).filter(|name| !name.is_empty())
}

async fn set(channel: UserChannel, name: &str, data: BTreeMap<String, String>) -> Result<(), Status> {
    WorkflowServiceClient::new(channel).update_namespace(data_updates(name, data)).await.map(drop)
}
