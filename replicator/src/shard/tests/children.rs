//! A workflow starts a child, signals it, and is notified of its close: exactly once, despite failures.

mod rewind_contract;
mod rewinds;

use std::{format, string::String, vec, vec::Vec};

use proto::temporal::api::{
    command::v1::{
        Command, SignalExternalWorkflowExecutionCommandAttributes, StartChildWorkflowExecutionCommandAttributes,
        command::Attributes,
    },
    common::v1::{Payload, Payloads, WorkflowExecution, WorkflowType},
    enums::v1::{CommandType, ParentClosePolicy},
    taskqueue::v1::TaskQueue,
    workflowservice::v1 as api,
};

use super::world::{A, B, Wire, World, command, continue_as_new, done, signal_call, workflow};
use crate::{
    ids::{RunKey, WorkflowKey},
    io::{Call, CallId, CallOutcome, Failure, Request, Response},
    stream::Incoming,
    workflow::{MutableState, external::external_request},
};

fn child_key() -> WorkflowKey {
    WorkflowKey { workflow: "child".into(), ..workflow() }
}

fn start_child(policy: ParentClosePolicy) -> Command {
    let attributes = StartChildWorkflowExecutionCommandAttributes {
        workflow_id: "child".into(),
        workflow_type: Some(WorkflowType { name: "part".into() }),
        parent_close_policy: policy.into(),
        ..Default::default()
    };
    let attributes = Attributes::StartChildWorkflowExecutionCommandAttributes(attributes);
    command(CommandType::StartChildWorkflowExecution, attributes)
}

fn signal_child(name: &str) -> Command {
    let attributes = SignalExternalWorkflowExecutionCommandAttributes {
        execution: Some(WorkflowExecution { workflow_id: "child".into(), run_id: String::new() }),
        signal_name: name.into(),
        child_workflow_only: true,
        ..Default::default()
    };
    let attributes = Attributes::SignalExternalWorkflowExecutionCommandAttributes(attributes);
    command(CommandType::SignalExternalWorkflowExecution, attributes)
}

/// The current run of a workflow.
fn current(world: &World, cluster: usize, workflow: &WorkflowKey) -> Option<MutableState> {
    let store = &world.clusters[cluster].store;
    let run = *store.current.get(workflow)?;
    store.state(&RunKey { workflow: workflow.clone(), run })
}

/// A worker takes a workflow's task and completes it.
fn work_on(world: &mut World, cluster: usize, workflow: &WorkflowKey, commands: Vec<Command>) {
    let state = current(world, cluster, workflow).expect("it was started");
    let scheduled = state.workflow_task.pending.as_ref().expect("a task waits").scheduled;
    let poll = api::PollWorkflowTaskQueueRequest {
        task_queue: Some(TaskQueue { name: "orders".into(), ..TaskQueue::default() }),
        ..Default::default()
    };
    let call = Call::StartWorkflowTask { scheduled, request_id: "child poll".into(), poll: poll.into() };
    let run = Some(state.run.run);
    let request_id = world.send(cluster, Request { workflow: workflow.clone(), run, call });
    let Some(Ok(Response::WorkflowTask(task))) = world.reply(cluster, request_id) else { panic!("no task") };
    let completion = api::RespondWorkflowTaskCompletedRequest { commands, ..Default::default() };
    let call = Call::CompleteWorkflowTask(task.claim, completion.into());
    let request_id = world.send(cluster, Request { workflow: workflow.clone(), run, call });
    world.reply(cluster, request_id).expect("it is answered").expect("the completion is taken");
}

