//! After a rewind, a parent counts only on the current runs of its children.

use std::{boxed::Box, vec};

use proto::{
    meridian::{
        batch::v1::Progress,
        rewind::v1::{Checkpoint, Rewind, WorkflowRewind},
    },
    temporal::api::{
        command::v1::command::Attributes,
        enums::v1::{ParentClosePolicy, WorkflowIdReusePolicy},
        workflowservice::v1 as api,
    },
};

use super::{child_key, current, external_events, signal_child, start_child, work_on};
use crate::{
    batch,
    ids::{RunId, WorkflowKey},
    io::{Call, Failure, Reply, Request},
    shard::tests::world::{A, B, World, continue_as_new, done, workflow},
    time::Timestamp,
    version::TemporalServer,
};

pub(super) fn call(world: &mut World, workflow: WorkflowKey, run: Option<RunId>, call: Call) -> Reply {
    let request_id = world.send(A, Request { workflow, run, call });
    world.reply(A, request_id).expect("it is answered")
}

/// Rewinds the chain of a run, as the job does.
fn rewind(world: &mut World, workflow: WorkflowKey, run: RunId, to: Timestamp) {
    let rewind = Rewind { to: Some(to.into()), excludes_terminations: true, ..Rewind::default() };
    let request = WorkflowRewind { rewind: Some(rewind), ..WorkflowRewind::default() };
    call(world, workflow.clone(), Some(run), Call::Rewind(request.into())).expect("the run is reset");
    assert!(current(world, A, &workflow).is_some_and(|run| run.rewound_to().is_some()));
}

/// A parent that waits for its child. Returns the runs of both, and a time before all that follows.
fn family() -> (World, RunId, RunId, Timestamp) {
    let mut world = World::new(2);
    let parent = world.start(A, 0);
    world.work(A, vec![start_child(ParentClosePolicy::Terminate)]);
    world.tick(100);
    world.work(A, vec![]);
    let child = current(&world, A, &child_key()).expect("the child").run.run;
    let to = world.now;
    world.tick(1);
    world.signal(A, "later");
    (world, parent, child, to)
}

fn is_child_running(world: &World, cluster: usize) -> bool {
    current(world, cluster, &child_key()).is_some_and(|child| child.execution.is_running())
}

/// The child has completed in its second run, and the parent has recorded that. After a failover, that run reports its close again.
#[test]
fn a_rewound_parent_waits_for_the_new_result_of_its_child() {
    let (mut world, parent, child, to) = family();
    work_on(&mut world, A, &child_key(), vec![continue_as_new()]);
    world.tick(2_000);
    work_on(&mut world, A, &child_key(), vec![done()]);
    world.tick(100);
    assert!(external_events(&world, A).ends_with("Completed"), "{}", external_events(&world, A));
    rewind(&mut world, child_key(), child, to);
    rewind(&mut world, workflow(), parent, to);
    world.tick(100);
    world.deliver_all();
    world.failover(B, &[A, B]);
    world.tick_far(200);
    assert!(external_events(&world, B).ends_with("Started"), "{}", external_events(&world, B));
    work_on(&mut world, B, &child_key(), vec![done()]);
    world.tick(100);
    assert!(external_events(&world, B).ends_with("ChildWorkflowExecutionStarted ChildWorkflowExecutionCompleted"));
    world.deliver_all();
    world.assert_converged();
}

/// The parent's old run closes between the reset of the child and its own. The policy applies only if the parent is not rewound.
#[test]
fn the_close_of_an_old_run_does_not_close_a_rewound_child() {
    for is_parent_rewound in [true, false] {
        let (mut world, parent, child, to) = family();
        work_on(&mut world, A, &child_key(), vec![]);
        rewind(&mut world, child_key(), child, to);
        world.tick(100);
        world.terminate(A);
        world.tick(1_000);
        assert!(is_child_running(&world, A));
        if is_parent_rewound {
            rewind(&mut world, workflow(), parent, to);
        }
        (0..3).for_each(|_| world.tick_far(60));
        assert_eq!(is_child_running(&world, A), is_parent_rewound);
        assert!(world.state(A, parent).pending_externals.table.is_empty());
    }
}

/// The child's history names the parent's old run.
#[test]
fn a_rewound_parent_can_signal_its_child() {
    let (mut world, parent, child, to) = family();
    work_on(&mut world, A, &child_key(), vec![]);
    rewind(&mut world, child_key(), child, to);
    rewind(&mut world, workflow(), parent, to);
    world.tick(100);
    world.work(A, vec![signal_child("go on")]);
    world.tick(100);
    let events = external_events(&world, A);
    assert!(events.ends_with("ExternalWorkflowExecutionSignaled"), "{events}");
}

