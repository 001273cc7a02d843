//! `meridian witness`: a quorum member without a cluster.

#![allow(clippy::disallowed_methods, reason = "the sockets of a witness are opened here")]

use std::{net::SocketAddr, path::PathBuf};

use cli::write_note;
use observability::logs;
use os::Failed;
use tokio::net::TcpListener;

use super::{
    no_auth::{NoAuth, refuse_exposures},
    server::print_multiline,
};
use crate::dev::Overrides;

/// Run a witness: a quorum member without a cluster. Two clusters and a witness at a third site make three members.
#[derive(Debug, clap::Args)]
pub struct Witness {
    /// Configuration file with the witness's name, listen address and state file.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    #[command(flatten)]
    no_auth: NoAuth,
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
        refuse_exposures(&self.config, witness.exposures(self.no_auth.strangers())).map_err(print_multiline)?;
        let bind = async |address: SocketAddr, purpose: &str| {
            let listener = TcpListener::bind(address).await;
            listener.map_err(|error| Failed(format!("cannot listen on {address} for {purpose}: {error}")))
        };
        let listener = bind(witness.grpc, "the witness").await?;
        let monitoring = match witness.metrics {
            Some(address) => Some(bind(address, "the metrics of the witness").await?),
            None => None,
        };
        logs::init(&witness.log);
        crate::witness::run(witness, listener, monitoring, &Overrides::default()).await
    }
}
