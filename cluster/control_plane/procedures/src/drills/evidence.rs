//! The evidence that a drill records: as text, as JSON, and as an HTML report for auditors.

use std::fmt;

use askama::Template;
use reports::{lanes::Lanes, table::Table, text::Text, time::format_duration};
use serde::{Deserialize, Serialize};

/// The complete record of a drill.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Evidence {
    /// The ID of the drill.
    pub id: String,
    /// Whether the drill is running, or how it has ended.
    pub state: State,
    /// When it started.
    pub began: String,
    /// When it ended.
    pub ended: Option<String>,
    /// Who ran the drill, and who approved it.
    pub(crate) by: Text,
    /// Who has approved it.
    pub approved_by: Text,
    /// Why it was run.
    pub reason: Text,
    /// The target; several, if an evacuation has several.
    pub to: Text,
    /// The cluster, if the drill is an evacuation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evacuated: Option<Text>,
    /// Whether its failovers were forced.
    pub forced: bool,
    /// Why the drill did not pass.
    pub finding: Option<Text>,
    /// What happened to each namespace.
    pub namespaces: Vec<Trial>,
}

/// The state of a drill.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The drill is in progress, or the process that ran it is gone.
    Running,
    /// All checks passed.
    Passed,
    /// A check failed.
    Failed,
    /// An operator stopped the drill.
    Aborted,
}

/// The result of a drill for one namespace.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Trial {
    pub(crate) namespace: Text,
    /// The cluster in which the namespace was active before the drill.
    pub(crate) home: Text,
    #[serde(default)]
    pub(crate) to: Text,
    /// The percentage of the workflow IDs that move, unless all do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) percent: Option<u32>,
    /// The group that it moves with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<Text>,
    /// The longest time that a signal through the application's address took, with its retries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) application_recovery_seconds: Option<f64>,
    pub(crate) wave: usize,
    pub(crate) checks: Vec<Check>,
    pub(crate) there: Option<FailoverRecord>,
    pub(crate) back: Option<FailoverRecord>,
    pub(crate) signals: Option<Signals>,
    /// What the probe workflow did in each cluster. Only the first few namespaces of a drill have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) probe: Option<Lanes>,
    pub(crate) compared: Option<Comparison>,
    pub(crate) finding: Option<Text>,
}

/// A check made before the failover.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Check {
    pub(crate) check: Text,
    pub(crate) passed: bool,
    pub(crate) found: Text,
}

/// The record of one failover.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct FailoverRecord {
    pub(crate) at: String,
    pub(crate) from: Text,
    pub(crate) to: Text,
    pub(crate) old_version: i64,
    pub(crate) new_version: i64,
    /// `None` for a forced failover.
    pub(crate) writes_paused_seconds: Option<f64>,
    pub(crate) workers: Vec<Worker>,
}

/// How quickly the workers of a task queue recovered from the failover.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Worker {
    pub(crate) task_queue: Text,
    /// Time from the end of the failover until a worker received a workflow task.
    pub(crate) first_task_seconds: f64,
}

/// Counts of the signals sent to the probe workflows throughout the drill.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Signals {
    pub(crate) acknowledged: usize,
    pub(crate) lost: usize,
    pub(crate) doubled: usize,
}

impl Signals {
    pub(crate) fn add(&mut self, other: Self) {
        self.acknowledged += other.acknowledged;
        self.lost += other.lost;
        self.doubled += other.doubled;
    }
}

/// The result of comparing the two clusters after the drill.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Comparison {
    pub(crate) runs: i64,
    pub(crate) different: i64,
}

impl Evidence {
    /// The number of namespaces in the drill, as text.
    fn what(&self) -> String {
        let of = self.evacuated.as_ref().map(|cluster| format!("an evacuation of {cluster} with ")).unwrap_or_default();
        of + &reports::text::plural(self.namespaces.len(), "namespace")
    }

