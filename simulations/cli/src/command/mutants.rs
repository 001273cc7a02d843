//! `simulate mutants`: mutation testing of the core. Reports which checks detect each mutant.

use std::{
    collections::BTreeMap,
    env, fs,
    io::Write,
    path::{Path, PathBuf},
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use anyhow::ensure;
use mutants::{MutantBuild, Site, Trial, TrialOutcome, Trials, sites};
use serde_json::Value;
use simulations::random::Random;

use crate::{Verdict, args::Mutants, pool};

/// What detected a mutant.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Detector {
    /// A world violated this invariant, or could not continue.
    Worlds(String),
    /// A generated conversation violated an invariant.
    GeneratedConversations,
    /// A written conversation differed from its recording.
    Conversations,
    /// Written conversations had the recorded responses, but different costs.
    Costs,
    /// Unit tests failed.
    Tests,
    /// Nothing: the mutant survived.
    Survived(Effect),
}

/// The effect of a surviving mutant on the worlds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Effect {
    /// No world reached the mutated code.
    Unreached,
    /// The trace is the same as without the mutant. Only the contents of messages may differ.
    SameTrace,
    /// The trace differs.
    DifferentTrace,
}

/// Samples mutants, builds them into a copy of the core, and tries to detect them with worlds, conversations and unit
/// tests.
pub(crate) fn mutants(args: &Mutants, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let root = env::current_dir()?;
    ensure!(root.join("replicator/src/lib.rs").exists(), "run it in the root folder of the repository");
    let folders: Vec<PathBuf> = match args.folders.is_empty() {
        true => FOLDERS.iter().map(|name| Path::new("replicator").join(name)).collect(),
        false => args.folders.clone(),
    };
    let all = sites(&root, &folders, args.changed.as_deref())?;
    let seed = args.draw.unwrap_or_else(super::run::seed_from_clock);
    let (count, sample) = (all.len(), sample_sites(all, seed, args.sample));
    writeln!(out, "{count} mutation sites, of which seed {seed} samples {}", sample.len().min(args.sample))?;
    out.flush()?;
    if sample.is_empty() {
        return Ok(Verdict::Passed);
    }
    let folder = root.join("target/mutants");
    let workshop = MutantBuild::open(&root, &folder)?;
    let mut mutants = workshop.put(sample)?;
    while args.sample < mutants.len() {
        mutants.pop_last();
    }
    let jobs = args.jobs.unwrap_or_else(pool::cores).get();
    let worlds = Worlds { binary: workshop.simulator()?, folder: folder.join("trials"), seeds: args.seeds };
    let (trials, baseline) = worlds.baseline(jobs, seed, out)?;
    out.flush()?;
    let mut found: BTreeMap<_, _> =
        mutants.keys().map(|number| (*number, Detector::Survived(Effect::Unreached))).collect();
    // Generated conversations go first: they detect most mutants, and those need no worlds.
    try_survivors(&mut found, &worlds.generated(seed, out)?, jobs, &Detector::GeneratedConversations)?;
    for (number, trial) in run_in_parallel(&survivors(&found, &baseline), &trials, jobs)? {
        found.insert(number, classify(&trial, &baseline));
    }
    // Each written conversation runs once without faults, and once with.
    let written = ["conversations".into(), format!("--seeds={}", 2 * conversations::script::ALL.len())];
    let written = Trials::new(&worlds.binary, written.into(), &folder.join("conversations"), worlds.timeout())?;
    try_survivors(&mut found, &written, jobs, &Detector::Conversations)?;
    let costs = ["conversations".into(), format!("--costs={}", root.join(COSTS).display())];
    let costs = Trials::new(&worlds.binary, costs.into(), &folder.join("costs"), worlds.timeout())?;
    try_survivors(&mut found, &costs, jobs, &Detector::Costs)?;
    if found.values().any(|detector| matches!(detector, Detector::Survived(_))) && !args.worlds_only {
        for binary in workshop.unit_tests()? {
            let tests = Trials::new(&binary, vec!["-q".into()], &folder.join("tests"), TEST_TIMEOUT)?;
            // Tests use all cores already.
            try_survivors(&mut found, &tests, 1, &Detector::Tests)?;
        }
    }
    report(&mutants, &found, out)?;
    let binary = worlds.binary.strip_prefix(&root).unwrap_or(&worlds.binary);
    writeln!(out, "\nTo run one of them: {}=NUMBER {} run", mutants::CHOSEN, binary.display())?;
    Ok(Verdict::Passed)
}

