//! `meridian witness`: a quorum member without a cluster.

#![allow(clippy::disallowed_methods, reason = "a witness has one socket, which is opened here")]

use std::path::PathBuf;

use cli::write_note;
use observability::logs;
use os::Failed;
use tokio::net::TcpListener;

use crate::dev::Overrides;

/// Run a witness: a quorum member without a cluster. Two clusters and a witness at a third site make three members.
#[derive(Debug, clap::Args)]
pub struct Witness {
    /// Configuration file with the witness's name, listen address and state file.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

impl Witness {
    /// Runs until the process is asked to stop.
    ///
    /// # Errors
    ///
    /// [`Failed`] if startup fails.
    pub async fn run(&self) -> Result<(), Failed> {
        let (witness, notices) = config::load_witness(&self.config).map_err(|error| Failed(error.to_string()))?;
        for notice in notices {
            write_note(&format!("{}: {notice}", self.config.display()));
        }
        let listener = TcpListener::bind(witness.grpc).await;
        let listener =
            listener.map_err(|error| Failed(format!("cannot listen on {} for the witness: {error}", witness.grpc)))?;
        logs::init(&witness.log);
        crate::witness::run(witness, listener, &Overrides::default()).await
    }
}
