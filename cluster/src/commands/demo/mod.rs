//! `meridian demo`: two regions and a witness, each a process of its own, under a workload that counts its lost writes.
//!
//! They run on a testbed. This process runs the workload, and serves a console that outlives any region (`stage`).
#![allow(clippy::disallowed_methods, reason = "the demo is never simulated")]

mod member;
mod stage;
mod workload;

use std::{io, sync::Arc, thread, time::Duration};

use cli::{CommandResult, Output, write_all, write_note};
use os::{Failed, Signals};
use tokio::{select, sync::mpsc, time::sleep};

use self::{member::Member, stage::Stage};

/// Run two regions and a witness with a workload, and break them from the console or the keyboard. The data is deleted at the end.
/// Exits with 1 if an acknowledged write was lost.
#[derive(Debug, clap::Args)]
pub struct Demo {
    /// gRPC port of region a. Region b adds 100, the witness 200, and the console 210.
    #[arg(short, long, default_value_t = 7233, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: u16,
    #[command(flatten)]
    member: Member,
}

impl Demo {
    /// Runs until it is asked to stop.
    ///
    /// # Errors
    ///
    /// [`Failed`] if startup fails, or a write was lost.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        if self.member.is_set() {
            return self.member.run(self.port).await;
        }
        let mut signals = Signals::listen();
        let stage = Arc::new(Stage::new(self.port).await?);
        let ended = select! {
            ended = perform(&stage, output) => ended,
            () = signals.stop_requested() => Ok(()),
        };
        stage.close().await;
        ended?;
        let tally = stage.workload.tally();
        tally.write(output)?;
        if tally.lost == 0 { Ok(()) } else { Err(Failed("acknowledged writes were lost".into())) }
    }
}

async fn perform(stage: &Arc<Stage>, output: Output) -> Result<(), Failed> {
    let console = stage.open().await?;
    let keys = Vec::from_iter(
        stage::SWITCHES.iter().map(|switch| format!("  {}  {}, or undo that\n", switch.key, switch.off)),
    )
    .concat();
    let text = format!(
        "Regions a and b and a witness are running. Namespace {} fails over automatically, with synchronous replication.\n\n\
         Console: http://{console}/console\n\nUse its buttons, or type a key and Enter:\n{keys}  q  Quit\n\n",
        workload::NAMESPACE
    );
    if output == Output::Text {
        write_all(&text)?
    } else {
        text.lines().for_each(write_note)
    }
    let (sender, mut lines) = mpsc::unbounded_channel();
    // A read of standard input cannot be cancelled, so the runtime must not wait for it.
    thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    loop {
        select! {
            Some(line) = lines.recv() => match line.trim() {
                "q" => return Ok(()),
                key => write_note(&stage.toggle(key).await.unwrap_or_else(|failed| failed.0)),
            },
            () = sleep(REPORT_INTERVAL) => write_note(&stage.workload.tally().to_string()),
        }
    }
}

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
