//! The report for a terminal.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use reports::{
    table::Table,
    text::{Text, line, plural, some_names},
};
use scenario::Counter;

use super::summary::{Distribution, Report};
use crate::{
    outcome::{Outcome, UNKNOWN},
    verdict::format_seconds,
};

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (worst, seeds) = (self.worst(), plural(self.runs.len(), "seed"));
        let extent = match self.runs.iter().filter(|run| !run.failures.is_empty()).count() {
            _ if !self.simulated => "on local clusters".into(),
            0 => seeds,
            failed => format!("{failed} of {seeds}"),
        };
        if !self.simulated {
            write_types(worst, f)?;
        }
        writeln!(f, "{}  {} ({extent})", if self.passed { "PASSED" } else { "FAILED" }, line(&self.name))?;
        let mut row = |title: &str, text: String| writeln!(f, "  {title:<12}{}", line(&text));
        row("RPO", self.rpo_seconds.describe(UNKNOWN))?;
        if self.runs.iter().any(|run| run.rto_seconds.is_some() || 0 < run.unanswered) {
            row("RTO", self.rto_seconds.describe("not recovered"))?;
        }
        let count = |counter: Counter| self.range(|run| run.counts.get(counter.key()).copied());
        let [lost, doubled, reapplied, discarded, repeated, conflicts, zombies, _, open, failovers] =
            Counter::ALL.map(count);
        let acknowledged = self.range(|run| Some(run.acknowledged_per_second.iter().sum()));
        row(
            "Inputs",
            format!(
                "acknowledged {acknowledged}, lost {lost}, doubled {doubled}, reapplied {reapplied}, discarded {discarded}"
            ),
        )?;
        row(
            "Workflows",
            format!("repeated activities {repeated}, conflicts {conflicts}, zombies {zombies}, left open {open}"),
        )?;
        row("Failovers", format!("{failovers}{}", self.active()))?;
        if !worst.namespaces_without_load.is_empty() {
            row("No load", some_names(&worst.namespaces_without_load))?;
        }
        if self.simulated && 1 < self.runs.len() {
            row("Worst seed", format!("{0}; run it alone with --seed {0}", worst.seed))?;
        }
        worst.failures.iter().try_for_each(|failure| row("Failure", failure.to_string()))?;
        worst.drawn_faults.iter().try_for_each(|fault| row("Drawn fault", fault.clone()))?;
        match &self.shrunk {
            Some(it) if it.is_smaller => row("Shrunk", format!("to {}: {}", plural(it.steps, "step"), it.file))?,
            Some(it) => row("Scenario", it.file.clone())?,
            None => {}
        }
        self.timeline.iter().try_for_each(|file| row("Timeline", file.clone()))
    }
}

impl Report {
    /// What the runs have exercised, and the checks that they were excused from.
    #[must_use]
    pub fn coverage(&self) -> String {
        let table = |title, of: fn(&Outcome) -> &BTreeMap<String, u64>| {
            let (mut table, mut all) = (Table::new(&[title, "TIMES", "SEEDS"]), BTreeMap::<_, Vec<u64>>::new());
            self.runs.iter().flat_map(of).for_each(|(what, times)| all.entry(what).or_default().push(*times));
            all.iter().for_each(|(what, times)| {
                table.row([line(what), times.iter().sum::<u64>().to_string(), times.len().to_string()])
            });
            format!("\n{table}{}", if all.is_empty() { "none\n" } else { "" })
        };
        table("EXERCISED", |run| &run.coverage) + &table("EXEMPTIONS", |run| &run.exemptions)
    }

    /// The least and the most of one run, as `expect` writes a range.
    fn range(&self, value: impl Fn(&Outcome) -> Option<u64>) -> String {
        let known = Vec::from_iter(self.runs.iter().filter_map(value));
        let range = match known.iter().min().zip(known.iter().max()) {
            None => return UNKNOWN.into(),
            Some((least, most)) if least == most => least.to_string(),
            Some((least, most)) => format!("{least}..{most}"),
        };
        if known.len() < self.runs.len() { format!("{range} or {UNKNOWN}") } else { range }
    }

    fn active(&self) -> String {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        self.runs
            .iter()
            .flat_map(|run| &run.active)
            .for_each(|(namespace, cluster)| _ = all.entry(namespace).or_default().insert(cluster.as_str()));
        let all = Vec::from_iter(
            all.into_iter()
                .map(|(namespace, clusters)| format!("{namespace} ends in {}", Vec::from_iter(clusters).join(" or "))),
        );
        if all.is_empty() { String::new() } else { format!("; {}", some_names(&all)) }
    }
}

impl Distribution {
    fn describe(&self, absent: &str) -> String {
        let known = match [self.min, self.median, self.p95, self.max].map(|it| it.map(format_seconds)) {
            [Some(min), .., Some(max)] if min == max => max,
            [Some(min), Some(median), Some(p95), Some(max)] => {
                format!("min {min}, median {median}, p95 {p95}, max {max}")
            }
            _ => return absent.into(),
        };
        if self.unknown == 0 { known } else { format!("{known}; {absent} in {}", plural(self.unknown, "seed")) }
    }
}

/// What the application went through.
fn write_types(outcome: &Outcome, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let cell = |name: &str| Text::from(if name.is_empty() { UNKNOWN } else { name }).cell();
    let mut workflows = Table::new(&[
        "WORKFLOW TYPE",
        "WORKFLOWS",
        "OPEN",
        "NONDETERMINISTIC",
        "LOST INPUTS",
        "REAPPLIED",
        "DISCARDED",
        "LONGEST PAUSE",
    ]);
    for (name, it) in &outcome.workflow_types {
        let counters = [Counter::Open, Counter::Nondeterminism, Counter::Lost, Counter::Reapplied, Counter::Discarded];
        let [open, nondeterministic, lost, reapplied, discarded] =
            counters.map(|counter| it.counts[counter.key()].count.to_string());
        workflows.row([
            cell(name),
            it.workflows.to_string(),
            open,
            nondeterministic,
            lost,
            reapplied,
            discarded,
            format_seconds(it.longest_pause_seconds),
        ]);
    }
    let mut activities = Table::new(&["ACTIVITY TYPE", "EXECUTIONS", "REPEATED", "FOR EXAMPLE IN"]);
    for (name, it) in &outcome.activity_types {
        activities.row([
            cell(name),
            it.executions.to_string(),
            it.repeated.count.to_string(),
            some_names(&it.repeated.examples),
        ]);
    }
    let tables = [(workflows, outcome.workflow_types.len()), (activities, outcome.activity_types.len())];
    tables.iter().filter(|(_, rows)| 0 < *rows).try_for_each(|(table, _)| writeln!(f, "{table}"))
}
