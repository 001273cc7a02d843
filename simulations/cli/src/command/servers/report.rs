//! The human-readable report on worlds of whole servers.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    io::{self, Write},
    time::Duration,
};

use super::result::WorldResult;
use crate::report::{planted, text::number};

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
pub(super) fn summary(result: &[WorldResult], took: Duration, out: &mut impl Write) -> io::Result<()> {
    let broken = result.iter().filter(|result| result.broken.is_some()).count() as u64;
    let verdict = match broken {
        0 => "no invariant violated".to_owned(),
        broken => format!("{} violated an invariant", number(broken)),
    };
    let (count, seconds) = (result.len() as u64, took.as_secs_f64().max(0.001));
    writeln!(out, "{} worlds in {seconds:.1} s, {verdict}", number(count))?;
    let simulated: Duration = result.iter().map(|result| result.elapsed).sum();
    writeln!(
        out,
        "{} seeds/min; {} simulated s, {} a second; {} bytes on the wire, trace {:016x}",
        number((count as f64 / seconds * 60.0) as u64),
        number(simulated.as_secs()),
        number((simulated.as_secs_f64() / seconds) as u64),
        number(result.iter().map(|result| result.bytes).sum()),
        trace(result),
    )?;
    writeln!(out, "\nexercised{:>44}{:>12}", "times", "in worlds")?;
    let mut counts: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for (what, count) in result.iter().flat_map(|result| &result.counts) {
        let (times, worlds) = counts.entry(what).or_default();
        *times += count;
        *worlds += 1;
    }
    for (what, (times, worlds)) in counts {
        writeln!(out, "  {what:<40} {:>10} {:>11}", number(times), number(worlds))?;
    }
    writeln!(out)
}

/// Prints a one-line result of a world.
pub(super) fn one(result: &WorldResult, out: &mut impl Write) -> io::Result<()> {
    let verdict = if result.broken.is_none() { "violated no invariant" } else { "violated an invariant" };
    let WorldResult { world, trace, bytes, elapsed, .. } = result;
    let (seconds, bytes) = (elapsed.as_secs_f64(), number(*bytes));
    writeln!(out, "{world} {verdict}: {seconds:.3} simulated s, {bytes} bytes on the wire, trace {trace:016x}")
}

/// Prints a violation. The seed or the plan is both the first and the last word.
pub(super) fn violation(result: &WorldResult, out: &mut impl Write) -> io::Result<()> {
    let Some(broken) = &result.broken else { return Ok(()) };
    writeln!(out, "{} violated an invariant after {:.3} s", result.world, broken.at.as_secs_f64())?;
    writeln!(out, "  invariant: {}", broken.promise)?;
    writeln!(out, "  found:     {}", broken.text)?;
    if let Some(subject) = &broken.subject {
        writeln!(out, "  about:     {subject}")?;
    }
    let options = result.world.options().join(OsStr::new(" "));
    writeln!(out, "\nReplay it: simulate servers{} --log {}\n", planted(), options.display())
}

/// Prints the event log and the counts.
pub(super) fn event_log(result: &WorldResult, out: &mut impl Write) -> io::Result<()> {
    for (at, what) in &result.story {
        writeln!(out, "{:>11.6} {what}", at.as_secs_f64())?;
    }
    for (what, count) in &result.counts {
        writeln!(out, "{what:<40} {count:>10}")?;
    }
    Ok(())
}

/// A combined hash of the traces of all worlds.
fn trace(result: &[WorldResult]) -> u64 {
    result.iter().fold(0, |all, result| (all ^ result.trace).rotate_left(7).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use servers::run::Kind;

    use super::{
        super::result::{ReportedViolation, World},
        *,
    };

    #[test]
    fn a_violation_is_reported_with_its_replay_command() {
        let broken = ReportedViolation {
            at: Duration::from_millis(12_500),
            promise: "histories are the same everywhere".into(),
            text: "they differ".into(),
            subject: Some("order-3".into()),
        };
        let (elapsed, story) = (Duration::from_secs(20), Vec::new());
        let counts = [("fault: crash".to_owned(), 2)].into();
        let result = WorldResult {
            world: World::Seed(Kind::Workflows, 7),
            broken: Some(broken),
            trace: 1,
            bytes: 2_000,
            elapsed,
            counts,
            methods: Default::default(),
            story,
        };
        let mut output = Vec::new();
        super::violation(&result, &mut output).unwrap();
        summary(&[result], Duration::from_secs(1), &mut output).unwrap();
        let output = String::from_utf8(output).unwrap();
        for part in [
            "7 violated an invariant after 12.500 s\n",
            "invariant: histories are the same everywhere\n",
            "about:     order-3\n",
            " --log --seed 7\n",
            "1 worlds in 1.0 s, 1 violated an invariant\n\
             60 seeds/min; 20 simulated s, 20 a second; 2,000 bytes on the wire",
        ] {
            assert!(output.contains(part), "{part}: {output}");
        }
    }
}
