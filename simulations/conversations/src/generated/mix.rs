//! Generates the steps of a new conversation from those of written ones.

use std::time::Duration;

use simulations::random::Random;

use super::extra_fields::{FieldOptions, add_fields};
use crate::{faults::FaultTolerance, notation::duration, script::Conversation};

/// The steps of written conversations.
pub(super) struct Corpus(Vec<Template>);

struct Template {
    file: String,
    /// The kind of execution that it is about, unless that is a workflow. The frontend keeps calls for one kind away
    /// from the others.
    subject: Option<&'static str>,
    /// Whether it can be mixed into other conversations: it holds nothing back, and names no cluster.
    is_mixable: bool,
    /// Whether it waits for minutes or days. Nothing may recur during such a wait.
    is_long: bool,
    steps: Vec<String>,
}

impl Corpus {
    pub(super) fn of(all: &[Conversation]) -> Self {
        let is_costly = |template: &Template| {
            template.steps.iter().any(|step| {
                step.contains("x*2000000")
                    || number_after("repeat", step, |count| count.parse().ok()) > Some(MAX_REPEATS)
            })
        };
        Self(
            all.iter()
                .map(Template::of)
                .filter(|template| !template.steps.is_empty() && !is_costly(template))
                .collect(),
        )
    }

    /// The written conversations with which those of a seed start. Much of the core is reached by only one
    /// conversation, so every round of seeds covers all of them.
    pub(super) fn openings(&self, seed: u64) -> impl Iterator<Item = usize> {
        ((seed % SEEDS_PER_ROUND) as usize..self.0.len()).step_by(SEEDS_PER_ROUND as usize)
    }

    /// Appends another conversation to the opening, or interleaves the two. Some of the mixable ones also get a period
    /// of faults, or a partition.
    pub(super) fn generate(&self, opening: usize, random: &mut Random) -> Vec<String> {
        let first = &self.0[opening];
        let is_related = random.chance(500_000);
        let fits = |other: &&Template| other.is_mixable && other.subject == first.subject;
        let mut others: Vec<_> = self.0.iter().filter(fits).collect();
        if is_related && others.iter().any(|other| other.file == first.file) {
            others.retain(|other| other.file == first.file);
        }
        let (mut steps, other) = (first.steps.clone(), &random.pick(&others).steps);
        let is_whole = !first.is_mixable || random.chance(600_000);
        // The first position at which other steps may be inserted.
        let from = if is_whole { steps.len() } else { 1 };
        steps = interleave(steps, from, other, random);
        let extras = if first.subject.is_none() { &EXTRAS } else { &EXTRAS[..FOR_ANY_SUBJECT] };
        for _ in 0..random.below(3) {
            steps.insert(from + random.index(steps.len() + 1 - from), (*random.pick(extras)).into());
        }
        let (optional_ppm, edge_case_ppm) =
            (*random.pick(&[300_000, 900_000]), if first.is_long { 0 } else { *random.pick(&[0, 0, 200_000]) });
        // A new namespace rejects a start with a search attribute.
        let has_attributes = !steps.iter().any(|step| step.contains("namespace register"));
        let steps = steps
            .iter()
            .map(|step| add_fields(step, FieldOptions { optional_ppm, edge_case_ppm, has_attributes }, random))
            .collect();
        match random.below(if first.is_mixable { 6 } else { 1 }) {
            3 => with_partition(steps, random),
            4 | 5 => with_faults(steps, first.subject.is_none(), random),
            _ => steps,
        }
    }
}

impl Template {
    /// Splits lines into single steps, and hides the output of none.
    fn of(conversation: &Conversation) -> Self {
        let lines = conversation.steps.iter().map(|step| step.text.as_str()).filter(|line| !line.starts_with('#'));
        let bare = |step: &str| {
            // Checkers require that the worker that starts a task also completes it.
            let is_kept = |word: &&str| !["given", "!", "!!"].contains(word) && !word.starts_with("identity=");
            let words = step.split(' ').filter(is_kept);
            words.collect::<Vec<_>>().join(" ")
        };
        // Links contain failover versions, and each cluster has its own randomness.
        let is_stable = |step: &&str| !(step.starts_with("show") && step.contains("links") || step.contains("jitter"));
        let steps: Vec<_> = lines
            .flat_map(|line| line.split(" & "))
            .filter(is_stable)
            .filter(|step| *step != "without-barriers")
            .map(bare)
            .collect();
        let subject = SUBJECTS.into_iter().find(|begins| steps.iter().any(|step| step.contains(begins)));
        let is_local = steps.iter().flat_map(|step| step.split(' ')).any(|word| CLUSTER_LOCAL_STEPS.contains(&word));
        let is_long = steps.iter().any(|step| number_after("wait", step, |time| duration(time).ok()) > Some(MAX_WAIT));
        let is_mixable = !is_local && !is_long && FaultTolerance::Restarts <= FaultTolerance::of(conversation);
        Self { file: conversation.file.clone(), subject, is_mixable, is_long, steps }
    }
}

/// The value that follows `word` in a step.
fn number_after<T>(word: &str, step: &str, read: impl Fn(&str) -> Option<T>) -> Option<T> {
    Vec::from_iter(step.split(' ')).windows(2).filter(|pair| pair[0] == word).find_map(|pair| read(pair[1]))
}

