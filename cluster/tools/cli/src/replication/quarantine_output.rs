//! The output of `meridian replication quarantine`.

use std::fmt;

use proto::meridian::quarantine::{v1 as wire, v1::TaskName};
use reports::{table::Table, text::Text};
use serde::Serialize;

/// Format a task name as the command line accepts it.
pub(super) fn show(name: &TaskName) -> String {
    format!("{}-{}", name.shard_id, name.task_id)
}

/// Quarantined tasks.
#[derive(Debug, Serialize)]
pub(super) struct Listing {
    pub(super) tasks: Vec<Task>,
    /// Whether the text output shows each task in detail, with its events.
    #[serde(skip)]
    pub(super) details: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct Task {
    pub(super) task: String,
    namespace: Text,
    workflow_id: Text,
    run_id: Text,
    from: Text,
    source_shard: u32,
    source_task: i64,
    /// `None` if the task is queued behind another task.
    cause: Option<Text>,
    behind: Option<String>,
    since: String,
    tries: u32,
    kind: String,
    bytes: i64,
    events: Vec<Event>,
}

#[derive(Debug, Serialize)]
struct Event {
    event: i64,
    version: i64,
    r#type: String,
}

impl From<wire::QuarantinedTask> for Task {
    fn from(task: wire::QuarantinedTask) -> Self {
        let event = |event: wire::ToldEvent| Event {
            event: event.event_id,
            version: event.version,
            r#type: event.event_type.trim_start_matches("EVENT_TYPE_").to_owned(),
        };
        Self {
            task: task.name.as_ref().map(show).unwrap_or_default(),
            namespace: task.namespace.into(),
            workflow_id: task.workflow_id.into(),
            run_id: task.run_id.into(),
            from: task.cluster_name.into(),
            source_shard: task.source_shard_id,
            source_task: task.source_task_id,
            cause: Some(task.cause).filter(|cause| !cause.is_empty()).map(Text::from),
            behind: task.behind.as_ref().map(show),
            since: task.since.map(|since| since.to_string()).unwrap_or_default(),
            tries: task.tries,
            kind: task.kind.trim_start_matches("REPLICATION_TASK_TYPE_").to_owned(),
            bytes: task.bytes,
            events: task.events.into_iter().map(event).collect(),
        }
    }
}

impl Task {
    /// Why the task is quarantined, in one line.
    fn reason(&self) -> String {
        match (&self.cause, &self.behind) {
            (Some(cause), _) => cause.to_string(),
            (None, Some(behind)) => format!("queued behind {behind}"),
            (None, None) => "waits".to_owned(),
        }
    }
}

impl fmt::Display for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.tasks.is_empty() {
            return f.write_str("No tasks are in quarantine.");
        }
        if self.details {
            return self.tasks.iter().try_for_each(|task| write!(f, "{task}"));
        }
        let mut table = Table::new(&["TASK", "NAMESPACE", "WORKFLOW", "RUN", "FROM", "SINCE", "ATTEMPTS", "CAUSE"]);
        for task in &self.tasks {
            table.row([
                task.task.clone(),
                task.namespace.cell(),
                task.workflow_id.cell(),
                task.run_id.cell(),
                task.from.cell(),
                task.since.clone(),
                task.tries.to_string(),
                task.reason(),
            ]);
        }
        table.fmt(f)
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { task, namespace, workflow_id, run_id, from, source_shard, source_task, .. } = self;
        writeln!(f, "Task {task}, {} of {} bytes", self.kind, self.bytes)?;
        writeln!(f, "  of     {namespace} {workflow_id} {run_id}")?;
        writeln!(f, "  from   {from}, task {source_task} of shard {source_shard}")?;
        writeln!(f, "  since  {}, tried {} times", self.since, self.tries)?;
        writeln!(f, "  cause  {}", self.reason())?;
        for Event { event, version, r#type } in &self.events {
            writeln!(f, "  event  {event}@{version} {type}")?;
        }
        Ok(())
    }
}

/// The result of a retry or skip, or of its dry run.
#[derive(Debug, Serialize)]
pub(super) struct ActionResult {
    pub(super) dry_run: bool,
    pub(super) outcomes: Vec<Outcome>,
}

