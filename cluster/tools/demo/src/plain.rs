//! The demo as plain lines, for a pipe, a file or a program.

use std::{
    io::{self, IsTerminal},
    net::SocketAddr,
    thread,
    time::Duration,
};

use os::Failed;
use tokio::{
    select,
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval_at},
};

use crate::{
    event::Event,
    stage::{SWITCHES, Stage},
    workload::NAMESPACE,
};

/// Where the lines go.
#[derive(Clone, Copy)]
pub struct Printer {
    /// Writes to standard output.
    pub write: fn(&str) -> Result<(), Failed>,
    /// Writes one line to standard error.
    pub note: fn(&str),
    /// Whether standard output is reserved for a result that a program reads.
    pub is_for_program: bool,
}

impl Printer {
    fn say(self, text: &str) -> Result<(), Failed> {
        if self.is_for_program {
            text.lines().for_each(self.note);
            return Ok(());
        }
        (self.write)(&format!("{text}\n"))
    }
}

/// Prints each event, until the line `q` is read.
pub(crate) async fn show(
    stage: &Stage,
    console: SocketAddr,
    mut events: mpsc::UnboundedReceiver<Event>,
    printer: Printer,
) -> Result<(), Failed> {
    let keys = SWITCHES.map(|switch| format!("  {}  {}, or undo that\n", switch.key, switch.off)).concat();
    printer.say(&format!(
        "Regions a and b and a witness are running. Namespace {NAMESPACE} fails over automatically, with synchronous replication.\n\
         A workload starts workflows in region a. Each start is one write.\n\n\
         Console: http://{console}/console\n\nUse its buttons, or type a key and Enter:\n{keys}  q  Quit\n"
    ))?;
    let (sender, mut lines) = mpsc::channel(1);
    // A read of standard input cannot be cancelled, so the runtime must not wait for it.
    thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.blocking_send(line)));
    let operate = async {
        while let Some(line) = lines.recv().await {
            match line.trim() {
                "q" => return,
                key => stage.press_key(key).await,
            }
        }
        // Nobody can type any more.
        kill_unasked(stage, !printer.is_for_program).await;
    };
    // A program that has a pipe to standard input causes all faults itself.
    let kill = kill_unasked(stage, !printer.is_for_program && io::stdin().is_terminal());
    let report = async {
        let mut ticks = interval_at(Instant::now() + REPORT_INTERVAL, REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            select! {
                Some(event) = events.recv() => printer.say(&event.to_string())?,
                _ = ticks.tick() => (printer.note)(&stage.workload.tally().to_string()),
            }
        }
    };
    select! {
        () = operate => {}
        () = kill => {}
        failed = report => return failed,
    }
    std::iter::from_fn(|| events.try_recv().ok()).try_for_each(|event| printer.say(&event.to_string()))
}

/// Never returns.
async fn kill_unasked(stage: &Stage, is_wanted: bool) {
    if is_wanted {
        stage.until_first_kill().await;
        stage.kill_unless_touched().await;
    }
    std::future::pending().await
}

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
