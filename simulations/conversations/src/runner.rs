//! Runs a conversation, either to compare its output with the recording or to record it.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use replicator::{ids::RunKey, workflow::comparison::summary::Summary};
use simulations::{
    checkers::{Finding, Violation},
    coverage::Coverage,
    plan::BEGIN,
    random::Random,
    run::catch_panic,
    trace::{Place, Trace, name},
    world::Outcome,
};

use crate::{
    costs::Costs,
    faults::{self, FaultTolerance},
    script::{Conversation, Step},
    steps::Actors,
    testbed::{Cluster, Testbed},
};

const INVARIANT: &str = "a conversation matches its recording";

/// Runs the conversation of a seed. Seeds select conversations round-robin, and every third round has no faults.
///
/// # Panics
///
/// When there are no conversations.
#[must_use]
pub fn run_seed(all: &[Conversation], seed: u64, keeps_lines: bool) -> Outcome {
    let count = all.len() as u64;
    let conversation = &all[(seed % count) as usize];
    let random = (!(seed / count).is_multiple_of(3)).then(|| Random::of(seed, "conversation", 0));
    let (mut trace, mut elapsed) = (Trace::new(BEGIN, keeps_lines), Duration::ZERO);
    let result = run_conversation(conversation, random, &mut |testbed, step, output, was_disturbed| {
        elapsed = testbed.now.since(BEGIN);
        trace.note(
            testbed.now,
            Place::World,
            if step.line == 0 { "fault" } else { "step" },
            None,
            format_args!("{}", step.text),
        );
        compare(step, output, was_disturbed)
    });
    let finding = result.err().map(|error| Finding::global(format!("{error:#}")));
    Outcome {
        violation: finding.map(|finding| Violation { at: elapsed, invariant: INVARIANT, finding }),
        coverage: Coverage::default(),
        elapsed,
        begin: BEGIN,
        event_count: trace.count(),
        hash: trace.hash(),
        lines: trace.into_lines(),
        final_runs: Vec::new(),
    }
}

/// Runs a conversation without faults, and returns the cost of its steps.
pub(crate) fn measure(conversation: &Conversation) -> Result<Costs> {
    let mut costs = Costs::default();
    run_conversation(conversation, None, &mut |testbed, step, output, was_disturbed| {
        costs = testbed.costs;
        compare(step, output, was_disturbed)
    })?;
    Ok(costs)
}

fn compare(step: &Step, output: &[String], was_disturbed: bool) -> Result<()> {
    let [is, should] = [output, &step.output].map(|lines| lines.join("\n"));
    let is_same = is == should || was_disturbed && strip_varying(&is) == strip_varying(&should);
    ensure!(is_same, "it is\n{is}\nand should be\n{should}");
    Ok(())
}

/// Runs a conversation without faults, and replaces its expected output with the actual one.
///
/// # Errors
///
/// When a step is invalid, or an invariant is violated. The steps before it are recorded.
pub fn record(conversation: &mut Conversation) -> Result<()> {
    let mut outputs = Vec::new();
    let result = run_conversation(conversation, None, &mut |_, _, output, _| {
        outputs.push(output.to_vec());
        Ok(())
    });
    conversation.steps.iter_mut().zip(outputs).for_each(|(step, output)| step.output = output);
    result
}

/// Called after each step with its output, and with whether a fault was injected earlier.
type Observer<'a> = &'a mut dyn FnMut(&Testbed, &Step, &[String], bool) -> Result<()>;

fn run_conversation(conversation: &Conversation, mut random: Option<Random>, observe: Observer<'_>) -> Result<()> {
    let (mut line, mut result) = (0, Ok(()));
    let mut all_steps = || {
        let (mut actors, tolerance, mut was_disturbed) = (Actors::new(), FaultTolerance::of(conversation), false);
        actors.testbed.names_clusters = tolerance < FaultTolerance::Restarts;
        for step in &conversation.steps {
            line = step.line;
            let fault = random.as_mut().and_then(|random| faults::generate(tolerance, &actors, random));
            was_disturbed |= fault.is_some();
            for step in fault.map(|text| Step { text, ..Step::default() }).iter().chain([step]) {
                let output = actors.run_line(&step.text)?;
                observe(&actors.testbed, step, &output, was_disturbed)?;
            }
        }
        if actors.may_diverge { Ok(()) } else { check_converged(&mut actors.testbed) }
    };
    if let Some(assertion) = catch_panic(|| result = all_steps()) {
        result = Err(anyhow!(assertion));
    }
    result.with_context(|| format!("{}:{line}, {:?}", conversation.file, conversation.title))
}

/// Checks that all clusters end up with the same runs and the same visibility records.
pub(crate) fn check_converged(testbed: &mut Testbed) -> Result<()> {
    testbed.join_all();
    testbed.wait(Duration::from_millis(333));
    let mismatch = testbed.printer.take().into_iter().find(|line| line.contains("has another state"));
    ensure!(mismatch.is_none(), "in the end {mismatch:?}");
    let snapshot = |cluster: &Cluster| -> Vec<_> {
        // Each cluster erases a hidden run in its own time.
        let visible = cluster.states().filter(|state| state.local.hidden.is_none()).map(|state| &state.run);
        let of = |run: &RunKey| {
            let listed =
                cluster.visibility.get(run).map(|listed| (listed.status, listed.close_time, listed.memo.clone()));
            let summary = cluster.store.run(run).map(|stored| Summary::from_record(stored.state));
            (run.run, cluster.store.current(&run.workflow) == Some(run.run), summary, listed)
        };
        visible.map(of).collect()
    };
    let first = snapshot(&testbed.clusters[0]);
    for (number, other) in testbed.clusters.iter().map(snapshot).enumerate().skip(1) {
        let [ours, theirs] =
            [(&first, &other), (&other, &first)].map(|(one, other)| one.iter().find(|run| !other.contains(run)));
        let text = format!("in the end a has {ours:?}, and {} has {theirs:?}", name(number));
        ensure!(first == other, testbed.printer.names.shorten(&text));
    }
    Ok(())
}

/// Removes from a text the numbers that faults may change.
pub(crate) fn strip_varying(text: &str) -> String {
    text.split('~').map(|part| part.trim_start_matches(|sign: char| sign.is_ascii_digit())).collect()
}
