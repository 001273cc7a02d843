//! Conversations generated from a seed. They have no recorded output.
//!
//! Each runs twice: without faults, and with some. Both times the checkers must pass, and the clusters must converge at
//! the end. Until a namespace fails over, no fault may change a response.

mod garnish;
mod handover;
mod mix;

use std::{sync::LazyLock, time::Duration};

use simulations::{
    checkers::{Finding, Violation},
    coverage::Coverage,
    plan::BEGIN,
    random::Random,
    run::guarded,
    trace::{Place, Trace},
    world::Outcome,
};

use self::mix::Stock;
use crate::{
    faults::{self, Bears},
    play::{agree, steady},
    rules::{Rules, Trouble},
    script::{ALL, Conversation, Step},
    stage::Cluster,
    steps::Speakers,
};

const PROMISE: &str = "no fault changes a response, and clusters converge, whatever the steps";

/// Parts of the reports that clusters make when replication between them fails.
const COMPLAINTS: [&str; 3] = ["has another state", "quarantines", "cannot send"];

static STOCK: LazyLock<Stock> = LazyLock::new(|| Stock::of(&ALL));

/// Runs the conversations that a seed generates. A violation is reported with the fewest steps that reproduce it.
#[must_use]
pub fn of_seed(seed: u64, keeps_lines: bool) -> Outcome {
    let mut random = Random::of(seed, "drawn conversation", 0);
    let mut trace = Trace::new(BEGIN, keeps_lines);
    let wrong = STOCK.openings(seed).find_map(|opening| {
        let steps = STOCK.draw(opening, &mut random);
        let turns: Vec<_> = steps.into_iter().map(|says| Turn { says, fault: Some(random.number()) }).collect();
        let judged = judge(&turns);
        for (says, sees) in judged.iter().flatten() {
            trace.note(BEGIN, Place::World, "step", None, format_args!("{says}: {sees}"));
        }
        judged.err().map(|wrong| shrink(turns, wrong, judge).to_string())
    });
    let finding = wrong.or_else(|| handover::play(&mut random).err()).map(Finding::of_all);
    Outcome {
        violation: finding.map(|finding| Violation { at: Duration::ZERO, promise: PROMISE, finding }),
        coverage: Coverage::default(),
        elapsed: Duration::ZERO,
        begin: BEGIN,
        happenings: trace.count(),
        hash: trace.hash(),
        lines: trace.into_lines(),
        endings: Vec::new(),
    }
}

/// A step, and the seed of the fault injected before it.
#[derive(Clone)]
struct Turn {
    says: String,
    fault: Option<u64>,
}

/// Steps, each with its output.
type Transcript = Vec<(String, String)>;

/// A violation found in a conversation.
struct Wrong {
    /// Identifies the violation, so that it is recognized in a shorter conversation.
    kind: String,
    text: String,
    /// The steps so far, with the faults.
    steps: Vec<String>,
}

impl std::fmt::Display for Wrong {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\nafter {}", self.text, self.steps.join(" & "))
    }
}

fn judge(turns: &[Turn]) -> Result<Transcript, Wrong> {
    let steps = turns.iter().map(|turn| Step { says: turn.says.clone(), ..Step::default() }).collect();
    let bears = Bears::of(&Conversation { steps, ..Conversation::default() });
    let calm = perform(turns, bears, None)?;
    if Bears::Nothing < bears {
        perform(turns, bears, Some(&calm))?;
    }
    Ok(calm)
}

