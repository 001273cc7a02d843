//! `meridian rewind`: the servers plan and execute the rewind, and the command shows the plan and the progress.

use std::{process::ExitCode, time::Duration};

use os::Failed;
use procedures::rewinds::{self, Planning};
use proto::{
    grpc::detail,
    meridian::rewind::v1::{
        self as wire, DescribeRewindRequest, DescribeRewindResponse, ListRewoundWorkflowsRequest, StartRewindRequest,
        State, StopRewindRequest, rewind_service_client::RewindServiceClient,
    },
    temporal::api::{
        enums::v1::ResourceExhaustedCause,
        errordetails::v1::ResourceExhaustedFailure,
        workflowservice::v1::{ListBatchOperationsRequest, workflow_service_client::WorkflowServiceClient},
    },
};
use replicator_types::command_line::CommandLine;
use replicator_types::time::Timestamp;
use reports::{
    moment::Moment,
    rewind::{Report, Stage},
    text::plural,
    time::format_duration,
};
use tokio::time::{Instant, sleep};
use tonic::{Code, Response, Status};

use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    output::confirm,
    progress::{Bar, note},
    terminal::{self, Signals},
};

/// Reset every workflow in which something has happened since a time to where it was at that time, together with its children.
/// Workflows that have completed or failed since then run again. Later signals and updates are reapplied. Later cancellations,
/// terminations and pauses stay in force, unless --reapply-exclude names them or the query selects runs by that status.
///
/// First shows the plan, and asks for confirmation. Any cluster can be asked. The servers carry it out as a batch job, so Ctrl-C only
/// stops watching. Exits with 1 if a workflow cannot be rewound.
#[derive(Debug, clap::Args)]
pub struct Rewind {
    /// The namespace.
    namespace: String,
    /// The time: 2027-01-05T14:05:00Z; a time of day in the last 12 hours, such as 14:05 (UTC) or 14:05+01:00; or a duration ago,
    /// such as 90m. Workflows that were already rewound to exactly this time are left alone.
    #[arg(long, value_name = "TIME", required_unless_present = "job")]
    to: Option<Moment>,
    /// Only the workflows with a run that matches this visibility query, and was open since that time.
    #[arg(long, short, value_name = "QUERY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    query: Option<String>,
    /// What becomes of workflows that started after that time, unless their parent is rewound.
    #[arg(long, value_enum, value_name = "ACTION", default_value_t = LateStarts::Keep)]
    late_starts: LateStarts,
    /// Undo these inputs, if they came after that time. May be repeated.
    #[arg(long, value_enum, value_name = "KIND", value_delimiter = ',')]
    reapply_exclude: Vec<Input>,
    /// Only show what would happen. Exits with 3 if a workflow cannot be rewound.
    #[arg(long, visible_alias = "dry-run")]
    plan: bool,
    /// Skip the plan and the confirmation prompt.
    #[arg(long, conflicts_with = "plan")]
    yes: bool,
    /// The reason, which is written into the histories.
    #[arg(long, value_name = "TEXT", default_value = "meridian rewind")]
    reason: String,
    /// Change at most this many workflows per second. [default: 500]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    rate: Option<u16>,
    /// Only follow the namespace's latest rewind, and show its report.
    #[arg(long, group = "job", conflicts_with_all = OF_A_NEW_REWIND)]
    watch: bool,
    /// Stop the rewind in progress. Workflows that were rewound stay so.
    #[arg(long, group = "job", conflicts_with_all = OF_A_NEW_REWIND)]
    stop: bool,
    /// The batch job to watch or stop, instead of the latest.
    #[arg(long, value_name = "ID", requires = "job", conflicts_with = "to")]
    job_id: Option<String>,
    #[command(flatten)]
    address: Address,
}

