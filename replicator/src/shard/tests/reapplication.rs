//! Inputs of losing branches are reapplied to the winner exactly once and in order, despite crashes.

use std::{format, vec, vec::Vec};

use super::{
    resync::{exchange, streaming_world},
    world::{A, B, C, World, continue_as_new, done},
};
use crate::{divergence::InputOutcome, ids::RunId, io::Report, shard::failover::MAX_REAPPLY_DELAY};

fn split_brain(clusters: usize) -> (World, RunId) {
    let mut world = World::new(clusters);
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    (world, run)
}

#[test]
fn inputs_keep_their_order() {
    let (mut world, run) = split_brain(2);
    for n in 0..5 {
        world.signal(A, &format!("{}{n}", if n % 2 == 0 { "_" } else { "s" }));
    }
    world.signal(B, "won");
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.signals(A, run), "won _0~ s1~ _2~ s3~ _4~");
}

/// `b` is waiting for a resync from `a`, which may show that an input has already taken effect. But `a` does not
/// support resyncs.
#[test]
fn reapplication_waits_for_a_resync_for_a_bounded_time() {
    let (mut world, run) = split_brain(2);
    world.clusters[B].shard.reapplications.set_max_reapply_delay(MAX_REAPPLY_DELAY);
    world.signal(A, "one");
    world.signal(B, "two");
    world.deliver_all();
    world.tick(10_000);
    assert_eq!(world.signals(B, run), "two");
    world.tick_far(MAX_REAPPLY_DELAY.as_secs());
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.signals(A, run), "two one~");
}

/// The namespace fails over to `b` and back to `a` before `b` has received the writes of `a`. Temporal loses those.
#[test]
fn from_a_to_b_and_back_to_a_nothing_is_lost() {
    let (mut world, run) = split_brain(2);
    world.signal(A, "one");
    world.signal(B, "two");
    world.flush();
    let (to_b, to_a): (Vec<_>, Vec<_>) = std::mem::take(&mut world.wires).into_iter().partition(|wire| wire.to == B);
    world.failover(A, &[A, B]);
    to_a.iter().for_each(|wire| world.deliver(wire));
    assert_eq!(world.tree(A, run), "*2@1 3@2 4@11 | 3@1");
    assert_eq!(world.signals(A, run), "two one~");
    to_b.iter().for_each(|wire| world.deliver(wire));
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.signals(B, run), "two one~");
}

/// `b` has reapplied the input to its run, which continued as new. `a` receives the last run first.
#[test]
fn inputs_wait_for_a_run_that_is_being_fetched() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.signal(A, "one");
    world.failover(B, &[B]);
    let middle = world.start(B, 0);
    world.flush();
    world.deliver_to(B);
    assert_eq!(world.signals(B, middle), "one~");
    world.work(B, vec![continue_as_new()]);
    world.signal(B, "two");
    let last = world.current(B).unwrap().run.run;
    world.flush();
    let wires = std::mem::take(&mut world.wires);
    world.failover(A, &[A, B]);
    world.delay_fetches(A, Some(middle));
    // The tasks that end the middle run and signal the last one. Each needs a fetch.
    wires[wires.len() - 2..].iter().for_each(|wire| world.deliver(wire));
    assert!(world.has(A, last) && !world.has(A, middle));
    world.delay_fetches(A, None);
    wires.iter().for_each(|wire| world.deliver(wire));
    world.deliver_all();
    world.assert_converged();
    assert_eq!((world.signals(A, middle), world.signals(A, last)), ("one~".into(), "two".into()));
}

/// Reapplied inputs are remembered across restarts and failovers.
#[test]
fn nothing_is_reapplied_twice_across_restarts_and_failovers() {
    let (mut world, run) = split_brain(3);
    world.signal(A, "_one");
    world.signal(B, "two");
    world.deliver_namespace(&[A, B, C]);
    world.deliver_all();
    assert_eq!(world.signals(B, run), "two _one~");
    for (round, to) in [C, A, B, A].into_iter().enumerate() {
        for cluster in [A, B, C] {
            world.restart(cluster);
        }
        world.failover(to, &[A, B, C]);
        world.deliver_all();
        world.signal(to, &format!("more{round}"));
        world.deliver_all();
    }
    world.assert_converged();
    assert_eq!(world.signals(A, run), "two _one~ more0 more1 more2 more3");
}

