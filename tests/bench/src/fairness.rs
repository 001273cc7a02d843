//! Whether one customer's tasks delay those of others, in one task queue on two matching hosts.
//!
//! The tasks are standalone activities. 999 fairness keys have a steady load, first alone and then alongside one key
//! with nine times that load, which exceeds the workers' capacity. Finally, high-priority tasks are added behind a
//! large backlog.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use clap::Args;
use proto::temporal::api::{
    common::v1::{ActivityType, Priority},
    workflowservice::v1 as api,
};
use serde::Serialize;
use serde_json::json;
use tests::{apart::Apart, load::RetryingClient};
use tokio::{
    task::JoinSet,
    time::{interval, sleep},
};

use crate::{
    load::{connect, percentile},
    side::milliseconds,
    worker::{Client, queue_named, with_deadline},
};

/// Measures priorities and fairness.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of queued tasks when the high-priority tasks arrive.
    #[arg(long, default_value_t = 100_000)]
    backlog: usize,
}

/// Benchmark results. Latencies are from the start of an activity to its result.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    undisturbed_p99_ms: f64,
    disturbed_p99_ms: f64,
    /// The same load without fairness keys, run for a quarter of the time.
    without_keys_p99_ms: f64,
    backlog: usize,
    urgent_tasks: usize,
    /// Number of polls until a worker had received all urgent tasks.
    polls_for_urgent_tasks: usize,
}

impl Figures {
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.disturbed_p99_ms <= 2.0 * self.undisturbed_p99_ms, "the noisy key delays the others");
        ensure!(self.polls_for_urgent_tasks <= 2 * URGENT, "urgent tasks wait behind the backlog");
        Ok(())
    }
}

pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let database = scratch_postgres::Server::start(&[]);
    let cluster = Apart::start("bench-fairness", &database, &["frontend", "history", "matching", "matching", "worker"]);
    let request = json!({"namespace": NAMESPACE, "workflowExecutionRetentionPeriod": "86400s"});
    let registered = RetryingClient::new(cluster.addresses()).call("RegisterNamespace", request).await;
    registered.map_err(|refusal| anyhow::anyhow!("register: {refusal}"))?;
    let client = connect(&cluster.addresses()[0]).await?;
    let queue = |name: &str| Queue { client: client.clone(), name: name.into() };
    Ok(Figures {
        undisturbed_p99_ms: queue("quiet").p99(999, 0, true).await?,
        disturbed_p99_ms: queue("loud").p99(999, 9, true).await?,
        without_keys_p99_ms: queue("plain").p99(250, 9, false).await?,
        backlog: options.backlog,
        urgent_tasks: URGENT,
        polls_for_urgent_tasks: queue("full").overtake(&cluster.addresses()[0], options.backlog).await?,
    })
}

#[derive(Clone)]
struct Queue {
    client: Client,
    name: Arc<str>,
}

impl Queue {
    /// The p99 latency of `quiet` tasks, each preceded by `loud` tasks of the noisy key.
    async fn p99(self, quiet: usize, loud: usize, has_keys: bool) -> anyhow::Result<f64> {
        let mut workers: JoinSet<_> = (0..WORKERS).map(|_| self.clone().work()).collect();
        let (mut calls, mut ticker) = (JoinSet::new(), interval(QUIET_INTERVAL / u32::try_from(loud + 1)?));
        for number in 0..quiet * (loud + 1) {
            ticker.tick().await;
            let (mut queue, is_quiet) = (self.clone(), number % (loud + 1) == loud);
            let fairness_key = if is_quiet && has_keys { number.to_string() } else { "loud".into() };
            calls.spawn(async move {
                let began = Instant::now();
                let poll = queue.start(number, Priority { fairness_key, ..Priority::default() }).await?;
                while is_quiet
                    && queue
                        .client
                        .poll_activity_execution(with_deadline(poll.clone()))
                        .await?
                        .get_ref()
                        .outcome
                        .is_none()
                {}
                anyhow::Ok(is_quiet.then(|| began.elapsed()))
            });
        }
        let mut times = Vec::new();
        while let Some(call) = calls.join_next().await {
            times.extend(call??);
            workers.try_join_next().transpose()?.transpose().context("a worker failed")?;
        }
        times.sort();
        Ok(milliseconds(percentile(&times, 99)))
    }

    async fn overtake(mut self, address: &str, backlog: usize) -> anyhow::Result<usize> {
        let fill = |first: usize, mut queue: Self| async move {
            for number in (first..backlog).step_by(STARTERS) {
                queue.start(number, Priority::default()).await?;
            }
            anyhow::Ok(())
        };
        let mut starters = JoinSet::new();
        for first in 0..STARTERS {
            starters.spawn(fill(first, Self { client: connect(address).await?, ..self.clone() }));
        }
        starters.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
        for number in backlog..backlog + URGENT {
            self.start(number, Priority { priority_key: 1, ..Priority::default() }).await?;
        }
        let (mut polls, mut urgent) = (0, 0);
        while urgent < URGENT {
            urgent += usize::from(self.poll().await?.priority.is_some_and(|priority| priority.priority_key == 1));
            polls += 1;
        }
        Ok(polls)
    }

    /// Start an activity. Returns the request that polls for its result.
    async fn start(&mut self, number: usize, priority: Priority) -> anyhow::Result<api::PollActivityExecutionRequest> {
        let activity_id = format!("{}-{number}", self.name);
        let start = api::StartActivityExecutionRequest {
            namespace: NAMESPACE.into(),
            activity_id: activity_id.clone(),
            activity_type: Some(ActivityType { name: "work".into() }),
            task_queue: Some(queue_named(&self.name)),
            start_to_close_timeout: Some(prost_types::Duration { seconds: 600, nanos: 0 }),
            priority: Some(priority),
            ..Default::default()
        };
        let run_id =
            self.client.start_activity_execution(with_deadline(start)).await.context("start")?.into_inner().run_id;
        Ok(api::PollActivityExecutionRequest { namespace: NAMESPACE.into(), activity_id, run_id })
    }

    async fn poll(&mut self) -> anyhow::Result<api::PollActivityTaskQueueResponse> {
        let poll = api::PollActivityTaskQueueRequest {
            namespace: NAMESPACE.into(),
            task_queue: Some(queue_named(&self.name)),
            ..Default::default()
        };
        Ok(self.client.poll_activity_task_queue(with_deadline(poll)).await.context("poll")?.into_inner())
    }

    async fn work(mut self) -> anyhow::Result<()> {
        loop {
            let task_token = self.poll().await?.task_token;
            if !task_token.is_empty() {
                sleep(WORK).await;
                let done = api::RespondActivityTaskCompletedRequest { task_token, ..Default::default() };
                self.client.respond_activity_task_completed(done).await.context("complete")?;
            }
        }
    }
}

const NAMESPACE: &str = "customers";

/// Interval between quiet tasks: 25 per second, or 250 including the noisy key's.
const QUIET_INTERVAL: Duration = Duration::from_millis(40);

/// The workers can process at most 200 tasks per second.
const WORKERS: usize = 40;
const WORK: Duration = Duration::from_millis(200);

const STARTERS: usize = 64;
const URGENT: usize = 100;