const OF_A_NEW_REWIND: [&str; 7] = ["to", "query", "late_starts", "reapply_exclude", "plan", "yes", "rate"];

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum LateStarts {
    /// Only list them.
    Keep,
    /// Reset them to their first workflow task.
    Restart,
    /// Terminate them, with their children.
    Terminate,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Input {
    Signal,
    Update,
    Cancellation,
    Termination,
    Pause,
}

type Client = RewindServiceClient<Connection>;

impl Rewind {
    /// Plan, start, watch or stop a rewind.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        let mut session = Session { address: &self.address, connection: self.address.connect_for(CALL_TIMEOUT).await? };
        let Some(to) = self.to else { return self.attach(&mut session, output).await };
        let now = terminal::wall_clock();
        let to = to.resolve(now).map_err(|why| Failed(format!("--to {why}")))?;
        let rewind = self.rewind(to);
        if self.plan {
            let plan = self.plan(&mut session, &rewind).await?;
            plan.write(output)?;
            return Ok(ExitCode::from(if plan.workflows.failed == 0 { 0 } else { EXIT_BLOCKED }));
        }
        if !self.yes {
            if output == Output::Json {
                return Err(Failed("cannot prompt with --output json: use --plan, and then --yes".into()));
            }
            let plan = self.plan(&mut session, &rewind).await?;
            plan.write(output)?;
            if plan.workflows.affected == 0 {
                return Self::conclude(&plan);
            }
            let (affected, age) = (plural(plan.workflows.affected, "workflow"), format_duration(now.since(to)));
            if !confirm(&format!("Rewind {affected} of namespace {} by {age}?", self.namespace)) {
                return Err(Failed("nothing was changed (use --yes to skip the prompt)".into()));
            }
        }
        let job_id = self.start(&mut session, rewind).await?;
        note(&format!("started job {job_id}"));
        self.watch(&mut session, &job_id, output).await
    }

    fn rewind(&self, to: Timestamp) -> wire::Rewind {
        let late_starts = match self.late_starts {
            LateStarts::Keep => wire::LateStarts::Keep,
            LateStarts::Restart => wire::LateStarts::Restart,
            LateStarts::Terminate => wire::LateStarts::Terminate,
        };
        wire::Rewind {
            to: Some(to.into()),
            query: self.query.clone().unwrap_or_default(),
            late_starts: late_starts.into(),
            excludes_signals: self.reapply_exclude.contains(&Input::Signal),
            excludes_updates: self.reapply_exclude.contains(&Input::Update),
            excludes_cancellations: self.reapply_exclude.contains(&Input::Cancellation),
            excludes_terminations: self.reapply_exclude.contains(&Input::Termination),
            excludes_pauses: self.reapply_exclude.contains(&Input::Pause),
        }
    }

    async fn plan(&self, session: &mut Session<'_>, rewind: &wire::Rewind) -> Result<Report, Failed> {
        let mut planning = Planning::new(&self.namespace, rewind.clone());
        let mut bar = Bar::new("planning".into(), "runs");
        while let Some(request) = planning.request() {
            if let (done @ 1.., total) = planning.progress() {
                bar.show(done, total);
            }
            let page = session.call(async |it| Client::new(it).plan_rewind(request.clone()).await).await;
            planning.add(page.map_err(|status| self.address.failed("plan the rewind", &status))?);
        }
        Ok(planning.into_report())
    }

    /// Returns the job's id.
    async fn start(&self, session: &mut Session<'_>, rewind: wire::Rewind) -> Result<String, Failed> {
        let job_id = rewinds::job_id(terminal::wall_clock());
        let request = StartRewindRequest {
            namespace: self.namespace.clone(),
            job_id: job_id.clone(),
            rewind: Some(rewind.clone()),
            reason: self.reason.clone(),
            identity: terminal::user_name(),
            max_workflows_per_second: self.rate.unwrap_or(0).into(),
        };
        let Err(status) = session.call(async |it| Client::new(it).start_rewind(request.clone()).await).await else {
            return Ok(job_id);
        };
        // An attempt whose response was lost may have started it.
        let is_taken = matches!(status.code(), Code::AlreadyExists | Code::ResourceExhausted);
        if is_taken && self.describe(session, &job_id).await.is_ok_and(|job| job.rewind == Some(rewind)) {
            return Ok(job_id);
        }
        let Failed(failure) = self.address.failed("start the rewind", &status);
        Err(Failed(match is_other_job_running(&status) {
            true => format!("{failure}: a namespace runs one batch job at a time, and `temporal batch list` shows it"),
            false => failure,
        }))
    }

    /// Watches or stops a job that was started before.
    async fn attach(&self, session: &mut Session<'_>, output: Output) -> Result<ExitCode, Failed> {
        let job_id = match &self.job_id {
            Some(job_id) => job_id.clone(),
            None => self.latest(session).await?,
        };
        if !self.stop {
            return self.watch(session, &job_id, output).await;
        }
        let (namespace, reason, identity) = (self.namespace.clone(), self.reason.clone(), terminal::user_name());
        let request = StopRewindRequest { namespace, job_id: job_id.clone(), reason, identity };
        let stopped = session.call(async |it| Client::new(it).stop_rewind(request.clone()).await).await;
        stopped.map_err(|status| self.address.failed("stop the rewind", &status))?;
        let job = self.describe(session, &job_id).await?;
        self.report(session, &job_id, job).await?.write(output)?;
        Ok(ExitCode::SUCCESS)
    }

    async fn latest(&self, session: &mut Session<'_>) -> Result<String, Failed> {
        let mut request = ListBatchOperationsRequest { namespace: self.namespace.clone(), ..Default::default() };
        loop {
            let page =
                session.call(async |it| WorkflowServiceClient::new(it).list_batch_operations(request.clone()).await);
            let page = page.await.map_err(|status| self.address.failed("find the rewind", &status))?;
            if let Some(job_id) = rewinds::latest_job(&page) {
                return Ok(job_id);
            }
            if page.next_page_token.is_empty() {
                return Err(Failed(format!("namespace {} has had no rewind within its retention", self.namespace)));
            }
            request.next_page_token = page.next_page_token;
        }
    }

    async fn watch(&self, session: &mut Session<'_>, job_id: &str, output: Output) -> Result<ExitCode, Failed> {
        // An unknown job is not one that goes on.
        let job = self.describe(session, job_id).await?;
        let [watch, stop] =
            ["--watch", "--stop"].map(|flag| CommandLine::new("rewind").operand(&self.namespace).flag(flag));
        let going_on = |why: &str| Failed(format!("{why}; the servers go on. Use `{watch}`, or `{stop}`"));
        let mut signals = Signals::listen();
        let job = tokio::select! {
            biased;
            job = self.follow(session, job_id, job) => job.map_err(|failed| going_on(&failed.0))?,
            () = signals.stop_requested() => return Err(going_on("interrupted")),
        };
        let report = self.report(session, job_id, job).await?;
        report.write(output)?;
        Self::conclude(&report)
    }

    async fn report(
        &self,
        session: &mut Session<'_>,
        job_id: &str,
        job: DescribeRewindResponse,
    ) -> Result<Report, Failed> {
        let (namespace, mut report) = (self.namespace.clone(), Report::of_job(&self.namespace, job_id, job));
        let mut request = ListRewoundWorkflowsRequest { namespace, job_id: job_id.into(), ..Default::default() };
        loop {
            let page = session.call(async |it| Client::new(it).list_rewound_workflows(request.clone()).await).await;
            let page = page.map_err(|status| self.address.failed("list the workflows of the rewind", &status))?;
            report.add_workflows(page.workflows);
            if page.next_page_token.is_empty() {
                return Ok(report);
            }
            request.next_page_token = page.next_page_token;
        }
    }

    /// Returns the job once it has ended.
    async fn follow(
        &self,
        session: &mut Session<'_>,
        job_id: &str,
        mut job: DescribeRewindResponse,
    ) -> Result<DescribeRewindResponse, Failed> {
        let mut bar = Bar::new("rewinding".into(), "runs");
        while job.state() == State::Running {
            bar.show(job.processed_runs, job.total_runs);
            sleep(POLL_INTERVAL).await;
            job = self.describe(session, job_id).await?;
        }
        Ok(job)
    }

    async fn describe(&self, session: &mut Session<'_>, job_id: &str) -> Result<DescribeRewindResponse, Failed> {
        let request = DescribeRewindRequest { namespace: self.namespace.clone(), job_id: job_id.into() };
        let job = session.call(async |it| Client::new(it).describe_rewind(request.clone()).await).await;
        job.map_err(|status| self.address.failed("watch the rewind", &status))
    }

    fn conclude(report: &Report) -> Result<ExitCode, Failed> {
        match (report.state, report.workflows.failed) {
            (Stage::Stopped, _) => {
                Err(Failed(format!("the rewind was stopped; the same command with --to {} does the rest", report.to)))
            }
            (_, 0) => Ok(ExitCode::SUCCESS),
            (_, failed) => Err(Failed(format!("{} cannot be rewound", plural(failed, "workflow")))),
        }
    }
}

