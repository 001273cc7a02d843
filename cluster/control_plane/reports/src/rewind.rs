//! The plan and the report of a rewind.

use std::{collections::BTreeMap, fmt};

use proto::meridian::rewind::v1::{DescribeRewindResponse, Effects, Rewind, State};
use replicator_types::time::Timestamp;
use serde::Serialize;

use crate::{
    table::Table,
    text::{Text, plural},
};

/// What a rewind would do, or has done.
#[derive(Debug, Serialize)]
pub struct Report {
    namespace: Text,
    /// `None` for a plan.
    job_id: Option<Text>,
    /// How far it has come.
    pub state: Stage,
    /// The time, in RFC 3339.
    pub to: String,
    query: Text,
    /// The number of workflows for each effect.
    pub workflows: Counts,
    /// The activities that run again, by type.
    activities: BTreeMap<Text, Activities>,
    /// The first of the workflows that started after the time.
    late_starts: Vec<Text>,
    /// The first of the workflows that cannot be rewound.
    failures: Vec<Failure>,
}

/// How far a rewind has come.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum Stage {
    Planned,
    Running,
    Completed,
    Stopped,
}

/// The counts of [`Effects`].
#[derive(Debug, Default, Serialize)]
pub struct Counts {
    /// The sum of `reset`, `restarted`, `terminated` and `discarded`.
    pub affected: i64,
    reset: i64,
    restarted: i64,
    terminated: i64,
    kept: i64,
    discarded: i64,
    already_rewound: i64,
    /// Those that cannot be rewound.
    pub failed: i64,
    reopened: i64,
    foreign_children: i64,
    /// Those of the page in progress, of which any may have been changed.
    in_progress: i64,
}

#[derive(Debug, Default, Serialize)]
struct Activities {
    finished: i64,
    unfinished: i64,
}

#[derive(Debug, Serialize)]
struct Failure {
    workflow_id: Text,
    reason: Text,
}