/// Interleaves two lists of steps, keeping the order of each. The second starts at position `from` or later.
fn interleave(mut one: Vec<String>, from: usize, other: &[String], random: &mut Random) -> Vec<String> {
    let mut place = from + random.index(one.len() + 1 - from);
    for step in other {
        one.insert(place, step.clone());
        place += 1;
        while place < one.len() && random.chance(300_000) {
            place += 1;
        }
    }
    one
}

/// Partitions the clusters for some steps, while both consider themselves active. Some steps are sent to both.
fn with_partition(steps: Vec<String>, random: &mut Random) -> Vec<String> {
    let cut = random.index(steps.len() + 1);
    let join = cut + random.index(steps.len() + 1 - cut);
    let mut all = steps[..cut].to_vec();
    all.extend(random.chance(250_000).then(|| RESET_CLOSED_RUNS.into()));
    all.extend(["cut a b", "move b"].map(String::from));
    for step in &steps[cut..join] {
        let places: &[&str] = if step.starts_with("wait") { &[""] } else { random.pick::<&[&str]>(&CLUSTER_PREFIXES) };
        all.extend(places.iter().map(|place| format!("{place}{step}")));
    }
    if random.chance(300_000) {
        all.extend(TAKEN_BACK.map(String::from));
    }
    all.extend(["join a b", "wait 1s"].map(String::from));
    all.extend_from_slice(&steps[join..]);
    all
}

/// Adds a fault that lasts for some steps.
fn with_faults(mut steps: Vec<String>, is_workflow: bool, random: &mut Random) -> Vec<String> {
    let (begins, ends) = random.pick(&FAULT_PERIODS[if is_workflow { 0 } else { FOR_WORKFLOWS }..]);
    let from = random.index(steps.len() + 1);
    let to = from + random.index(steps.len() + 1 - from);
    steps.splice(to..to, ends.split(" & ").map(String::from));
    steps.splice(from..from, begins.split(" & ").map(String::from));
    steps
}

/// The steps that start a period of faults, and those that end it.
const FAULT_PERIODS: [(&str, &str); 25] = [
    ("pause", "unpause"),
    ("poll", "fail-task"),
    ("poll", "wait 11s"),
    ("update extra", "decide accept extra; answer extra"),
    ("query", "decide reply"),
    ("move b", "move a"),
    ("cut a b & wait 1s", "join a b & wait 1s"),
    ("hold writes", "free writes"),
    ("at b hold writes", "at b free writes"),
    ("evict & hold workflows", "free workflows"),
    ("spoil writes unanswered", "wait 1s"),
    ("spoil writes lost", "wait 1s"),
    ("spoil writes unexpected", "wait 1s"),
    ("break writes", "mend writes & wait 1s"),
    ("at b break writes", "at b mend writes & wait 1s"),
    ("evict & break workflows", "mend workflows & wait 1s"),
    ("break calls", "mend calls & wait 11s"),
    ("evict & set cache 0 & at b evict & at b set cache 0", "wait 1s"),
    ("set tail 0 & cut a b", "join a b & wait 1s"),
    ("set backlog-rows 1 & restart & cut a b", "wait 3s & join a b & wait 1s"),
    ("members a", "members a b & wait 1s"),
    ("at b back-up", "at b restore & wait 1s"),
    ("approach b & namespace stop b 1 5s", "wait 200ms & namespace switch b 1 1s"),
    ("namespace stop b 1 5s", "wait 4s & namespace release"),
    ("namespace pair b & given confirmation", "given confirmation & wait 1s & given confirmation & namespace pair"),
];
/// The number of leading entries that need a workflow.
const FOR_WORKFLOWS: usize = 5;

/// The steps that start an execution other than a workflow.
const SUBJECTS: [&str; 4] = ["activity start", "operation start", "schedule create", "batch start"];

/// Steps that may be inserted anywhere.
const EXTRAS: [&str; 11] = [
    "wait 1s",
    "wait 3s",
    "wait 11s",
    "offers",
    "listed",
    "again",
    "take",
    "describe",
    "decide",
    "poll",
    "signal extra",
];
/// The number of leading entries that need no workflow.
const FOR_ANY_SUBJECT: usize = 7;

/// The clusters to which a step is sent during a partition. Without a prefix, that is `b`.
const CLUSTER_PREFIXES: [&[&str]; 4] = [&["at a "], &[""], &["at a ", ""], &["", "at a "]];

/// Configures the namespace to reset a closed workflow for inputs of a losing branch.
const RESET_CLOSED_RUNS: &str = "namespace update update_info.data={'meridian.closed-runs'=reset}";

/// The cluster that lost the namespace takes it back before it has received the other cluster's runs.
const TAKEN_BACK: [&str; 2] =
    ["at a namespace hear failover_version=2 replication_config.active_cluster_name=b", "move a"];

/// Steps that concern one cluster's process, store or connections.
const CLUSTER_LOCAL_STEPS: [&str; 8] =
    ["ends-apart", "restart", "doubt", "back-up", "restore", "release", "disconnect", "remove-cluster"];

const SEEDS_PER_ROUND: u64 = 1_000;
const MAX_WAIT: Duration = Duration::from_secs(70);
const MAX_REPEATS: usize = 140;
