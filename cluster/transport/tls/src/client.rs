//! The TLS client: the certificate that it presents, and those that it trusts.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use config::{Pem, Problem, TlsClient};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
    sign::SingleCertAndKey,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
pub use tokio_rustls::client::TlsStream;

use crate::{
    material::{Expiry, PemTexts, provider},
    reload::{RefreshOutcome, Reloadable, Reloading, Source},
};

/// A TLS client. Clones share state.
#[derive(Clone)]
pub struct Client(Arc<Reloading<ClientSource>>);

/// The settings from which a client is built.
struct ClientSource {
    config: TlsClient,
    /// The ALPN protocol.
    protocol: &'static str,
}

struct BuiltClient {
    config: Arc<ClientConfig>,
    name: Option<ServerName<'static>>,
}

impl Client {
    /// Loads the certificates.
    ///
    /// # Errors
    ///
    /// Every problem, with its configuration key.
    pub fn load(config: &TlsClient) -> Result<Self, Vec<Problem>> {
        Self::with_protocol("h2", config)
    }

    /// Loads the certificates, for a web server that may not support HTTP/2.
    ///
    /// # Errors
    ///
    /// Every problem, with its configuration key.
    pub fn for_web(config: &TlsClient) -> Result<Self, Vec<Problem>> {
        Self::with_protocol("http/1.1", config)
    }

    /// The rustls configuration for a library that makes its own connections. It has no ALPN protocol, and is never
    /// reloaded.
    ///
    /// # Errors
    ///
    /// The first problem, with its configuration key.
    pub fn settings(config: &TlsClient) -> Result<ClientConfig, String> {
        let client = Self::for_web(config).map_err(|problems| problems[0].to_string())?;
        let mut settings = ClientConfig::clone(&client.0.get().config);
        settings.alpn_protocols.clear();
        Ok(settings)
    }

    fn with_protocol(protocol: &'static str, config: &TlsClient) -> Result<Self, Vec<Problem>> {
        let source = ClientSource { config: config.clone(), protocol };
        Reloading::load(source).map(|current| Self(Arc::new(current)))
    }

    /// Make a TLS connection to `host` over `stream`.
    ///
    /// # Errors
    ///
    /// Why the handshake failed; see [`crate::reason`].
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let built = self.0.get();
        let name = match &built.name {
            Some(name) => name.clone(),
            None => name_of(host).map_err(|why| io::Error::new(io::ErrorKind::InvalidInput, why))?,
        };
        TlsConnector::from(built.config.clone()).connect(name, stream).await
    }
}

impl Reloadable for Client {
    fn refresh(&self) -> RefreshOutcome {
        self.0.refresh()
    }

    fn expiries(&self) -> Vec<Expiry> {
        self.0.expiries()
    }
}

/// The client to use for each address: `host:port`, `host`, or `*.domain`. Clones share everything.
#[derive(Clone, Default)]
pub struct Clients(Arc<Mutex<BTreeMap<String, Client>>>);

impl Clients {
    /// Loads the certificates.
    ///
    /// # Errors
    ///
    /// Every problem, with its configuration key.
    pub fn load(all: &BTreeMap<String, TlsClient>) -> Result<Self, Vec<Problem>> {
        let clients = Self::default();
        clients.update(all).map(|_| clients)
    }