/// The write that reapplies an input also records that; after a crash before that write, the reapplication is repeated.
#[test]
fn a_pending_reapplication_survives_a_crash() {
    let (mut world, run) = split_brain(2);
    world.signal(A, "one");
    world.signal(B, "two");
    world.flush();
    // The read of the events at the fork succeeds.
    world.clusters[B].store.reads_before_damage = 1;
    world.clusters[B].store.is_damaged = true;
    world.deliver_to(B);
    assert_eq!(world.clusters[B].shard.quarantined().count(), 0);
    assert_eq!(world.signals(B, run), "two", "the losing branch cannot be read");
    world.signal(B, "three");
    world.clusters[B].store.is_damaged = false;
    world.restart(B);
    assert_eq!(world.signals(B, run), "two three one~");
    world.deliver_all();
    world.assert_converged();
}

/// A request id that a caller sent to both sides identifies the same input.
#[test]
fn a_signal_that_was_retried_on_the_winning_side_is_recorded_once() {
    let (mut world, run) = split_brain(2);
    world.signal(A, "same");
    world.signal(B, "same");
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.signals(A, run), "same");
}

/// The retry reached the first run or the second, and the winner has continued as new since.
#[test]
fn a_signal_that_was_retried_in_an_earlier_run_of_the_winner_is_not_reapplied() {
    for runs_before_retry in 0..2 {
        let (mut world, _) = split_brain(2);
        world.signal(A, "same");
        world.signal(A, "other");
        for _ in 0..runs_before_retry {
            world.work(B, vec![continue_as_new()]);
            world.tick(1_000);
        }
        world.signal(B, "same");
        world.work(B, vec![continue_as_new()]);
        world.deliver_all();
        world.assert_converged();
        assert_eq!(current_signals(&world, A), "other~", "runs before the retry: {runs_before_retry}");
    }
}

/// `b` skips the duplicate without an event, so `a` still has it pending when the namespace fails back.
#[test]
fn a_retried_signal_is_not_reapplied_after_continue_as_new_and_failback() {
    let (mut world, run) = split_brain(2);
    world.signal(A, "same");
    world.signal(B, "same");
    world.deliver_namespace(&[A]);
    world.deliver_all();
    world.work(B, vec![continue_as_new()]);
    world.deliver_all();
    world.failover(A, &[A, B]);
    world.tick(1_000);
    world.deliver_all();
    world.assert_converged();
    assert_eq!((world.signals(A, run), current_signals(&world, A)), ("same".into(), "".into()));
}

#[test]
fn a_request_id_from_an_earlier_run_names_the_same_signal_on_both_sides() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.signal(A, "same");
    world.work(A, vec![continue_as_new()]);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(A, "same");
    world.signal(B, "won");
    world.deliver_all();
    assert_eq!(current_signals(&world, B), "won");
}

/// `a` continues the winner's chain, which it has from `b`, before it learns from `c` that its own branch has lost.
#[test]
fn a_run_that_descends_from_the_winning_branch_gets_the_inputs_of_the_losing_one() {
    let mut world = World::new(3);
    world.start(A, 0);
    world.deliver_all();
    world.signal(A, "lost");
    world.work(A, vec![continue_as_new()]);
    world.tick(1_100);
    world.work(A, vec![done()]);
    world.failover(C, &[B, C]);
    world.work(C, vec![continue_as_new()]);
    let deliver = |world: &mut World, from: usize, to: usize| {
        world.flush();
        while let Some(index) = world.wires.iter().position(|wire| (wire.from, wire.to) == (from, to)) {
            let wire = world.wires.remove(index);
            world.deliver(&wire);
        }
    };
    deliver(&mut world, C, B);
    world.failover(B, &[A, B, C]);
    world.signal(B, "won");
    deliver(&mut world, B, A);
    world.failover(A, &[A, B, C]);
    world.tick(1_100);
    world.work(A, vec![continue_as_new()]);
    deliver(&mut world, C, A);
    world.tick(1_000);
    assert_eq!(current_signals(&world, A), "lost~");
}

fn current_signals(world: &World, cluster: usize) -> std::string::String {
    world.signals(cluster, world.current(cluster).expect("the workflow has a run").run.run)
}

/// Buffered events are flushed before branches are compared.
#[test]
fn buffered_events_are_written_before_they_lose() {
    let (mut world, run) = split_brain(2);
    world.poll(A);
    world.signal(A, "kept");
    world.signal(A, "back");
    world.signal(B, "won");
    world.deliver_to(A);
    assert_eq!(world.tree(A, run), "*2@1 3@2 | 7@1", "started, failed, two signals, scheduled");
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.signals(A, run), "won kept~ back~");
}

