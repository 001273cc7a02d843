//! The human-readable report on worlds of whole servers.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    io::{self, Write},
    time::Duration,
};

use scenario_runner::Failure;

use super::result::{Options, WorldResult};
use crate::report::text::number;

/// Prints which seeds will run.
pub(super) fn announce(first: u64, count: Option<u64>, out: &mut impl Write) -> io::Result<()> {
    match count {
        Some(0) => {}
        Some(count) => {
            writeln!(out, "whole servers, seeds {first} to {}\n", first.wrapping_add(count.saturating_sub(1)))?
        }
        None => writeln!(out, "whole servers, seeds from {first}\n")?,
    }
    out.flush()
}

/// Prints the throughput, and what was exercised.
pub(super) fn summary(results: &[WorldResult], out: &mut impl Write) -> io::Result<()> {
    let verdict = match results.iter().filter(|it| !it.has_passed()).count() {
        0 => "no invariant violated".to_owned(),
        failed => format!("{} failed", number(failed as u64)),
    };
    let minutes = minutes(results.iter().map(|it| it.took).sum());
    writeln!(out, "{} worlds in {minutes:.1} CPU minutes, {verdict}", number(results.len() as u64))?;
    let all = || results.iter().map(|it| &it.findings);
    let losses: u64 = all().map(|it| it.losses).sum();
    writeln!(
        out,
        "{} region losses, {} a CPU minute; {} simulated s; {} bytes on the wire; trace {:016x}",
        number(losses),
        number((losses as f64 / minutes) as u64),
        number(all().map(|it| it.elapsed).sum::<Duration>().as_secs()),
        number(all().map(|it| it.bytes).sum()),
        BuildHasherDefault::<DefaultHasher>::default().hash_one(Vec::from_iter(all().map(|it| &it.outcome.trace))),
    )?;
    writeln!(out, "\nexercised{:>44}{:>12}", "times", "in worlds")?;
    let mut counts: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    for (what, count) in results.iter().flat_map(exercised).filter(|(_, count)| 0 < *count) {
        let (times, worlds) = counts.entry(what).or_default();
        *times += count;
        *worlds += 1;
    }
    for (what, (times, worlds)) in counts {
        writeln!(out, "  {what:<40} {:>10} {:>11}", number(times), number(worlds))?;
    }
    writeln!(out)
}

/// Prints each kind of failure once, with the CPU time until its first world. `results` are in the order of their worlds.
pub(super) fn failures(results: &[WorldResult], options: &Options, out: &mut impl Write) -> io::Result<()> {
    let (mut kinds, mut spent) = (Vec::<(&Failure, Duration, Vec<&WorldResult>)>::new(), Duration::ZERO);
    for result in results {
        spent += result.took;
        for failure in result.failures() {
            match kinds.iter_mut().find(|(first, ..)| first.is_like(failure)) {
                Some((.., worlds)) => worlds.push(result),
                None => kinds.push((failure, spent, vec![result])),
            }
        }
    }
    for (failure, spent, worlds) in kinds {
        let names = Vec::from_iter(worlds.iter().take(MAX_NAMED).map(|it| it.world.to_string())).join(", ");
        let more =
            if MAX_NAMED < worlds.len() { format!(" and {} more", worlds.len() - MAX_NAMED) } else { String::new() };
        writeln!(out, "{failure}\n  first after {:.1} CPU minutes; in {names}{more}", minutes(spent))?;
        writeln!(out, "  Replay it: simulate servers --log {}\n", worlds[0].world.arguments(options).join(" "))?;
    }
    Ok(())
}

/// Prints the result of one world.
pub(super) fn one(result: &WorldResult, out: &mut impl Write) -> io::Result<()> {
    let (verdict, findings) = (if result.has_passed() { "violated no invariant" } else { "failed" }, &result.findings);
    let (seconds, bytes, trace) =
        (findings.elapsed.as_secs_f64(), number(findings.bytes), findings.outcome.trace.as_deref());
    writeln!(
        out,
        "{} {verdict}: {seconds:.3} simulated s, {bytes} bytes on the wire, trace {}",
        result.world,
        trace.unwrap_or("unknown")
    )?;
    if let Some(loss) = &findings.fatal_loss {
        writeln!(out, "  in a fork that lost {} at {:.3} s", loss.cluster, loss.at.as_secs_f64())?;
    }
    result.failures().iter().try_for_each(|failure| writeln!(out, "  {failure}"))
}

/// Prints the event log and the counts.
pub(super) fn event_log(result: &WorldResult, out: &mut impl Write) -> io::Result<()> {
    for (at, what) in &result.findings.log {
        writeln!(out, "{at:>9.3} {what}")?;
    }
    exercised(result).try_for_each(|(what, count)| writeln!(out, "{what:<40} {count:>10}"))
}

fn exercised(WorldResult { findings, .. }: &WorldResult) -> impl Iterator<Item = (String, u64)> {
    let exemptions = findings.outcome.exemptions.iter().map(|(name, count)| (format!("exempt: {name}"), *count));
    let probes = findings.probes.iter().map(|name| (format!("probe: {name}"), 1));
    findings.counts.clone().into_iter().chain(exemptions).chain(probes)
}

fn minutes(time: Duration) -> f64 {
    time.as_secs_f64().max(0.001) / 60.0
}

/// How many worlds are named for a kind of failure.
const MAX_NAMED: usize = 20;

#[cfg(test)]
mod tests {
    use scenario_runner::Outcome;
    use servers::{generator::Coin, run::Findings};

    use super::{super::result::World, *};

    #[test]
    fn a_kind_of_failure_is_reported_once_with_its_time_and_its_replay_command() {
        let result = |seed, failures| {
            let mut outcome = Outcome::default();
            outcome.failures = failures;
            let findings = Findings { outcome, losses: 3, ..Findings::default() };
            WorldResult { world: World::Seed(seed), coins: Default::default(), findings, took: Duration::from_secs(30) }
        };
        let failure = |found| vec![Failure::invariant("no input is applied twice", found)];
        let results =
            [result(6, Vec::new()), result(7, failure("one has it twice")), result(8, failure("two has it twice"))];
        let (mut options, mut output) = (Options::default(), Vec::new());
        options.aim.with.push(Coin::Rewind);
        summary(&results, &mut output).unwrap();
        failures(&results, &options, &mut output).unwrap();
        let output = String::from_utf8(output).unwrap();
        assert!(
            output.starts_with("3 worlds in 1.5 CPU minutes, 2 failed\n9 region losses, 6 a CPU minute;"),
            "{output}"
        );
        let end = "\"no input is applied twice\": one has it twice\n  first after 1.0 CPU minutes; in 7, 8\n  \
                   Replay it: simulate servers --log --with=Rewind --seed 7\n\n";
        assert!(output.ends_with(end), "{output}");
    }
}