/// The parent's history events that concern other workflows.
fn external_events(world: &World, cluster: usize) -> String {
    let run = world.current(cluster).expect("a run").run.run;
    let is_external = |word: &&str| ["Child", "External"].iter().any(|part| word.contains(part));
    let history = world.story(cluster, run);
    let words = history.split(' ').filter(is_external).map(|word| word.split_once(':').map_or(word, |(_, name)| name));
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_parent_records_its_childs_events_once_in_every_cluster() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![start_child(ParentClosePolicy::Terminate), signal_child("go")]);
    world.tick(100);
    assert_eq!(current(&world, A, &child_key()).map(|child| child.signals.count), Some(1));
    work_on(&mut world, A, &child_key(), vec![done()]);
    world.deliver_all();
    world.assert_converged();
    let expected = "StartChildWorkflowExecutionInitiated SignalExternalWorkflowExecutionInitiated \
                    ChildWorkflowExecutionStarted ExternalWorkflowExecutionSignaled ChildWorkflowExecutionCompleted";
    assert_eq!([external_events(&world, A), external_events(&world, B)], [expected, expected]);
    assert!(world.current(A).is_some_and(|parent| parent.pending_externals.table.is_empty()));
    assert!(current(&world, A, &child_key()).is_some_and(|child| child.pending_externals.table.is_empty()));
}

/// The child was started and signalled, and the parent's cluster crashes before it receives the responses. After the
/// restart, or in another cluster, the parent retries.
#[test]
fn a_call_whose_response_was_lost_takes_effect_once() {
    for fails_over in [false, true] {
        let mut world = World::new(2);
        world.start(A, 0);
        world.clusters[A].drops_responses = true;
        world.work(A, vec![start_child(ParentClosePolicy::Terminate), signal_child("go")]);
        world.tick(100);
        let child = current(&world, A, &child_key()).expect("the child is there");
        world.deliver_all();
        assert_eq!(external_events(&world, A).split(' ').count(), 2, "nothing is known of the calls");
        world.clusters[A].drops_responses = false;
        let active = if fails_over { B } else { A };
        if fails_over {
            world.failover(B, &[A, B]);
        } else {
            world.restart(A);
        }
        world.tick(1_000);
        let again = current(&world, active, &child_key()).expect("the child is there");
        assert_eq!((again.run.run, again.signals.count), (child.run.run, 1), "moves: {fails_over}");
        assert!(external_events(&world, active).contains("ChildWorkflowExecutionStarted"));
        assert!(external_events(&world, active).contains("ExternalWorkflowExecutionSignaled"));
        world.deliver_all();
        world.assert_converged();
    }
}

/// The parent closes or continues as new. Its child is handled according to the parent close policy.
#[test]
fn children_follow_the_parent_close_policy() {
    for end in [done(), continue_as_new()] {
        for (policy, expected) in [
            (ParentClosePolicy::Terminate, (false, false)),
            (ParentClosePolicy::RequestCancel, (true, true)),
            (ParentClosePolicy::Abandon, (true, false)),
        ] {
            let mut world = World::new(2);
            world.start(A, 0);
            world.work(A, vec![start_child(policy)]);
            world.tick(100);
            world.work(A, vec![end.clone()]);
            world.tick(100);
            let child = current(&world, A, &child_key()).expect("the child is there");
            assert_eq!((child.is_open(), child.execution.cancel_requested.is_some()), expected, "{policy:?}");
            world.deliver_all();
            world.assert_converged();
        }
    }
}

/// The parent is reset to a point after the child had started. The child has closed since, and does not close twice.
#[test]
fn a_reset_parent_is_notified_of_a_child_that_has_closed() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.work(A, vec![start_child(ParentClosePolicy::Terminate)]);
    world.tick(100);
    world.work(A, vec![]);
    work_on(&mut world, A, &child_key(), vec![done()]);
    world.tick(100);
    let _ = world.reset(A, run, 9);
    world.tick(100);
    assert!(external_events(&world, A).ends_with("ChildWorkflowExecutionStarted ChildWorkflowExecutionCompleted"));
    assert!(world.current(A).is_some_and(|parent| parent.pending_externals.table.is_empty()));
    world.deliver_all();
    world.assert_converged();
}

