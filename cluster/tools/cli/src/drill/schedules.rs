//! `meridian drill schedule`, `schedules` and `unschedule`: drills that the servers run by themselves.

use std::{fmt, io, io::IsTerminal, time::Duration};

use os::Failed;
use proto::meridian::drill::v1::{
    DeleteDrillScheduleRequest, DrillSchedule, ListDrillSchedulesRequest, drill_service_client::DrillServiceClient,
};
use replicator_types::time::proto_duration;
use reports::{drill_schedules::Row, table::Table, text::Text, time};
use serde::Serialize;

use super::run::Run;
use crate::{
    CommandResult, Output,
    connection::Address,
    output::{confirm, write_note},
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

impl Schedule {
    pub(super) async fn run(&self, output: Output) -> Result<(), Failed> {
        let Run { every, times, window, address, .. } = &self.run;
        if self.run.via.is_some() {
            return Err(Failed("--via is only for `drill run`: the servers are not beside the application".into()));
        }
        let now = crate::terminal::wall_clock();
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