#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    pub(super) task: String,
    pub(super) action: &'static str,
    pub(super) behind: Option<String>,
}

impl fmt::Display for ActionResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.outcomes.is_empty() {
            return f.write_str("No task matches; nothing was done.");
        }
        if self.dry_run {
            writeln!(f, "Dry run: nothing was done. To apply these actions, name the tasks or add --yes:\n")?;
        }
        let mut table = Table::new(&["TASK", "RESULT"]);
        for Outcome { task, action, behind } in &self.outcomes {
            let what = match (*action, behind) {
                ("waits", Some(behind)) => format!("queued behind {behind}, and retried after it"),
                ("not-there", _) => "not found: already applied or skipped, or never quarantined".to_owned(),
                (action, _) => action.to_owned(),
            };
            table.row([task.clone(), what]);
        }
        table.fmt(f)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::{CommandResult, Output, output::tests::HOSTILE};

    fn listing(details: bool) -> Listing {
        let first = wire::QuarantinedTask {
            name: Some(wire::TaskName { shard_id: 1, task_id: 70 }),
            namespace: "shop".into(),
            workflow_id: "order-7".into(),
            run_id: "r".into(),
            cluster_name: "b".into(),
            source_shard_id: 1,
            source_task_id: 42,
            cause: "events are missing".into(),
            since: Some(prost_types::Timestamp { seconds: 1_700_000_000, nanos: 0 }),
            tries: 3,
            kind: "REPLICATION_TASK_TYPE_HISTORY_TASK".into(),
            events: vec![wire::ToldEvent { event_id: 4, version: 2, event_type: "EVENT_TYPE_TIMER_FIRED".into() }],
            bytes: 120,
            ..Default::default()
        };
        let name = Some(wire::TaskName { shard_id: 1, task_id: 71 });
        let second = wire::QuarantinedTask { cause: String::new(), behind: first.name, name, ..first.clone() };
        Listing { tasks: [first, second].map(Task::from).into(), details }
    }

    #[test]
    fn a_listing_says_why() {
        let expected = "\
TASK  NAMESPACE  WORKFLOW  RUN  FROM  SINCE                 ATTEMPTS  CAUSE
1-70  shop       order-7   r    b     2023-11-14T22:13:20Z  3         events are missing
1-71  shop       order-7   r    b     2023-11-14T22:13:20Z  3         queued behind 1-70
";
        assert_eq!(listing(false).render(Output::Text), expected);
        let value: serde_json::Value = serde_json::from_str(&listing(false).render(Output::Json)).unwrap();
        assert_eq!(value["tasks"][1]["behind"], "1-70");
        assert_eq!(value["tasks"][1]["cause"], serde_json::Value::Null);
        assert_eq!(value["tasks"][0]["events"][0]["type"], "TIMER_FIRED");
    }

    #[test]
    fn details_show_the_events_of_a_task() {
        let text = listing(true).render(Output::Text);
        let first = "\
Task 1-70, HISTORY_TASK of 120 bytes
  of     shop order-7 r
  from   b, task 42 of shard 1
  since  2023-11-14T22:13:20Z, tried 3 times
  cause  events are missing
  event  4@2 TIMER_FIRED
";
        assert!(text.starts_with(first), "{text}");
    }

    #[test]
    fn names_stay_in_their_lines() {
        for (details, lines) in [(false, 3), (true, 12)] {
            let mut listing = listing(details);
            listing.tasks[0].workflow_id = HOSTILE.into();
            crate::output::tests::check(&listing, lines);
        }
    }

    #[test]
    fn a_dry_run_says_that_it_is_one() {
        let outcome = |task: &str, action| Outcome { task: task.into(), action, behind: None };
        let outcomes = vec![outcome("1-70", "skipped"), outcome("1-9", "not-there")];
        let text = ActionResult { dry_run: true, outcomes }.render(Output::Text);
        let expected = "\
Dry run: nothing was done. To apply these actions, name the tasks or add --yes:

TASK  RESULT
1-70  skipped
1-9   not found: already applied or skipped, or never quarantined
";
        assert_eq!(text, expected);
    }
}
