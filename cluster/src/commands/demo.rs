//! `meridian demo`: its options, and the addresses and the policy with which the package `demo` runs.
#![allow(clippy::disallowed_methods, reason = "the demo is never simulated")]

use std::net::Ipv4Addr;

use cli::{CommandResult, Output, write_all, write_note};
use config::Level;
use demo::{NAMESPACE, Printer, REGIONS, Setup};
use os::Failed;

use crate::dev::{self, PORT_STEP, Plan};

/// Run two regions and a witness with a workload, kill a region, and count the lost writes. Cause more faults from the console or
/// the keyboard. The data is deleted at the end. Exits with 1 if an acknowledged write was lost.
#[derive(Debug, clap::Args)]
pub struct Demo {
    /// gRPC port of region a. Region b adds 100, the witness 200, and the console 210.
    #[arg(short, long, default_value_t = 7233, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: u16,
}

impl Demo {
    /// Runs until it is asked to stop.
    ///
    /// # Errors
    ///
    /// [`Failed`] if startup fails, or a write was lost.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let plan = Plan::new(REGIONS.len(), self.port, None, Level::Warn).map_err(|error| Failed(error.to_string()))?;
        let setup = Setup {
            policy: dev::automatic_policy(NAMESPACE),
            regions: plan.sockets(),
            witness: (Ipv4Addr::LOCALHOST, self.port + 2 * PORT_STEP).into(),
            console: (Ipv4Addr::LOCALHOST, self.port + CONSOLE_PORT_OFFSET).into(),
        };
        let printer = Printer { write: write_all, note: write_note, is_for_program: output == Output::Json };
        let tally = demo::run(setup, printer).await?;
        tally.write(output)?;
        if tally.lost == 0 { Ok(()) } else { Err(Failed("acknowledged writes were lost".into())) }
    }
}

const CONSOLE_PORT_OFFSET: u16 = 210;
