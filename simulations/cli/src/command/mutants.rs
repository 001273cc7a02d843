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
use mutants::{End, Site, Trial, Trials, Workshop, sites};
use serde_json::Value;
use simulations::random::Random;

use crate::{Verdict, args::Mutants, farm};

/// What detected a mutant.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Finder {
    /// A world violated this invariant, or could not continue.
    Worlds(String),
    /// A generated conversation violated an invariant.
    DrawnConversations,
    /// A written conversation differed from its recording.
    Conversations,
    /// Written conversations had the recorded responses, but different costs.
    Costs,
    /// Unit tests failed.
    Tests,
    /// Nothing: the mutant survived.
    Nobody(Effect),
}

/// The effect of a surviving mutant on the worlds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Effect {
    /// No world reached the mutated code.
    Unreached,
    /// The trace is the same as without the mutant. Only the contents of messages may differ.
    SameCourse,
    /// The trace differs.
    OtherCourse,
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
    let seed = args.draw.unwrap_or_else(super::run::seed_of_now);
    let (count, sample) = (all.len(), draw(all, seed, args.sample));
    writeln!(out, "{count} mutation sites, of which seed {seed} samples {}", sample.len().min(args.sample))?;
    out.flush()?;
    if sample.is_empty() {
        return Ok(Verdict::Kept);
    }
    let folder = root.join("target/mutants");
    let workshop = Workshop::open(&root, &folder)?;
    let mut mutants = workshop.put(sample)?;
    while args.sample < mutants.len() {
        mutants.pop_last();
    }
    let jobs = args.jobs.unwrap_or_else(farm::cores).get();
    let worlds = Worlds { program: workshop.simulator()?, folder: folder.join("trials"), seeds: args.seeds };
    let (trials, sound) = worlds.sound(jobs, seed, out)?;
    out.flush()?;
    let mut found: BTreeMap<_, _> = mutants.keys().map(|number| (*number, Finder::Nobody(Effect::Unreached))).collect();
    // Generated conversations go first: they detect most mutants, and those need no worlds.
    try_survivors(&mut found, &worlds.drawn(seed, out)?, jobs, &Finder::DrawnConversations)?;
    for (number, trial) in all_at_once(&survivors(&found, &sound), &trials, jobs)? {
        found.insert(number, of_worlds(&trial, &sound));
    }
    // Each written conversation runs once without faults, and once with.
    let talks = ["conversations".into(), format!("--seeds={}", 2 * conversations::script::ALL.len())];
    let talks = Trials::new(&worlds.program, talks.into(), &folder.join("conversations"), worlds.patience())?;
    try_survivors(&mut found, &talks, jobs, &Finder::Conversations)?;
    let costs = ["conversations".into(), format!("--costs={}", root.join(COSTS).display())];
    let costs = Trials::new(&worlds.program, costs.into(), &folder.join("costs"), worlds.patience())?;
    try_survivors(&mut found, &costs, jobs, &Finder::Costs)?;
    if found.values().any(|finder| matches!(finder, Finder::Nobody(_))) && !args.worlds_only {
        for program in workshop.unit_tests()? {
            let tests = Trials::new(&program, vec!["-q".into()], &folder.join("tests"), TESTS)?;
            // Tests use all cores already.
            try_survivors(&mut found, &tests, 1, &Finder::Tests)?;
        }
    }
    report(&mutants, &found, out)?;
    let program = worlds.program.strip_prefix(&root).unwrap_or(&worlds.program);
    writeln!(out, "\nTo run one of them: {}=NUMBER {} run", mutants::CHOSEN, program.display())?;
    Ok(Verdict::Kept)
}

/// Runs another detector on the mutants that have survived so far.
fn try_survivors(
    found: &mut BTreeMap<u32, Finder>,
    trials: &Trials,
    jobs: usize,
    finder: &Finder,
) -> anyhow::Result<()> {
    let sound = trials.run(0)?;
    ensure!(sound.end == End::Well, "{finder:?} fail without any mutant\n{}", sound.printed);
    let ended = all_at_once(&survivors(found, &sound), trials, jobs)?;
    found.extend(ended.iter().filter(|(_, trial)| trial.end != End::Well).map(|(number, _)| (*number, finder.clone())));
    Ok(())
}

/// The mutants that have survived so far, and whose code a detector reached in its baseline run.
fn survivors(found: &BTreeMap<u32, Finder>, sound: &Trial) -> Vec<u32> {
    sound.reached.iter().copied().filter(|number| matches!(found.get(number), Some(Finder::Nobody(_)))).collect()
}

/// A seeded random sample, with spares for the mutants that do not compile.
fn draw(mut all: Vec<Site>, seed: u64, sample: usize) -> Vec<Site> {
    let mut random = Random::of(seed, "mutants", 0);
    let wanted = (sample + sample / 2 + 1).min(all.len());
    for place in 0..wanted {
        let other = place + random.index(all.len() - place);
        all.swap(place, other);
    }
    all.truncate(wanted);
    all
}

/// The simulator built with mutants.
struct Worlds {
    program: PathBuf,
    folder: PathBuf,
    seeds: u64,
}

impl Worlds {
    fn patience(&self) -> Duration {
        Duration::from_secs(20 + self.seeds / 10)
    }

    fn trials(&self, options: &str) -> anyhow::Result<Trials> {
        let arguments = format!("run --corpus {SEEDS} --seeds 0 --format json {options}");
        Trials::new(&self.program, arguments.split(' ').map(str::to_owned).collect(), &self.folder, self.patience())
    }

