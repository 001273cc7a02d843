//! Runs a conversation, either to compare its output with the recording or to record it.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use replicator::workflow::comparison::summary::Summary;
use simulations::{
    checkers::{Finding, Violation},
    coverage::Coverage,
    plan::BEGIN,
    random::Random,
    run::guarded,
    trace::{Place, Trace, name},
    world::Outcome,
};

use crate::{
    costs::Costs,
    faults::{self, Bears},
    script::{Conversation, Step},
    stage::{Cluster, Stage},
    steps::Speakers,
};

const PROMISE: &str = "a conversation matches its recording";

/// Runs the conversation of a seed. Seeds select conversations round-robin, and every third round has no faults.
///
/// # Panics
///
/// When there are no conversations.
#[must_use]
pub fn of_seed(all: &[Conversation], seed: u64, keeps_lines: bool) -> Outcome {
    let count = all.len() as u64;
    let conversation = &all[(seed % count) as usize];
    let random = (!(seed / count).is_multiple_of(3)).then(|| Random::of(seed, "conversation", 0));
    let (mut trace, mut elapsed) = (Trace::new(BEGIN, keeps_lines), Duration::ZERO);
    let played = play(conversation, random, &mut |stage, step, seen, was_disturbed| {
        elapsed = stage.now.since(BEGIN);
        trace.note(
            stage.now,
            Place::World,
            if step.line == 0 { "fate" } else { "step" },
            None,
            format_args!("{}", step.says),
        );
        compare(step, seen, was_disturbed)
    });
    let finding = played.err().map(|wrong| Finding::of_all(format!("{wrong:#}")));
    Outcome {
        violation: finding.map(|finding| Violation { at: elapsed, promise: PROMISE, finding }),
        coverage: Coverage::default(),
        elapsed,
        begin: BEGIN,
        happenings: trace.count(),
        hash: trace.hash(),
        lines: trace.into_lines(),
        endings: Vec::new(),
    }
}

/// Runs a conversation without faults, and returns the cost of its steps.
pub(crate) fn measure(conversation: &Conversation) -> Result<Costs> {
    let mut costs = Costs::default();
    play(conversation, None, &mut |stage, step, seen, was_disturbed| {
        costs = stage.costs;
        compare(step, seen, was_disturbed)
    })?;
    Ok(costs)
}

fn compare(step: &Step, seen: &[String], was_disturbed: bool) -> Result<()> {
    let [is, should] = [seen, &step.sees].map(|lines| lines.join("\n"));
    let is_same = is == should || was_disturbed && steady(&is) == steady(&should);
    ensure!(is_same, "it is\n{is}\nand should be\n{should}");
    Ok(())
}

/// Runs a conversation without faults, and replaces its expected output with the actual one.
///
/// # Errors
///
/// When a step is invalid, or an invariant is violated. The steps before it are recorded.
pub fn record(conversation: &mut Conversation) -> Result<()> {
    let mut sights = Vec::new();
    let played = play(conversation, None, &mut |_, _, seen, _| {
        sights.push(seen.to_vec());
        Ok(())
    });
    conversation.steps.iter_mut().zip(sights).for_each(|(step, seen)| step.sees = seen);
    played
}

/// Called after each step with its output, and with whether a fault was injected earlier.
type Observer<'a> = &'a mut dyn FnMut(&Stage, &Step, &[String], bool) -> Result<()>;

fn play(conversation: &Conversation, mut random: Option<Random>, observe: Observer<'_>) -> Result<()> {
    let (mut line, mut played) = (0, Ok(()));
    let mut all_steps = || {
        let (mut speakers, bears, mut was_disturbed) = (Speakers::new(), Bears::of(conversation), false);
        speakers.stage.is_directed = bears < Bears::Restarts;
        for step in &conversation.steps {
            line = step.line;
            let fault = random.as_mut().and_then(|random| faults::draw(bears, &speakers, random));
            was_disturbed |= fault.is_some();
            for step in fault.map(|says| Step { says, ..Step::default() }).iter().chain([step]) {
                let seen = speakers.line(&step.says)?;
                observe(&speakers.stage, step, &seen, was_disturbed)?;
            }
        }
        if speakers.ends_apart { Ok(()) } else { agree(&mut speakers.stage) }
    };
    if let Some(assertion) = guarded(|| played = all_steps()) {
        played = Err(anyhow!(assertion));
    }
    played.with_context(|| format!("{}:{line}, {:?}", conversation.file, conversation.title))
}

/// Checks that all clusters end up with the same runs and the same visibility records.
pub(crate) fn agree(stage: &mut Stage) -> Result<()> {
    stage.join_all();
    stage.wait(Duration::from_millis(333));
    let complaint = stage.sights.take().into_iter().find(|line| line.contains("has another state"));
    ensure!(complaint.is_none(), "in the end {complaint:?}");
    let picture = |cluster: &Cluster| -> Vec<_> {
        let of = |run| {
            let listed = cluster.lists.get(run).map(|listed| (listed.status, listed.close_time, listed.memo.clone()));
            let summary = cluster.store.run(run).map(|stored| Summary::of(stored.state));
            (run.run, cluster.store.current(&run.workflow), summary, listed)
        };
        cluster.store.runs().map(of).collect()
    };
    let first = picture(&stage.clusters[0]);
    for (number, other) in stage.clusters.iter().map(picture).enumerate().skip(1) {
        let [ours, theirs] =
            [(&first, &other), (&other, &first)].map(|(one, other)| one.iter().find(|run| !other.contains(run)));
        let text = format!("in the end a has {ours:?}, and {} has {theirs:?}", name(number));
        ensure!(first == other, stage.sights.names.shorten(&text));
    }
    Ok(())
}

/// Removes from a text the numbers that faults may change.
pub(crate) fn steady(text: &str) -> String {
    text.split('~').map(|part| part.trim_start_matches(|sign: char| sign.is_ascii_digit())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::ALL;

    /// The costs test runs all conversations without faults.
    #[test]
    fn conversations_go_as_written_with_faults() {
        let count = ALL.len() as u64;
        let seeds = (count..2 * count).step_by(8);
        let broken = seeds.filter_map(|seed| Some((seed, of_seed(&ALL, seed, false).violation?)));
        let broken: Vec<_> = broken.map(|(seed, broken)| format!("seed {seed}: {}", broken.finding.text)).collect();
        assert!(broken.is_empty(), "{}", broken.join("\n\n"));
    }

    #[test]
    fn a_step_that_makes_no_sense_is_named_with_its_line() {
        let mut conversation = crate::script::read("f", "== Title\nstart\nstrat").remove(0);
        let mistake = record(&mut conversation).unwrap_err();
        assert_eq!(format!("{mistake:#}"), r#"f:3, "Title": there is no step "strat""#);
        assert_eq!(conversation.steps[0].sees, ["run_id=w#1 started=true", "w#1: 1 Started, 2 TaskScheduled"]);
    }
}
