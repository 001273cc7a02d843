//! `meridian demo --member`: one member of the demo alone, without a testbed. These hidden options are part of the interface
//! of release 0.3, whose demo starts its processes with them.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    thread,
};

use config::{Level, Witness};
use network::listen::Listeners;
use observability::logs;
use os::Failed;
use tokio::net::TcpListener;

use crate::{
    dev::{Overrides, PORT_STEP, Plan},
    process, witness,
};

/// Which member to run, and where.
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

    /// Runs until standard input is closed.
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
        let (tls, cluster_tokens, members) = Default::default();
        witness::run(
            Witness {
                log,
                name,
                grpc,
                metrics: None,
                rpc_address: grpc.to_string(),
                file,
                tls,
                cluster_tokens,
                members,
            },
            listener,
            None,
            &overrides,
        )
        .await
    }
}

/// The gRPC address of a member.
fn address(port: u16, name: &str) -> SocketAddr {
    let index = NAMES.iter().take_while(|known| **known != name).map(|_| PORT_STEP).sum::<u16>();
    (Ipv4Addr::LOCALHOST, port + index).into()
}

/// The regions, and the witness.
const NAMES: [&str; 3] = ["a", "b", "witness"];
