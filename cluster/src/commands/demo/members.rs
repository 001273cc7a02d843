//! The processes of the demo. Each is this program, running the ordinary server or witness.

use std::{
    env, io,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Stdio,
    thread,
};

use config::{Level, Witness};
use network::listen::Listeners;
use observability::logs;
use system::Failed;
use tokio::{
    net::TcpListener,
    process::{Child, Command},
};

use super::links::Link;
use crate::{
    dev::{Overrides, PORT_STEP, Plan},
    process, witness,
};

/// The options with which the demo starts one of its processes.
#[derive(Debug, clap::Args)]
pub(super) struct Member {
    #[arg(long, hide = true, value_parser = NAMES, requires = "member_dir")]
    member: Option<String>,
    #[arg(long, hide = true)]
    member_dir: Option<PathBuf>,
    #[arg(long, hide = true, value_parser = reports::evacuation::label)]
    member_proxy: Vec<(String, String)>,
}

impl Member {
    pub(super) fn is_set(&self) -> bool {
        self.member.is_some()
    }

    /// Runs for as long as the demo does, which holds the other end of standard input.
    pub(super) async fn run(&self, port: u16) -> Result<(), Failed> {
        thread::spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::exit(0)
        });
        let (name, folder) = (self.member.clone().unwrap_or_default(), self.member_dir.clone().unwrap_or_default());
        let overrides = Overrides { proxies: self.member_proxy.iter().cloned().collect(), ..Overrides::default() };
        let clusters =
            Plan::new(2, port, Some(&folder), Level::Warn).map_err(|error| Failed(error.to_string()))?.clusters;
        let log = clusters[0].log;
        logs::init(&log);
        if let Some(config) = clusters.into_iter().find(|config| config.cluster.name == name) {
            let listeners = Listeners::bind(&config).await.map_err(|error| Failed(error.to_string()))?;
            return process::run(config, listeners, &overrides).await;
        }
        let (grpc, file) = (address(port, &name), folder.join("witness.db"));
        let listener = TcpListener::bind(grpc)
            .await
            .map_err(|error| Failed(format!("cannot listen on {grpc} for the witness: {error}")))?;
        let (tls, cluster_tokens) = Default::default();
        witness::run(
            Witness { log, name, grpc, rpc_address: grpc.to_string(), file, tls, cluster_tokens },
            listener,
            &overrides,
        )
        .await
    }
}

/// The gRPC address of a member.
pub(super) fn address(port: u16, name: &str) -> SocketAddr {
    let index = NAMES.iter().take_while(|known| **known != name).map(|_| PORT_STEP).sum::<u16>();
    (Ipv4Addr::LOCALHOST, port + index).into()
}

/// The file that a member logs to.
pub(super) fn log_file(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.log"))
}

/// Starts a member's process.
pub(super) fn start(name: &str, port: u16, folder: &Path, links: &[Link]) -> io::Result<Child> {
    let mut command = Command::new(env::current_exe()?);
    command.args(["demo", "--port", &port.to_string(), "--member", name, "--member-dir"]).arg(folder);
    for link in links.iter().filter(|link| link.from == name) {
        command.arg(format!("--member-proxy={}={}", address(port, link.to), link.proxy));
    }
    let log = std::fs::File::create(log_file(folder, name))?;
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log).kill_on_drop(true).spawn()
}

/// The regions, and the witness.
pub(super) const NAMES: [&str; 3] = ["a", "b", "witness"];
