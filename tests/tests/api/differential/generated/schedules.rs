//! A schedule with triggers, backfills, pauses and updates, whose workflows complete or fail.
//!
//! It acts once a day, half a day from now, so no time of its own comes during a sequence.

use std::{
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use serde_json::{Value, json};
use tests::{
    raw::Refusal,
    request::{self, merged},
};

use super::{Area, Dice, Side, command, elements, work};

pub(super) struct Schedule {
    requests: u32,
    /// The day up to which backfills have reached. Each takes new days, so that workflow IDs differ.
    earliest_day: i64,
    latest_day: i64,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Trigger {
        overlap: &'static str,
    },
    Backfill {
        days: i64,
        is_in_future: bool,
        overlap: &'static str,
    },
    Pause,
    Unpause,
    /// Keeps the pause and its note.
    Update {
        remaining_actions: Option<u32>,
        pauses_on_failure: bool,
    },
    /// Closes the workflow that the schedule waits for.
    Close {
        has_failed: bool,
    },
}

impl Area for Schedule {
    const NAME: &str = "generated schedules";
    const QUIET: Duration = Duration::from_millis(400);

    type Step = Step;

    fn draw(dice: &mut Dice) -> Step {
        let overlap = dice.one_of(&["SKIP", "BUFFER_ONE", "BUFFER_ALL"]);
        match dice.below(10) {
            0 => Step::Trigger { overlap },
            1 | 2 => Step::Backfill { days: dice.one_of(&[1, 3]), is_in_future: dice.coin(), overlap },
            3 => Step::Pause,
            4 => Step::Unpause,
            5 | 6 => Step::Update {
                remaining_actions: dice.one_of(&[None, Some(0), Some(2)]),
                pauses_on_failure: dice.coin(),
            },
            _ => Step::Close { has_failed: dice.coin() },
        }
    }

    async fn begin(side: &Side) -> Self {
        side.quietly(
            "CreateSchedule",
            merged(target(side), json!({"requestId": "create", "schedule": definition(side, json!({}), true)})),
        )
        .await;
        Self { requests: 0, earliest_day: 0, latest_day: 0 }
    }

    async fn act(&mut self, side: &Side, step: &Step, state: &Value) -> Result<Value, Refusal> {
        self.requests += 1;
        let request = merged(target(side), json!({"requestId": self.requests.to_string()}));
        let patch =
            async |patch| command(side, "PatchSchedule", merged(request.clone(), json!({"patch": patch}))).await;
        let policy = |overlap| format!("SCHEDULE_OVERLAP_POLICY_{overlap}");
        match *step {
            Step::Trigger { overlap } => {
                // The times in workflow IDs have a resolution of one second.
                tokio::time::sleep(Duration::from_secs(1)).await;
                patch(json!({"triggerImmediately": {"overlapPolicy": policy(overlap)}})).await
            }
            Step::Backfill { days, is_in_future, overlap } => {
                let first = if is_in_future { self.latest_day } else { self.earliest_day - days };
                (self.earliest_day, self.latest_day) =
                    (self.earliest_day.min(first), self.latest_day.max(first + days));
                let [start, end] = [first, first + days]
                    .map(|day| prost_types::Timestamp { seconds: *BEGINNING + day * DAY, nanos: 0 }.to_string());
                patch(json!({"backfillRequest": [{"startTime": start, "endTime": end, "overlapPolicy": policy(overlap)}]})).await
            }
            Step::Pause => patch(json!({"pause": "by the operator"})).await,
            Step::Unpause => patch(json!({"unpause": "goes on"})).await,
            Step::Update { remaining_actions, pauses_on_failure } => {
                let limits = json!({"limitedActions": remaining_actions.is_some(), "remainingActions": remaining_actions.unwrap_or(0)});
                let pause =
                    json!({"paused": state["is_paused"] == true, "notes": state["notes"].as_str().unwrap_or_default()});
                let schedule = definition(side, merged(limits, pause), pauses_on_failure);
                command(side, "UpdateSchedule", merged(request.clone(), json!({"schedule": schedule}))).await
            }
            Step::Close { .. } if state["running"] == 0 => Ok(Value::Null),
            Step::Close { has_failed } => {
                work(side, json!([if has_failed { request::command::fail() } else { request::command::complete() }]))
                    .await
            }
        }
    }

    async fn observe(&self, side: &Side) -> Value {
        let described = side.quietly("DescribeSchedule", target(side)).await;
        let (info, state) = (&described["info"], &described["schedule"]["state"]);
        // The rest of a note may name a workflow, whose ID has a time.
        let notes = state["notes"].as_str().and_then(|notes| notes.split(':').next());
        let recent =
            Vec::from_iter(elements(&info["recentActions"]).iter().map(|action| &action["startWorkflowStatus"]));
        json!({
            "is_paused": state["paused"], "notes": notes, "remaining": state["remainingActions"], "actions": info["actionCount"],
            "skipped": info["overlapSkipped"], "buffered": info["bufferSize"], "error": info["invalidScheduleError"], "recent": recent,
            "running": elements(&info["runningWorkflows"]).len(), "future": info["futureActionTimes"],
        })
    }

    fn situation(&self, _step: &Step, _state: &Value) -> Option<&'static str> {
        None
    }
}

fn target(side: &Side) -> Value {
    json!({"namespace": "default", "scheduleId": side.script})
}

fn definition(side: &Side, state: Value, pauses_on_failure: bool) -> Value {
    let interval = json!({"interval": format!("{DAY}s"), "phase": format!("{}s", (*BEGINNING + DAY / 2) % DAY)});
    let workflow =
        json!({"workflowId": side.script, "workflowType": {"name": "type"}, "taskQueue": {"name": side.script}});
    let schedule = json!({"spec": {"interval": [interval]}, "action": {"startWorkflow": workflow}, "policies": {"pauseOnFailure": pauses_on_failure}});
    merged(schedule, Value::from_iter([("state", state)]))
}

/// When the search began, in seconds.
static BEGINNING: LazyLock<i64> = LazyLock::new(|| prost_types::Timestamp::from(SystemTime::now()).seconds);

const DAY: i64 = 86_400;