#[test]
fn a_request_to_cancel_reaches_the_winner() {
    let (mut world, run) = split_brain(2);
    world.cancel(A);
    world.signal(B, "won");
    world.deliver_all();
    assert!(world.state(B, run).execution.cancel_requested.is_none(), "a run that replaces it may still arrive");
    world.tick_far(10);
    world.deliver_all();
    world.assert_converged();
    assert!(world.state(B, run).execution.cancel_requested.is_some());
}

#[test]
fn a_termination_reaches_the_winner_only_if_its_writer_has_quiesced() {
    for (has_quiesced, phase, outcome) in
        [(true, "terminated", InputOutcome::Reapplied), (false, "running", InputOutcome::WriterLost)]
    {
        let mut world = streaming_world(2);
        let run = world.start(A, 0);
        exchange(&mut world);
        world.failover(B, &[B]);
        world.tick(1_000);
        world.terminate(A);
        world.signal(B, "won");
        if has_quiesced {
            world.deliver_namespace(&[A]);
        }
        exchange(&mut world);
        world.tick_far(15);
        exchange(&mut world);
        let outcomes = Vec::from_iter(world.state(B, run).local.input_outcomes.iter().map(|(_, it)| it.outcome));
        assert_eq!((&*world.phase(B, run), &*outcomes), (phase, &[outcome][..]));
    }
}

/// A close that the server initiated is not an input. A request to stop a run does not apply to a run that was started
/// later.
#[test]
fn the_termination_of_a_losing_run_is_not_reapplied() {
    let mut world = World::new(2);
    let older = world.start(A, 0);
    world.flush();
    world.failover(B, &[B]);
    let newer = world.start(B, 0);
    world.deliver_all();
    assert_eq!((world.phase(A, older), world.phase(A, newer)), ("terminated".into(), "running".into()));
    world.deliver_namespace(&[A, B]);
    world.deliver_all();
    assert_eq!(world.phase(B, newer), "running");
}

/// No worker saw the input before its run was terminated. So its reapplication is pending in every cluster, including
/// `a`.
#[test]
fn an_input_of_a_closed_losing_branch_reaches_the_next_run() {
    let (mut world, _) = split_brain(2);
    world.terminate(B);
    world.signal(A, "one");
    world.terminate(A);
    let next = world.start(A, 0);
    world.failover(A, &[A, B]);
    world.signal(A, "two");
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.signals(B, next), "two one~");
}

/// The workflow continued after the run that had the input, so the input is not reapplied again.
#[test]
fn an_input_reapplied_to_a_run_is_not_reapplied_to_the_next() {
    let (mut world, run) = split_brain(3);
    world.signal(A, "_one");
    world.signal(B, "two");
    world.deliver_all();
    world.work(B, vec![done()]);
    let next = world.start(B, 0);
    world.deliver_namespace(&[A, B, C]);
    world.deliver_all();
    world.failover(C, &[A, B, C]);
    world.deliver_all();
    world.assert_converged();
    assert_eq!((world.signals(C, run), world.signals(C, next)), ("two _one~".into(), "".into()));
    let given = |report: &&Report| matches!(report, Report::Reapplied { given, .. } if *given > 0);
    assert_eq!(world.clusters[C].reports.iter().filter(given).count(), 0);
}

/// A losing branch has a copy of an input that is on the winner's own branch. The winner was continued as new
/// meanwhile. The copy is not reapplied to the new run.
#[test]
fn the_winners_own_input_is_not_reapplied_to_its_successor() {
    let (mut world, run) = split_brain(2);
    world.signal(A, "one");
    world.signal(B, "two");
    world.deliver_to(B);
    assert_eq!(world.signals(B, run), "two one~");
    world.failover(A, &[A]);
    world.work(A, vec![continue_as_new()]);
    world.deliver_namespace(&[B]);
    world.deliver_all();
    world.assert_converged();
    let next = world.current(A).unwrap().run.run;
    assert_ne!(next, run);
    assert_eq!((world.signals(A, run), world.signals(A, next)), ("one".into(), "two~".into()));
}

/// A run was continued as new, and lost in another cluster to events that were written to it there. Inputs that both
/// branches have are not reapplied to the next run.
#[test]
fn inputs_from_before_continue_as_new_are_not_reapplied_to_the_successor() {
    let mut world = World::new(3);
    world.start(A, 0);
    world.signal(A, "one");
    world.deliver_all();
    world.work(A, vec![continue_as_new()]);
    let next = world.current(A).unwrap().run.run;
    world.deliver_to(B);
    world.failover(C, &[C]);
    world.signal(C, "two");
    world.failover(B, &[B]);
    world.signal(B, "three");
    world.deliver_namespace(&[A, B, C]);
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.current(B).unwrap().run.run, next);
    assert_eq!(world.signals(B, next), "three two~");
}
