//! `meridian server`: one cluster from a configuration file.

use std::path::{Path, PathBuf};

use cli::{Output, write_note};
use config::{Service, Services};
use network::listen::Listeners;
use observability::logs;
use os::Failed;

use super::{
    dev,
    no_auth::{NoAuth, refuse_exposures},
};
use crate::{dev::Overrides, process};

/// Run a cluster, or some of its services, from a configuration file.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Server {
    #[command(subcommand)]
    command: Option<ServerCommand>,
    /// Configuration file, in the format of Temporal's static configuration.
    #[arg(long, env = "TEMPORAL_SERVER_CONFIG_FILE_PATH", value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    #[command(flatten)]
    services: ServiceSelection,
    #[command(flatten)]
    no_auth: NoAuth,
}

#[derive(Debug, clap::Subcommand)]
enum ServerCommand {
    /// Run one development cluster, with the options of `temporal server start-dev`.
    StartDev(Box<dev::Options>),
}

/// The services that a process runs.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ServiceSelection {
    /// Services to run in this process: frontend, history, matching, worker. The processes of a cluster discover each
    /// other through their database. By default, this process runs the whole cluster.
    #[arg(long, alias = "service", value_delimiter = ',', value_parser = service, value_name = "SERVICES")]
    services: Vec<Service>,
}

fn service(name: &str) -> Result<Service, String> {
    Service::from_name(name).ok_or_else(|| "expected frontend, history, matching or worker".to_owned())
}

impl ServiceSelection {
    /// The selected services; `None` if none were specified.
    pub(crate) fn get(&self) -> Option<Services> {
        (!self.services.is_empty()).then(|| self.services.iter().copied().collect())
    }
}

impl Server {
    /// Runs until the process is asked to stop.
    ///
    /// # Errors
    ///
    /// [`Failed`] if startup fails.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        match &self.command {
            Some(ServerCommand::StartDev(options)) => options.run_one(output).await,
            None => self.serve(&self.config.clone().unwrap_or_default()).await.map_err(print_multiline),
        }
    }

    async fn serve(&self, file: &Path) -> Result<(), Failed> {
        let (config, notices) = config::load(file, self.services.get()).map_err(|error| Failed(error.to_string()))?;
        for notice in notices {
            write_note(&format!("{}: {notice}", file.display()));
        }
        refuse_exposures(file, config.exposures(self.no_auth.strangers()))?;
        let listeners = Listeners::bind(&config).await.map_err(|error| Failed(error.to_string()))?;
        logs::init(&config.log);
        process::run(config, listeners, &Overrides::default()).await
    }
}

/// Prints a multi-line error, such as several configuration problems, line by line, and returns a one-line error.
pub(super) fn print_multiline(failed: Failed) -> Failed {
    if !failed.0.contains('\n') {
        return failed;
    }
    format!("meridian: {failed}").lines().for_each(write_note);
    Failed("nothing was started".to_owned())
}
