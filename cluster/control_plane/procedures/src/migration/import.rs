//! Copies a namespace through Temporal's public API, or loads a history from a file.

use std::{fmt, path::Path, time::Duration};

use channel::with_retries_for;
use os::Failed;
use proto::{
    meridian::migration::v1::{ImportNamespaceRequest, ImportRunRequest, Step, import_run_request::Events},
    temporal::api::{
        common::v1::WorkflowExecution,
        enums::v1::NamespaceState,
        namespace::v1::UpdateNamespaceInfo,
        workflowservice::v1::{RegisterNamespaceRequest, UpdateNamespaceRequest},
    },
};
use replicator_types::{
    namespace::{Namespace as Record, federation::RetentionBounds},
    time::{Timestamp, duration, proto_duration},
};
use reports::{
    text::{Text, WAS, plural, subject},
    time::format_duration,
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::migration::{
    import_runs::{MAX_QUEUES, Pass},
    report,
    report::recorded,
    settings,
    side::{Namespace, Pace, Side, call},
};

/// The import of one namespace.
#[derive(Debug)]
pub struct Import {
    /// Its name, in both clusters.
    pub namespace: String,
    /// Whether this is the last pass, after which the namespace runs its workflows.
    pub activate: bool,
    /// Whether to activate it although something is not carried.
    pub force: bool,
    /// Whether to do without the settings that the caller may not read.
    pub skip_denied: bool,
    /// For how long Temporal's list must show no new open run before the activation.
    pub settle: Duration,
    /// How long to wait for that.
    pub patience: Duration,
    /// How much to ask of Temporal.
    pub pace: Pace,
}

/// The result of a pass.
#[derive(Debug, Default, Serialize)]
pub struct Imported {
    namespace: String,
    /// The runs that were new or had changed.
    copied_runs: i64,
    unchanged_runs: i64,
    /// The runs that were open here, and that Temporal has removed since.
    removed_runs: i64,
    /// The schedules that were created.
    schedules: i64,
    /// Whether the namespace runs its workflows.
    pub is_active: bool,
    not_carried: Vec<Text>,
    /// What the command cannot know.
    caveat: Option<&'static str>,
}

/// The run of a file.
#[derive(Debug, Serialize)]
pub struct Loaded {
    workflow_id: Text,
    run_id: Text,
    events: i64,
    is_open: bool,
    /// Whether the run is paused until the file is imported with `--activate`.
    awaits_activation: bool,
    /// The fields of the file that this release of the API does not have.
    omitted_fields: Vec<Text>,
    confined_namespaces: Vec<Text>,
    dropped_callbacks: i64,
}

impl Import {
    /// Runs one pass.
    ///
    /// # Errors
    ///
    /// [`Failed`]. A run is stored whole or not at all.
    pub async fn run(&self, temporal: Side, meridian: Side) -> Result<Imported, Failed> {
        let mut imported = Imported { namespace: self.namespace.clone(), ..Imported::default() };
        imported.is_active = self.prepare(&temporal, &meridian).await? != Record::IMPORT_RUNNING;
        let mut passes = report::stored(&meridian, &self.namespace).await?.steps;
        passes.retain(|step| step.name == PASS);
        let pass = Pass::new([&temporal, &meridian], &self.namespace, &self.pace);
        if imported.is_active {
            self.add_late_runs(pass, &passes, &mut imported).await?;
        } else {
            let step = recorded(&meridian, &self.namespace, PASS, self.pass(pass, &passes, &mut imported)).await;
            if step.failed && imported.not_carried.is_empty() {
                return Err(Failed(step.outcome.as_str().into()));
            }
            if self.activate && (self.force || imported.not_carried.is_empty()) {
                self.activate(&temporal, &meridian).await?;
                (imported.is_active, imported.caveat) = (true, Some(LIST_MAY_LAG));
            }
        }
        Ok(imported)
    }

    /// Stores the run of a history file, under `workflow_id` if that is given.
    pub async fn load(
        &self,
        meridian: &Side,
        file: &Path,
        json: Vec<u8>,
        workflow_id: Option<String>,
    ) -> Result<Loaded, Failed> {
        let size = json.len();
        let request = ImportRunRequest {
            namespace: self.namespace.clone(),
            execution: workflow_id.map(|workflow_id| WorkflowExecution { workflow_id, run_id: String::new() }),
            default_workflow_id: file.file_stem().unwrap_or_default().to_string_lossy().into(),
            events: Some(Events::Json(json.into())),
            activate: self.activate,
            ..Default::default()
        };
        let stored = with_retries_for(size, || async { meridian.migrations().import_run(request.clone()).await }).await;
        let stored = stored.map_err(meridian.failed(&format!("import {}", file.display())))?;
        let run = stored.execution.unwrap_or_default();
        Ok(Loaded {
            workflow_id: run.workflow_id.into(),
            run_id: run.run_id.into(),
            events: stored.new_events,
            is_open: stored.is_open,
            awaits_activation: stored.awaits_activation,
            omitted_fields: stored.omitted_fields.into_iter().map(Into::into).collect(),
            confined_namespaces: stored.confined_namespaces.into_iter().map(Into::into).collect(),
            dropped_callbacks: stored.dropped_callbacks,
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
        let (retention, minimum) =
            (duration(config.workflow_execution_retention_ttl.as_ref()), RetentionBounds::default().local);
        if retention < minimum {
            meridian
                .operator
                .note(&format!("the retention becomes {}, which is the minimum here", format_duration(minimum)));
        }
        let namespace = RegisterNamespaceRequest {
            namespace: name.clone(),
            description: info.description,
            owner_email: info.owner_email,
            data: info.data,
            workflow_execution_retention_period: Some(proto_duration(retention.max(minimum))),
            ..Default::default()
        };
        let request = ImportNamespaceRequest { id: info.id, namespace: Some(namespace) };
        let created = call!(meridian, migrations.import_namespace(request));
        created.map_err(meridian.failed(&format!("create namespace {name}")))?;
        Ok(Record::IMPORT_RUNNING.into())
    }

    /// A pass before the activation. Fails if a run was refused, so that the next one tries it again.
    async fn pass(&self, pass: Pass<'_>, earlier: &[Step], imported: &mut Imported) -> Result<String, Failed> {
        let (Pass { temporal, meridian, namespace, .. }, began) = (&pass, os::wall_clock());
        settings::copy_search_attributes(temporal, meridian, namespace).await?;
        let closed_since = self.closed_since(earlier);
        pass.update_open_runs().await?;
        pass.round(closed_since).await?;
        let mut not_carried = Vec::new();
        if self.activate {
            not_carried.extend(self.settle(&pass, closed_since.max(Some(began - OVERLAP))).await?);
            imported.schedules = pass.copy_schedules().await?;
        }
        let (queues, attributes) = (pass.tally.borrow().queues.clone(), pass.tally.borrow().search_attributes.clone());
        let mut denied = settings::copy_all(temporal, meridian, namespace, &queues).await?;
        if denied.0.remove(settings::SEARCH_ATTRIBUTES) {
            settings::add_search_attributes(meridian, namespace, attributes).await?;
            denied.0.insert("the search attributes that no run has");
        }
        let open = temporal.client.open_without_events(namespace).await;
        not_carried.extend(denied.record(temporal, "standalone executions and batch jobs", open)?.unwrap_or_default());
        if !self.skip_denied {
            not_carried.extend(denied.0.iter().map(|what| format!("{what}, if there are any: permission denied")));
        }
        if MAX_QUEUES <= queues.len() {
            not_carried.push(format!("the settings of task queues beyond the first {MAX_QUEUES}"));
        }
        imported.not_carried = not_carried.into_iter().map(Into::into).collect();
        match imported.add(&pass) {
            0 => Ok(imported.counts()),
            1 => Err(Failed("1 run or schedule cannot be carried".into())),
            refused => Err(Failed(format!("{refused} runs or schedules cannot be carried"))),
        }
    }

    /// Repeats rounds until one finds nothing amiss. Returns what is not carried if none does in time.
    async fn settle(&self, pass: &Pass<'_>, closed_since: Option<Timestamp>) -> Result<Option<String>, Failed> {
        let began = Instant::now();
        pass.meridian
            .operator
            .note(&format!("waiting {} for runs that Temporal lists late", format_duration(self.settle)));
        loop {
            sleep(self.settle).await;
            let Some(doubt) = pass.round(closed_since).await? else { return Ok(None) };
            if self.patience <= began.elapsed() {
                return Ok(Some(format!("whatever Temporal has not shown within --patience; {doubt}")));
            }
            pass.meridian.operator.note(&format!("waiting: {doubt}"));
        }
    }

    /// A pass after the activation. It must end within the retention period: after that, a run that is missing here may
    /// have finished here.
    async fn add_late_runs(&self, mut pass: Pass<'_>, earlier: &[Step], imported: &mut Imported) -> Result<(), Failed> {
        let config = pass.meridian.existing_namespace(&self.namespace).await?.0.config.unwrap_or_default();
        let retention = duration(config.workflow_execution_retention_ttl.as_ref());
        pass.activated =
            earlier.last().and_then(|step| Some(Timestamp::from(step.time?) + duration(step.took.as_ref())));
        let left = pass.activated.map(|time| (time + retention).since(os::wall_clock())).filter(|left| !left.is_zero());
        let add = async {
            pass.round(self.closed_since(earlier)).await?;
            pass.copy_schedules().await
        };
        let added = match left {
            Some(left) => tokio::time::timeout(left, add).await.ok().transpose()?,
            None => None,
        };
        (imported.schedules, imported.caveat) = (added.unwrap_or(0), Some(added.map_or(TOO_LATE, |_| LIST_MAY_LAG)));
        imported.add(&pass);
        Ok(())
    }

    /// From when on closed runs are listed; `None`: all.
    fn closed_since(&self, passes: &[Step]) -> Option<Timestamp> {
        let last = passes.iter().rfind(|step| !step.has_failed).and_then(|step| step.time);
        let first_pass = || self.pace.closed_within.map(|within| os::wall_clock() - within);
        last.map(|time| Timestamp::from(time) - OVERLAP).or_else(first_pass)
    }

    /// Lets the namespace run, in the state that it has in Temporal.
    async fn activate(&self, temporal: &Side, meridian: &Side) -> Result<(), Failed> {
        let theirs = temporal.existing_namespace(&self.namespace).await?.0.namespace_info.unwrap_or_default();
        let mut info =
            UpdateNamespaceInfo { data: [(Record::IMPORT_KEY.into(), FINISHED.into())].into(), ..Default::default() };
        if theirs.state() == NamespaceState::Deprecated {
            info.set_state(NamespaceState::Deprecated);
        }
        let request =
            UpdateNamespaceRequest { namespace: self.namespace.clone(), update_info: Some(info), ..Default::default() };
        meridian.update_namespace(request).await
    }
}

impl Imported {
    fn counts(&self) -> String {
        let (copied, unchanged) = (subject(self.copied_runs, "run", WAS), subject(self.unchanged_runs, "run", WAS));
        format!("{copied} copied, and {unchanged} unchanged")
    }

    /// Takes over what a pass has found. Returns how many things it has refused.
    fn add(&mut self, pass: &Pass<'_>) -> i64 {
        let tally = pass.tally.take();
        (self.copied_runs, self.unchanged_runs, self.removed_runs) = (tally.copied, tally.unchanged, tally.removed);
        let (refused, named) = tally.refused;
        let summary = ((named.len() as i64) < refused).then(|| format!("{refused} runs in all, among them these"));
        self.not_carried.extend(summary.into_iter().chain(named).map(Text::from));
        refused
    }
}

impl fmt::Display for Imported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Namespace {}: {}.", Text::from(self.namespace.as_str()), self.counts())?;
        if 0 < self.removed_runs {
            writeln!(f, "Removed {} that Temporal no longer has.", plural(self.removed_runs, "open run"))?;
        }
        self.caveat.iter().try_for_each(|caveat| writeln!(f, "{caveat}."))?;
        self.not_carried.iter().try_for_each(|what| writeln!(f, "Not carried: {what}."))?;
        match self.is_active {
            true => {
                let schedules = subject(self.schedules, "schedule", WAS);
                writeln!(f, "It is active, and {schedules} created. Send its clients and workers here.")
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
        let Self {
            workflow_id,
            run_id,
            events,
            is_open,
            awaits_activation,
            omitted_fields,
            confined_namespaces,
            dropped_callbacks,
        } = self;
        if !omitted_fields.is_empty() {
            writeln!(
                f,
                "Left out, because this release of the API lacks them: {}.",
                Vec::from_iter(omitted_fields.iter().map(Text::to_string)).join(", ")
            )?;
        }
        for namespace in confined_namespaces {
            writeln!(f, "The history names namespace {namespace}. The run acts on its own namespace instead.")?;
        }
        if 0 < *dropped_callbacks {
            writeln!(f, "Callbacks that would complete Nexus operations were left out: {dropped_callbacks}.")?;
        }
        let state = match (is_open, awaits_activation) {
            (true, true) => "It is open, and paused until you run this again with --activate",
            (true, false) if *events == 0 => return write!(f, "Workflow {workflow_id}, run {run_id}, goes on here."),
            (true, false) => "It is open, and goes on here",
            (false, _) => "It is closed",
        };
        write!(f, "Imported workflow {workflow_id}, run {run_id}, with {}. {state}.", plural(*events, "event"))
    }
}

/// The name of a pass in the namespace's report.
const PASS: &str = "import";
/// The state of an import after its activation.
pub(crate) const FINISHED: &str = "finished";
const LIST_MAY_LAG: &str = "Temporal's public API cannot prove that its list is complete. Before you terminate the runs there, \
    run this again: it adds those that were listed late";
const TOO_LATE: &str = "No more runs are added: the retention period has passed since the activation, so one that is missing \
    may have finished here";
/// How far a pass reaches back before the last one. It allows for clock skew, and for a list that lags.
const OVERLAP: Duration = Duration::from_secs(600);
