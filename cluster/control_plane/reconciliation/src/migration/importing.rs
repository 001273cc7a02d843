//! Stores a run from a history that the public API has returned, or from a backup.

use multi_host::operator_calls::{failure_status, named_namespace};
use proto::{
    meridian::migration::v1::{
        ImportRunRequest, ImportRunResponse, RemoveImportedRunRequest, RemoveImportedRunResponse,
        import_run_request::Events,
    },
    temporal::api::{
        common::v1::WorkflowExecution,
        history::v1::{History, HistoryEvent},
        workflowservice::v1::UnpauseWorkflowExecutionRequest,
    },
};
use replicator::{
    history::{HistoryBatch, event::Attributes},
    ids::EventId,
    io::{Call, Load, Loaded, Request},
    namespace::Namespace,
    stream::{
        import::{IMPORTER, ImportedRun, pause_until_activation},
        temporal::removal_task,
    },
    workflow::MutableState,
};
use tonic::Status;

use super::{confinement::confine, not_applied, run_key};
use crate::Reconciler;

pub(super) async fn import(
    here: &Reconciler,
    mut request: ImportRunRequest,
    rights: Option<&frontend::Rights>,
) -> Result<ImportRunResponse, Status> {
    let namespace = named_namespace(&here.metadata, &request.namespace)?;
    if namespace.is_replicated() {
        let text = format!(
            "namespace {} has other clusters, which would not get the run: create a namespace that names one cluster, and add \
             the others after the import",
            namespace.name
        );
        return Err(Status::failed_precondition(text));
    }
    if request.stored_state.is_some() && !namespace.is_importing() {
        return Err(Status::failed_precondition(format!("namespace {} is not being imported", namespace.name)));
    }
    let (mut events, omitted_fields) = match request.events.take() {
        Some(Events::History(history)) => (history.events, Vec::new()),
        Some(Events::Json(json)) => {
            let mut file = http_api::read_history_file(&json).map_err(Status::invalid_argument)?;
            if !request.activate {
                pause_until_activation(&mut file.events);
            }
            (file.events, file.omitted_fields)
        }
        None => return Err(Status::invalid_argument("history is missing")),
    };
    let execution = request.execution.clone().unwrap_or_default();
    if let Some(Attributes::WorkflowExecutionStartedEventAttributes(started)) =
        events.first_mut().and_then(|it| it.attributes.as_mut())
        && started.workflow_id.is_empty()
    {
        started.workflow_id.clone_from(&request.default_workflow_id);
    }
    let confined = confine(here, &namespace, rights, &mut events).await?;
    // The host that owns the run does not know the caller.
    request.events = Some(Events::History(History { events: events.clone() }));
    let find = |name: &str| here.metadata.namespaces().get(name).map(|namespace| namespace.id);
    let mut run = ImportedRun::new(&namespace, &execution, events, &find).map_err(Status::invalid_argument)?;
    run.start_request_id.clone_from(&request.start_request_id);
    if let Some(stored) = &request.stored_state {
        run.set_stored_state(stored.clone()).map_err(Status::invalid_argument)?;
    }
    let request = &request;
    let store_here = || store(here, &namespace, &run, request);
    let stored =
        here.on_owner(&run.run.workflow, store_here, |mut host| async move { host.import_run(request.clone()).await });
    Ok(ImportRunResponse {
        omitted_fields,
        confined_namespaces: confined.namespaces.into_iter().take(MAX_NAMED_NAMESPACES).collect(),
        dropped_callbacks: i64::try_from(confined.callbacks).unwrap_or(i64::MAX),
        ..stored.await?
    })
}

pub(super) async fn remove(
    here: &Reconciler,
    request: &RemoveImportedRunRequest,
) -> Result<RemoveImportedRunResponse, Status> {
    let namespace = named_namespace(&here.metadata, &request.namespace)?;
    if !namespace.is_importing() {
        return Err(Status::failed_precondition(format!("namespace {} is not being imported", namespace.name)));
    }
    let key = run_key(namespace.id, &request.run.clone().unwrap_or_default())?;
    let own = here.metadata.clusters().view().federation.topology.current_id();
    let remove_here = || async {
        if let Some(state) = here.stored_state(&key).await? {
            here.history.apply(&key.workflow, own, removal_task(&state)).await.map_err(not_applied)?;
        }
        Ok(RemoveImportedRunResponse {})
    };
    here.on_owner(&key.workflow, remove_here, |mut host| async move { host.remove_imported_run(request.clone()).await })
        .await
}

