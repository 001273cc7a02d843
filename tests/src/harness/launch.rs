//! How a server or a witness is started, and how the harness knows that it is ready.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{config::Config, process::Process};
use crate::provision;

/// The configuration file of a cluster, in the server's folder.
pub(super) const CLUSTER_FILE: &str = "cluster.yaml";

/// The output of all starts of a server, in the server's folder.
pub(super) const LOG_FILE: &str = "log";

/// The description from which [`Server::start`](super::server::Server::start) starts a server.
#[derive(Clone, Debug)]
pub struct Launch {
    program: PathBuf,
    arguments: Vec<String>,
    /// Environment variables, as `NAME=value`.
    variables: Vec<String>,
    /// The names and contents of the files that the server's folder has at the first start.
    files: Vec<(&'static str, String)>,
    /// The gRPC port for clients of each cluster that the process runs.
    pub(super) ports: Vec<u16>,
    pub(super) readiness: Readiness,
}

/// What a start or a restart waits for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Readiness {
    /// Nothing: the caller waits for what it needs.
    Unchecked,
    /// The log says that the server has started. This suits a server that refuses a client without credentials.
    LogsStart,
    /// Every port answers this method.
    Answers(&'static str),
    /// Every port answers, and knows the namespace `default`.
    HasDefaultNamespace,
}

impl Launch {
    /// A program that is ready when it answers on all these ports.
    #[must_use]
    pub fn program(program: PathBuf, ports: Vec<u16>) -> Self {
        let readiness = Readiness::Answers("GetSystemInfo");
        Self { program, arguments: Vec::new(), variables: Vec::new(), files: Vec::new(), ports, readiness }
    }

    /// A program that finds its configuration in `cluster.yaml`.
    #[must_use]
    pub fn configured(program: PathBuf, config: &Config) -> Self {
        Self::program(program, vec![config.port()]).file(CLUSTER_FILE, config.text())
    }

    /// `meridian server`.
    #[must_use]
    pub fn server(config: &Config) -> Self {
        Self::configured(provision::meridian(), config).arguments(["server", "--config", CLUSTER_FILE])
    }

    /// `meridian witness`. A witness has no public API to probe.
    #[must_use]
    pub fn witness(config: &Config) -> Self {
        Self::program(provision::meridian(), vec![config.port()])
            .file("witness.yaml", config.text())
            .arguments(["witness", "--config", "witness.yaml"])
            .ready_when(Readiness::Unchecked)
    }

    /// Adds arguments.
    #[must_use]
    pub fn arguments(mut self, arguments: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.arguments.extend(arguments.into_iter().map(|argument| argument.as_ref().to_owned()));
        self
    }

    /// Adds environment variables, as `NAME=value`.
    #[must_use]
    pub fn variables(mut self, variables: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.variables.extend(variables.into_iter().map(|variable| variable.as_ref().to_owned()));
        self
    }

    /// Adds a file to the server's folder.
    #[must_use]
    pub fn file(mut self, name: &'static str, text: &str) -> Self {
        self.files.push((name, text.to_owned()));
        self
    }

    /// Gives the server no address for clients, so that there is nothing to probe either.
    #[must_use]
    pub fn without_clients(self) -> Self {
        Self { ports: Vec::new(), ..self }
    }

    /// Sets what a start waits for.
    #[must_use]
    pub fn ready_when(self, readiness: Readiness) -> Self {
        Self { readiness, ..self }
    }

    pub(super) fn write_files(&self, folder: &Path) {
        for (name, text) in &self.files {
            fs::write(folder.join(name), text).unwrap_or_else(|error| panic!("write {name}: {error}"));
        }
    }

    /// Starts the process in `folder`. `prefix` has more words for `env`: variables, and then perhaps a wrapper.
    pub(super) fn spawn(&self, folder: &Path, prefix: &[String]) -> Process {
        let prefix = [&self.variables, prefix].concat();
        let mut command = Command::new(if prefix.is_empty() { &self.program } else { Path::new("env") });
        if !prefix.is_empty() {
            command.args(prefix).arg(&self.program);
        }
        command.args(&self.arguments).current_dir(folder);
        // With these variables, no archive fetches credentials from a cloud provider.
        command.envs(scratch_servers::S3_KEYS).env("GOOGLE_SKIP_SIGNATURE", "true");
        Process::start(command, &folder.join(LOG_FILE), false)
    }
}