    /// The longest time for which a namespace took no writes, or its workers got no task.
    pub fn recovery_time(&self) -> Option<std::time::Duration> {
        let failovers = self.namespaces.iter().flat_map(|trial| trial.there.iter().chain(&trial.back));
        let times = failovers.filter_map(|it| {
            let first_task = it.workers.iter().map(|worker| worker.first_task_seconds).reduce(f64::max);
            [it.writes_paused_seconds, first_task].into_iter().flatten().reduce(|paused, waited| paused + waited)
        });
        std::time::Duration::try_from_secs_f64(
            times.chain(self.namespaces.iter().filter_map(|it| it.application_recovery_seconds)).reduce(f64::max)?,
        )
        .ok()
    }

    /// How many acknowledged signals were lost.
    pub fn lost_signals(&self) -> Option<i64> {
        self.namespaces.iter().filter_map(|trial| trial.signals?.lost.try_into().ok()).reduce(i64::saturating_add)
    }

    /// Render the evidence as a self-contained HTML page. `draw` returns the picture of a workflow, as HTML.
    pub fn page(&self, draw: fn(&Lanes) -> String) -> String {
        Page { drill: self, draw }.render().expect("the template renders plain data")
    }
}

impl State {
    fn word(self) -> &'static str {
        match self {
            Self::Running => "is in progress",
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Aborted => "was aborted",
        }
    }
}

impl Trial {
    fn paused(failover: Option<&FailoverRecord>) -> String {
        match failover.map(|failover| failover.writes_paused_seconds) {
            None => "-".to_owned(),
            Some(None) => "forced".to_owned(),
            Some(Some(paused)) => time(paused),
        }
    }

    fn first_task(failover: Option<&FailoverRecord>) -> String {
        let slowest =
            failover.into_iter().flat_map(|failover| &failover.workers).map(|worker| worker.first_task_seconds);
        slowest.reduce(f64::max).map_or_else(|| "-".to_owned(), time)
    }

    fn counted(&self, count: impl Fn(&Signals) -> usize) -> String {
        self.signals.as_ref().map_or_else(|| "-".to_owned(), |signals| count(signals).to_string())
    }

    /// What has no column, in sentences.
    fn remarks(&self) -> Vec<String> {
        let recovery = self
            .application_recovery_seconds
            .map(|it| format!("Recovery time at the application's address: {}.", time(it)));
        let share = self.percent.map(|percent| format!("The drill moves {percent} % of its workflow IDs."));
        self.group.iter().map(|group| format!("It moves with group {group}.")).chain(share).chain(recovery).collect()
    }

    fn different(&self) -> String {
        self.compared.map_or_else(|| "-".to_owned(), |compared| compared.different.to_string())
    }
}

fn time(took: f64) -> String {
    format_duration(std::time::Duration::try_from_secs_f64(took).unwrap_or_default())
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, state, to) = (&self.id, self.state.word(), &self.to);
        writeln!(f, "Drill {id} {state}: {} to {to} and back.", self.what())?;
        if let Some(finding) = &self.finding {
            writeln!(f, "Finding: {finding}")?;
        }
        let ended = self.ended.as_deref().unwrap_or("not yet");
        writeln!(f, "Started {}, ended {ended}. Run by {}, approved by {}.", self.began, self.by, self.approved_by)?;
        if !self.reason.as_str().is_empty() {
            writeln!(f, "Reason: {}", self.reason)?;
        }
        let mut table = Table::new(&[
            "NAMESPACE",
            "WAVE",
            "ORIGIN",
            "PAUSED",
            "FIRST TASK",
            "FAILBACK PAUSED",
            "FAILBACK FIRST TASK",
            "SIGNALS",
            "LOST",
            "DUPLICATED",
            "DIFFERENT RUNS",
        ]);
        for trial in &self.namespaces {
            table.row([
                trial.namespace.cell(),
                trial.wave.to_string(),
                trial.home.cell(),
                Trial::paused(trial.there.as_ref()),
                Trial::first_task(trial.there.as_ref()),
                Trial::paused(trial.back.as_ref()),
                Trial::first_task(trial.back.as_ref()),
                trial.counted(|signals| signals.acknowledged),
                trial.counted(|signals| signals.lost),
                trial.counted(|signals| signals.doubled),
                trial.different(),
            ]);
        }
        write!(f, "\n{table}")?;
        for trial in &self.namespaces {
            trial.remarks().iter().try_for_each(|remark| writeln!(f, "Namespace {}: {remark}", trial.namespace))?;
            let failed = trial.checks.iter().filter(|check| !check.passed);
            failed.into_iter().try_for_each(|Check { check, found, .. }| {
                writeln!(f, "Namespace {}: check {check} failed: {found}", trial.namespace)
            })?;
            if let Some(finding) = &trial.finding {
                writeln!(f, "Namespace {}: {finding}", trial.namespace)?;
            }
        }
        Ok(())
    }
}

