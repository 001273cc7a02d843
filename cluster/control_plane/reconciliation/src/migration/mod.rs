//! `meridian.migration.v1.MigrationService`: brings runs and settings from Temporal into this cluster.

mod confinement;
mod copying;
mod importing;
pub(super) mod verifying;

use std::{sync::Arc, time::Duration};

use host_calls::is_moved;
use metadata::TemporalPeer;
use multi_host::{
    operator_calls::{failure_status, named_namespace},
    workflow_routes::host_response,
};
use prost::Message as _;
use proto::{
    grpc::Reply,
    limits::Limits,
    meridian::{
        migration::{
            v1 as wire,
            v1::{
                describe_source_response::Outcome, migration_service_client::MigrationServiceClient,
                migration_service_server::MigrationService,
            },
        },
        routing::v1::Record,
    },
    temporal::api::common::v1::WorkflowExecution,
};
use replicator::{
    ids::{ClusterId, NamespaceId, RunId, RunKey, WorkflowKey},
    io::Failure,
    namespace::Namespace,
    routing,
    routing::Entry,
};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status, transport::Channel};

use crate::Reconciler;

/// A namespace, and the Temporal cluster that has it.
#[derive(Clone)]
pub struct Source {
    /// The namespace that is migrated.
    pub namespace: Arc<Namespace>,
    /// The id of the Temporal cluster.
    pub id: ClusterId,
    /// The connection to it.
    pub peer: TemporalPeer,
    /// Whether the namespace has just been handed over from it.
    pub follows_switch: bool,
}

impl Reconciler {
    /// The Temporal cluster that has a namespace.
    pub fn source(&self, namespace: &str) -> Result<Source, Status> {
        let (namespace, view) = (named_namespace(&self.metadata, namespace)?, self.metadata.clusters().view());
        let Some((peer, temporal)) = view.temporal_member(&namespace) else {
            let text = format!("no connected Temporal cluster has namespace {}", namespace.name);
            return Err(Status::failed_precondition(text));
        };
        Ok(Source { id: peer.id, peer: temporal.clone(), namespace, follows_switch: false })
    }

    /// Serves a call about a workflow here, or on the host that owns it.
    async fn on_owner<T, Here, There>(
        &self,
        workflow: &WorkflowKey,
        here: impl Fn() -> Here,
        there: impl Fn(MigrationServiceClient<Channel>) -> There,
    ) -> Result<T, Status>
    where
        Here: Future<Output = Result<T, Status>>,
        There: Future<Output = Result<Response<T>, Status>>,
    {
        let mut route = self.route_to(workflow);
        loop {
            let response = match route.next().await? {
                None => here().await,
                Some(host) => {
                    host_response(host.await_response(there(MigrationServiceClient::new(host.channel()))).await)
                }
            };
            match response {
                Err(status) if is_moved(&status) => {}
                response => return response,
            }
        }
    }
}

