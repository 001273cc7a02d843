//! `meridian import`: copies a namespace through Temporal's public API, or loads histories from files.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    time::Duration,
};

use proto::{
    meridian::migration::v1::{ImportNamespaceRequest, ImportRunRequest, import_run_request::Events},
    temporal::api::{
        common::v1::WorkflowExecution,
        namespace::v1::UpdateNamespaceInfo,
        workflowservice::v1::{
            CreateScheduleRequest, DescribeScheduleRequest, ListSchedulesRequest, RegisterNamespaceRequest,
            UpdateNamespaceRequest,
        },
    },
};
use replicator_types::{namespace::Namespace as Record, time::Timestamp};
use serde::Serialize;
use temporal_client::with_retries;
use tonic::Code;

use super::{
    import_runs::{MAX_QUEUES, Pass},
    report::{self, recorded},
    settings::{self, call},
    side::{Namespace, Side, Source},
};
use crate::{CommandResult, Failed, Output, connection::Address, text::Text};

/// Copy a namespace from Temporal through its public API, or load histories from files.
///
/// With --from, the namespace runs nothing here until a pass with --activate. Each pass copies what has changed since the
/// last. Stop the clients and workers of Temporal before the last one. Nothing is written to Temporal.
#[derive(Debug, clap::Args)]
pub struct Import {
    /// The namespace. For files it must exist; otherwise it is created.
    #[arg(short, long, default_value = "default")]
    namespace: String,
    /// A history, as `temporal workflow show -o json` or the Web UI writes it. An open run goes on at once.
    #[arg(long, value_name = "FILE", required_unless_present = "from", conflicts_with = "from")]
    file: Option<PathBuf>,
    /// The workflow id for the file's run, instead of the one in its history.
    #[arg(long, value_name = "ID", conflicts_with = "from")]
    workflow_id: Option<String>,
    /// Make this the last pass: start running the workflows, and create the schedules.
    #[arg(long, conflicts_with = "file")]
    activate: bool,
    /// Activate the namespace although something is not carried.
    #[arg(long, requires = "activate")]
    force: bool,
    #[command(flatten)]
    address: Address,
    #[command(flatten)]
    source: Source,
}

#[derive(Debug, Default, Serialize)]
struct Imported {
    namespace: String,
    /// The runs that were new or had changed.
    copied_runs: i64,
    unchanged_runs: i64,
    /// The schedules that were created.
    schedules: i64,
    /// Whether the namespace runs its workflows.
    is_active: bool,
    not_carried: Vec<Text>,
}

#[derive(Debug, Serialize)]
struct Loaded {
    workflow_id: Text,
    run_id: Text,
    events: i64,
    is_open: bool,
}

