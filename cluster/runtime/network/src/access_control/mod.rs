//! Access control for the public port: token signing keys, the external authorizer, and the audit log.

mod audit;
mod authorizer;
mod keys;
pub mod secrets;

use std::sync::Arc;

use adapters::Ports;
use authorization::Guard;
use config::{Config, Problem};
use frontend::{AccessControl, Origin, OriginResolver};
use metadata::Clusters;
use os::Failed;
use tonic::transport::server::TcpConnectInfo;

use self::{audit::AuditLog, authorizer::HttpAuthorizer};

/// Builds the access control that a configuration specifies.
///
/// # Errors
///
/// [`Failed`] if the configuration cannot be used. An unresponsive key source is not an error: it is retried.
pub async fn build(config: &Config, ports: &Ports) -> Result<AccessControl, Failed> {
    let failed = |problem: Problem| Failed(problem.to_string());
    let guard = guard(config).map_err(failed)?;
    if let Some(guard) = &guard {
        keys::fetch_and_refresh(guard.clone(), ports).await;
    }
    let authorizer = config.authorization.as_ref().and_then(|authorization| authorization.external_authorizer.as_ref());
    let audit = config.audit.as_ref().map(AuditLog::open).transpose().map_err(failed)?;
    Ok(AccessControl {
        guard,
        authorizer: authorizer.map(|authorizer| Arc::new(HttpAuthorizer::new(authorizer, ports.now.clone())) as _),
        audit: audit.map(|audit| Arc::new(audit) as _),
        cluster_tokens: secrets::load_and_watch(&config.cluster_tokens, ports).map_err(failed)?,
    })
}

/// Builds the guard that identifies callers by token and certificate, without its keys; `None` if authorization is
/// disabled.
///
/// # Errors
///
/// The first invalid permission or pattern.
pub fn guard(config: &Config) -> Result<Option<Guard>, Problem> {
    config.authorization.as_ref().map(Guard::new).transpose()
}

/// Returns a function that determines where a call comes from.
pub fn origins(clusters: Clusters) -> OriginResolver {
    Arc::new(move |extensions| {
        let plain = || extensions.get::<TcpConnectInfo>().and_then(TcpConnectInfo::remote_addr);
        let Some(caller) = extensions.get::<tls::Caller>() else {
            return Origin { address: plain(), ..Origin::default() };
        };
        let names = caller.names.as_ref();
        Origin {
            address: Some(caller.address),
            certificate: names.map(|names| names.all().clone()).unwrap_or_default(),
            is_peer: names.is_some_and(|names| {
                clusters.view().peers.values().any(|peer| names.are_of_member(peer.name.as_str(), &peer.address))
            }),
        }
    })
}
