//! The plan and the report of a rewind.

use std::{collections::BTreeMap, fmt};

use proto::meridian::rewind::v1::{DescribeRewindResponse, Effect, Effects, Rewind, State, Workflow};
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
    /// The first of the workflows that are changed or stay stopped.
    details: Vec<Detail>,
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
    stopped: i64,
    already_rewound: i64,
    /// Those that cannot be rewound.
    pub failed: i64,
    reopened: i64,
    cancelled: i64,
    paused: i64,
    foreign_children: i64,
    /// Those of the page in progress, of which any may have been changed.
    in_progress: i64,
}

#[derive(Debug, Default, Serialize)]
struct Activities {
    finished: i64,
    unfinished: i64,
    scheduled_earlier: i64,
}

#[derive(Debug, Serialize)]
struct Detail {
    workflow_id: Text,
    effect: Outcome,
    /// The first of its activities that run again.
    activities: Vec<Activity>,
    more_activities: i64,
}

/// The count that a workflow is in.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Reset,
    Restarted,
    Terminated,
    Discarded,
    Stopped,
}

#[derive(Debug, Serialize)]
struct Activity {
    run_id: Text,
    activity_id: Text,
    activity_type: Text,
    finished: bool,
    scheduled_earlier: bool,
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
            details: Vec::new(),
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
        add(&mut counts.stopped, effects.stopped);
        add(&mut counts.cancelled, effects.cancelled);
        add(&mut counts.paused, effects.paused);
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
            add(&mut sum.scheduled_earlier, more.scheduled_earlier);
        }
        self.add_workflows(effects.workflows);
        self.late_starts.extend(effects.late_starts.into_iter().map(Text::from));
        self.late_starts.truncate(MAX_NAMES);
        let failures = effects.failures.into_iter();
        self.failures
            .extend(failures.map(|it| Failure { workflow_id: it.workflow_id.into(), reason: it.reason.into() }));
        self.failures.truncate(MAX_NAMES);
    }

    /// Adds workflows whose effects are counted already.
    pub fn add_workflows(&mut self, workflows: Vec<Workflow>) {
        let room = MAX_NAMES.saturating_sub(self.details.len());
        self.details.extend(workflows.into_iter().take(room).map(Detail::from));
    }

    fn write_counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = &self.workflows;
        let rows = [
            (counts.reset, "reset to that time"),
            (counts.restarted, "started later: reset to the first workflow task"),
            (counts.reopened, "  of those, had closed"),
            (counts.cancelled, "  of those, keep a later cancellation request"),
            (counts.paused, "  of those, stay paused"),
            (counts.discarded, "children started later: terminated if open, for the parent to start again"),
            (counts.terminated, "started later: terminated"),
            (counts.kept, "started later: left alone"),
            (counts.stopped, "cancelled or terminated since then: left alone"),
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
        let mut table = Table::new(&["ACTIVITY TYPE", "FINISHED", "UNFINISHED", "SCHEDULED BEFORE THAT TIME"]);
        for (name, Activities { finished, unfinished, scheduled_earlier }) in &self.activities {
            table.row([name.cell(), finished.to_string(), unfinished.to_string(), scheduled_earlier.to_string()]);
        }
        write!(f, "\nActivities that run again, if the workflows take the same path:\n{table}")?;
        let repeating = Vec::from_iter(self.details.iter().filter(|it| !it.activities.is_empty()));
        let mut table = Table::new(&["WORKFLOW", "ACTIVITIES"]);
        for Detail { workflow_id, activities, more_activities, .. } in repeating.iter().take(MAX_SHOWN) {
            let types = Vec::from_iter(activities.iter().take(MAX_SHOWN).map(|it| it.activity_type.clone()));
            let rest = if types.len() < activities.len() || 0 < *more_activities { ", and more" } else { "" };
            table.row([workflow_id.cell(), Text::cells(&types, ", ") + rest]);
        }
        match repeating.len() {
            0 => Ok(()),
            1..=MAX_SHOWN => write!(f, "\n{table}"),
            _ => writeln!(f, "\n{table}and more, which --output json lists"),
        }
    }

    /// A reset terminates the open run, and an SDK that waits for a result follows only retries and continue-as-new.
    fn write_callers(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { reset, restarted, reopened, .. } = self.workflows;
        if reset.saturating_add(restarted) <= reopened {
            return Ok(());
        }
        writeln!(
            f,
            "\nA client that waits for the result of an open workflow gets a termination with the reason \"rewind to {}: ...\".\n\
             The workflow goes on, and the client can wait again by its ID. Parents and Nexus callers go on waiting.",
            self.to
        )
    }

    fn write_names(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stopped = self.details.iter().filter(|it| it.effect == Outcome::Stopped).take(MAX_SHOWN);
        let stopped = Vec::from_iter(stopped.map(|it| it.workflow_id.clone()));
        if !stopped.is_empty() {
            let rest = if (stopped.len() as i64) < self.workflows.stopped { ", and more" } else { "" };
            writeln!(f, "\nCancelled or terminated since then: {}{rest}", Text::cells(&stopped, ", "))?;
            writeln!(
                f,
                "To bring them back, add --reapply-exclude cancellation,termination, or select them by their status."
            )?;
        }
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
        self.write_callers(f)?;
        self.write_names(f)
    }
}

impl From<Workflow> for Detail {
    fn from(workflow: Workflow) -> Self {
        let effect = match workflow.effect() {
            Effect::Reset | Effect::Unspecified => Outcome::Reset,
            Effect::Restarted => Outcome::Restarted,
            Effect::Terminated => Outcome::Terminated,
            Effect::Discarded => Outcome::Discarded,
            Effect::Stopped => Outcome::Stopped,
        };
        let activities = workflow.activities.into_iter().map(|it| Activity {
            run_id: it.run_id.into(),
            activity_id: it.activity_id.into(),
            activity_type: it.activity_type.into(),
            finished: it.is_finished,
            scheduled_earlier: it.was_scheduled_earlier,
        });
        let (workflow_id, more_activities) = (workflow.workflow_id.into(), workflow.more_activities);
        Self { workflow_id, effect, activities: activities.collect(), more_activities }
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
            reopened: 2,
            kept: 1,
            workflows: vec![wire::Workflow {
                workflow_id: "order-1".into(),
                activities: vec![wire::RepeatedActivity { activity_type: "charge".into(), ..Default::default() }],
                ..Default::default()
            }],
            activities: vec![wire::Activities {
                activity_type: "charge".into(),
                finished: 2,
                unfinished: 1,
                scheduled_earlier: 1,
            }],
            late_starts: vec![late.into()],
            ..Effects::default()
        };
        let mut plan = Report::plan("shop", &Rewind { to: Some(Timestamp(1_000_000_000).into()), ..Rewind::default() });
        plan.add(page("order-7"));
        plan.add(page("order\n8"));
        let expected = r"A rewind of namespace shop to 1970-01-01T00:00:01Z would affect 4 workflows.

WORKFLOWS  EFFECT
4          reset to that time
4            of those, had closed
2          started later: left alone

Activities that run again, if the workflows take the same path:
ACTIVITY TYPE  FINISHED  UNFINISHED  SCHEDULED BEFORE THAT TIME
charge         4         2           2

WORKFLOW  ACTIVITIES
order-1   charge
order-1   charge

Started later: order-7, order\n8
";
        assert_eq!(plan.to_string(), expected);
    }
}