/// The parent was terminated, and its child with it, or the child closed on its own afterwards. No parent run was open
/// to be notified. Then the parent is reset to a point at which the child was running.
#[test]
fn a_reset_parent_is_notified_of_a_child_that_closed_after_it() {
    use ParentClosePolicy::{Abandon, Terminate};
    for (policy, is_deleted, end) in
        [(Terminate, false, "Terminated"), (Abandon, false, "Completed"), (Abandon, true, "Terminated")]
    {
        let mut world = World::new(2);
        let run = world.start(A, 0);
        world.work(A, vec![start_child(policy)]);
        world.tick(100);
        world.work(A, vec![]);
        world.terminate(A);
        world.tick(100);
        if policy == Abandon {
            work_on(&mut world, A, &child_key(), vec![done()]);
        }
        if is_deleted {
            let request_id = world.send(A, Request { workflow: child_key(), run: None, call: Call::Delete });
            world.reply(A, request_id).expect("it is answered").expect("the child is deleted");
            world.tick(100);
        }
        let _ = world.reset(A, run, 9);
        world.tick(100);
        let end = format!("ChildWorkflowExecutionStarted ChildWorkflowExecution{end}");
        assert!(external_events(&world, A).ends_with(&end), "{}", external_events(&world, A));
        assert!(world.current(A).is_some_and(|parent| parent.pending_externals.table.is_empty()));
        assert!(current(&world, A, &child_key()).is_none_or(|child| child.pending_externals.table.is_empty()));
        world.deliver_all();
        world.assert_converged();
    }
}

/// The child is still running. It notifies the new run when it closes, and is called only once.
#[test]
fn a_reset_parent_is_notified_by_a_child_that_is_still_running() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.work(A, vec![start_child(ParentClosePolicy::Abandon)]);
    world.tick(100);
    world.work(A, vec![]);
    let _ = world.reset(A, run, 9);
    world.tick(100);
    assert!(world.current(A).is_some_and(|parent| parent.pending_externals.needing_call().next().is_none()));
    work_on(&mut world, A, &child_key(), vec![done()]);
    world.tick(100);
    assert!(external_events(&world, A).ends_with("ChildWorkflowExecutionStarted ChildWorkflowExecutionCompleted"));
    world.deliver_all();
    world.assert_converged();
}

/// A worker of the old active cluster holds the new run's workflow task. In the new active cluster, the child's
/// notification must not wait for that task.
#[test]
fn a_reset_parent_is_notified_of_a_child_that_closes_in_another_cluster() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.work(A, vec![start_child(ParentClosePolicy::Abandon)]);
    world.tick(100);
    world.work(A, vec![]);
    let _ = world.reset(A, run, 9);
    world.poll(A);
    world.deliver_all();
    world.failover(B, &[A, B]);
    work_on(&mut world, B, &child_key(), vec![done()]);
    world.tick(100);
    assert!(external_events(&world, B).ends_with("ChildWorkflowExecutionStarted ChildWorkflowExecutionCompleted"));
    world.deliver_all();
    world.assert_converged();
}

/// The child closed in a partitioned cluster, and its parent was notified there. That branch of the parent lost.
#[test]
fn a_parent_is_notified_of_a_close_that_only_a_losing_branch_has() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![start_child(ParentClosePolicy::Terminate)]);
    world.tick(100);
    world.work(A, vec![]);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(B, "won");
    work_on(&mut world, A, &child_key(), vec![done()]);
    world.tick(100);
    assert!(external_events(&world, A).ends_with("ChildWorkflowExecutionCompleted"), "{}", external_events(&world, A));
    world.deliver_namespace(&[A]);
    world.deliver_all();
    world.tick(100);
    world.deliver_all();
    world.tick(100);
    assert!(external_events(&world, B).ends_with("ChildWorkflowExecutionCompleted"), "{}", external_events(&world, B));
    assert!(world.current(B).is_some_and(|parent| parent.pending_externals.table.is_empty()));
    world.deliver_all();
    world.assert_converged();
}

/// The child closed in `a` after its parent had completed there, so nobody received its notification. That completion
/// loses while `a` is a standby, and the namespace fails back before `b` has received the child's close.
#[test]
fn a_parent_whose_close_lost_is_notified_of_a_child_that_closed_meanwhile() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![start_child(ParentClosePolicy::Abandon)]);
    world.tick(100);
    world.work(A, vec![]);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(B, "won");
    world.signal(A, "lost");
    world.work(A, vec![done()]);
    work_on(&mut world, A, &child_key(), vec![done()]);
    world.tick(100);
    world.deliver_namespace(&[A]);
    world.flush();
    world.deliver_to(A);
    world.failover(A, &[A, B]);
    world.deliver_all();
    world.tick(1_000);
    world.deliver_all();
    assert!(external_events(&world, A).ends_with("ChildWorkflowExecutionCompleted"), "{}", external_events(&world, A));
    world.assert_converged();
}

