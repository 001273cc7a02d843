//! An activity of a workflow, or a standalone one, with a worker's reports and an operator's commands.
//!
//! Every backoff is a multiple of 1,000 seconds, so none ends during a sequence.

use std::time::Duration;

use serde_json::{Value, json};
use tests::{
    raw::{Refusal, payloads},
    request::{self, merged},
};

use super::{Area, Dice, Side, command, poll, work};

pub(super) struct Activity<const IS_STANDALONE: bool> {
    /// Of the last attempt that has started.
    token: Value,
    /// Whether a reset has come since that attempt started.
    was_reset: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Starts the next attempt, if it is due.
    Start,
    /// Starts the next attempt, if it is due, and fails it.
    StartAndFail {
        requested_delay: Option<u32>,
    },
    Report(Report, Claim),
    Pause,
    Unpause,
    Reset {
        keeps_paused: bool,
        resets_heartbeat: bool,
        restores_options: bool,
    },
    Change(Change),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Report {
    Heartbeat,
    Failed,
    Canceled,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Claim {
    ById,
    ByToken,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    Interval(u32),
    Coefficient(u32),
    Attempts(u32),
    Timeout,
    Restore,
}

impl<const IS_STANDALONE: bool> Area for Activity<IS_STANDALONE> {
    const NAME: &str = if IS_STANDALONE { "generated standalone activities" } else { "generated activities" };
    const QUIET: Duration = Duration::ZERO;

    type Step = Step;

    fn draw(dice: &mut Dice) -> Step {
        use Change::{Attempts, Coefficient, Interval, Restore, Timeout};
        match dice.below(12) {
            0 => Step::Start,
            1..=3 => Step::StartAndFail { requested_delay: dice.one_of(&[None, None, Some(7_000)]) },
            4 | 5 => Step::Report(
                dice.one_of(&[Report::Heartbeat, Report::Failed, Report::Canceled]),
                dice.one_of(&[Claim::ById, Claim::ByToken]),
            ),
            6 => Step::Pause,
            7 => Step::Unpause,
            8 => {
                Step::Reset { keeps_paused: dice.coin(), resets_heartbeat: dice.coin(), restores_options: dice.coin() }
            }
            _ => Step::Change(dice.one_of(&[
                Interval(1_000),
                Interval(5_000),
                Coefficient(3),
                Attempts(2),
                Timeout,
                Restore,
            ])),
        }
    }

    async fn begin(side: &Side) -> Self {
        let policy = json!({"initialInterval": "2000s", "backoffCoefficient": 1, "maximumInterval": "900000s"});
        let options = json!({"retryPolicy": policy, "startToCloseTimeout": "600s"});
        if IS_STANDALONE {
            let start =
                json!({"activityType": {"name": "activity"}, "taskQueue": {"name": side.script}, "requestId": "start"});
            side.quietly("StartActivityExecution", merged(merged(Self::target(side), start), options)).await;
        } else {
            side.quietly("StartWorkflowExecution", request::start(&side.script, &side.script)).await;
            work(side, json!([request::command::activity(&side.script, &side.script, options)]))
                .await
                .expect("a valid command");
        }
        Self { token: Value::Null, was_reset: false }
    }

    async fn act(&mut self, side: &Side, step: &Step, state: &Value) -> Result<Value, Refusal> {
        let operate = async |rpc, fields| command(side, rpc, merged(Self::target(side), fields)).await;
        match *step {
            Step::Start | Step::StartAndFail { .. } if !is(state, "SCHEDULED") || state["backoff"] != Value::Null => {
                Ok(Value::Null)
            }
            Step::Start => Ok(self.start(side).await),
            Step::StartAndFail { requested_delay } => {
                let task = self.start(side).await;
                self.report(side, "RespondActivityTaskFailed", Claim::ByToken, failure(requested_delay))
                    .await
                    .map(|_| task)
            }
            Step::Report(_, Claim::ByToken) if self.token.is_null() => Ok(Value::Null),
            Step::Report(Report::Heartbeat, claim) => {
                self.report(side, "RecordActivityTaskHeartbeat", claim, json!({"details": payloads(&[json!("half")])}))
                    .await
            }
            Step::Report(Report::Failed, claim) => {
                self.report(side, "RespondActivityTaskFailed", claim, failure(None)).await
            }
            Step::Report(Report::Canceled, claim) => {
                self.report(side, "RespondActivityTaskCanceled", claim, json!({})).await
            }
            Step::Pause => operate("PauseActivityExecution", json!({})).await,
            Step::Unpause => operate("UnpauseActivityExecution", json!({})).await,
            Step::Reset { keeps_paused, resets_heartbeat, restores_options } => {
                let fields = json!({"keepPaused": keeps_paused, "resetHeartbeat": resets_heartbeat, "restoreOriginalOptions": restores_options});
                self.was_reset = true;
                operate("ResetActivityExecution", fields).await
            }
            Step::Change(change) => operate("UpdateActivityExecutionOptions", change.fields()).await,
        }
    }

    async fn observe(&self, side: &Side) -> Value {
        let (info, state, options);
        if IS_STANDALONE {
            let request = json!({"namespace": "default", "activityId": side.script, "includeHeartbeatDetails": true});
            info = side.quietly("DescribeActivityExecution", request).await["info"].take();
            (state, options) = (&info["runState"], &info);
        } else {
            let request = json!({"namespace": "default", "execution": {"workflowId": side.script}});
            info = side.quietly("DescribeWorkflowExecution", request).await["pendingActivities"]
                .get(0)
                .cloned()
                .unwrap_or_default();
            (state, options) = (&info["state"], &info["activityOptions"]);
        }
        let seconds = |field: &str| {
            info[field].as_str().map(|time| time.parse::<prost_types::Timestamp>().expect("a time").seconds)
        };
        let backoff = seconds("nextAttemptScheduleTime")
            .zip(seconds("lastAttemptCompleteTime"))
            .map(|(next, last)| (next - last + 500) / 1_000 * 1_000);
        json!({
            "state": state, "attempt": info["attempt"], "backoff": backoff.filter(|backoff| 0 < *backoff),
            "progress": info["heartbeatDetails"], "policy": options["retryPolicy"], "timeout": options["startToCloseTimeout"],
        })
    }

    fn situation(&self, step: &Step, state: &Value) -> Option<&'static str> {
        let is_running = is(state, "STARTED") || is(state, "PAUSE_REQUESTED");
        let is_paused = is(state, "PAUSED") || is(state, "PAUSE_REQUESTED");
        let grows =
            |change: &Change| matches!(change, Change::Coefficient(_)) || state["policy"]["backoffCoefficient"] != 1.0;
        match step {
            Step::Start | Step::StartAndFail { .. } if state["timeout"] == "900s" => {
                Some("an attempt with a changed timeout")
            }
            Step::Pause | Step::Unpause if is_running && self.was_reset => {
                Some("a change of the pause while a reset waits")
            }
            Step::Unpause if !is_paused => Some("an unpause without a pause"),
            Step::Reset { .. } if is_running && self.was_reset => Some("a second reset of an attempt"),
            Step::Change(change) if state["backoff"] != Value::Null && grows(change) => {
                Some("a change during a backoff that grows")
            }
            Step::Change(_) if is(state, "SCHEDULED") && state["backoff"] == Value::Null && state["attempt"] != 1 => {
                Some("a change after an unpause")
            }
            _ => None,
        }
    }
}

impl<const IS_STANDALONE: bool> Activity<IS_STANDALONE> {
    fn target(side: &Side) -> Value {
        let activity = json!({"namespace": "default", "activityId": side.script, "identity": "operator"});
        if IS_STANDALONE { activity } else { merged(activity, json!({"workflowId": side.script})) }
    }