/// Runs the steps without faults, or with faults if `calm` has the output of the fault-free run.
fn perform(turns: &[Turn], bears: Bears, calm: Option<&Transcript>) -> Result<Transcript, Wrong> {
    let (mut said, mut transcript, mut difference) = (Vec::new(), Transcript::new(), None);
    let mut all_steps = || {
        let mut speakers = Speakers::new();
        speakers.stage.is_directed = bears < Bears::Restarts;
        speakers.stage.rules = Some(Rules::new().into());
        // After a conflict, the order of reads determines which cluster detects what first.
        let (mut is_comparable, mut has_admitted) = (Bears::Restarts <= bears, false);
        for (number, Turn { says, fault }) in turns.iter().enumerate() {
            // An update that is only admitted exists only in memory. A restart loses requests that handlers have not
            // received.
            let is_fragile = has_admitted || !speakers.stage.clusters[speakers.at].outbound.is_empty();
            let fault = fault.filter(|_| calm.is_some() && !is_fragile);
            let fault = fault.and_then(|seed| faults::draw(bears, &speakers, &mut Random::new(seed)));
            let mut lines = Vec::new();
            for says in fault.iter().chain([says]) {
                said.push(says.clone());
                lines.extend(say(&mut speakers, says));
            }
            if let Some(complaint) = lines.iter().find(|line| COMPLAINTS.iter().any(|words| line.contains(words)))
                && !may_complain(&speakers)
            {
                return Err(format!("a cluster reports a replication failure: {complaint}"));
            }
            let seen = lines.join("\n");
            if seen.contains("an answer that nobody waits for") && !said.iter().any(|step| step.contains("hang-up")) {
                return Err("a caller gets two responses".into());
            }
            has_admitted |= seen.contains("Admitted") || says.contains("hang-up");
            // Much state is local to a cluster, such as the attempts of a request to a handler. A restart reorders such
            // requests.
            is_comparable &= !fault.is_some_and(|fault| fault.starts_with("move")) && !says.contains("handler");
            // A shard keeps only in memory that a worker has tried to close a run.
            is_comparable &= !calm.is_some_and(|calm| calm[number].1.contains("workflow is closing"));
            // Workflows that are called concurrently respond in the order in which they are loaded.
            is_comparable &= calm.is_none_or(|calm| calm[number].1.matches("Initiated").count() < 3);
            let should = calm.filter(|_| is_comparable).map(|calm| &calm[number].1);
            if let Some(should) = should.filter(|should| steady(should) != steady(&seen)) {
                return Err(format!("a fault changes a response: it is\n{seen}\nand without faults\n{should}"));
            }
            transcript.push((says.clone(), seen));
        }
        // Events buffered behind a started workflow task have not been replicated.
        let is_buffering =
            speakers.stage.clusters.iter().flat_map(Cluster::states).any(|run| !run.local.buffered.is_empty());
        if !is_buffering
            && !had(&speakers, &[Trouble::Forgery, Trouble::Valve, Trouble::Setting, Trouble::Restore])
            && Bears::Restarts <= bears
        {
            agree(&mut speakers.stage).map_err(|apart| format!("clusters differ: {apart}"))?;
        }
        // Unless the steps name clusters, the standby has only applied replicated events.
        let rests: &[&str] = if bears < Bears::Restarts { &["at a rest", "at b rest"] } else { &["rest"] };
        for rest in rests.iter().filter(|_| calm.is_none()) {
            said.push((*rest).into());
            say(&mut speakers, rest);
        }
        Ok(())
    };
    let assertion = guarded(|| difference = all_steps().err());
    match assertion.or(difference) {
        Some(text) => Err(Wrong {
            kind: text.split(':').take(2).flat_map(str::chars).filter(char::is_ascii_alphabetic).take(80).collect(),
            text,
            steps: said,
        }),
        None => Ok(transcript),
    }
}

/// Whether a step has forged data, blocked a cluster's reads, or removed a run that a peer later requested.
fn may_complain(speakers: &Speakers) -> bool {
    let reads = ["branches", "fetches", "runs", "workflows"];
    speakers.stage.rules.as_ref().is_some_and(|rules| {
        let past = &rules.borrow().past;
        past.had(&[Trouble::Forgery, Trouble::Gone]) || past.touched(&reads)
    })
}

fn had(speakers: &Speakers, kinds: &[Trouble]) -> bool {
    speakers.stage.rules.as_ref().is_some_and(|rules| rules.borrow().past.had(kinds))
}

/// Runs a step and returns its output. The step may refer to a run or task that this conversation does not have.
fn say(speakers: &mut Speakers, step: &str) -> Vec<String> {
    speakers.line(step).unwrap_or_else(|mistake| {
        let mut lines = speakers.stage.sights.take();
        lines.push(format!("{mistake:#}"));
        lines
    })
}

