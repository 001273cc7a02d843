//! `meridian drill run`: runs one or more drills and reports their progress.

use std::time::Duration;

use os::Failed;
use procedures::drills::{
    evidence::{Evidence, State},
    execution::{INTERRUPTED, new_id},
    progress::ActiveDrill,
    window::Window,
};
use proto::meridian::drill::v1::DrillPlan;
use replicator_types::command_line::CommandLine;
use replicator_types::time::proto_duration;
use reports::{time, time::format_duration};
use tokio::time::{Instant, sleep};

use crate::{
    CommandResult, Output,
    connection::Address,
    evacuation::Selection,
    output::write_note,
    terminal::{Signals, user_name, wall_clock},
};

/// Scope and schedule of a drill.
#[derive(Debug, clap::Args)]
pub struct Run {
    /// Namespaces to fail over, each with the rest of its group.
    #[arg(required_unless_present = "evacuate", conflicts_with_all = ["evacuate", "patterns", "labels"])]
    namespaces: Vec<String>,
    /// Evacuate this cluster and fail back, in place of naming namespaces.
    #[arg(long, value_name = "CLUSTER", conflicts_with = "waves")]
    evacuate: Option<String>,
    #[command(flatten)]
    selection: Selection,
    /// Cluster to fail over to. An evacuation chooses one for each namespace by default.
    #[arg(long, value_name = "CLUSTER", required_unless_present = "evacuate")]
    to: Option<String>,
    /// Use a forced failover, which does not coordinate with the active cluster. Failback is always graceful.
    #[arg(long, visible_alias = "force")]
    forced: bool,
    /// Move only this percentage of each namespace's workflow IDs.
    #[arg(long, conflicts_with = "evacuate", value_parser = clap::value_parser!(u32).range(1..100))]
    percent: Option<u32>,
    /// Number of waves to split the namespaces into. They fail over one after another.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    waves: u16,
    /// Time that the namespaces stay in the target cluster before failback.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time::parse)]
    stay: Duration,
    /// Maximum time that writes may be paused.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time::parse)]
    max_pause: Duration,
    /// Task queue whose workers must pick up a task after each failover. May be repeated. The task belongs to a
    /// workflow of type `meridian-drill`, which the workers do not need to register.
    #[arg(long, value_name = "TASK-QUEUE")]
    workers: Vec<String>,
    /// Send the drill's starts and signals to the application's address, such as its proxy, and report the recovery time
    /// there. The TLS options apply to it too.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) via: Option<String>,
    /// Repeat the drill at this interval, measured from the start of the previous drill.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    pub(super) every: Option<Duration>,
    /// Stop after this many drills.
    #[arg(long, requires = "every")]
    pub(super) times: Option<usize>,
    /// Start drills only within this UTC window: `02:00-04:00`, or `Sat,Sun/02:00-04:00`. Waits for the window to open.
    #[arg(long, value_name = "HOURS", value_parser = |text: &str| Window::parse(text).map(|window| (text.to_owned(), window)))]
    pub(super) window: Option<(String, Window)>,
    /// Reason to record in the evidence.
    #[arg(long, default_value = "")]
    reason: String,
    /// Approver to record in the evidence. Defaults to the user who runs the drill.
    #[arg(long, value_name = "NAME")]
    approved_by: Option<String>,
    #[command(flatten)]
    pub(super) address: Address,
}

impl Run {
    /// Run the drills.
    ///
    /// # Errors
    ///
    /// [`Failed`], including when a drill does not pass.
    pub(super) async fn run(&self, output: Output) -> Result<(), Failed> {
        let mut signals = Signals::listen();
        let (mut drills, mut failed) = (0, 0);
        loop {
            if let Some(wait) =
                self.window.as_ref().map(|(_, window)| window.opens_in(wall_clock())).filter(|wait| !wait.is_zero())
            {
                write_note(&format!("meridian: the next drill starts in {}", format_duration(wait)));
                tokio::select! {
                    () = sleep(wait) => continue,
                    () = signals.stop_requested() => break,
                }
            }
            let began = Instant::now();
            let evidence = match self.once(&mut signals).await {
                Ok(evidence) => Some(evidence),
                // The next scheduled drill may still succeed.
                Err(problem) if self.every.is_some() => {
                    write_note(&format!("meridian: {problem}"));
                    None
                }
                Err(problem) => return Err(problem),
            };
            evidence.iter().try_for_each(|evidence| evidence.write(output))?;
            drills += 1;
            failed += usize::from(evidence.as_ref().is_none_or(|evidence| evidence.state != State::Passed));
            let Some(every) = self.every.filter(|_| self.times.is_none_or(|times| drills < times)) else { break };
            // An interrupt also cancels the remaining drills.
            if evidence
                .and_then(|evidence| evidence.finding)
                .is_some_and(|finding| finding.as_str().starts_with(INTERRUPTED))
            {
                break;
            }
            tokio::select! {
                () = tokio::time::sleep_until(began + every) => {}
                () = signals.stop_requested() => break,
            }
        }
        match failed {
            0 => Ok(()),
            1 if drills == 1 => Err(Failed("the drill did not pass".into())),
            failed => Err(Failed(format!("{failed} of {drills} drills did not pass"))),
        }
    }

    pub(super) fn plan(&self) -> DrillPlan {
        DrillPlan {
            namespaces: self.namespaces.clone(),
            evacuated_cluster: self.evacuate.clone().unwrap_or_default(),
            selector: Some(self.selection.selector()),
            to_cluster: self.to.clone().unwrap_or_default(),
            is_forced: self.forced,
            percent: self.percent.unwrap_or_default(),
            waves: self.waves.into(),
            stay: Some(proto_duration(self.stay)),
            max_pause: Some(proto_duration(self.max_pause)),
            workers: self.workers.clone(),
            reason: self.reason.clone(),
            approved_by: self.approved_by.clone().unwrap_or_default(),
        }
    }

    async fn once(&self, signals: &mut Signals) -> Result<Evidence, Failed> {
        let (mut sites, plan) = (crate::drill::connecting::connect(&self.address).await?, self.plan());
        if let Some(via) = &self.via {
            let connection = Address { address: via.clone(), ..self.address.clone() }.connect().await?;
            sites = sites.via(via.clone(), channel::Transport::new(connection));
        }
        let drill = ActiveDrill::start(&sites, &plan, new_id(wall_clock()), user_name()).await;
        let drill = drill.map_err(|status| self.address.failed("start the drill", &status))?;
        write_note(&format!(
            "meridian: drill {} started; abort it with `{}`",
            drill.id,
            CommandLine::new("drill abort").operand(&drill.id)
        ));
        let (evidence, stored) = drill.run(signals.stop_requested()).await;
        if let Err(status) = stored {
            let why = status.message();
            write_note(&format!(
                "meridian: cannot store the evidence in any cluster, so it is only printed here: {why}"
            ));
        }
        Ok(evidence)
    }
}