impl MigrationService for Reconciler {
    fn describe_source(
        &self,
        request: Request<wire::DescribeSourceRequest>,
    ) -> Reply<'_, wire::DescribeSourceResponse> {
        Box::pin(async move {
            let address = request.into_inner().address;
            if !metadata::is_address(&address) {
                return Err(Status::invalid_argument(format!("address {address:?} is not host:port")));
            }
            let outcome = match timeout(SOURCE_TIMEOUT, self.metadata.clusters().describe(&address, "")).await {
                Ok(Ok(source)) => Outcome::ClusterId(source.cluster_id),
                Ok(Err(status)) if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) => {
                    Outcome::Denied(status.message().into())
                }
                Ok(Err(status)) => Outcome::Unreachable(status.message().into()),
                Err(_) => Outcome::Unreachable(format!("no response within {} s", SOURCE_TIMEOUT.as_secs())),
            };
            Ok(Response::new(wire::DescribeSourceResponse { outcome: Some(outcome) }))
        })
    }

    fn copy_next_runs(&self, request: Request<wire::CopyNextRunsRequest>) -> Reply<'_, wire::Migration> {
        Box::pin(async move { copying::copy_next_page(self, request.into_inner()).await.map(Response::new) })
    }

    fn copy_runs(&self, request: Request<wire::CopyRunsRequest>) -> Reply<'_, wire::CopyRunsResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            check_count(&request.runs)?;
            let source = Source { follows_switch: request.follows_switch, ..self.source(&request.namespace)? };
            let failed = self.copy_all(&source, request.runs).await?;
            Ok(Response::new(wire::CopyRunsResponse { failed }))
        })
    }

    fn import_namespace(
        &self,
        request: Request<wire::ImportNamespaceRequest>,
    ) -> Reply<'_, wire::ImportNamespaceResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let id = NamespaceId::parse(&request.id).map_err(|_| Status::invalid_argument("id is not a UUID"))?;
            let namespace = request.namespace.ok_or_else(|| Status::invalid_argument("namespace is missing"))?;
            self.metadata.import_namespace(id, namespace).await?;
            Ok(Response::new(wire::ImportNamespaceResponse {}))
        })
    }

    fn import_run(&self, request: Request<wire::ImportRunRequest>) -> Reply<'_, wire::ImportRunResponse> {
        let (_, extensions, request) = request.into_parts();
        Box::pin(async move { importing::import(self, request, extensions.get()).await.map(Response::new) })
    }

    fn list_imported_runs(
        &self,
        request: Request<wire::ListImportedRunsRequest>,
    ) -> Reply<'_, wire::ListImportedRunsResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            check_count(&request.runs)?;
            let (namespace, mut events) = (named_namespace(&self.metadata, &request.namespace)?.id, Vec::new());
            for run in &request.runs {
                let state = self.stored_state(&run_key(namespace, run)?).await?;
                events.push(state.map_or(0, |state| state.next_event_id().0 - 1));
            }
            Ok(Response::new(wire::ListImportedRunsResponse { events }))
        })
    }

    fn list_open_runs(&self, request: Request<wire::ListOpenRunsRequest>) -> Reply<'_, wire::ListOpenRunsResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            self.open_runs(named_namespace(&self.metadata, &request.namespace)?.id, request.after)
                .await
                .map(Response::new)
        })
    }

    fn remove_imported_run(
        &self,
        request: Request<wire::RemoveImportedRunRequest>,
    ) -> Reply<'_, wire::RemoveImportedRunResponse> {
        Box::pin(async move { importing::remove(self, request.get_ref()).await.map(Response::new) })
    }

    fn import_settings(
        &self,
        request: Request<wire::ImportSettingsRequest>,
    ) -> Reply<'_, wire::ImportSettingsResponse> {
        Box::pin(async move {
            let mut request = request.into_inner();
            let (namespace, now) = (named_namespace(&self.metadata, &request.namespace)?.id, (self.now)());
            // What is stored from it must fit into a request of a peer.
            let checked = Limits::PUBLIC.check::<wire::ImportSettingsRequest>(&request.encode_to_vec());
            checked.map_err(|violation| Status::invalid_argument(violation.to_string()))?;
            if request.endpoints.iter().any(|endpoint| endpoint.id.is_empty() || endpoint.spec.is_none()) {
                return Err(Status::invalid_argument("endpoints has one without an id or a spec"));
            }
            if request.endpoints.iter().any(|endpoint| MAX_ENDPOINT_BYTES < endpoint.encoded_len()) {
                return Err(Status::invalid_argument(format!(
                    "endpoints has one of more than {MAX_ENDPOINT_BYTES} bytes"
                )));
            }
            let builds = request.deployments.values().flat_map(|deployment| deployment.builds.keys());
            if request
                .deployments
                .keys()
                .chain(builds)
                .chain(request.queues.keys())
                .any(|name| MAX_NAME_BYTES < name.len())
            {
                return Err(Status::invalid_argument(format!(
                    "deployments or queues has a name of more than {MAX_NAME_BYTES} bytes"
                )));
            }
            self.metadata.nexus_endpoints().import(std::mem::take(&mut request.endpoints)).await?;
            if !request.deployments.is_empty() || !request.queues.is_empty() {
                let import = move |record: &mut Record| {
                    for (name, theirs) in request.deployments.clone() {
                        routing::temporal::apply_deployment(
                            record.deployments.entry(name).or_default().create(now),
                            theirs,
                            now,
                        );
                    }
                    for (name, theirs) in request.queues.clone() {
                        routing::temporal::apply_queues(record.queues.entry(name).or_default(), theirs, now);
                    }
                    Ok(())
                };
                self.metadata.routings().import(namespace, Box::new(import)).await?;
            }
            Ok(Response::new(wire::ImportSettingsResponse {}))
        })
    }

    fn get_migration(&self, request: Request<wire::GetMigrationRequest>) -> Reply<'_, wire::Migration> {
        Box::pin(async move {
            self.metadata
                .migration(named_namespace(&self.metadata, &request.get_ref().namespace)?.id)
                .await
                .map(Response::new)
        })
    }

    fn record_step(&self, request: Request<wire::RecordStepRequest>) -> Reply<'_, wire::Migration> {
        Box::pin(async move {
            let request = request.into_inner();
            let mut step = request.step.ok_or_else(|| Status::invalid_argument("step is missing"))?;
            for text in [&mut step.name, &mut step.outcome] {
                text.truncate(text.floor_char_boundary(MAX_STEP_BYTES));
            }
            let record = |migration: &mut wire::Migration| {
                // The request may be a retry.
                migration.steps.retain(|known| *known != step);
                migration.steps.drain(..migration.steps.len().saturating_sub(MAX_STEPS - 1));
                migration.steps.push(step.clone());
                Ok(())
            };
            self.metadata
                .change_migration(named_namespace(&self.metadata, &request.namespace)?.id, record)
                .await
                .map(Response::new)
        })
    }
}

fn check_count(runs: &[WorkflowExecution]) -> Result<(), Status> {
    match runs.len() {
        ..=MAX_RUNS => Ok(()),
        count => Err(Status::invalid_argument(format!("runs has {count} entries, and may have {MAX_RUNS}"))),
    }
}

fn run_key(namespace: NamespaceId, run: &WorkflowExecution) -> Result<RunKey, Status> {
    let id = RunId::parse(&run.run_id).map_err(|_| Status::invalid_argument("runs.run_id is not a UUID"))?;
    Ok(RunKey { workflow: WorkflowKey { namespace, workflow: run.workflow_id.as_str().into() }, run: id })
}

/// The status for a task that a shard has not applied.
fn not_applied(failure: Failure) -> Status {
    match failure {
        Failure::FailedPrecondition(reason) => Status::failed_precondition(reason),
        failure => failure_status(failure),
    }
}

/// Shorter than the CLI waits, so that it learns which of the two clusters is silent.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(8);
const MAX_RUNS: usize = 1000;
const MAX_STEPS: usize = 100;
const MAX_STEP_BYTES: usize = 2000;

/// Temporal's own limits are below these.
const MAX_ENDPOINT_BYTES: usize = 32 << 10;
const MAX_NAME_BYTES: usize = 1_000;
