//! TLS settings of the CLI. Options and environment variables have the same names as in the Temporal CLI.

use std::path::PathBuf;

use clap::builder::FalseyValueParser;
use config::{Pem, PemSource, TlsClient, TlsIdentity};
use os::Failed;
use tls::{Client, Reason};

use crate::output::CONNECTION_HEADING;

/// TLS options for connecting to a server.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Encryption {
    /// Connect over TLS. Implied by any of the other TLS options.
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_TLS", value_parser = FalseyValueParser::new())]
    tls: bool,
    /// Client certificate to present to the server, for mTLS.
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_TLS_CLIENT_CERT_PATH", value_name = "FILE", requires = "tls_key_path")]
    tls_cert_path: Option<PathBuf>,
    /// Private key of the client certificate.
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_TLS_CLIENT_KEY_PATH", value_name = "FILE", requires = "tls_cert_path")]
    tls_key_path: Option<PathBuf>,
    /// CA certificate to verify the server with. Defaults to the system's trust store.
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_TLS_SERVER_CA_CERT_PATH", value_name = "FILE")]
    tls_ca_path: Option<PathBuf>,
    /// The content of the file of --tls-cert-path, in its place.
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_TLS_CLIENT_CERT_DATA", hide = true, hide_env_values = true)]
    tls_cert_data: Option<String>,
    /// The content of the file of --tls-key-path, in its place.
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_TLS_CLIENT_KEY_DATA", hide = true, hide_env_values = true)]
    tls_key_data: Option<String>,
    /// The content of the file of --tls-ca-path, in its place.
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_TLS_SERVER_CA_CERT_DATA", hide = true, hide_env_values = true)]
    tls_ca_data: Option<String>,
    /// Name to expect in the server's certificate, if it differs from the host in the address.
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_TLS_SERVER_NAME", value_name = "NAME")]
    tls_server_name: Option<String>,
    /// Do not verify the name in the server's certificate. If no CA is given, accept any certificate.
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_TLS_DISABLE_HOST_VERIFICATION", value_parser = FalseyValueParser::new())]
    tls_disable_host_verification: bool,
}

/// The same options for the Temporal cluster that a migration or an import reads from.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Connection to Temporal")]
pub(crate) struct SourceEncryption {
    /// Connect to Temporal over TLS. Implied by any of the other TLS options for it.
    #[arg(long)]
    from_tls: bool,
    /// Client certificate to present to Temporal, for mTLS.
    #[arg(long, value_name = "FILE", requires = "from_tls_key_path")]
    from_tls_cert_path: Option<PathBuf>,
    /// Private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "from_tls_cert_path")]
    from_tls_key_path: Option<PathBuf>,
    /// CA certificate to verify Temporal with. Defaults to the system's trust store.
    #[arg(long, value_name = "FILE")]
    from_tls_ca_path: Option<PathBuf>,
    /// Name to expect in Temporal's certificate, if it differs from the host in the address.
    #[arg(long, value_name = "NAME")]
    from_tls_server_name: Option<String>,
    /// Do not verify the name in Temporal's certificate. If no CA is given, accept any certificate.
    #[arg(long)]
    from_tls_disable_host_verification: bool,
}

impl From<SourceEncryption> for Encryption {
    fn from(source: SourceEncryption) -> Self {
        Self {
            tls: source.from_tls,
            tls_cert_path: source.from_tls_cert_path,
            tls_key_path: source.from_tls_key_path,
            tls_ca_path: source.from_tls_ca_path,
            tls_server_name: source.from_tls_server_name,
            tls_disable_host_verification: source.from_tls_disable_host_verification,
            ..Self::default()
        }
    }
}

impl Encryption {
    /// Settings that accept any certificate, for probing whether a server uses TLS.
    pub(crate) fn accept_any_certificate() -> Self {
        Self { tls_disable_host_verification: true, ..Self::default() }
    }