/// Removes steps and faults for as long as the same violation occurs.
fn shrink(mut turns: Vec<Turn>, mut wrong: Wrong, judge: impl Fn(&[Turn]) -> Result<Transcript, Wrong>) -> Wrong {
    loop {
        let before = wrong.steps.len();
        for place in (0..turns.len()).rev() {
            let (mut without_step, mut without_fault) = (turns.clone(), turns.clone());
            without_step.remove(place);
            without_fault[place].fault = None;
            let fails = |fewer: Vec<Turn>| Some((judge(&fewer).err().filter(|same| same.kind == wrong.kind)?, fewer));
            if let Some(smaller) = fails(without_step).or_else(|| fails(without_fault)) {
                (wrong, turns) = smaller;
            }
        }
        if before <= wrong.steps.len() {
            return wrong;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drawn_conversations_keep_their_promises() {
        let broken = (0..1_000)
            .step_by(33)
            .filter_map(|seed| Some(format!("seed {seed}: {}", of_seed(seed, false).violation?.finding.text)));
        assert_eq!(broken.collect::<Vec<_>>(), [""; 0]);
    }

    #[track_caller]
    fn keeps_its_promises(steps: &str) {
        let turns = Vec::from_iter(steps.split(" & ").map(|says| Turn { says: says.into(), fault: None }));
        assert_eq!(judge(&turns).err().map(|wrong| wrong.to_string()), None);
    }

    #[test]
    fn a_blocked_callback_may_have_had_no_attempt() {
        keeps_its_promises(
            "start completion_callbacks=[{nexus.url=http://one} {nexus.url=http://two}] & decide done \
             & handler is-blocked 1s & handler accepts",
        );
    }

    #[test]
    fn a_signal_may_be_too_much_for_a_run_that_another_one_follows_before_the_reply() {
        keeps_its_promises("hold writes & start & signal one & start & set bytes 1 1 1");
    }

    #[test]
    fn the_offer_of_a_task_that_left_the_memory_has_no_timeout() {
        keeps_its_promises("start & decide sticky & update u & move b & at a evict & wait 5s & move a & signal one");
    }

    #[test]
    fn a_query_does_not_wait_for_the_first_task_of_a_zombie() {
        keeps_its_promises("cut a b & start cron_schedule='@every 3s' & move b & start & join a b & on w#1 query");
    }

    #[test]
    fn inputs_are_applied_as_soon_as_their_workflow_has_left_quarantine() {
        keeps_its_promises(
            "start & cut a b & move b & at a delete & delete & at a start \
             & at a namespace hear failover_version=2 replication_config.active_cluster_name=b & move a",
        );
    }

    #[test]
    fn any_thousand_seeds_in_a_row_begin_with_every_written_conversation() {
        for first in [0, 777, u64::MAX - 1_000] {
            let mut openings = Vec::from_iter((first..first + 1_000).flat_map(|seed| STOCK.openings(seed)));
            openings.sort_unstable();
            assert!(1_000 < openings.len() && openings.iter().copied().eq(0..openings.len()), "from {first}");
        }
    }

    #[test]
    fn the_same_seed_draws_the_same_conversation() {
        assert_eq!(of_seed(7, false).hash, of_seed(7, false).hash);
        assert_ne!(of_seed(7, false).hash, of_seed(8, false).hash);
    }

    #[test]
    fn a_finding_has_only_the_steps_that_matter() {
        // A check that reports a violation for a workflow's second signal.
        let strict = |turns: &[Turn]| {
            let transcript = judge(turns)?;
            if transcript.iter().filter(|(_, seen)| seen.contains("Signaled")).count() < 2 {
                return Ok(transcript);
            }
            let steps = transcript.into_iter().map(|(says, _)| says).collect();
            Err(Wrong { kind: "twice".into(), text: String::new(), steps })
        };
        let steps = ["start", "signal one", "wait 1s", "offers", "signal two", "describe"];
        let turns = steps.map(|says| Turn { says: says.into(), fault: None }).to_vec();
        let wrong = strict(&turns).expect_err("there are two signals");
        assert_eq!(shrink(turns, wrong, strict).steps, ["start", "signal one", "signal two"]);
    }
}