/// A connection that outlasts a failover or a restart. Every call of this command can be repeated.
struct Session<'a> {
    address: &'a Address,
    connection: Connection,
}

impl Session<'_> {
    async fn call<T>(&mut self, call: impl AsyncFn(Connection) -> Result<Response<T>, Status>) -> Result<T, Status> {
        let began = Instant::now();
        loop {
            match call(self.connection.clone()).await {
                Err(status) if is_transient(&status) && began.elapsed() < PATIENCE => sleep(RETRY_INTERVAL).await,
                outcome => return outcome.map(Response::into_inner),
            }
            // Of several addresses, another one may work now.
            if let Ok(connection) = self.address.connect_for(CALL_TIMEOUT).await {
                self.connection = connection;
            }
        }
    }
}

/// Another batch job may run for hours.
fn is_transient(status: &Status) -> bool {
    channel::is_transient(status) && !is_other_job_running(status)
}

fn is_other_job_running(status: &Status) -> bool {
    detail::<ResourceExhaustedFailure>(status).is_some_and(|it| it.cause() == ResourceExhaustedCause::ConcurrentLimit)
}

/// Exit code of `--plan` if a workflow cannot be rewound.
const EXIT_BLOCKED: u8 = 3;

/// The plan of a page reads the histories of whole trees of workflows.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a call is repeated.
const PATIENCE: Duration = Duration::from_secs(60);

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
