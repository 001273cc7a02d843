//! The TLS server: the certificates that it presents, and those that it trusts.

use std::{collections::BTreeMap, sync::Arc};

use config::{Pem, Problem, TlsServer};
use rustls::{ServerConfig, server::WebPkiClientVerifier, sign::SingleCertAndKey};

use crate::{
    material::{Expiry, PemTexts, provider},
    reload::{RefreshOutcome, Reloadable, Reloading, Source},
};

/// A TLS server. Clones share state.
#[derive(Clone)]
pub struct Server(Arc<Reloading<TlsServer>>);

/// The default configuration, and the overrides by requested server name (SNI).
pub(crate) struct ServerConfigs {
    default: Arc<ServerConfig>,
    by_name: BTreeMap<String, Arc<ServerConfig>>,
}

impl Server {
    /// Loads the certificates.
    ///
    /// # Errors
    ///
    /// Every problem, with its configuration key.
    pub fn load(config: &TlsServer) -> Result<Self, Vec<Problem>> {
        Reloading::load(config.clone()).map(|current| Self(Arc::new(current)))
    }

    /// The configuration for clients that request this server name.
    pub(crate) fn server_config(&self, name: Option<&str>) -> Arc<ServerConfig> {
        let configs = self.0.get();
        let chosen = name.and_then(|name| configs.by_name.get(&name.to_ascii_lowercase()));
        chosen.unwrap_or(&configs.default).clone()
    }
}

impl Reloadable for Server {
    fn refresh(&self) -> RefreshOutcome {
        self.0.refresh()
    }

    fn expiries(&self) -> Vec<Expiry> {
        self.0.expiries()
    }
}

impl Source for TlsServer {
    type Output = ServerConfigs;

    fn pems(&self) -> Vec<&Pem> {
        let own = [&self.identity.certificate, &self.identity.key].into_iter().chain(&self.client_authorities);
        own.chain(self.host_overrides.values().flat_map(Source::pems)).collect()
    }

    fn presented(&self) -> Vec<&Pem> {
        let others = self.host_overrides.values().flat_map(Source::presented);
        std::iter::once(&self.identity.certificate).chain(others).collect()
    }

    fn trusted(&self) -> Vec<&Pem> {
        self.client_authorities.iter().chain(self.host_overrides.values().flat_map(Source::trusted)).collect()
    }

    fn build(&self, texts: &PemTexts) -> Result<ServerConfigs, Vec<Problem>> {
        let mut problems = Vec::new();
        let default = server_config(self, texts).map_err(|problem| problems.push(problem));
        let mut by_name = BTreeMap::new();
        for (name, server) in &self.host_overrides {
            match server_config(server, texts) {
                Ok(face) => _ = by_name.insert(name.clone(), face),
                Err(problem) => problems.push(problem),
            }
        }
        match default {
            Ok(default) if problems.is_empty() => Ok(ServerConfigs { default, by_name }),
            _ => Err(problems),
        }
    }
}

fn server_config(server: &TlsServer, texts: &PemTexts) -> Result<Arc<ServerConfig>, Problem> {
    let identity = texts.identity(&server.identity)?;
    let problem = |path: &Pem, text: String| Problem::new(&path.path, text);
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| problem(&server.identity.certificate, error.to_string()))?;
    let builder = match server.client_authorities.first() {
        None => builder.with_no_client_auth(),
        Some(first) => {
            let roots = texts.authorities(&server.client_authorities)?;
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
            let verifier = if server.require_client { verifier } else { verifier.allow_unauthenticated() };
            builder.with_client_cert_verifier(verifier.build().map_err(|error| problem(first, error.to_string()))?)
        }
    };
    Ok(Arc::new(builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))))
}
