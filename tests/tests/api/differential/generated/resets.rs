//! A workflow that takes signals, starts children and continues as new, and is reset into its first or its current run.

use std::time::Duration;

use serde_json::{Value, json};
use tests::{
    raw::Refusal,
    request::{self, merged},
};

use super::{Area, Dice, Side, command, elements, event_type, history, work};

pub(super) struct Workflow {
    first_run: Value,
    children: Vec<String>,
    requests: u32,
    last_reset: Option<Value>,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Signal,
    /// Signals the workflow, and completes the task of that signal.
    Work(Command),
    Terminate,
    Reset {
        run: Run,
        task: Task,
        excludes_signals: bool,
    },
    RepeatReset,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Command {
    Timer,
    Child,
    ContinueAsNew,
    Complete,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Run {
    First,
    Current,
}

/// Which of the run's completed workflow tasks is done again.
#[derive(Clone, Copy, Debug)]
pub(super) enum Task {
    First,
    Last,
}

impl Area for Workflow {
    const NAME: &str = "generated resets";
    const QUIET: Duration = Duration::from_millis(300);

    type Step = Step;

    fn draw(dice: &mut Dice) -> Step {
        use Command::{Child, Complete, ContinueAsNew, Timer};
        match dice.below(16) {
            0 | 1 => Step::Signal,
            2..=8 => Step::Work(dice.one_of(&[Timer, Timer, Child, Child, ContinueAsNew, ContinueAsNew, Complete])),
            9 => Step::Terminate,
            10 => Step::RepeatReset,
            _ => Step::Reset {
                run: dice.one_of(&[Run::First, Run::Current]),
                task: dice.one_of(&[Task::First, Task::Last]),
                excludes_signals: dice.below(4) == 0,
            },
        }
    }

    async fn begin(side: &Side) -> Self {
        let first_run =
            side.quietly("StartWorkflowExecution", request::start(&side.script, &side.script)).await["runId"].take();
        Self { first_run, children: Vec::new(), requests: 0, last_reset: None }
    }

    async fn act(&mut self, side: &Side, step: &Step, _: &Value) -> Result<Value, Refusal> {
        self.requests += 1;
        let (name, current) = (side.id(&self.requests.to_string()), json!({"workflowId": side.script}));
        let signal = merged(request::signal(&side.script), json!({"signalName": name, "requestId": name}));
        match *step {
            Step::Signal => command(side, "SignalWorkflowExecution", signal).await,
            Step::Work(next) => {
                command(side, "SignalWorkflowExecution", signal).await?;
                let next = match next {
                    Command::Timer => request::command::timer(&name, "3600s"),
                    Command::Child => {
                        self.children.push(name.clone());
                        request::command::child(&name, "nobody polls here", json!({}))
                    }
                    Command::ContinueAsNew => request::command::continue_as_new(json!({})),
                    Command::Complete => request::command::complete(),
                };
                work(side, json!([next])).await
            }
            Step::Terminate => {
                command(
                    side,
                    "TerminateWorkflowExecution",
                    json!({"namespace": "default", "workflowExecution": current}),
                )
                .await
            }
            Step::Reset { run, task, excludes_signals } => {
                let base = match run {
                    Run::First => merged(current, json!({"runId": self.first_run})),
                    Run::Current => current,
                };
                let events = history(side, base.clone()).await;
                let mut completions = events.iter().filter(|event| event_type(event) == "WORKFLOW_TASK_COMPLETED");
                let point = match task {
                    Task::First => completions.next(),
                    Task::Last => completions.next_back(),
                };
                let Some(point) = point else { return Ok(Value::Null) };
                let request = json!({
                    "namespace": "default", "workflowExecution": base, "requestId": name, "workflowTaskFinishEventId": point["eventId"],
                    "resetReapplyExcludeTypes": Vec::from_iter(excludes_signals.then_some("RESET_REAPPLY_EXCLUDE_TYPE_SIGNAL")),
                });
                command(side, "ResetWorkflowExecution", self.last_reset.insert(request).clone()).await
            }
            Step::RepeatReset => match self.last_reset.clone() {
                Some(request) => command(side, "ResetWorkflowExecution", request).await,
                None => Ok(Value::Null),
            },
        }
    }

    async fn observe(&self, side: &Side) -> Value {
        let events = history(side, json!({"workflowId": side.script})).await;
        // The real server delays the first task of a run that follows another within a second.
        let is_compared = |event: &&Value| event_type(event) != "WORKFLOW_TASK_SCHEDULED";
        let name = |event: &Value| {
            event["workflowExecutionSignaledEventAttributes"]["signalName"]
                .as_str()
                .unwrap_or(event_type(event))
                .to_owned()
        };
        let mut children = Vec::new();
        for id in &self.children {
            let described = side
                .quietly_or_not(
                    "DescribeWorkflowExecution",
                    json!({"namespace": "default", "execution": {"workflowId": id}}),
                )
                .await;
            children.push(described.ok().map(|mut child| child["workflowExecutionInfo"]["status"].take()));
        }
        json!({"events": Vec::from_iter(events.iter().filter(is_compared).map(name)), "children": children})
    }

    fn situation(&self, step: &Step, state: &Value) -> Option<&'static str> {
        let has_child =
            |status| elements(&state["children"]).contains(&json!(format!("WORKFLOW_EXECUTION_STATUS_{status}")));
        let may_have_inherited_child = self.last_reset.is_some() && has_child("RUNNING");
        match step {
            Step::RepeatReset => Some("a repeated reset"),
            Step::Reset { .. } if has_child("TERMINATED") => Some("a reset after a child has closed"),
            Step::Terminate | Step::Reset { .. } | Step::Work(Command::Complete | Command::ContinueAsNew)
                if may_have_inherited_child =>
            {
                Some("a close with an inherited child")
            }
            _ => None,
        }
    }
}