impl Import {
    /// Run one pass, or load the file.
    ///
    /// # Errors
    ///
    /// [`Failed`]. A run is stored whole or not at all.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        if let Some(file) = &self.file {
            return self.load(file).await?.write(output);
        }
        let (meridian, temporal) = (Side::meridian(&self.address).await?, self.source.connect().await?);
        let mut imported = Imported { namespace: self.namespace.clone(), ..Imported::default() };
        let mut state = self.prepare(&temporal, &meridian).await?;
        if state == Record::IMPORT_RUNNING {
            let pass = self.pass(&temporal, &meridian, &mut imported);
            let step = recorded(&meridian, &self.namespace, PASS, pass).await;
            if step.failed && imported.not_carried.is_empty() {
                return Err(Failed(step.outcome.as_str().into()));
            }
            if self.activate && (self.force || imported.not_carried.is_empty()) {
                state = self.set_state(&meridian, CREATING_SCHEDULES).await?;
            }
        }
        if state == CREATING_SCHEDULES {
            imported.schedules = self.create_schedules(&temporal, &meridian).await?;
            state = self.set_state(&meridian, FINISHED).await?;
        }
        imported.is_active = state == FINISHED;
        imported.write(output)?;
        match self.activate && !imported.is_active {
            true => Err(Failed(
                "the namespace was not activated, because something is not carried; --force accepts that".into(),
            )),
            false => Ok(()),
        }
    }

    async fn load(&self, file: &Path) -> Result<Loaded, Failed> {
        let json =
            fs::read(file).map_err(|error| Failed(format!("--file: cannot read {}: {error}", file.display())))?;
        let meridian = Side::meridian(&self.address).await?;
        let request = ImportRunRequest {
            namespace: self.namespace.clone(),
            execution: self
                .workflow_id
                .clone()
                .map(|workflow_id| WorkflowExecution { workflow_id, run_id: String::new() }),
            events: Some(Events::Json(json.into())),
            pending_activities: Vec::new(),
        };
        let stored = meridian.migrations().import_run(request).await;
        let stored = stored.map_err(meridian.failed(&format!("import {}", file.display())))?.into_inner();
        let run = stored.execution.unwrap_or_default();
        Ok(Loaded {
            workflow_id: run.workflow_id.into(),
            run_id: run.run_id.into(),
            events: stored.new_events,
            is_open: stored.is_open,
        })
    }

    /// Creates the namespace, unless its import has begun. Returns the state of the import.
    async fn prepare(&self, temporal: &Side, meridian: &Side) -> Result<String, Failed> {
        let (name, Namespace(theirs)) = (&self.namespace, temporal.existing_namespace(&self.namespace).await?);
        let (info, config) = (theirs.namespace_info.unwrap_or_default(), theirs.config.unwrap_or_default());
        if let Some(Namespace(ours)) = meridian.namespace(name).await? {
            let ours = ours.namespace_info.filter(|ours| ours.id == info.id);
            let state = ours.and_then(|mut ours| ours.data.remove(Record::IMPORT_KEY));
            return state.ok_or_else(|| {
                Failed(format!("Meridian already has a namespace {name}, which is no import of this one"))
            });
        }
        let namespace = RegisterNamespaceRequest {
            namespace: name.clone(),
            description: info.description,
            owner_email: info.owner_email,
            data: info.data,
            workflow_execution_retention_period: config.workflow_execution_retention_ttl,
            ..Default::default()
        };
        let created = meridian
            .migrations()
            .import_namespace(ImportNamespaceRequest { id: info.id, namespace: Some(namespace) })
            .await;
        created.map_err(meridian.failed(&format!("create namespace {name}")))?;
        Ok(Record::IMPORT_RUNNING.into())
    }

    /// Fails if a run was refused, so that the next pass tries it again.
    async fn pass(&self, temporal: &Side, meridian: &Side, imported: &mut Imported) -> Result<String, Failed> {
        let namespace = &self.namespace;
        settings::copy_search_attributes(temporal, meridian, namespace).await?;
        let steps = report::stored(meridian, namespace).await?.steps;
        let last_pass = steps.iter().rfind(|step| step.name == PASS && !step.has_failed).and_then(|step| step.time);
        let first_pass = || self.source.closed_within.map(|within| system::wall_clock() - within);
        let closed_since = last_pass.map(|time| Timestamp::from(time) - OVERLAP).or_else(first_pass);
        let tally =
            Pass { temporal, meridian, namespace, tally: Default::default() }.run(&self.source, closed_since).await?;
        let mut denied = settings::copy_all(temporal, meridian, namespace, &tally.queues).await?;
        if denied.0.remove(settings::SEARCH_ATTRIBUTES) {
            settings::add_search_attributes(meridian, namespace, tally.search_attributes).await?;
            denied.0.insert("the search attributes that no run has");
        }
        let open = temporal.client.open_without_events(namespace).await;
        let mut not_carried =
            denied.record(temporal, "standalone executions and batch jobs", open)?.unwrap_or_default();
        not_carried.extend(denied.0.iter().map(|what| format!("{what}, if there are any: permission denied")));
        if MAX_QUEUES <= tally.queues.len() {
            not_carried.push(format!("the settings of task queues beyond the first {MAX_QUEUES}"));
        }
        let (refused, named) = tally.refused;
        not_carried.extend(
            (named.len() as i64)
                .lt(&refused)
                .then(|| format!("{refused} runs in all, among them these"))
                .into_iter()
                .chain(named),
        );
        (imported.copied_runs, imported.unchanged_runs) = (tally.copied, tally.unchanged);
        imported.not_carried = not_carried.into_iter().map(Into::into).collect();
        match refused {
            0 => Ok(format!("{} runs were copied, and {} were unchanged", tally.copied, tally.unchanged)),
            _ => Err(Failed(format!("{refused} runs cannot be stored"))),
        }
    }

    async fn set_state(&self, meridian: &Side, state: &str) -> Result<String, Failed> {
        let info =
            UpdateNamespaceInfo { data: [(Record::IMPORT_KEY.into(), state.into())].into(), ..Default::default() };
        let request =
            UpdateNamespaceRequest { namespace: self.namespace.clone(), update_info: Some(info), ..Default::default() };
        meridian.update_namespace(request).await.map(|()| state.into())
    }

    /// Creates each schedule as it is now. Returns their number.
    async fn create_schedules(&self, temporal: &Side, meridian: &Side) -> Result<i64, Failed> {
        let namespace = &self.namespace;
        let (mut request, mut count) = (ListSchedulesRequest { namespace: namespace.clone(), ..Default::default() }, 0);
        loop {
            let page =
                call!(temporal, workflows.list_schedules(request)).map_err(temporal.failed("list the schedules"))?;
            for schedule_id in page.schedules.into_iter().map(|entry| entry.schedule_id) {
                let doing = format!("copy schedule {schedule_id}");
                let describe =
                    DescribeScheduleRequest { namespace: namespace.clone(), schedule_id: schedule_id.clone() };
                let described = match call!(temporal, workflows.describe_schedule(describe)) {
                    Err(status) if status.code() == Code::NotFound => continue,
                    described => described.map_err(temporal.failed(&doing))?,
                };
                let create = CreateScheduleRequest {
                    namespace: namespace.clone(),
                    schedule_id,
                    schedule: described.schedule,
                    memo: described.memo,
                    search_attributes: described.search_attributes,
                    identity: "meridian import".into(),
                    request_id: "import".into(),
                    initial_patch: None,
                };
                match call!(meridian, workflows.create_schedule(create)) {
                    Err(status) if status.code() != Code::AlreadyExists => return Err(meridian.failed(&doing)(status)),
                    _ => count += 1,
                }
            }
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                return Ok(count);
            }
        }
    }
}