/// A child in another namespace sends its close notification to the cluster that its own cluster believes the parent to
/// be active in.
#[test]
fn a_cluster_unaware_of_the_parents_failover_lets_the_child_retry() {
    let mut world = World::new(2);
    world.failover(B, &[B]);
    world.start(B, 0);
    world.work(B, vec![start_child(ParentClosePolicy::Terminate)]);
    world.tick(100);
    world.clusters[B].drops_responses = true;
    work_on(&mut world, B, &child_key(), vec![done()]);
    let child = current(&world, B, &child_key()).expect("the child");
    let (event, external) = child.pending_externals.needing_call().next().expect("it has to tell its end");
    let request_id = world.send(A, external_request::build_request(&child, None, &world.namespace, *event, external));
    let reply = world.reply(A, request_id).expect("a answers");
    assert_eq!(CallOutcome::from_reply(&reply), None, "{reply:?}");
}

/// The parent's cluster may be unreachable for longer than the retention period.
#[test]
fn a_child_is_retained_until_its_parent_is_notified() {
    let mut world = World::new(2).without_barriers();
    world.start(A, 0);
    world.work(A, vec![start_child(ParentClosePolicy::Abandon)]);
    world.tick(100);
    world.clusters[A].drops_responses = true;
    work_on(&mut world, A, &child_key(), vec![done()]);
    let days = |world: &mut World, days: u64| (0..days).for_each(|_| world.tick_far(24 * 3600));
    days(&mut world, 40);
    assert!(current(&world, A, &child_key()).is_some(), "nobody has answered");
    world.clusters[A].drops_responses = false;
    // The child retries its notification.
    world.restart(A);
    days(&mut world, 2);
    assert!(current(&world, A, &child_key()).is_none());
}

#[test]
fn a_child_is_described_with_the_namespace_of_its_parent() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![start_child(ParentClosePolicy::Terminate)]);
    world.tick(100);
    let mut child = current(&world, A, &child_key()).expect("the child is there");
    std::sync::Arc::make_mut(&mut child.execution.start).attributes.parent_workflow_namespace_id = "another".into();
    let described = crate::workflow::views::describe::describe(&child, &world.namespace, world.now);
    assert_eq!(described.workflow_execution_info.expect("it has one").parent_namespace_id, "another");
}

/// Ten runs use up the shard's limit of 200 calls, and the eleventh is throttled. All responses arrive while their runs
/// are being written, so none of them frees capacity on arrival.
#[test]
fn a_throttled_run_makes_its_calls_when_capacity_is_freed_later() {
    let mut world = World::new(1);
    world.clusters[A].drops_responses = true;
    let keys: Vec<_> =
        (0..11).map(|n| WorkflowKey { workflow: format!("{n}").as_str().into(), ..workflow() }).collect();
    for key in &keys {
        let call = world.start_call(0);
        world.send(A, Request { workflow: key.clone(), run: None, call });
        work_on(&mut world, A, key, vec![signal_child("go"); 20]);
    }
    world.clusters[A].drops_responses = false;
    world.clusters[A].held = Some(Vec::new());
    for key in &keys[..10] {
        world.send(A, Request { workflow: key.clone(), run: None, call: signal_call("busy") });
        let caller = current(&world, A, key).expect("it was started");
        for (event, _) in caller.pending_externals.needing_call() {
            let id = CallId { run: caller.run.clone(), event: *event, is_after_close: false };
            let outcome = CallOutcome::from_reply(&Err(Failure::NotFound("no such workflow".into())));
            world.clusters[A].shard.handle_call_outcome(world.now, id, outcome);
        }
    }
    world.commit_held(A);
    world.tick(1_000);
    let pending =
        keys.iter().map(|key| current(&world, A, key).map(|caller| caller.pending_externals.needing_call().count()));
    assert_eq!(pending.collect::<Vec<_>>(), [Some(0); 11]);
}