impl Report {
    /// A plan to which no page has been added yet.
    pub fn plan(namespace: &str, rewind: &Rewind) -> Self {
        Self {
            namespace: namespace.into(),
            job_id: None,
            state: Stage::Planned,
            to: rewind.to.map_or(Timestamp::ZERO, Timestamp::from).to_rfc3339(),
            query: rewind.query.as_str().into(),
            workflows: Counts::default(),
            activities: BTreeMap::new(),
            late_starts: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// The report of a job.
    pub fn of_job(namespace: &str, job_id: &str, job: DescribeRewindResponse) -> Self {
        let state = match job.state() {
            State::Running => Stage::Running,
            State::Completed => Stage::Completed,
            State::Stopped | State::Unspecified => Stage::Stopped,
        };
        let plan = Self::plan(namespace, &job.rewind.unwrap_or_default());
        let mut report = Self { job_id: Some(job_id.into()), state, ..plan };
        report.add(job.effects.unwrap_or_default());
        report.workflows.in_progress = job.page_effects.as_ref().map_or(0, affected);
        report
    }

    /// Adds the effects of a page.
    pub fn add(&mut self, effects: Effects) {
        let add = |sum: &mut i64, more: i64| *sum = sum.saturating_add(more);
        let counts = &mut self.workflows;
        add(&mut counts.affected, affected(&effects));
        add(&mut counts.reset, effects.reset);
        add(&mut counts.restarted, effects.restarted);
        add(&mut counts.terminated, effects.terminated);
        add(&mut counts.kept, effects.kept);
        add(&mut counts.discarded, effects.discarded);
        add(&mut counts.already_rewound, effects.already_rewound);
        add(&mut counts.failed, effects.failed);
        add(&mut counts.reopened, effects.reopened);
        add(&mut counts.foreign_children, effects.foreign_children);
        for more in effects.activities {
            let name = Text::from(more.activity_type);
            let has_room = self.activities.len() < MAX_NAMES || self.activities.contains_key(&name);
            let name = if has_room && !name.as_str().is_empty() { name } else { "(other types)".into() };
            let sum = self.activities.entry(name).or_default();
            add(&mut sum.finished, more.finished);
            add(&mut sum.unfinished, more.unfinished);
        }
        self.late_starts.extend(effects.late_starts.into_iter().map(Text::from));
        self.late_starts.truncate(MAX_NAMES);
        let failures = effects.failures.into_iter();
        self.failures
            .extend(failures.map(|it| Failure { workflow_id: it.workflow_id.into(), reason: it.reason.into() }));
        self.failures.truncate(MAX_NAMES);
    }

    fn write_counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = &self.workflows;
        let rows = [
            (counts.reset, "reset to the last workflow task before that time"),
            (counts.restarted, "started later: reset to the first workflow task"),
            (counts.reopened, "  of those, had closed"),
            (
                counts.discarded,
                "children started after the parent's reset point: terminated if open, for the parent to start again",
            ),
            (counts.terminated, "started later: terminated"),
            (counts.kept, "started later: left alone"),
            (counts.already_rewound, "already rewound to this time: left alone"),
            (counts.foreign_children, "children in other namespaces: left alone"),
            (counts.failed, "cannot be rewound"),
            (counts.in_progress, "in the page in progress: some may have been rewound"),
        ];
        let mut table = Table::new(&["WORKFLOWS", "EFFECT"]);
        let rows = Vec::from_iter(rows.into_iter().filter(|(count, _)| 0 < *count));
        rows.iter().for_each(|(count, effect)| table.row([count.to_string(), (*effect).to_owned()]));
        if rows.is_empty() { Ok(()) } else { write!(f, "\n{table}") }
    }

    fn write_activities(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.activities.is_empty() {
            return if self.workflows.affected == 0 { Ok(()) } else { writeln!(f, "\nNo activity runs again.") };
        }
        let mut table = Table::new(&["ACTIVITY TYPE", "FINISHED", "UNFINISHED"]);
        for (name, Activities { finished, unfinished }) in &self.activities {
            table.row([name.cell(), finished.to_string(), unfinished.to_string()]);
        }
        write!(f, "\nActivities that run again, if the workflows take the same path:\n{table}")
    }

    fn write_names(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.late_starts.is_empty() {
            let Counts { restarted, terminated, kept, .. } = self.workflows;
            let shown = &self.late_starts[..self.late_starts.len().min(MAX_SHOWN)];
            write!(f, "\nStarted later: {}", Text::cells(shown, ", "))?;
            match restarted.saturating_add(terminated).saturating_add(kept).saturating_sub(shown.len() as i64) {
                ..=0 => writeln!(f)?,
                more => writeln!(f, " and {more} more; --output json lists more of them")?,
            }
        }
        if !self.failures.is_empty() {
            writeln!(f, "\nCannot be rewound, and neither can their parents:")?;
            for Failure { workflow_id, reason } in self.failures.iter().take(MAX_SHOWN) {
                writeln!(f, "  {}: {reason}", workflow_id.cell())?;
            }
            if MAX_SHOWN < self.failures.len() {
                writeln!(f, "  and more, which --output json lists")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self { namespace, to, .. }, affected) = (self, plural(self.workflows.affected, "workflow"));
        let job = self.job_id.clone().unwrap_or_default();
        match self.state {
            Stage::Planned => writeln!(f, "A rewind of namespace {namespace} to {to} would affect {affected}."),
            Stage::Running => writeln!(f, "Job {job} is rewinding namespace {namespace} to {to}: {affected} so far."),
            Stage::Completed => writeln!(f, "Job {job} has rewound namespace {namespace} to {to}: {affected}."),
            Stage::Stopped => {
                writeln!(f, "Job {job} was stopped while it rewound namespace {namespace} to {to}: {affected}.")
            }
        }?;
        if !self.query.as_str().is_empty() {
            writeln!(f, "Query: {}", self.query)?;
        }
        self.write_counts(f)?;
        self.write_activities(f)?;
        self.write_names(f)
    }
}

fn affected(effects: &Effects) -> i64 {
    [effects.reset, effects.restarted, effects.terminated, effects.discarded].into_iter().fold(0, i64::saturating_add)
}

/// The number of entries in a list, and how many of them the text shows.
const MAX_NAMES: usize = 10_000;
const MAX_SHOWN: usize = 10;

#[cfg(test)]
mod tests {
    use proto::meridian::rewind::v1 as wire;

    use super::*;

    #[test]
    fn a_plan_is_the_sum_of_its_pages() {
        let page = |late: &str| Effects {
            reset: 2,
            reopened: 1,
            kept: 1,
            activities: vec![wire::Activities { activity_type: "charge".into(), finished: 2, unfinished: 1 }],
            late_starts: vec![late.into()],
            ..Effects::default()
        };
        let mut plan = Report::plan("shop", &Rewind { to: Some(Timestamp(1_000_000_000).into()), ..Rewind::default() });
        plan.add(page("order-7"));
        plan.add(page("order\n8"));
        let expected = r"A rewind of namespace shop to 1970-01-01T00:00:01Z would affect 4 workflows.

WORKFLOWS  EFFECT
4          reset to the last workflow task before that time
2            of those, had closed
2          started later: left alone

Activities that run again, if the workflows take the same path:
ACTIVITY TYPE  FINISHED  UNFINISHED
charge         4         2

Started later: order-7, order\n8
";
        assert_eq!(plan.to_string(), expected);
    }
}