impl fmt::Display for Imported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { namespace, copied_runs, unchanged_runs, schedules, .. } = self;
        writeln!(
            f,
            "Namespace {}: {copied_runs} runs were copied, and {unchanged_runs} were unchanged.",
            Text::from(namespace.as_str())
        )?;
        self.not_carried.iter().try_for_each(|what| writeln!(f, "Not carried: {what}."))?;
        match self.is_active {
            true => {
                writeln!(f, "It is active, and {schedules} schedules were created. Send its clients and workers here.")
            }
            false => writeln!(
                f,
                "It runs nothing yet. Stop Temporal's clients and workers, then run this again with --activate."
            ),
        }
    }
}

impl fmt::Display for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { workflow_id, run_id, events, is_open } = self;
        let state = if *is_open { "It is open, and goes on here" } else { "It is closed" };
        write!(f, "Imported workflow {workflow_id}, run {run_id}, with {events} events. {state}.")
    }
}

/// The name of a pass in the namespace's report.
const PASS: &str = "import";
/// The states of an import after it has stopped running.
const CREATING_SCHEDULES: &str = "creating-schedules";
const FINISHED: &str = "finished";
/// How far a pass reaches back before the last one. It allows for clock skew, and for a list that lags.
const OVERLAP: Duration = Duration::from_secs(600);
