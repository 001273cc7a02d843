//! `meridian demo`: two regions and a witness, each a process of its own, under a workload that counts its lost writes.
//!
//! The members run on a testbed. This process runs the workload, and serves a console that outlives any region (`stage`). What
//! happens is shown in a live view on a terminal (`live`), and as lines elsewhere (`plain`).
#![allow(clippy::disallowed_methods, reason = "the demo is never simulated")]

mod event;
mod live;
mod plain;
mod stage;
mod view;
mod workload;

use std::sync::Arc;

use os::{Failed, Signals};
use tokio::{select, sync::mpsc};

use crate::stage::Stage;
pub use crate::{
    plain::Printer,
    stage::{REGIONS, Setup},
    workload::{NAMESPACE, Tally},
};

/// Runs the demo until it is asked to stop, and deletes its data.
///
/// # Errors
///
/// [`Failed`] if the deployment does not start, or the output cannot be written.
pub async fn run(setup: Setup, printer: Printer) -> Result<Tally, Failed> {
    let mut signals = Signals::listen();
    let (sender, events) = mpsc::unbounded_channel();
    let stage = Arc::new(Stage::new(setup, sender).await?);
    let show = async {
        let console = stage.open().await?;
        if !printer.is_for_program && live::is_possible() {
            live::show(&stage, console, events).await
        } else {
            plain::show(&stage, console, events, printer).await
        }
    };
    let ended = select! {
        ended = show => ended,
        () = signals.stop_requested() => Ok(()),
    };
    stage.close().await;
    ended.map(|()| stage.workload.tally())
}
