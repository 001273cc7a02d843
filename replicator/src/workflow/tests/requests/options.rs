//! Options that callers change while a workflow runs.

use std::string::ToString;

use proto::temporal::api::{
    common::v1::Priority, workflow::v1::WorkflowExecutionOptions,
    workflowservice::v1::UpdateWorkflowExecutionOptionsRequest,
};

use super::world::*;
use crate::io::{Call, Response};

#[test]
fn a_change_builds_on_a_buffered_one() {
    let mut world = World::taken();
    change(&mut world, Priority { priority_key: 2, ..Default::default() }, "priority.priority_key");
    let both =
        change(&mut world, Priority { fairness_key: "x".to_string(), ..Default::default() }, "priority.fairness_key");
    assert_eq!(both, Some(Priority { priority_key: 2, fairness_key: "x".to_string(), fairness_weight: 0.0 }));
    world.complete([]).unwrap();
    assert_eq!(world.cluster.state().execution.priority(), both.as_ref());
}

fn change(world: &mut World, priority: Priority, path: &str) -> Option<Priority> {
    let request = UpdateWorkflowExecutionOptionsRequest {
        workflow_execution_options: Some(WorkflowExecutionOptions { priority: Some(priority), ..Default::default() }),
        update_mask: Some(prost_types::FieldMask { paths: [path.to_string()].into() }),
        ..Default::default()
    };
    match world.ask(Call::UpdateOptions(request.into())) {
        Ok(Response::Options(options)) => options.priority,
        other => panic!("no options: {other:?}"),
    }
}