    /// Trials that run the generated conversations from a seed on, except those that violate an invariant without a
    /// mutant.
    fn drawn(&self, first: u64, out: &mut impl Write) -> anyhow::Result<Trials> {
        let trials = |more: &str| {
            let arguments = format!("conversations --drawn --from={first} --seeds={} {more}", self.seeds);
            let arguments = arguments.split_whitespace().map(String::from).collect();
            Trials::new(&self.program, arguments, &self.folder.join("drawn"), self.patience())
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
    fn sound(&self, jobs: usize, first: u64, out: &mut impl Write) -> anyhow::Result<(Trials, Trial)> {
        let mut seeds: Vec<String> = (first..first.saturating_add(self.seeds)).map(|seed| seed.to_string()).collect();
        writeln!(out, "each mutant runs {} seeds from {first}", self.seeds)?;
        let all = self.trials(&format!("--jobs {jobs} --keep-going"))?;
        loop {
            fs::write(self.folder.join(SEEDS), seeds.iter().flat_map(|seed| [seed, " nothing\n"]).collect::<String>())?;
            let trial = all.run(0)?;
            if trial.end == End::Well {
                return Ok((self.trials("--jobs 1")?, trial));
            }
            let count = seeds.len();
            for broken in document(&trial)["broken"].as_array().into_iter().flatten() {
                writeln!(out, "skipping seed {}: it violates {} without a mutant", broken["name"], broken["promise"])?;
                seeds.retain(|seed| broken["name"] != *seed);
            }
            ensure!(!seeds.is_empty() && seeds.len() < count, "the simulator fails without any mutant");
        }
    }
}

/// Runs mutants in parallel.
fn all_at_once(numbers: &[u32], trials: &Trials, jobs: usize) -> anyhow::Result<Vec<(u32, Trial)>> {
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

fn of_worlds(trial: &Trial, sound: &Trial) -> Finder {
    match trial.end {
        End::Well if document(trial)["trace"] == document(sound)["trace"] => Finder::Nobody(Effect::SameCourse),
        End::Well => Finder::Nobody(Effect::OtherCourse),
        End::Complains => Finder::Worlds(promise(trial)),
        End::Crashes => Finder::Worlds("the simulator crashed".into()),
        End::NeverEnds => Finder::Worlds("a world timed out".into()),
    }
}

/// The simulator's JSON output.
fn document(trial: &Trial) -> Value {
    serde_json::from_str(&trial.printed).unwrap_or_default()
}

/// The first violated invariant.
fn promise(trial: &Trial) -> String {
    document(trial)["broken"][0]["promise"].as_str().unwrap_or("an unnamed invariant").into()
}

fn report(mutants: &BTreeMap<u32, Site>, found: &BTreeMap<u32, Finder>, out: &mut impl Write) -> anyhow::Result<()> {
    let count = |is_meant: fn(&Finder) -> bool| found.values().filter(|finder| is_meant(finder)).count();
    let (worlds, tests) = (count(|by| matches!(by, Finder::Worlds(_))), count(|by| *by == Finder::Tests));
    let (talks, all) = (count(|by| *by == Finder::Conversations), mutants.len().max(1));
    let (drawn, costs) = (count(|by| *by == Finder::DrawnConversations), count(|by| *by == Finder::Costs));
    let percent = |part: usize| part * 100 / all;
    writeln!(
        out,
        "\n{} mutants: generated conversations find {drawn}, generated worlds {worlds} more ({} % without \
             recorded responses), written conversations {talks} more, their costs {costs} more ({} % by the \
             simulator), unit tests {tests} more ({} % in all)",
        mutants.len(),
        percent(worlds + drawn),
        percent(worlds + drawn + talks + costs),
        percent(worlds + drawn + talks + costs + tests)
    )?;
    let mut promises: BTreeMap<&str, usize> = BTreeMap::new();
    for finder in found.values() {
        if let Finder::Worlds(promise) = finder {
            *promises.entry(promise).or_default() += 1;
        }
    }
    for (promise, count) in promises {
        writeln!(out, "{count:>5}  {promise}")?;
    }
    for (title, is_meant) in [
        ("Found by written conversations, but by nothing generated", Finder::Conversations),
        ("Found by the costs of written conversations, but by no response", Finder::Costs),
        ("Found by unit tests alone", Finder::Tests),
        ("No invariant violated, but the traces differ", Finder::Nobody(Effect::OtherCourse)),
        ("No invariant violated, and the traces are the same", Finder::Nobody(Effect::SameCourse)),
        ("Not reached by any generated world", Finder::Nobody(Effect::Unreached)),
    ] {
        let here = mutants.iter().filter(|(number, _)| found.get(number) == Some(&is_meant));
        let mut lines: Vec<_> =
            here.map(|(number, Site { file, mutant })| (file, mutant.line, &mutant.what, number)).collect();
        if lines.is_empty() {
            continue;
        }
        lines.sort();
        writeln!(out, "\n{title}:")?;
        for (file, line, what, number) in lines {
            writeln!(out, "  {}:{line}  {what} (mutant {number})", file.display())?;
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
const TESTS: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_draws_the_same_mistakes() {
        let site = |line| {
            let mutant = mutants::Mutant { line, range: 0..1, instead: mutants::Instead::Nothing, what: String::new() };
            Site { file: "a.rs".into(), mutant }
        };
        let all: Vec<_> = (0..100).map(site).collect();
        let lines = |seed| draw(all.clone(), seed, 10).iter().map(|site| site.mutant.line).collect::<Vec<_>>();
        assert_eq!(lines(1), lines(1));
        assert_ne!(lines(1), lines(2));
        assert_eq!(lines(1).len(), 16);
        assert_eq!(draw(all, 1, 1000).len(), 100);
    }
}