    /// Loads the entries that are new or have changed, and returns their patterns. An entry that `all` lacks stays, so that
    /// no edit makes a running process call a peer without TLS.
    ///
    /// # Errors
    ///
    /// Every problem, with its configuration key. Nothing has changed.
    pub fn update(&self, all: &BTreeMap<String, TlsClient>) -> Result<Vec<String>, Vec<Problem>> {
        let (mut loaded, mut problems) = (BTreeMap::new(), Vec::new());
        for (pattern, config) in BTreeMap::from_iter(all.iter().map(|(name, it)| (name.to_ascii_lowercase(), it))) {
            if self.lock().get(&pattern).is_some_and(|known| known.0.source().config == *config) {
                continue;
            }
            match Client::load(config) {
                Ok(client) => _ = loaded.insert(pattern, client),
                Err(more) => problems.extend(more),
            }
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        let patterns = loaded.keys().cloned().collect();
        self.lock().extend(loaded);
        Ok(patterns)
    }

    /// The client for `host:port`, or `None` to connect without TLS. The most specific entry wins.
    #[must_use]
    pub fn for_address(&self, address: &str) -> Option<Client> {
        let (address, clients) = (address.to_ascii_lowercase(), self.lock());
        let host = strip_brackets(address.rsplit_once(':').map_or(&*address, |(host, _)| host));
        let exact = clients.get(&address).or_else(|| clients.get(host));
        let domains = host.match_indices('.').map(|(dot, _)| format!("*{}", &host[dot..]));
        exact.or_else(|| domains.into_iter().find_map(|pattern| clients.get(&pattern))).cloned()
    }

    /// All clients.
    #[must_use]
    pub fn all(&self) -> Vec<Client> {
        self.lock().values().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Client>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Source for ClientSource {
    type Output = BuiltClient;

    fn pems(&self) -> Vec<&Pem> {
        let own = self.config.identity.iter().flat_map(|identity| [&identity.certificate, &identity.key]);
        own.chain(&self.config.authorities).collect()
    }

    fn presented(&self) -> Vec<&Pem> {
        self.config.identity.iter().map(|identity| &identity.certificate).collect()
    }

    fn trusted(&self) -> Vec<&Pem> {
        self.config.authorities.iter().collect()
    }

    fn build(&self, texts: &PemTexts) -> Result<BuiltClient, Vec<Problem>> {
        self.build_client(texts).map_err(|problem| vec![problem])
    }
}

impl ClientSource {
    fn build_client(&self, texts: &PemTexts) -> Result<BuiltClient, Problem> {
        let Self { config, protocol } = self;
        let problem = |text: String| Problem::new(&config.path, text);
        let name = config.server_name.as_deref().map(|name| {
            let path = format!("{}.serverName", config.path);
            name_of(name).map_err(|text| Problem::new(path, text))
        });
        let name = name.transpose()?;
        let vouched = match config.authorities.is_empty() {
            false => Some(texts.authorities(&config.authorities)?),
            true if config.verify_host => Some(system_roots().map_err(problem)?),
            true => None,
        };
        let inner =
            vouched.map(|roots| WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build());
        let inner = inner.transpose().map_err(|error| problem(error.to_string()))?;
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| problem(error.to_string()))?;
        let builder = match inner {
            Some(inner) if config.verify_host => builder.with_webpki_verifier(inner),
            inner => {
                let provider = provider();
                builder.dangerous().with_custom_certificate_verifier(Arc::new(SkipNameVerifier { inner, provider }))
            }
        };
        let mut built = match &config.identity {
            None => builder.with_no_client_auth(),
            Some(identity) => {
                let identity = texts.identity(identity)?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
        };
        built.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        Ok(BuiltClient { config: Arc::new(built), name })
    }
}

/// The system's trusted CAs.
fn system_roots() -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return Err("names no rootCaFiles, and this machine has no trusted CAs".into());
    }
    Ok(roots)
}

fn name_of(host: &str) -> Result<ServerName<'static>, String> {
    ServerName::try_from(strip_brackets(host).to_owned())
        .map_err(|_| format!("{host:?} is not a valid name for a certificate"))
}

/// Removes the brackets of an IPv6 address.
fn strip_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// Skips host name verification. The CA is still verified, if one is configured.
#[derive(Debug)]
struct SkipNameVerifier {
    inner: Option<Arc<WebPkiServerVerifier>>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for SkipNameVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(inner) = &self.inner else { return Ok(ServerCertVerified::assertion()) };
        // The name is checked last.
        match inner.verify_server_cert(end_entity, intermediates, name, ocsp, now) {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
