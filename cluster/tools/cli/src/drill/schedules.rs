//! `meridian drill schedule`, `schedules` and `unschedule`: drills that the servers run by themselves.

use std::{
    fmt,
    io::{self, IsTerminal},
    time::Duration,
};

use proto::meridian::drill::v1::{
    DeleteDrillScheduleRequest, DrillPlan, DrillSchedule, ListDrillSchedulesRequest,
    drill_service_client::DrillServiceClient,
};
use proto::meridian::evacuation::v1::Selector;
use replicator_types::time::{duration, proto_duration};
use serde::Serialize;

use super::run::Run;
use crate::{
    CommandResult, Failed, Output,
    connection::Address,
    output::{confirm, write_note},
    some_names,
    table::Table,
    text::Text,
    time::{self, format_option, format_timestamp},
};

/// Options for scheduling drills.
#[derive(Debug, clap::Args)]
pub struct Schedule {
    /// Name of the schedule. One of the same name is replaced.
    name: String,
    /// Start no drill before this time has passed.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    first_in: Option<Duration>,
    /// Do not ask if the first drill starts at once.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    run: Run,
}

/// Options for deleting a schedule.
#[derive(Debug, clap::Args)]
pub struct Unschedule {
    /// Name of the schedule.
    name: String,
    #[command(flatten)]
    address: Address,
}

#[derive(Debug, Serialize)]
struct Schedules {
    schedules: Vec<Row>,
}

/// A schedule as operators see it.
#[derive(Debug, Serialize)]
pub struct Row {
    /// The schedule's name.
    pub name: Text,
    /// What its drills do.
    pub drill: Text,
    /// When they start.
    pub when: Text,
    /// The cluster that runs them.
    pub cluster: Text,
    /// When the next one starts.
    pub next: Option<String>,
    /// How many have ended.
    pub ended: i64,
    /// The ID of the latest.
    pub last_drill: Option<Text>,
    /// `running`, `passed`, or why the latest did not pass.
    pub last_result: Option<Text>,
}

impl Schedule {
    pub(super) async fn run(&self, output: Output) -> Result<(), Failed> {
        let Run { every, times, window, address, .. } = &self.run;
        if self.run.via.is_some() {
            return Err(Failed("--via is only for `drill run`: the servers are not beside the application".into()));
        }
        let now = system::wall_clock();
        let is_now = self.first_in.unwrap_or_default().is_zero()
            && window.as_ref().is_none_or(|(_, it)| it.opens_in(now).is_zero());
        if is_now && !self.yes && io::stdin().is_terminal() && !confirm("The first drill fails over now. Go on?") {
            return Err(Failed("nothing was scheduled; --first-in and --window start it later".into()));
        }
        let schedule = DrillSchedule {
            not_before: self.first_in.map(|delay| (now + delay).into()),
            name: self.name.clone(),
            plan: Some(self.run.plan()),
            every: every.map(proto_duration),
            window: window.as_ref().map(|(text, _)| text.clone()).unwrap_or_default(),
            times: times.map_or(0, |times| i64::try_from(times.max(1)).unwrap_or(i64::MAX)),
            ..DrillSchedule::default()
        };
        let stored = DrillServiceClient::new(address.connect().await?).schedule_drill(schedule).await;
        let stored = stored.map_err(|status| address.failed("schedule the drill", &status))?;
        let row = Row::of(stored.into_inner());
        let when = row.next.as_ref().filter(|_| !is_now).map_or_else(|| "now".into(), |next| format!("at {next}"));
        write_note(&format!("meridian: the first drill starts {when}"));
        Schedules { schedules: vec![row] }.write(output)
    }
}

impl Unschedule {
    pub(super) async fn run(&self, output: Output) -> Result<(), Failed> {
        let request = DeleteDrillScheduleRequest { name: self.name.clone() };
        let deleted = DrillServiceClient::new(self.address.connect().await?).delete_drill_schedule(request).await;
        deleted.map_err(|status| self.address.failed("delete the schedule", &status))?;
        list(&self.address, output).await
    }
}

pub(super) async fn list(address: &Address, output: Output) -> Result<(), Failed> {
    let all =
        DrillServiceClient::new(address.connect().await?).list_drill_schedules(ListDrillSchedulesRequest {}).await;
    let all = all.map_err(|status| address.failed("list the schedules", &status))?.into_inner();
    Schedules { schedules: all.by_name.into_values().map(Row::of).collect() }.write(output)
}

impl Row {
    /// Describe a schedule.
    pub fn of(schedule: DrillSchedule) -> Self {
        let (DrillPlan { namespaces, evacuated_cluster, to_cluster, is_forced, selector, .. }, progress) =
            (schedule.plan.unwrap_or_default(), schedule.progress.unwrap_or_default());
        let Selector { mut patterns, labels } = selector.unwrap_or_default();
        patterns.extend(labels.iter().map(|(key, value)| format!("{key}={value}")));
        let only = if patterns.is_empty() { String::new() } else { format!(" ({})", some_names(&patterns)) };
        let what =
            if namespaces.is_empty() { format!("evacuate {evacuated_cluster}{only}") } else { some_names(&namespaces) };
        let to = if to_cluster.is_empty() { String::new() } else { format!(" to {to_cluster}") };
        let every = schedule
            .every
            .map_or_else(|| "once".to_owned(), |every| format!("every {}", format_option(duration(Some(&every)))));
        let result = match progress.last_finding {
            _ if progress.ended < progress.started => "running".to_owned(),
            finding if finding.is_empty() => "passed".to_owned(),
            finding => finding,
        };
        Self {
            name: schedule.name.into(),
            drill: format!("{what}{to}{}", if is_forced { ", forced" } else { "" }).into(),
            when: format!("{every} {}", schedule.window).trim_end().into(),
            cluster: schedule.cluster.into(),
            next: schedule.next_time.map(|time| format_timestamp(time.into())),
            ended: progress.ended,
            last_drill: (0 < progress.started).then(|| progress.last_drill_id.into()),
            last_result: (0 < progress.started).then(|| result.into()),
        }
    }
}

impl fmt::Display for Schedules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.schedules.is_empty() {
            return writeln!(f, "No drills are scheduled. Add one with `meridian drill schedule`.");
        }
        let mut table = Table::new(&["SCHEDULE", "DRILL", "WHEN", "RUN BY", "NEXT", "LAST RESULT"]);
        for Row { name, drill, when, cluster, next, last_result, .. } in &self.schedules {
            let last = last_result.as_ref().map_or_else(|| "-".to_owned(), Text::to_string);
            table.row([
                name.cell(),
                drill.cell(),
                when.cell(),
                cluster.cell(),
                next.clone().unwrap_or_else(|| "-".into()),
                last,
            ]);
        }
        table.fmt(f)
    }
}
