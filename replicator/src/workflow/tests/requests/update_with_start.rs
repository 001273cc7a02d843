//! Update-with-start: updates that start their workflow if it is not running.

use std::string::ToString;

use proto::temporal::api::{
    common::v1::WorkflowType,
    enums::v1::{UpdateWorkflowExecutionLifecycleStage as Stage, WorkflowIdConflictPolicy},
    taskqueue::v1::TaskQueue,
    workflowservice::v1::StartWorkflowExecutionRequest,
};

use super::{updates, world::*};
use crate::io::{Call, Failure, Reply, Response, UpdateStage};

fn both(world: &mut World, id: &str, policy: WorkflowIdConflictPolicy) -> (u64, Option<Reply>) {
    let start = StartWorkflowExecutionRequest {
        workflow_id: "order-7".to_string(),
        workflow_type: Some(WorkflowType { name: "order".to_string() }),
        task_queue: Some(TaskQueue { name: "queue".to_string(), ..Default::default() }),
        workflow_id_conflict_policy: policy.into(),
        request_id: "start".to_string(),
        ..Default::default()
    };
    let update = updates::request(id, Stage::Completed);
    let reply = world.ask_run(CURRENT, Call::UpdateWithStart(start.into(), update.into()));
    (world.last_request(), reply)
}

/// Whether the request started the workflow.
fn has_started(reply: &Reply) -> bool {
    let Ok(Response::Updated(updated)) = reply else { panic!("{reply:?}") };
    assert_eq!(updated.stage, UpdateStage::Completed);
    updated.start.as_ref().expect("what was started").started
}

#[test]
fn the_workflow_starts_and_gets_the_update_with_its_first_task() {
    let mut world = World::new();
    let (asked, reply) = both(&mut world, "u", WorkflowIdConflictPolicy::Fail);
    assert_eq!(reply, None);
    world.check("Started WftScheduled");
    // The caller retries, as it does when the update takes long.
    let (again, reply) = both(&mut world, "u", WorkflowIdConflictPolicy::Fail);
    assert_eq!(reply, None);
    assert_eq!(world.take().messages.len(), 1);
    let messages = [updates::accept("u"), updates::complete("u")];
    world.complete_with(|completion| completion.messages = messages.into()).unwrap();
    assert!(has_started(&world.late[&asked]) && has_started(&world.late[&again]));
    world.check("Started WftScheduled WftStarted WftCompleted UpdateAccepted UpdateCompleted");

    // The caller retries, and the update is already known.
    assert!(!has_started(&both(&mut world, "u", WorkflowIdConflictPolicy::Fail).1.unwrap()));
    world.signal("s").unwrap();
    world.take();
    world.complete([done()]).unwrap();
    assert!(!has_started(&both(&mut world, "u", WorkflowIdConflictPolicy::Fail).1.unwrap()), "even when it is over");
}

#[test]
fn a_running_workflow_is_used_if_the_conflict_policy_allows_it() {
    let mut world = World::taken();
    world.complete([]).unwrap();
    let (_, reply) = both(&mut world, "u", WorkflowIdConflictPolicy::Fail);
    let Some(Err(Failure::StartRejected(refused))) = reply else { panic!("{reply:?}") };
    assert!(matches!(*refused, Failure::AlreadyStarted { .. }));
    world.check("Started WftScheduled WftStarted WftCompleted");
    let (asked, _) = both(&mut world, "u", WorkflowIdConflictPolicy::UseExisting);
    world.take();
    let messages = [updates::accept("u"), updates::complete("u")];
    world.complete_with(|completion| completion.messages = messages.into()).unwrap();
    assert!(!has_started(&world.late[&asked]));
}

#[test]
fn search_attributes_are_checked_as_for_any_start() {
    let mut start = StartWorkflowExecutionRequest::default();
    let value = crate::search::value::keyword("red");
    start.search_attributes.get_or_insert_default().indexed_fields.insert("Unknown".into(), value);
    let call = Call::UpdateWithStart(start.into(), updates::request("u", Stage::Completed).into());
    assert!(matches!(World::new().ask_run(CURRENT, call), Some(Err(Failure::StartRejected(_)))));
}