/// Runs another detector on the mutants that have survived so far.
fn try_survivors(
    found: &mut BTreeMap<u32, Detector>,
    trials: &Trials,
    jobs: usize,
    detector: &Detector,
) -> anyhow::Result<()> {
    let baseline = trials.run(0)?;
    ensure!(baseline.end == TrialOutcome::Passed, "{detector:?} fail without any mutant\n{}", baseline.printed);
    let ended = run_in_parallel(&survivors(found, &baseline), trials, jobs)?;
    found.extend(
        ended
            .iter()
            .filter(|(_, trial)| trial.end != TrialOutcome::Passed)
            .map(|(number, _)| (*number, detector.clone())),
    );
    Ok(())
}

/// The mutants that have survived so far, and whose code a detector reached in its baseline run.
fn survivors(found: &BTreeMap<u32, Detector>, baseline: &Trial) -> Vec<u32> {
    baseline.reached.iter().copied().filter(|number| matches!(found.get(number), Some(Detector::Survived(_)))).collect()
}

/// A seeded random sample, with spares for the mutants that do not compile.
fn sample_sites(mut all: Vec<Site>, seed: u64, sample: usize) -> Vec<Site> {
    let mut random = Random::of(seed, "mutants", 0);
    let count = (sample + sample / 2 + 1).min(all.len());
    for index in 0..count {
        let other = index + random.index(all.len() - index);
        all.swap(index, other);
    }
    all.truncate(count);
    all
}

/// The simulator built with mutants.
struct Worlds {
    binary: PathBuf,
    folder: PathBuf,
    seeds: u64,
}

impl Worlds {
    fn timeout(&self) -> Duration {
        Duration::from_secs(20 + self.seeds / 10)
    }

    fn trials(&self, options: &str) -> anyhow::Result<Trials> {
        let arguments = format!("run --corpus {SEEDS} --seeds 0 --format json {options}");
        Trials::new(&self.binary, arguments.split(' ').map(str::to_owned).collect(), &self.folder, self.timeout())
    }

    /// Trials that run the generated conversations from a seed on, except those that violate an invariant without a
    /// mutant.
    fn generated(&self, first: u64, out: &mut impl Write) -> anyhow::Result<Trials> {
        let trials = |more: &str| {
            let arguments = format!("conversations --drawn --from={first} --seeds={} {more}", self.seeds);
            let arguments = arguments.split_whitespace().map(String::from).collect();
            Trials::new(&self.binary, arguments, &self.folder.join("drawn"), self.timeout())
        };
        let printed = trials("--keep-going")?.run(0)?.printed;
        let mut except = String::new();
        for (seed, _) in printed.lines().filter_map(|line| line.strip_prefix("seed ")?.split_once(':')) {
            writeln!(
                out,
                "skipping the generated conversation of seed {seed}: it violates an invariant without a mutant"
            )?;
            except += &format!(" --except={seed}");
        }
        trials(&except)
    }

    /// Chooses the seeds: those from `first` on that violate no invariant without a mutant. Returns the trials that run
    /// them, and their baseline result.
    fn baseline(&self, jobs: usize, first: u64, out: &mut impl Write) -> anyhow::Result<(Trials, Trial)> {
        let mut seeds: Vec<String> = (first..first.saturating_add(self.seeds)).map(|seed| seed.to_string()).collect();
        writeln!(out, "each mutant runs {} seeds from {first}", self.seeds)?;
        let all = self.trials(&format!("--jobs {jobs} --keep-going"))?;
        loop {
            fs::write(self.folder.join(SEEDS), seeds.iter().flat_map(|seed| [seed, " nothing\n"]).collect::<String>())?;
            let trial = all.run(0)?;
            if trial.end == TrialOutcome::Passed {
                return Ok((self.trials("--jobs 1")?, trial));
            }
            let count = seeds.len();
            for violation in document(&trial)["broken"].as_array().into_iter().flatten() {
                writeln!(
                    out,
                    "skipping seed {}: it violates {} without a mutant",
                    violation["name"], violation["promise"]
                )?;
                seeds.retain(|seed| violation["name"] != *seed);
            }
            ensure!(!seeds.is_empty() && seeds.len() < count, "the simulator fails without any mutant");
        }
    }
}

/// Runs mutants in parallel.
fn run_in_parallel(numbers: &[u32], trials: &Trials, jobs: usize) -> anyhow::Result<Vec<(u32, Trial)>> {
    let (next, ended) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || -> anyhow::Result<()> {
        while let Some(number) = numbers.get(next.fetch_add(1, Ordering::Relaxed)) {
            let trial = trials.run(*number)?;
            ended.lock().expect("the lock is not poisoned").push((*number, trial));
        }
        Ok(())
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("the worker does not panic"))
    })?;
    Ok(ended.into_inner().expect("the lock is not poisoned"))
}

