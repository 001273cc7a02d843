//! One process of a testbed: the ordinary server or witness, configured by its parent.
#![allow(clippy::disallowed_methods, reason = "a witness has one socket, which is opened here")]

use std::path::PathBuf;

use config::{Location, Log, Witness};
use local_testbed::{dialled, member::Spec};
use network::listen::Listeners;
use observability::logs;
use os::Failed;
use tokio::net::TcpListener;

use super::{LogLevel, Options};
use crate::{
    dev::{self, Overrides, Plan},
    process, witness,
};

/// The arguments that the parent passes.
#[derive(Debug, clap::Args)]
pub struct Member {
    /// The file that describes the member.
    spec: PathBuf,
    #[command(flatten)]
    options: Options,
}

impl Member {
    /// Runs for as long as the parent does.
    ///
    /// # Errors
    ///
    /// [`Failed`] if startup fails.
    pub async fn run(&self) -> Result<(), Failed> {
        let (spec, deployment) = Spec::load(&self.spec).map_err(Failed)?;
        let address = |name: &str| dialled(spec.sockets[name].grpc);
        let overrides = Overrides {
            dynamic: self.options.dynamic()?,
            proxies: spec.proxies.iter().map(|(name, proxy)| (address(name), proxy.to_string())).collect(),
            injected: Some(spec.follow_parent()),
        };
        let log = Log { level: self.options.log_level.into(), format: self.options.log_format(), stdout: false };
        if self.options.log_level != LogLevel::Never {
            logs::init(&log);
        }
        let (name, sockets, file) = (spec.name.clone(), spec.sockets[&spec.name], spec.database.clone());
        let Some(index) = deployment.cluster_names().position(|it| it == name) else {
            let (grpc, (tls, cluster_tokens)) = (sockets.grpc, Default::default());
            let listener =
                TcpListener::bind(grpc).await.map_err(|error| Failed(format!("cannot listen on {grpc}: {error}")))?;
            return witness::run(
                Witness {
                    log,
                    grpc,
                    metrics: None,
                    rpc_address: address(&name),
                    name,
                    file,
                    tls,
                    cluster_tokens,
                    members: Vec::new(),
                },
                listener,
                None,
                &overrides,
            )
            .await;
        };
        let mut config =
            Plan::new(index + 1, 1, None, log.level).map_err(|error| Failed(error.to_string()))?.clusters.remove(index);
        dev::set_sockets(&mut config, sockets);
        config.persistence.location = Location::File(file);
        deployment.configure(&mut config, index, address);
        let listeners = Listeners::bind(&config).await.map_err(|error| Failed(error.to_string()))?;
        process::run(config, listeners, &overrides).await
    }
}
