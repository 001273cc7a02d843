//! Fires the steps. Each step with `at` begins a sequence, and the sequences run concurrently.

use std::time::Duration;

use futures_util::future::join_all;
use scenario::{Action, Condition, Step};
use tokio::time::{sleep, sleep_until};
use tonic::Status;

use crate::{
    client::{Client, if_found},
    context::Context,
    injector::Injector,
    operator,
    outcome::{Failure, FailureKind},
    shared::{ensure, eventually},
    timeline::Kind,
    traffic::WorkflowKey,
    triggers::Pause,
};

/// Returns when all steps are done, or the scenario has ended and those that have fired are done.
pub(crate) async fn fire_all(context: &Context, injector: &Injector) {
    let sequences = context.scenario.steps.chunk_by(|_, next| next.at.is_none());
    join_all(sequences.enumerate().map(|(number, steps)| fire_sequence(context, injector, number, steps))).await;
}

/// Carries out the operations of `finally`, one after the other.
pub(crate) async fn finish(context: &Context) {
    for (index, step) in context.scenario.finally.iter().enumerate() {
        let Action::Operation(operation) = &step.action else { unreachable!("the parser accepts only operations") };
        sleep(step.after.as_ref().map_or(Duration::ZERO, |after| *after.start())).await;
        context.timeline.record(Kind::Step, &[], operation.to_string());
        match operator::perform(context, operation, &format!("finally-{index}")).await {
            Ok(got) => context.timeline.note(format!("{{{operation}}} {got}")),
            Err(found) => {
                context.fail(Failure {
                    kind: FailureKind::Step,
                    subject: operation.to_string(),
                    line: Some(step.line),
                    found,
                });
            }
        }
    }
}

async fn fire_sequence(context: &Context, injector: &Injector, number: usize, steps: &[Step]) {
    let mut pause = None;
    for (index, step) in steps.iter().enumerate() {
        let fail = |kind, found| {
            context.fail(Failure { kind, subject: step.action.to_string(), line: Some(step.line), found })
        };
        match context.ended.run_until_cancelled(until_due(context, step, &mut pause)).await {
            Some(Ok(())) => {}
            Some(Err(status)) => return fail(FailureKind::NeverFired, status.message().into()),
            None if step.is_optional => return,
            None => {
                let awaited = step.when.as_ref().map_or("its time".into(), |when| format!("{{{when}}}"));
                return fail(FailureKind::NeverFired, format!("the scenario ended before {awaited}"));
            }
        }
        if !matches!(step.action, Action::Fault(..) | Action::Repair(_)) {
            context.timeline.record(Kind::Step, &[], step.action.to_string());
        }
        let done = match &step.action {
            Action::Operation(operation) => {
                pause = None;
                let outcome = operator::perform(context, operation, &format!("step-{number}-{index}")).await;
                outcome.map(|got| context.timeline.note(format!("{{{operation}}} {got}")))
            }
            action => injector.perform(action).await,
        };
        match done {
            // The cluster may have no run that can be damaged that way, or a database that cannot be changed that way.
            Err(found) if step.is_optional && matches!(step.action, Action::Damage(_) | Action::Alteration(_)) => {
                context.timeline.note(found)
            }
            done => done.unwrap_or_else(|found| fail(FailureKind::Step, found)),
        }
    }
}

/// An event's pause lasts through the steps that follow it without waiting.
async fn until_due(context: &Context, step: &Step, pause: &mut Option<Pause>) -> Result<(), Status> {
    if let Some(at) = step.at.as_ref().filter(|at| !at.start().is_zero()) {
        sleep_until(context.timeline.begin + *at.start()).await;
    }
    match &step.when {
        Some(Condition::Active { namespace, cluster }) => {
            *pause = None;
            context.namespaces.wait_for(namespace, |all| all.values().all(|it| it.cluster.as_str() == cluster)).await;
        }
        Some(Condition::Event { event, is_replicated }) => {
            let next = context.gateway.triggers.subscribe(event.clone());
            *pause = None;
            *pause = next.await.ok();
            if let Some(workflow) = pause.as_ref().and_then(|it| it.workflow.as_ref()).filter(|_| *is_replicated) {
                let replicated = eventually(MAX_PAUSE, || check_replicated(context, workflow)).await;
                replicated.map_err(|status| {
                    Status::unavailable(format!("{} was not replicated: {}", workflow.id, status.message()))
                })?;
            }
        }
        None => {}
    }
    if let Some(after) = &step.after {
        *pause = None;
        sleep(*after.start()).await;
    }
    Ok(())
}

async fn check_replicated(context: &Context, workflow: &WorkflowKey) -> Result<(), Status> {
    let mut ends = Vec::new();
    for cluster in context.namespaces.clusters(&workflow.namespace) {
        // A signal or an update may be about to start its workflow.
        let run = if_found(Client::observer(&context.gateway, &cluster).describe(workflow).await)?;
        ends.push(run.map(|run| (run.execution, run.history_length)));
    }
    ensure(ends.iter().all(|end| *end == ends[0]), || "the clusters' histories differ".into())
}

/// Below the timeout of the SDKs' calls.
const MAX_PAUSE: Duration = Duration::from_secs(8);
