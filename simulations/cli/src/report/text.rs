//! The human-readable report.

use std::io::{self, Write};

use simulations::{checkers::Violation, report::excerpt::Excerpt, world::Outcome};

use super::command;
use crate::tally::Tally;

/// Prints the throughput, what was exercised, what never happened, and the exemptions that were used.
pub(crate) fn summary(tally: &Tally, out: &mut impl Write) -> io::Result<()> {
    let (count, failed) = (tally.worlds.len() as u64, tally.violations().count() as u64);
    let verdict = match failed {
        0 => "no invariant violated".to_owned(),
        failed => format!("{} violated an invariant", number(failed)),
    };
    writeln!(out, "{} worlds in {:.1} s, {verdict}", number(count), tally.took.as_secs_f64())?;
    let (median, pace) = (tally.median(), tally.throughput());
    writeln!(
        out,
        "{} seeds/min; {} simulated s, {} per core-second",
        number(pace.seeds_per_minute as u64),
        number(tally.simulated().as_secs()),
        number(pace.simulated_per_core_second as u64),
    )?;
    writeln!(
        out,
        "median world: {} events, {} failovers, {} kinds of fault; trace {:016x}",
        number(median.events),
        median.failovers,
        median.faults,
        tally.hash(),
    )?;
    writeln!(out, "\nexercised")?;
    for (what, count) in tally.coverage.table().filter(|(_, count)| *count > 0) {
        writeln!(out, "  {what:<40} {:>12}", number(count))?;
    }
    let never = tally.unexercised();
    if !never.is_empty() {
        writeln!(out, "\nrequired but never exercised")?;
        never.iter().try_for_each(|what| writeln!(out, "  {what}"))?;
    }
    exemptions(tally, out)?;
    writeln!(out)
}

fn exemptions(tally: &Tally, out: &mut impl Write) -> io::Result<()> {
    let uses = &tally.coverage.exemptions;
    if uses.used().next().is_some() {
        writeln!(out, "\nexemptions (worlds, uses, reason)")?;
    }
    for exemption in uses.used() {
        let (name, reason) = (exemption.name(), exemption.reason());
        let (worlds, count) = (number(tally.exempted_worlds.of(exemption)), number(uses.of(exemption)));
        writeln!(out, "  {name:<40} {worlds:>12} {count:>12}  {}: {}", reason.class(), reason.text())?;
    }
    Ok(())
}

/// Prints a violation. The name of the world is both the first and the last word.
pub(crate) fn violation(name: &str, violation: &Violation, outcome: &Outcome, out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "{name} violated an invariant after {:.6} s", violation.at.as_secs_f64())?;
    writeln!(out, "  invariant: {}", violation.invariant)?;
    writeln!(out, "  found:     {}", violation.finding.text)?;
    if let Some(subject) = &violation.finding.subject {
        writeln!(out, "  about:     {subject}")?;
    }
    let story = Excerpt::of(outcome);
    let shown = story.beginning.len() + story.end.len();
    writeln!(out, "\n{shown} of {} events are relevant:", number(outcome.event_count))?;
    for line in story.print() {
        writeln!(out, "{line}")?;
    }
    writeln!(out, "\nReplay it: {}", command(name))
}

/// Formats a number with thousands separators.
pub(crate) fn number(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::number;

    #[test]
    fn digits_come_in_threes() {
        assert_eq!([7, 999, 1_000, 1_234_567].map(number), ["7", "999", "1,000", "1,234,567"]);
    }
}