    async fn start(&mut self, side: &Side) -> Value {
        let task = poll(side, "Activity").await;
        (self.token, self.was_reset) = (task["taskToken"].clone(), false);
        json!({"attempt": task["attempt"], "progress": task["heartbeatDetails"], "timeout": task["startToCloseTimeout"]})
    }

    async fn report(&self, side: &Side, rpc: &str, claim: Claim, fields: Value) -> Result<Value, Refusal> {
        match claim {
            Claim::ById => side.quietly_or_not(&format!("{rpc}ById"), merged(Self::target(side), fields)).await,
            Claim::ByToken => {
                side.quietly_or_not(rpc, merged(json!({"namespace": "default", "taskToken": self.token}), fields)).await
            }
        }
    }
}

impl Change {
    fn fields(self) -> Value {
        let retry = |field: &str, value: Value| json!({"activityOptions": {"retryPolicy": {field: value}}, "updateMask": format!("retryPolicy.{field}")});
        match self {
            Self::Interval(seconds) => retry("initialInterval", json!(format!("{seconds}s"))),
            Self::Coefficient(coefficient) => retry("backoffCoefficient", json!(coefficient)),
            Self::Attempts(attempts) => retry("maximumAttempts", json!(attempts)),
            Self::Timeout => {
                json!({"activityOptions": {"startToCloseTimeout": "900s"}, "updateMask": "startToCloseTimeout"})
            }
            Self::Restore => json!({"restoreOriginal": true}),
        }
    }
}

fn is(state: &Value, name: &str) -> bool {
    state["state"] == format!("PENDING_ACTIVITY_STATE_{name}")
}

fn failure(requested_delay: Option<u32>) -> Value {
    let info = merged(
        json!({"type": "Type"}),
        json!({"nextRetryDelay": requested_delay.map(|seconds| format!("{seconds}s"))}),
    );
    json!({"failure": {"message": "failed", "applicationFailureInfo": info}})
}