#[test]
fn the_close_of_a_rewound_parent_closes_its_rewound_child_at_once() {
    let (mut world, parent, child, to) = family();
    work_on(&mut world, A, &child_key(), vec![]);
    rewind(&mut world, child_key(), child, to);
    rewind(&mut world, workflow(), parent, to);
    world.tick(100);
    world.terminate(A);
    world.tick(100);
    assert!(!is_child_running(&world, A));
}

/// Whether the discarded child runs or has completed, and although its ID may be used only once.
#[test]
fn a_rewound_parent_replaces_a_child_that_it_has_discarded() {
    let mut start_once = start_child(ParentClosePolicy::Abandon);
    if let Some(Attributes::StartChildWorkflowExecutionCommandAttributes(child)) = &mut start_once.attributes {
        child.workflow_id_reuse_policy = WorkflowIdReusePolicy::RejectDuplicate.into();
    }
    for last_commands in [vec![], vec![done()]] {
        let mut world = World::new(2);
        let (to, parent) = (world.now, world.start(A, 0));
        world.tick(1);
        world.work(A, vec![start_once.clone()]);
        world.tick(100);
        work_on(&mut world, A, &child_key(), last_commands);
        rewind(&mut world, workflow(), parent, to);
        world.work(A, vec![start_once.clone()]);
        world.tick(100);
        assert!(is_child_running(&world, A));
        assert_eq!(external_events(&world, A), "StartChildWorkflowExecutionInitiated ChildWorkflowExecutionStarted");
    }
}

/// A reset into the first run terminates the second, whose child the new run does not know.
#[test]
fn a_reset_closes_the_children_that_the_new_run_does_not_take_over() {
    let mut world = World::new(2);
    let first = world.start(A, 0);
    world.tick(1_100);
    world.work(A, vec![continue_as_new()]);
    world.work(A, vec![start_child(ParentClosePolicy::Terminate)]);
    world.tick(100);
    world.reset(A, first, 4);
    world.tick(100);
    world.deliver_all();
    assert!(!is_child_running(&world, A) && !is_child_running(&world, B));
    world.assert_converged();
}

#[test]
fn a_second_reset_spares_the_children_that_both_new_runs_share() {
    let (mut world, parent, _, _) = family();
    for _ in 0..2 {
        world.reset(A, parent, 9);
        world.tick(100);
        assert!(is_child_running(&world, A));
    }
}

#[test]
fn a_reset_is_remembered_along_the_chain_and_in_every_cluster() {
    let mut world = World::new(2);
    let base = world.start(A, 0);
    world.work(A, vec![]);
    let first = world.try_reset(A, base, 4, "first");
    world.tick(1_100);
    world.work(A, vec![continue_as_new()]);
    let second = world.try_reset(A, base, 4, "second");
    world.tick(1_100);
    world.work(A, vec![continue_as_new()]);
    world.deliver_all();
    world.failover(B, &[A, B]);
    let last = current(&world, B, &workflow());
    assert_eq!([world.try_reset(B, base, 4, "first"), world.try_reset(B, base, 4, "second")], [first, second]);
    assert_eq!(current(&world, B, &workflow()), last);
}

fn job() -> WorkflowKey {
    WorkflowKey { workflow: batch::workflow_id("job").as_str().into(), ..workflow() }
}

fn progress(pages: i64, total: i64) -> Progress {
    Progress { total, rewind: Some(Box::new(Checkpoint { pages, ..Checkpoint::default() })), ..Progress::default() }
}

fn start_job(world: &mut World) -> Reply {
    let request = api::StartBatchOperationRequest { job_id: "job".into(), ..Default::default() };
    call(world, job(), None, Call::StartBatch(Box::new(request), progress(0, 0)))
}

#[test]
fn a_job_keeps_the_first_plan_of_a_page() {
    let mut world = World::new(2);
    start_job(&mut world).expect("it starts");
    for progress in [progress(1, 7), progress(1, 8)] {
        call(&mut world, job(), None, Call::ReportBatchProgress { progress, is_done: false }).expect("it is taken");
    }
    assert_eq!(current(&world, A, &job()).and_then(|job| job.batch_progress()), Some(progress(1, 7)));
}

#[test]
fn a_rewind_is_refused_beside_temporal() {
    let mut world = World::new(2);
    let server = TemporalServer { version: "1.32.0".into(), visibility_store: "".into(), http_address: "".into() };
    world.clusters[A].shard.meta.topology.set_temporal(crate::ids::ClusterId(2), server);
    let Err(Failure::FailedPrecondition(refusal)) = start_job(&mut world) else { panic!("the job has started") };
    assert!(refusal.starts_with("cluster b of the namespace is Temporal 1.32.0"), "{refusal}");
}