fn classify(trial: &Trial, baseline: &Trial) -> Detector {
    match trial.end {
        TrialOutcome::Passed if document(trial)["trace"] == document(baseline)["trace"] => {
            Detector::Survived(Effect::SameTrace)
        }
        TrialOutcome::Passed => Detector::Survived(Effect::DifferentTrace),
        TrialOutcome::Failed => Detector::Worlds(invariant(trial)),
        TrialOutcome::Crashed => Detector::Worlds("the simulator crashed".into()),
        TrialOutcome::TimedOut => Detector::Worlds("a world timed out".into()),
    }
}

/// The simulator's JSON output.
fn document(trial: &Trial) -> Value {
    serde_json::from_str(&trial.printed).unwrap_or_default()
}

/// The first violated invariant.
fn invariant(trial: &Trial) -> String {
    document(trial)["broken"][0]["promise"].as_str().unwrap_or("an unnamed invariant").into()
}

fn report(mutants: &BTreeMap<u32, Site>, found: &BTreeMap<u32, Detector>, out: &mut impl Write) -> anyhow::Result<()> {
    let count = |selected: fn(&Detector) -> bool| found.values().filter(|detector| selected(detector)).count();
    let (worlds, tests) = (count(|by| matches!(by, Detector::Worlds(_))), count(|by| *by == Detector::Tests));
    let (written, all) = (count(|by| *by == Detector::Conversations), mutants.len().max(1));
    let (generated, costs) = (count(|by| *by == Detector::GeneratedConversations), count(|by| *by == Detector::Costs));
    let percent = |part: usize| part * 100 / all;
    writeln!(
        out,
        "\n{} mutants: generated conversations find {generated}, generated worlds {worlds} more ({} % without \
             recorded responses), written conversations {written} more, their costs {costs} more ({} % by the \
             simulator), unit tests {tests} more ({} % in all)",
        mutants.len(),
        percent(worlds + generated),
        percent(worlds + generated + written + costs),
        percent(worlds + generated + written + costs + tests)
    )?;
    let mut invariants: BTreeMap<&str, usize> = BTreeMap::new();
    for detector in found.values() {
        if let Detector::Worlds(invariant) = detector {
            *invariants.entry(invariant).or_default() += 1;
        }
    }
    for (invariant, count) in invariants {
        writeln!(out, "{count:>5}  {invariant}")?;
    }
    for (title, selected) in [
        ("Found by written conversations, but by nothing generated", Detector::Conversations),
        ("Found by the costs of written conversations, but by no response", Detector::Costs),
        ("Found by unit tests alone", Detector::Tests),
        ("No invariant violated, but the traces differ", Detector::Survived(Effect::DifferentTrace)),
        ("No invariant violated, and the traces are the same", Detector::Survived(Effect::SameTrace)),
        ("Not reached by any generated world", Detector::Survived(Effect::Unreached)),
    ] {
        let here = mutants.iter().filter(|(number, _)| found.get(number) == Some(&selected));
        let mut lines: Vec<_> =
            here.map(|(number, Site { file, mutant })| (file, mutant.line, &mutant.description, number)).collect();
        if lines.is_empty() {
            continue;
        }
        lines.sort();
        writeln!(out, "\n{title}:")?;
        for (file, line, description, number) in lines {
            writeln!(out, "  {}:{line}  {description} (mutant {number})", file.display())?;
        }
    }
    Ok(())
}

/// The folders of the core that contain decision logic.
const FOLDERS: &[&str] =
    &["types/src/history", "types/src/namespace", "src/ndc", "src/shard", "src/stream", "src/workflow"];

/// The costs of written conversations without a mutant.
const COSTS: &str = "simulations/conversations/costs.txt";

/// The file with the seeds that every mutant runs.
const SEEDS: &str = "seeds.txt";

/// Timeout for the core's unit tests.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_samples_the_same_mutants() {
        let site = |line| {
            let mutant = mutants::Mutant {
                line,
                range: 0..1,
                replacement: mutants::Replacement::Nothing,
                description: String::new(),
            };
            Site { file: "a.rs".into(), mutant }
        };
        let all: Vec<_> = (0..100).map(site).collect();
        let lines = |seed| sample_sites(all.clone(), seed, 10).iter().map(|site| site.mutant.line).collect::<Vec<_>>();
        assert_eq!(lines(1), lines(1));
        assert_ne!(lines(1), lines(2));
        assert_eq!(lines(1).len(), 16);
        assert_eq!(sample_sites(all, 1, 1000).len(), 100);
    }
}
