//! The application of the demo. It starts numbered workflows through the public API, and has a worker in each region that
//! completes them. After each failover it asks the new active region for every workflow whose start was acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use proto::temporal::api::{
    command::v1::{Command, command::Attributes},
    common::v1::{WorkflowExecution, WorkflowType},
    enums::v1::{CommandType, WorkflowIdReusePolicy},
    taskqueue::v1::TaskQueue,
    workflowservice::v1::{
        DescribeWorkflowExecutionRequest, PollWorkflowTaskQueueRequest, RespondWorkflowTaskCompletedRequest,
        StartWorkflowExecutionRequest, workflow_service_client::WorkflowServiceClient,
    },
};
use serde::Serialize;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Request, Status, metadata::MetadataValue, transport::Channel};

use crate::event::{Event, Failover, Outage};

/// Clones share all state.
#[derive(Clone)]
pub(crate) struct Workload {
    regions: BTreeMap<&'static str, Channel>,
    outage_of: OutageOf,
    events: mpsc::UnboundedSender<Event>,
    started: Instant,
    state: Arc<Mutex<State>>,
}

/// Tells what is wrong with a region.
pub(crate) type OutageOf = Arc<dyn Fn(&str) -> Option<Outage> + Send + Sync>;

/// For each region, the writes that it acknowledged in each of the last whole seconds, the oldest first.
pub(crate) type Load = BTreeMap<&'static str, Vec<usize>>;

#[derive(Default)]
struct State {
    tally: Tally,
    /// The numbers of the writes that some check has not found.
    lost: BTreeSet<u64>,
    /// When the latest writes were acknowledged, since the start, and by which region.
    recent: VecDeque<(Duration, &'static str)>,
    last_pause: Option<Duration>,
    checking: Option<Failover>,
}

/// The workload's own count.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Tally {
    /// The region that acknowledged the last write.
    pub(crate) active: Option<&'static str>,
    pub(crate) acknowledged: u64,
    pub(crate) completed: u64,
    pub(crate) failovers: u64,
    /// How many writes were looked up after the last failover.
    pub(crate) checked: u64,
    /// The acknowledged writes that were missing after a failover.
    pub lost: u64,
}

impl Workload {
    pub(crate) fn new(
        regions: BTreeMap<&'static str, Channel>,
        outage_of: OutageOf,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        Self { regions, outage_of, events, started: Instant::now(), state: Arc::default() }
    }

    pub(crate) fn start(&self) {
        tokio::spawn(self.clone().write());
        for region in self.regions.keys() {
            tokio::spawn(self.clone().work(region));
        }
    }

    pub(crate) fn tally(&self) -> Tally {
        let State { tally, lost, .. } = &*self.lock();
        Tally { lost: lost.len() as u64, ..*tally }
    }

    pub(crate) fn load(&self) -> Load {
        let (state, now) = (self.lock(), self.started.elapsed().as_secs());
        let first = state.recent.front().map_or(now, |(at, _)| at.as_secs()).max(now.saturating_sub(LOAD_SECONDS));
        let writes =
            |region, second| state.recent.iter().filter(|(at, by)| (at.as_secs(), *by) == (second, region)).count();
        self.regions
            .keys()
            .map(|region| (*region, (first..now).map(|second| writes(*region, second)).collect()))
            .collect()
    }

    /// The time since the last acknowledged write. Zero before the first.
    pub(crate) fn silence(&self) -> Duration {
        self.lock().recent.back().map_or(Duration::ZERO, |(at, _)| self.started.elapsed().saturating_sub(*at))
    }

    /// For how long no write was acknowledged in the last failover.
    pub(crate) fn last_pause(&self) -> Option<Duration> {
        self.lock().last_pause
    }