async fn store(
    here: &Reconciler,
    namespace: &Namespace,
    run: &ImportedRun,
    request: &ImportRunRequest,
) -> Result<ImportRunResponse, Status> {
    let (key, own) = (&run.run, here.metadata.clusters().view().federation.topology.current_id());
    let before = here.stored_state(key).await?;
    let execution =
        Some(WorkflowExecution { workflow_id: key.workflow.workflow.to_string(), run_id: key.run.to_string() });
    if request.activate && before.as_ref().is_some_and(MutableState::awaits_activation) {
        let unpause = UnpauseWorkflowExecutionRequest { identity: IMPORTER.into(), ..Default::default() };
        let call =
            Request { workflow: key.workflow.clone(), run: Some(key.run), call: Call::Unpause(Box::new(unpause)) };
        here.history.call(call).await.map_err(failure_status)?;
        return Ok(ImportRunResponse { execution, is_open: true, ..ImportRunResponse::default() });
    }
    if !namespace.is_importing() {
        check_is_unused(here, run).await?;
    }
    if let Some(stored) = &before
        && last_event(here, stored).await?.is_some_and(|last| run.diverges_from(&last))
    {
        return Err(Status::failed_precondition(
            "a failover has replaced events that an earlier pass copied: import into a new database",
        ));
    }
    let first = before.as_ref().map_or(EventId::FIRST, MutableState::next_event_id);
    // A run that has gone on here must not get the attempts of its past.
    let attempts = request.pending_activities.iter().filter(|_| first <= run.next_event_id());
    for task in run
        .events_task(first)
        .into_iter()
        .chain(attempts.filter_map(|activity| run.activity_task(activity, before.as_ref())))
        .chain(run.stored_state_tasks())
    {
        here.history.apply(&key.workflow, own, task).await.map_err(not_applied)?;
    }
    let Some(stored) = here.stored_state(key).await? else {
        return Err(Status::not_found(format!("run {} was deleted here, or its retention has ended", key.run)));
    };
    Ok(ImportRunResponse {
        execution,
        awaits_activation: stored.awaits_activation(),
        new_events: (run.next_event_id().0 - first.0).max(0),
        is_open: stored.is_open(),
        has_stored_state: request.stored_state.is_some(),
        ..ImportRunResponse::default()
    })
}

/// In a namespace that runs its workflows, a run can only be the first of its workflow id, or belong to the chain of one that
/// was imported and has not gone on.
async fn check_is_unused(here: &Reconciler, run: &ImportedRun) -> Result<(), Status> {
    let workflow = &run.run.workflow;
    let exists = here.stored_state(&run.run).await?.is_some();
    let current = here.load_state(&run.run, Load::Current(workflow.clone())).await?;
    let fits = current.is_none_or(|current| {
        let is_imported = current.is_imported();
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

/// The last event of a stored run.
async fn last_event(here: &Reconciler, state: &MutableState) -> Result<Option<HistoryEvent>, Status> {
    let (workflow, branch) = (state.run.workflow.clone(), state.histories.current().branch.clone());
    let (shard, mut first) = (here.history.shard_of(&workflow), EventId::FIRST);
    loop {
        let load =
            Load::Branch { workflow: workflow.clone(), branch: branch.clone(), first, end: state.next_event_id() };
        match here.store.load(shard, load).await {
            Loaded::Branch { next: Some(next), .. } => first = next,
            Loaded::Branch { mut batches, next: None } => {
                let last = batches.pop().and_then(|bytes| HistoryBatch::from_bytes(bytes).ok());
                return Ok(last.and_then(|batch| batch.events().last().cloned()));
            }
            Loaded::Failed(reason) => return Err(Status::unavailable(reason)),
            _ => return Ok(None),
        }
    }
}

const MAX_NAMED_NAMESPACES: usize = 10;