    /// Describe a TLS problem and its fix. The text follows the server's address in the message.
    pub(crate) fn explain(&self, problem: &TlsProblem) -> String {
        let (reason, help) = match problem {
            TlsProblem::RequiresTls => {
                return "requires TLS; use --tls, and --tls-ca-path FILE if this machine does not trust its certificate".into();
            }
            TlsProblem::RequiresPlaintext => {
                return "does not use TLS; remove all --tls options, and unset the TEMPORAL_TLS* variables".into();
            }
            TlsProblem::Refused(Reason::RejectedByPeer(_)) if self.certificate().is_none() => {
                return "requires a client certificate (mTLS); use --tls-cert-path and --tls-key-path".into();
            }
            TlsProblem::Refused(reason @ Reason::UnknownAuthority) => (reason, "; specify the CA with --tls-ca-path"),
            TlsProblem::Refused(reason @ Reason::WrongName) => {
                (reason, "; specify the certificate's name with --tls-server-name")
            }
            TlsProblem::Refused(reason) => (reason, ""),
        };
        format!("failed the TLS handshake: {reason}{help}")
    }

    /// A hint for when the server closes the connection.
    pub(crate) fn advice(&self) -> &'static str {
        match (self.is_enabled(), self.certificate()) {
            (false, _) => "if the server requires TLS, use --tls-ca-path",
            (true, None) => "if the server requires a client certificate (mTLS), use --tls-cert-path",
            (true, Some(_)) => "if the server rejected the client certificate (mTLS), its log says why",
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.tls
            || self.certificate().is_some()
            || self.tls_ca_data.is_some()
            || self.tls_ca_path.is_some()
            || self.tls_server_name.is_some()
            || self.tls_disable_host_verification
    }

    fn certificate(&self) -> Option<Pem> {
        pem("cert", self.tls_cert_path.as_ref(), self.tls_cert_data.as_ref())
    }

    /// The TLS client; `None` if TLS is not enabled.
    pub(crate) fn client(&self) -> Result<Option<Client>, Failed> {
        let identity = self.certificate().zip(pem("key", self.tls_key_path.as_ref(), self.tls_key_data.as_ref()));
        if !self.is_enabled() {
            return Ok(None);
        }
        let client = TlsClient {
            path: "--tls".to_owned(),
            identity: identity.map(|(certificate, key)| TlsIdentity { certificate, key }),
            authorities: Vec::from_iter(pem("ca", self.tls_ca_path.as_ref(), self.tls_ca_data.as_ref())),
            server_name: self.tls_server_name.clone(),
            verify_host: !self.tls_disable_host_verification,
        };
        let failed = |problems: Vec<config::Problem>| {
            Failed(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
        };
        Client::load(&client).map(Some).map_err(failed)
    }
}

fn pem(kind: &str, path: Option<&PathBuf>, data: Option<&String>) -> Option<Pem> {
    let file = path.map(|path| Pem { path: format!("--tls-{kind}-path"), source: PemSource::File(path.clone()) });
    file.or_else(|| Some(Pem { path: format!("--tls-{kind}-data"), source: PemSource::Text(data?.clone().into()) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_is_used_only_when_enabled() {
        assert!(Encryption::default().client().expect("nothing is asked for").is_none());
        let blind = Encryption { tls_disable_host_verification: true, ..Encryption::default() };
        assert!(blind.client().expect("no file is needed").is_some());
        let lost = Encryption { tls_ca_path: Some("no/such.pem".into()), ..Encryption::default() };
        let failed = lost.client().map(drop).unwrap_err().to_string();
        assert_eq!(failed, "--tls-ca-path: no/such.pem does not exist");
    }
}
/// A TLS problem that prevents a command from connecting.
#[derive(Debug)]
pub(crate) enum TlsProblem {
    /// The server accepts only TLS.
    RequiresTls,
    /// The server accepts only plaintext.
    RequiresPlaintext,
    /// One side rejects the other's certificate.
    Refused(Reason),
}
