//! Batch jobs on workflows with short and long IDs, selected by filters with and without a meaning.

use std::time::Duration;

use serde_json::{Value, json};
use tests::{
    raw::Refusal,
    request::{self, merged},
    wait,
};
use tonic::Code;

use super::{Area, Dice, Side, command, event_type, history};

pub(super) struct Jobs {
    workflows: Vec<String>,
    requests: u32,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Start { id_length: usize },
    Count(Filter),
    Job(Operation, Targets),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Signal,
    Cancel,
    Terminate,
    ResetActivities { of_type: &'static str },
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Targets {
    Matching(Filter),
    /// The first workflow, and one that does not exist.
    Listed,
}

/// A condition on the sequence's workflows.
type Filter = &'static str;

const EMPTY_PREFIX: Filter = "WorkflowId STARTS_WITH ''";
const INVALID: [Filter; 3] = ["Note = ' '", "Note != ''", "ExecutionStatus = ''"];

impl Area for Jobs {
    const NAME: &str = "generated batch jobs";
    const QUIET: Duration = Duration::ZERO;

    type Step = Step;

    fn draw(dice: &mut Dice) -> Step {
        let (open, closed) = ("ExecutionStatus = 'Running'", "ExecutionStatus != 'Running'");
        let invalid = dice.one_of(&INVALID);
        let filter = dice.one_of(&[open, open, open, closed, "WorkflowId != ''", invalid, invalid, EMPTY_PREFIX]);
        let activities = Operation::ResetActivities { of_type: "" };
        let operation =
            dice.one_of(&[Operation::Signal, Operation::Signal, Operation::Cancel, Operation::Terminate, activities]);
        match dice.below(10) {
            0..=3 => Step::Start { id_length: dice.one_of(&[20, 190, 250]) },
            4 | 5 => Step::Count(filter),
            6 => Step::Job(operation, Targets::Listed),
            _ => Step::Job(operation, Targets::Matching(filter)),
        }
    }

    async fn begin(_: &Side) -> Self {
        Self { workflows: Vec::new(), requests: 0 }
    }

    async fn act(&mut self, side: &Side, step: &Step, _: &Value) -> Result<Value, Refusal> {
        self.requests += 1;
        let name = side.id(&self.requests.to_string());
        match *step {
            Step::Start { id_length } => {
                let id = format!("{name:x<id_length$}");
                command(
                    side,
                    "StartWorkflowExecution",
                    merged(
                        request::start(&id, &name),
                        json!({"requestId": name, "workflowType": {"name": side.script}}),
                    ),
                )
                .await?;
                self.workflows.push(id);
                Ok(Value::Null)
            }
            Step::Count(filter) => count(side, filter).await,
            Step::Job(operation, targets) => {
                let targets = match targets {
                    Targets::Matching(filter) => json!({"visibilityQuery": query(side, filter)}),
                    Targets::Listed => {
                        let ids = self.workflows.first().map(String::as_str).into_iter().chain(["nobody"]);
                        json!({"executions": Vec::from_iter(ids.map(|id| json!({"workflowId": id})))})
                    }
                };
                run_job(side, &name, merged(targets, operation.fields())).await
            }
        }
    }

    async fn observe(&self, side: &Side) -> Value {
        let mut histories = Vec::new();
        for id in &self.workflows {
            let events = history(side, json!({"workflowId": id})).await;
            histories.push(Vec::from_iter(events.iter().map(|event| event_type(event).to_owned())));
        }
        // The next job must find the same runs in both servers.
        let mut counts = Vec::new();
        for filter in ["ExecutionStatus = 'Running'", "ExecutionStatus != 'Running'"] {
            let is_open = |events: &&Vec<String>| events.iter().all(|event| event != "WORKFLOW_EXECUTION_TERMINATED");
            let expected = histories.iter().filter(|events| is_open(events) != filter.contains("!=")).count();
            let counted = async || count(side, filter).await.ok().filter(|count| *count == expected).ok_or(expected);
            counts.push(wait::until_async(filter, counted).await);
        }
        json!({"histories": histories, "counts": counts})
    }

    fn situation(&self, step: &Step, _: &Value) -> Option<&'static str> {
        match *step {
            Step::Job(_, Targets::Matching(EMPTY_PREFIX)) => Some("a job with an empty prefix"),
            Step::Job(_, Targets::Matching(filter)) if INVALID.contains(&filter) => {
                Some("a job with an invalid filter")
            }
            _ => None,
        }
    }
}

impl Operation {
    fn fields(self) -> Value {
        match self {
            Self::Signal => json!({"signalOperation": {"signal": "go"}}),
            Self::Cancel => json!({"cancellationOperation": {}}),
            Self::Terminate => json!({"terminationOperation": {}}),
            Self::ResetActivities { of_type } => json!({"resetActivitiesOperation": {"type": of_type}}),
        }
    }
}

fn query(side: &Side, filter: Filter) -> String {
    format!("WorkflowType = '{}' AND {filter}", side.script)
}

async fn count(side: &Side, filter: Filter) -> Result<Value, Refusal> {
    let counted = side
        .quietly_or_not("CountWorkflowExecutions", json!({"namespace": "default", "query": query(side, filter)}))
        .await?;
    Ok(json!(counted["count"].as_str().map_or(0, |count| count.parse::<usize>().expect("a number"))))
}

/// Runs a job to its end, and returns its counts.
async fn run_job(side: &Side, id: &str, fields: Value) -> Result<Value, Refusal> {
    let job = json!({"namespace": "default", "jobId": id});
    let request = merged(merged(job.clone(), fields), json!({"reason": "why"}));
    wait::until_async("the end of the last job", async || {
        match command(side, "StartBatchOperation", request.clone()).await {
            Err(refusal) if refusal.code == Code::ResourceExhausted => Err(refusal),
            outcome => Ok(outcome),
        }
    })
    .await?;
    let ended = wait::until_async("the end of the job", async || {
        let described = side.quietly("DescribeBatchOperation", job.clone()).await;
        if described["state"] == "BATCH_OPERATION_STATE_RUNNING" { Err(described) } else { Ok(described) }
    })
    .await;
    Ok(json!(
        ["state", "totalOperationCount", "completeOperationCount", "failureOperationCount"].map(|field| &ended[field])
    ))
}