#[derive(Template)]
#[template(path = "drill.html")]
struct Page<'a> {
    drill: &'a Evidence,
    draw: fn(&Lanes) -> String,
}

impl Page<'_> {
    fn picture(&self, lanes: &Lanes) -> String {
        (self.draw)(lanes)
    }
}

/// Render a drill's evidence as a self-contained HTML page.
pub fn evidence_page(evidence: &[u8], draw: fn(&Lanes) -> String) -> Result<String, serde_json::Error> {
    serde_json::from_slice::<Evidence>(evidence).map(|evidence| evidence.page(draw))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn evidence() -> Evidence {
        let failover = |from: &str, to: &str| FailoverRecord {
            at: "2026-12-21T10:15:00Z".into(),
            from: from.into(),
            to: to.into(),
            old_version: 1,
            new_version: 2,
            writes_paused_seconds: Some(0.03),
            workers: vec![Worker { task_queue: "q".into(), first_task_seconds: 0.2 }],
        };
        let trial = Trial {
            namespace: "<script>alert(1)</script>".into(),
            home: "a".into(),
            to: "b".into(),
            percent: None,
            group: None,
            application_recovery_seconds: None,
            wave: 1,
            checks: vec![Check { check: "workers of q".into(), passed: true, found: "2".into() }],
            there: Some(failover("a", "b")),
            back: Some(failover("b", "a")),
            signals: Some(Signals { acknowledged: 90, lost: 0, doubled: 0 }),
            probe: None,
            compared: Some(Comparison { runs: 7, different: 0 }),
            finding: None,
        };
        Evidence {
            id: "1".into(),
            state: State::Passed,
            began: "2026-12-21T10:15:00Z".into(),
            ended: Some("2026-12-21T10:15:09Z".into()),
            by: "op".into(),
            approved_by: "lead".into(),
            reason: "the quarter's drill".into(),
            to: "b".into(),
            evacuated: None,
            forced: false,
            finding: None,
            namespaces: vec![trial],
        }
    }

    #[test]
    fn text_output() {
        let text = evidence().to_string();
        assert!(text.starts_with("Drill 1 passed: 1 namespace to b and back.\n"), "{text}");
        let row = "30 ms   200 ms      30 ms            200 ms               90       0     0           0";
        assert!(text.contains(row), "{text}");
    }

    #[test]
    fn names_are_escaped_in_html() {
        let page = evidence().page(|_| String::new());
        assert!(!page.contains("<script>") && page.contains("alert(1)"), "{page}");
        assert!(page.contains("approved by lead"), "{page}");
    }

    #[test]
    fn evidence_round_trips_through_json() {
        let text = serde_json::to_string(&evidence()).unwrap();
        let again: Evidence = serde_json::from_str(&text).unwrap();
        assert_eq!(serde_json::to_string(&again).unwrap(), text);
    }
}
