//! Draws the steps of a conversation that nobody wrote, from those of written ones.

use std::time::Duration;

use simulations::random::Random;

use crate::{faults::Bears, notation::duration, script::Conversation};

/// The written conversations that fit into others. They hold nothing up, and do not say where they happen.
pub(super) struct Stock(Vec<Part>);

struct Part {
    file: String,
    /// What it is about, if that is no workflow. The frontend keeps calls for one kind away from the others.
    subject: Option<&'static str>,
    steps: Vec<String>,
}

impl Stock {
    pub(super) fn of(all: &[Conversation]) -> Self {
        let parts = all.iter().filter(|one| Bears::Restarts <= Bears::of(one)).map(Part::of);
        Self(parts.filter(|part| !part.steps.is_empty() && !part.steps.iter().any(|step| is_unfit(step))).collect())
    }

    /// Two or three conversations, shuffled into each other. In every second draw, the clusters are apart for some steps.
    pub(super) fn draw(&self, random: &mut Random) -> Vec<String> {
        let first = random.pick(&self.0);
        let mut steps = first.steps.clone();
        for _ in 0..=random.below(2) {
            let is_related = random.chance(400_000);
            let fits = |other: &&Part| other.subject == first.subject && (!is_related || other.file == first.file);
            let others: Vec<_> = self.0.iter().filter(fits).collect();
            steps = shuffle(steps, &random.pick(&others).steps, random);
        }
        let extras = if first.subject.is_none() { &EXTRAS } else { &EXTRAS[..FOR_ANY_SUBJECT] };
        for _ in 0..random.below(3) {
            steps.insert(1 + random.index(steps.len()), (*random.pick(extras)).into());
        }
        if random.chance(500_000) { apart(steps, random) } else { steps }
    }
}

impl Part {
    /// Each step alone, and none hidden.
    fn of(conversation: &Conversation) -> Self {
        let lines = conversation.steps.iter().map(|step| step.says.as_str()).filter(|line| !line.starts_with('#'));
        let bare = |step: &str| {
            // Checkers hold that whoever takes a task also ends it.
            let is_kept = |word: &&str| !["given", "!", "!!"].contains(word) && !word.starts_with("identity=");
            let words = step.split(' ').filter(is_kept);
            words.collect::<Vec<_>>().join(" ")
        };
        // Links name failover versions, and each cluster has its own chance.
        let is_steady = |step: &&str| !(step.starts_with("show") && step.contains("links") || step.contains("jitter"));
        let steps: Vec<_> = lines.flat_map(|line| line.split(" & ")).filter(is_steady).map(bare).collect();
        let subject = SUBJECTS.into_iter().find(|begins| steps.iter().any(|step| step.contains(begins)));
        Self { file: conversation.file.clone(), subject, steps }
    }
}

/// Whether a step lets clusters differ, or takes long.
fn is_unfit(step: &str) -> bool {
    let words: Vec<_> = step.split(' ').collect();
    let takes_long = |pair: &[&str]| match pair {
        ["wait", time] => duration(time).is_ok_and(|time| LONGEST_WAIT < time),
        ["repeat", count] => count.parse().is_ok_and(|count: usize| MOST_ROUNDS < count),
        _ => false,
    };
    words.iter().any(|word| OF_ONE_CLUSTER.contains(word)) || words.windows(2).any(takes_long)
}

/// The steps of both in their order. The second one joins in somewhere behind the first step.
fn shuffle(mut one: Vec<String>, other: &[String], random: &mut Random) -> Vec<String> {
    let mut place = 1 + random.index(one.len());
    for step in other {
        one.insert(place, step.clone());
        place += 1;
        while place < one.len() && random.chance(300_000) {
            place += 1;
        }
    }
    one
}

/// From some step on the clusters do not hear each other, and both think that they are active. Some steps are said to both.
fn apart(mut steps: Vec<String>, random: &mut Random) -> Vec<String> {
    // A deletion that loses a conflict leaves clusters with other branches. `docs/supported.md` lists that limit.
    steps.retain(|step| !step.ends_with("delete"));
    let cut = random.index(steps.len() + 1);
    let join = cut + random.index(steps.len() + 1 - cut);
    let mut all = steps[..cut].to_vec();
    all.extend(["cut a b", "move b"].map(String::from));
    for step in &steps[cut..join] {
        let places: &[&str] = if step.starts_with("wait") { &[""] } else { random.pick::<&[&str]>(&PLACES) };
        all.extend(places.iter().map(|place| format!("{place}{step}")));
    }
    if random.chance(300_000) {
        all.extend(TAKEN_BACK.map(String::from));
    }
    all.extend(["join a b", "wait 1s"].map(String::from));
    all.extend_from_slice(&steps[join..]);
    all
}

/// The steps that begin something other than a workflow.
const SUBJECTS: [&str; 4] = ["activity start", "operation start", "schedule create", "batch start"];

/// What may come at any place.
const EXTRAS: [&str; 10] =
    ["wait 1s", "wait 3s", "wait 11s", "offers", "listed", "take", "describe", "decide", "poll", "signal extra"];
/// So many of them do not need a workflow.
const FOR_ANY_SUBJECT: usize = 6;

/// Where a step is said while the clusters are apart. Without a place, that is `b`.
const PLACES: [&[&str]; 4] = [&["at a "], &[""], &["at a ", ""], &["", "at a "]];

/// The side that lost the namespace takes it back before it has heard of the other one's runs.
const TAKEN_BACK: [&str; 2] =
    ["at a namespace hear failover_version=2 replication_config.active_cluster_name=b", "move a"];

/// Steps that are about one cluster's process, store or connections.
const OF_ONE_CLUSTER: [&str; 8] =
    ["ends-apart", "restart", "doubt", "back-up", "restore", "release", "disconnect", "remove-cluster"];

const LONGEST_WAIT: Duration = Duration::from_secs(70);
const MOST_ROUNDS: usize = 30;
