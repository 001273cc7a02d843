//! The result of a sweep: as text, JSON and JUnit XML.

use std::{fmt, time::Duration};

use askama::Template;
use replicator_types::command_line::shell_word;
use reports::{
    table::Table,
    text::{line, plural, some_names},
};
use serde::Serialize;

use super::{
    points::Point,
    verdict::{Trial, Verdict},
};
use crate::{
    events::MAX_FIRST_EVENTS, outcome::Outcome, report::junit::xml, timeline::seconds, verdict::format_seconds,
};

/// The verdicts of all points.
#[derive(Debug, Serialize)]
pub struct SweepReport {
    /// The user's command, as a shell needs it.
    command: String,
    /// `Failed` if a run has failed, and `Passed` only if every point has passed.
    pub verdict: Verdict,
    seconds: f64,
    /// What the failure that loses the least begins with, such as `activity charge`.
    suspect: Option<String>,
    baseline: Trial,
    points: Vec<Trial>,
}

#[derive(Template)]
#[template(path = "sweep.xml")]
struct Document<'a> {
    report: &'a SweepReport,
    trials: Vec<&'a Trial>,
    failures: usize,
    skipped: usize,
}

impl SweepReport {
    /// `outcome` is that of `baseline`, the run without a fault.
    #[must_use]
    pub fn new(
        command: String,
        (mut baseline, outcome): (Trial, &Outcome),
        points: Vec<Trial>,
        took: Duration,
    ) -> Self {
        let gap = match outcome.first_events.len() {
            _ if points.is_empty() => {
                Some("the command has used no activity, signal, update, child or timer at TEMPORAL_ADDRESS")
            }
            MAX_FIRST_EVENTS.. => Some("the command uses too many types and names for a sweep to record them all"),
            _ => None,
        };
        if let Some(gap) = gap.filter(|_| baseline.verdict == Verdict::Passed) {
            (baseline.verdict, baseline.reasons) = (Verdict::Untested, vec![gap.into()]);
        }
        let mut report =
            Self { command, verdict: Verdict::Passed, seconds: seconds(took), suspect: None, baseline, points };
        let gravest = [Verdict::Failed, Verdict::Untested].into_iter().find(|it| 0 < report.count(*it));
        report.verdict = gravest.unwrap_or(Verdict::Passed);
        report.suspect = report.narrowest_failure().and_then(|it| it.at.as_ref()).map(Point::subject);
        report
    }

    /// The JSON document.
    #[must_use]
    pub fn json(&self) -> String {
        reports::text::json(&serde_json::to_string_pretty(self).expect("a report is plain data")) + "\n"
    }

    /// The XML document, with a test case for the run without a fault and for each point.
    #[must_use]
    pub fn junit(&self) -> String {
        let [failures, skipped] = [Verdict::Failed, Verdict::Untested].map(|it| self.count(it));
        xml(&Document { report: self, trials: self.trials().collect(), failures, skipped })
    }

    fn trials(&self) -> impl Iterator<Item = &Trial> {
        [&self.baseline].into_iter().chain(&self.points)
    }

    fn count(&self, verdict: Verdict) -> usize {
        self.trials().filter(|it| it.verdict == verdict).count()
    }

    /// The failure that says most about the cause. All spans of a workflow end at its last activity, so the last span that
    /// fails is the shortest.
    fn narrowest_failure(&self) -> Option<&Trial> {
        let failed = || self.trials().filter(|it| it.verdict == Verdict::Failed);
        failed().find(|it| !it.at.as_ref().is_some_and(Point::is_span)).or_else(|| failed().last())
    }

    fn reproduction(&self, trial: &Trial) -> Option<String> {
        let file = shell_word(&trial.evidence.as_ref()?.scenario);
        Some(format!("meridian test {file} -- {}", self.command))
    }

    /// The text of a failed test case.
    fn details(&self, trial: &Trial) -> String {
        let reproduction = self.reproduction(trial).map(|command| format!("Reproduce it with: {command}"));
        let output = trial.evidence.as_ref().map(|it| format!("\n{}", it.last_lines));
        Vec::from_iter(trial.reasons.iter().cloned().chain(reproduction).chain(output)).join("\n")
    }

    fn extent(&self) -> String {
        let (all, time) = (plural(self.points.len(), "point"), format_seconds(self.seconds));
        let count = |verdict| self.points.iter().filter(|it| it.verdict == verdict).count();
        match (count(Verdict::Failed), count(Verdict::Untested)) {
            _ if self.points.is_empty() => format!("without a fault, in {time}"),
            (0, 0) => format!("{all} in {time}"),
            (0, untested) => format!("{untested} of {all} untested, in {time}"),
            (failed, 0) => format!("at {failed} of {all}, in {time}"),
            (failed, untested) => format!("at {failed} of {all}, {untested} untested, in {time}"),
        }
    }
}

impl Trial {
    /// What the application went through.
    fn effects(&self) -> String {
        let names = |verb: &str, names: &[String]| (!names.is_empty()).then(|| format!("{verb} {}", some_names(names)));
        let effects = [
            (0 < self.lost_inputs).then(|| format!("lost {}", plural(self.lost_inputs, "input"))),
            names("repeated activity", &self.repeated_activities),
            names("also ran activity", &self.additional_activities),
        ];
        Vec::from_iter(effects.into_iter().flatten()).join("; ")
    }

    /// Why the run has not passed, in one line.
    fn message(&self) -> String {
        let effects = Some(self.effects()).filter(|it| !it.is_empty());
        Vec::from_iter(self.reasons.first().cloned().into_iter().chain(effects)).join("; ")
    }
}

impl fmt::Display for SweepReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.points.is_empty() {
            let mut table = Table::new(&["THE REGION IS LOST", "VERDICT", "TIME", "EFFECT"]);
            for it in &self.points {
                let note = if it.verdict == Verdict::Untested { it.message() } else { it.effects() };
                table.row([line(&it.point), it.verdict.to_string(), format_seconds(it.seconds), line(&note)]);
            }
            writeln!(f, "{table}")?;
        }
        let verdict = match self.verdict {
            Verdict::Passed => "PASSED",
            Verdict::Failed => "FAILED",
            Verdict::Untested => "INCOMPLETE",
        };
        writeln!(f, "{verdict}  {} ({})", line(&self.command), self.extent())?;
        let mut row = |title: &str, text: &str| writeln!(f, "  {title:<12}{}", line(text));
        if self.baseline.verdict == Verdict::Untested {
            self.baseline.reasons.iter().try_for_each(|reason| row("Reason", reason))?;
        }
        let Some(trial) = self.narrowest_failure() else { return Ok(()) };
        if let Some(suspect) = &self.suspect {
            row("Look at", &format!("{suspect}: the test fails if the region is lost {}", trial.point))?;
        }
        Some(trial.effects()).iter().filter(|it| !it.is_empty()).try_for_each(|effects| row("Effect", effects))?;
        trial.reasons.iter().try_for_each(|reason| row("Failure", reason))?;
        let Some(evidence) = &trial.evidence else { return Ok(()) };
        row("Output", &evidence.output)?;
        evidence.timeline.iter().try_for_each(|file| row("Timeline", file))?;
        self.reproduction(trial).iter().try_for_each(|command| row("Reproduce", command))?;
        let others = self.points.iter().filter(|it| it.verdict == Verdict::Failed && it.point != trial.point);
        others.filter_map(|it| it.evidence.as_ref()).try_for_each(|it| row("Also fails", &it.scenario))
    }
}
