//! Stores a run from a history that the public API has returned.

use proto::{
    meridian::migration::v1::{ImportRunRequest, ImportRunResponse, import_run_request::Events},
    temporal::api::common::v1::WorkflowExecution,
};
use replicator::{ids::EventId, io::Load, namespace::Namespace, stream::import::ImportedRun};
use tonic::Status;

use super::{Operations, not_applied};

pub(super) async fn import(here: &Operations, request: ImportRunRequest) -> Result<ImportRunResponse, Status> {
    let namespace = here.namespace(&request.namespace)?;
    if namespace.is_replicated() {
        let text = format!(
            "namespace {} has other clusters, which would not get the run: add them after the import",
            namespace.name
        );
        return Err(Status::failed_precondition(text));
    }
    let events = match request.events.clone() {
        Some(Events::History(history)) => history.events,
        Some(Events::Json(json)) => http_api::read_history_file(&json).map_err(Status::invalid_argument)?,
        None => return Err(Status::invalid_argument("history is missing")),
    };
    let find = |name: &str| here.metadata.namespaces().get(name).map(|namespace| namespace.id);
    let run = ImportedRun::new(&namespace, &request.execution.clone().unwrap_or_default(), events, &find);
    let run = run.map_err(Status::invalid_argument)?;
    let request = &request;
    let store_here = || store(here, &namespace, &run, request);
    here.on_owner(&run.run.workflow, store_here, |mut host| async move { host.import_run(request.clone()).await }).await
}

async fn store(
    here: &Operations,
    namespace: &Namespace,
    run: &ImportedRun,
    request: &ImportRunRequest,
) -> Result<ImportRunResponse, Status> {
    let (key, own) = (&run.run, here.metadata.clusters().view().federation.topology.current_id());
    let first = here.stored_state(key).await?.map_or(EventId::FIRST, |state| state.next_event_id());
    if !namespace.is_importing() {
        check_is_unused(here, run).await?;
    }
    // A run that has gone on here must not get the attempts of its past.
    let attempts = request.pending_activities.iter().filter(|_| first <= run.next_event_id());
    for task in run.events_task(first).into_iter().chain(attempts.filter_map(|activity| run.activity_task(activity))) {
        here.history.apply(&key.workflow, own, task).await.map_err(not_applied)?;
    }
    let Some(stored) = here.stored_state(key).await? else {
        return Err(Status::failed_precondition(format!("run {} was deleted here", key.run)));
    };
    Ok(ImportRunResponse {
        execution: Some(WorkflowExecution {
            workflow_id: key.workflow.workflow.to_string(),
            run_id: key.run.to_string(),
        }),
        new_events: (run.next_event_id().0 - first.0).max(0),
        is_open: stored.is_open(),
    })
}

/// In a namespace that runs its workflows, a run can only be the first of its workflow id, or belong to the chain of one that
/// was imported and has not gone on.
async fn check_is_unused(here: &Operations, run: &ImportedRun) -> Result<(), Status> {
    let workflow = &run.run.workflow;
    let exists = here.stored_state(&run.run).await?.is_some();
    let current = here.load_state(&run.run, Load::Current(workflow.clone())).await?;
    let fits = current.is_none_or(|current| {
        let is_imported = current.last_event_task_id.0 < 0;
        !exists && is_imported && Some(current.execution.start.first_run) == run.first_run
    });
    match fits {
        true => Ok(()),
        false => Err(Status::already_exists(format!(
            "workflow {} exists: delete it, or choose another workflow id",
            workflow.workflow
        ))),
    }
}