/// The parent's shard has replicated the start of the child, and the child's shard has replicated nothing.
#[test]
fn a_child_that_a_failover_lost_is_started_again() {
    let mut world = World::new(2);
    world.start(A, 0);
    let mut command = start_child(ParentClosePolicy::Terminate);
    let input = Some(Payloads { payloads: vec![Payload { data: "order".into(), ..Default::default() }] });
    if let Some(Attributes::StartChildWorkflowExecutionCommandAttributes(child)) = &mut command.attributes {
        child.input.clone_from(&input);
    }
    world.work(A, vec![command]);
    world.tick(100);
    let first = current(&world, A, &child_key()).expect("the child is there").run.run;
    let is_of_child = |wire: &mut Wire| Incoming::parse(&wire.task).is_ok_and(|task| task.run.run == first);
    let late: Vec<Wire> = world.wires.extract_if(.., is_of_child).collect();
    world.deliver_all();
    world.failover(B, &[B]);
    world.tick(1_000);
    world.tick_far(31);
    world.tick_far(11);
    let second = current(&world, B, &child_key()).expect("the child is started again");
    assert_ne!(second.run.run, first);
    assert_eq!(second.execution.start.attributes.input, input);

    world.wires.extend(late);
    world.deliver_all();
    work_on(&mut world, B, &child_key(), vec![done()]);
    world.tick(100);
    assert!(external_events(&world, B).ends_with("ChildWorkflowExecutionStarted ChildWorkflowExecutionCompleted"));
}

/// Lets both clusters of a conflict exchange everything, and settle it.
fn reconcile(world: &mut World) {
    world.deliver_namespace(&[A, B]);
    for _ in 0..4 {
        world.deliver_all();
        world.tick(200);
    }
    world.deliver_all();
    world.assert_converged();
}

/// A parent that waits for its child, and has a workflow task, in both clusters.
fn with_running_child() -> World {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![start_child(ParentClosePolicy::Terminate)]);
    world.tick(100);
    world.deliver_all();
    world
}

#[test]
fn a_signal_that_both_branches_send_arrives_once() {
    for (lost, won, count) in
        [(&["pay"][..], &["pay"][..], 1), (&["pay"], &["refund"], 2), (&["pay"], &["pay", "pay"], 2)]
    {
        let mut world = with_running_child();
        world.failover(B, &[B]);
        // The branches differ in their event ids.
        world.signal(B, "first");
        for (cluster, names) in [(A, lost), (B, won)] {
            world.work(cluster, names.iter().copied().map(signal_child).collect());
        }
        reconcile(&mut world);
        assert_eq!(current(&world, B, &child_key()).unwrap().signals.count, count, "{won:?}");
    }
}

#[test]
fn a_child_continues_only_if_the_close_that_terminated_it_has_lost() {
    for close_loses in [true, false] {
        let mut world = with_running_child();
        world.failover(B, &[B]);
        world.work(A, vec![done()]);
        world.tick(100);
        assert!(!current(&world, A, &child_key()).unwrap().is_open());
        if close_loses {
            world.work(B, vec![]);
        }
        reconcile(&mut world);
        let (parent, child) = (world.current(B).unwrap(), current(&world, B, &child_key()).unwrap());
        assert_eq!([parent.is_open(), child.is_open()], [close_loses; 2]);
        assert!(external_events(&world, B).ends_with("ChildWorkflowExecutionStarted"));
    }
}

#[test]
fn a_parent_waits_for_its_own_child_although_that_of_a_losing_branch_has_completed() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    for cluster in [A, B] {
        world.work(cluster, vec![start_child(ParentClosePolicy::Terminate)]);
        world.tick(100);
    }
    work_on(&mut world, A, &child_key(), vec![done()]);
    reconcile(&mut world);
    assert!(external_events(&world, B).ends_with("ChildWorkflowExecutionStarted"));
    work_on(&mut world, B, &child_key(), vec![done()]);
    reconcile(&mut world);
    assert!(external_events(&world, B).ends_with("ChildWorkflowExecutionCompleted"));
}