    /// The last failover, while its writes are being looked up.
    pub(crate) fn checking(&self) -> Option<Failover> {
        self.lock().checking
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn client(&self, region: &str) -> WorkflowServiceClient<Channel> {
        WorkflowServiceClient::new(self.regions[region].clone())
    }

    /// Each workflow is retried until a region has acknowledged it.
    async fn write(self) {
        let mut region = "a";
        loop {
            sleep(WRITE_INTERVAL).await;
            let number = self.tally().acknowledged;
            let request = StartWorkflowExecutionRequest {
                namespace: NAMESPACE.into(),
                workflow_id: id(number),
                request_id: id(number),
                workflow_id_reuse_policy: WorkflowIdReusePolicy::RejectDuplicate.into(),
                workflow_type: Some(WorkflowType { name: "Order".into() }),
                task_queue: Some(queue()),
                identity: IDENTITY.into(),
                ..Default::default()
            };
            if self
                .client(region)
                .start_workflow_execution(direct(request))
                .await
                .is_err_and(|it| it.code() != Code::AlreadyExists)
            {
                region = if region == "a" { "b" } else { "a" };
                continue;
            }
            self.acknowledge(region);
        }
    }

    /// Counts a write. If another region acknowledged the write before it, there was a failover.
    fn acknowledge(&self, region: &'static str) {
        let State { tally, recent, last_pause, checking, .. } = &mut *self.lock();
        let now = self.started.elapsed();
        if let Some(&(before, from)) = recent.back().filter(|(_, from)| *from != region) {
            let (cause, pause, writes) = ((self.outage_of)(from), now - before, tally.acknowledged);
            (tally.failovers, tally.checked, *last_pause) = (tally.failovers + 1, 0, Some(pause));
            let failover = Failover { from, to: region, cause, pause, writes, checked: 0, lost: 0 };
            *checking = Some(failover);
            tokio::spawn(self.clone().check(failover, tally.failovers));
        }
        (tally.active, tally.acknowledged) = (Some(region), tally.acknowledged + 1);
        if recent.len() == MAX_RECENT {
            recent.pop_front();
        }
        recent.push_back((now, region));
    }

    /// Looks up the writes before a failover, the newest first, and reports the failover. The next failover ends the check early.
    async fn check(self, mut failover: Failover, serial: u64) {
        let (region, first) = (failover.to, failover.writes.saturating_sub(MAX_CHECKED));
        let numbers = stream::iter((first..failover.writes).rev());
        let mut answers = numbers.map(|number| self.clone().look_up(region, number)).buffered(CONCURRENT_LOOKUPS);
        while self.tally().failovers == serial {
            // A region that was lost meanwhile never answers.
            let Ok(answer) = timeout(WRITE_INTERVAL, answers.next()).await else { continue };
            let State { tally, lost, checking, .. } = &mut *self.lock();
            if tally.failovers != serial {
                break;
            }
            let Some((number, is_found)) = answer else {
                *checking = None;
                break;
            };
            failover.checked += 1;
            if !is_found {
                failover.lost += 1;
                lost.insert(number);
            }
            (tally.checked, *checking) = (failover.checked, Some(failover));
        }
        _ = self.events.send(Event::Failover(failover));
    }

    /// Asks a region for a workflow until the region answers. Returns the number, and whether the region has the workflow.
    async fn look_up(self, region: &'static str, number: u64) -> (u64, bool) {
        loop {
            let execution = Some(WorkflowExecution { workflow_id: id(number), ..Default::default() });
            let request = direct(DescribeWorkflowExecutionRequest { namespace: NAMESPACE.into(), execution });
            match self.client(region).describe_workflow_execution(request).await.map_err(|status| status.code()) {
                Ok(_) => return (number, true),
                Err(Code::NotFound) => return (number, false),
                Err(_) => sleep(WRITE_INTERVAL).await,
            }
        }
    }

    async fn work(self, region: &'static str) {
        loop {
            if self.complete_one(region).await.is_err() {
                sleep(WRITE_INTERVAL).await;
            }
        }
    }

    async fn complete_one(&self, region: &str) -> Result<(), Status> {
        let (namespace, identity) = (NAMESPACE.to_owned(), format!("{IDENTITY} in {region}"));
        let request = PollWorkflowTaskQueueRequest {
            namespace: namespace.clone(),
            task_queue: Some(queue()),
            identity: identity.clone(),
            ..Default::default()
        };
        let mut request = Request::new(request);
        request.set_timeout(POLL_TIMEOUT);
        let task_token = self.client(region).poll_workflow_task_queue(request).await?.into_inner().task_token;
        if task_token.is_empty() {
            return Err(Status::not_found("no task"));
        }
        let attributes = Some(Attributes::CompleteWorkflowExecutionCommandAttributes(Default::default()));
        let commands = vec![Command {
            command_type: CommandType::CompleteWorkflowExecution.into(),
            attributes,
            ..Default::default()
        }];
        let request =
            RespondWorkflowTaskCompletedRequest { namespace, identity, task_token, commands, ..Default::default() };
        self.client(region).respond_workflow_task_completed(request).await?;
        self.lock().tally.completed += 1;
        Ok(())
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { active, acknowledged, completed, failovers, checked, lost } = self;
        let active = active.unwrap_or("none yet");
        write!(
            f,
            "Last write in {active}. Acknowledged {acknowledged}, completed {completed}, failovers {failovers}, checked {checked}, lost {lost}."
        )
    }
}

/// A call that is not forwarded, so that it is known which region has answered.
fn direct<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("xdc-redirection", MetadataValue::from_static("false"));
    request.set_timeout(CALL_TIMEOUT);
    request
}

fn id(number: u64) -> String {
    format!("order-{number}")
}

fn queue() -> TaskQueue {
    TaskQueue { name: "orders".into(), ..TaskQueue::default() }
}

/// The namespace of the workload.
pub const NAMESPACE: &str = "shop";
const IDENTITY: &str = "meridian demo";
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
const LOAD_SECONDS: u64 = 60;
/// More than the writes of [`LOAD_SECONDS`].
const MAX_RECENT: usize = 1_000;
/// Hours of writes, all within the namespace's retention.
const MAX_CHECKED: u64 = 100_000;
const CONCURRENT_LOOKUPS: usize = 8;
