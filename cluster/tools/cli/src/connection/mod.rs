//! Connections from the CLI to a server.

pub(crate) mod encryption;
pub mod profile;
mod tls_probe;

use std::{
    env,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use channel::Pool;
use os::{Failed, dial};
use proto::meridian::doctor::v1::{ClusterState, DiagnoseRequest, doctor_service_client::DoctorServiceClient};
use tonic::{
    Code, Request, Status, TimeoutExpired,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint},
};

use self::{encryption::Encryption, profile::ProfileOptions, tls_probe::diagnose};
use crate::{
    output::{CONNECTION_HEADING, write_note},
    terminal,
};

/// Options for connecting to a server.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Address {
    /// The cluster's gRPC address, as host:port. Of several, separated by commas, the first healthy one is used.
    #[arg(help_heading = CONNECTION_HEADING, long, env = ADDRESS_VARIABLE, default_value = "127.0.0.1:7233", value_name = "HOST:PORT")]
    pub(crate) address: String,
    /// Authentication token, for servers that require one.
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_API_KEY", hide_env_values = true, value_name = "TOKEN")]
    pub(crate) api_key: Option<String>,
    #[command(flatten)]
    pub(crate) encryption: Encryption,
    #[command(flatten)]
    pub(crate) profile: ProfileOptions,
    /// Which of several addresses was used last.
    #[arg(skip)]
    pub(crate) chosen: Arc<Mutex<Option<String>>>,
}

#[cfg(test)]
impl From<&str> for Address {
    fn from(address: &str) -> Self {
        Self { address: address.to_owned(), ..Self::default() }
    }
}

impl Address {
    /// Connect to the server. Times out after [`REQUEST_TIMEOUT`].
    pub(crate) async fn connect(&self) -> Result<Connection, Failed> {
        self.connect_for(REQUEST_TIMEOUT).await
    }

    /// Like [`Self::connect`], for requests that may take as long as `timeout`.
    pub(crate) async fn connect_for(&self, timeout: Duration) -> Result<Connection, Failed> {
        let operator = OperatorInterceptor { token: self.token()? };
        Ok(InterceptedService::new(self.open(Some(timeout)).await?, operator))
    }

    /// A client for the calls of a migration, which carry these headers. Their timeouts are those of the retry policy.
    pub(crate) async fn migration_client(&self, mut headers: Vec<Header>) -> Result<temporal_client::Client, Failed> {
        headers.extend(self.token()?.map(|token| (AUTHORIZATION, token)));
        Ok(temporal_client::Client::new(self.open(None).await?, move |all| {
            headers.iter().for_each(|(name, value)| drop(all.insert(*name, value.clone())));
        }))
    }

    fn token(&self) -> Result<Option<MetadataValue<Ascii>>, Failed> {
        let header = self.api_key.as_ref().map(|token| format!("Bearer {token}").parse()).transpose();
        header.map_err(|_| Failed("--api-key contains characters that are invalid in a token".into()))
    }

    async fn open(&self, timeout: Option<Duration>) -> Result<Pool, Failed> {
        match self.address.contains(',') {
            true => Box::pin(self.choose()).await?.dial(timeout).await,
            false => self.dial(timeout).await,
        }
    }

    /// The first of several addresses whose cluster is healthy, or else the first that responds. A command stays with its
    /// choice while it can.
    async fn choose(&self) -> Result<Self, Failed> {
        let (last, mut all) =
            (self.current(), Vec::from_iter(self.address.split(',').map(str::trim).filter(|it| !it.is_empty())));
        all.sort_by_key(|address| *address != last);
        let (mut chosen, mut problems) = (None, Vec::new());
        for address in all {
            let one = Self { address: address.into(), ..self.clone() };
            match tokio::time::timeout(CHOICE_TIMEOUT, one.is_healthy()).await {
                Ok(Ok(true)) => {
                    chosen = Some(one);
                    break;
                }
                Ok(Ok(false)) => {
                    problems.push(format!("{address} is faulty or cut off"));
                    chosen.get_or_insert(one);
                }
                Ok(Err(failed)) => problems.push(failed.0),
                Err(_) => problems.push(format!("{address} does not respond")),
            }
        }
        let chosen =
            chosen.ok_or_else(|| Failed(format!("no address of {} works: {}", self.origin(), problems.join("; "))))?;
        if chosen.address != last && !problems.is_empty() {
            write_note(&format!("meridian: using {}, because {}", chosen.address, problems.join("; ")));
        }
        *self.chosen.lock().unwrap_or_else(PoisonError::into_inner) = Some(chosen.address.clone());
        Ok(chosen)
    }

    /// Whether the cluster can write, and reaches a majority. One that does not say is taken.
    async fn is_healthy(&self) -> Result<bool, Failed> {
        let channel = InterceptedService::new(self.dial(None).await?, OperatorInterceptor { token: self.token()? });
        let diagnosis = match DoctorServiceClient::new(channel)
            .diagnose(DiagnoseRequest { is_brief: true, max_drill_age: None })
            .await
        {
            Err(status) if channel::is_transient(&status) => return Err(self.failed("connect", &status)),
            response => response.map(tonic::Response::into_inner).unwrap_or_default(),
        };
        Ok(diagnosis.clusters.first().is_none_or(|own| {
            own.state() == ClusterState::Up
                && diagnosis.findings.iter().all(|it| it.check != "quorum" || it.cluster != own.name)
        }))
    }

    /// The one address that is in use, or all before the first connection.
    fn current(&self) -> String {
        let chosen = self.chosen.lock().unwrap_or_else(PoisonError::into_inner).clone();
        chosen.filter(|_| self.address.contains(',')).unwrap_or_else(|| self.address.clone())
    }

    async fn dial(&self, timeout: Option<Duration>) -> Result<Pool, Failed> {
        let Self { address, encryption, .. } = self;
        let client = encryption.client()?;
        let whole = self.with_port();
        let endpoint = dial::endpoint(&whole).map_err(|_| {
            let origin = self.origin();
            Failed(format!("{origin} {address:?} is not host:port, with a port from 1 to 65535"))
        })?;
        let endpoint = timeout.into_iter().fold(endpoint.connect_timeout(REQUEST_TIMEOUT), Endpoint::timeout);
        let refused = |error: tonic::transport::Error| {
            let cause = root_cause(&error);
            Failed(format!("cannot connect to {address} ({cause}); start a server there or use another --address"))
        };
        if let Some(terminal) = terminal::current() {
            let first = terminal.connect(endpoint.clone()).await.map_err(refused)?;
            return Ok(pool(first, move || terminal.connect_lazily(endpoint.clone())));
        }
        let connected = dial::connect_now(endpoint.clone(), &whole, client.clone()).await;
        // Some servers reject a client only after its first message, so a successful connect proves nothing.
        if let Some(problem) = diagnose(endpoint.uri(), client.as_ref()).await {
            return Err(Failed(format!("{address} {}", encryption.explain(&problem))));
        }
        Ok(pool(connected.map_err(refused)?, move || dial::connect_lazily(endpoint.clone(), &whole, client.clone())))
    }

    /// The address to dial. With TLS, one without a port defaults to the HTTPS port.
    pub(crate) fn with_port(&self) -> String {
        let address = self.current();
        if self.encryption.is_enabled() && !address.contains(':') { format!("{address}:443") } else { address }
    }

    /// The source of the address: the option or its environment variable.
    fn origin(&self) -> &'static str {
        let is_variable = env::var(ADDRESS_VARIABLE).is_ok_and(|value| value == self.address);
        if is_variable { ADDRESS_VARIABLE } else { "--address" }
    }

    /// Convert an RPC error to a command failure. `doing` completes the phrase "cannot ...".
    pub(crate) fn failed(&self, doing: &str, status: &Status) -> Failed {
        let address = self.current();
        let message = status.message();
        Failed(match status.code() {
            Code::Cancelled if message == TimeoutExpired(()).to_string() => {
                format!("cannot {doing}: {address} did not respond within {} s; try again", REQUEST_TIMEOUT.as_secs())
            }
            Code::DeadlineExceeded | Code::Cancelled => {
                format!("cannot {doing}: {address} did not respond ({message}); try again")
            }
            Code::Unavailable => format!("cannot {doing}: {address} is unavailable ({message}); try again"),
            Code::Unimplemented => format!("cannot {doing}: the server at {address} does not support this ({message})"),
            // A connection that breaks before any response yields only this message.
            Code::Unknown if message == "transport error" => {
                format!("cannot {doing}: the connection to {address} was closed; {}", self.encryption.advice())
            }
            _ => format!("cannot {doing}: {message}"),
        })
    }
}

/// A channel to a server that marks every request as an operator request.
pub(crate) type Connection = InterceptedService<Pool, OperatorInterceptor>;

/// Marks requests as operator requests, which the server serves even when applications have exhausted their rate limit.
#[derive(Clone)]
pub(crate) struct OperatorInterceptor {
    /// The operator's authorization header.
    token: Option<MetadataValue<Ascii>>,
}

impl Interceptor for OperatorInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        for (name, value) in [as_operator()].into_iter().chain(self.token.clone().map(|token| (AUTHORIZATION, token))) {
            request.metadata_mut().insert(name, value);
        }
        Ok(request)
    }
}

/// The name and the value of a header.
pub(crate) type Header = (&'static str, MetadataValue<Ascii>);

/// The header of an operator's request.
pub(crate) fn as_operator() -> Header {
    ("caller-type", MetadataValue::from_static("operator"))
}

/// A pool that begins with an open connection.
fn pool(first: Channel, connect_another: impl Fn() -> Channel + Send + Sync + 'static) -> Pool {
    let first = Mutex::new(Some(first));
    Pool::new(move || first.lock().ok().and_then(|mut first| first.take()).unwrap_or_else(&connect_another))
}

/// The root cause of an error; the errors that wrap it only say "transport error".
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}

const AUTHORIZATION: &str = "authorization";

/// The environment variable for `--address`.
const ADDRESS_VARIABLE: &str = "TEMPORAL_ADDRESS";

/// How long one of several addresses may take to respond.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for connecting and for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unreachable_server() {
        let nobody = Address::from("127.0.0.1:1");
        let failed = nobody.connect().await.unwrap_err().to_string();
        assert!(failed.starts_with("cannot connect to 127.0.0.1:1 (Connection refused"), "{failed}");
        for address in
            ["not an address", "127.0.0.1:notaport", "127.0.0.1:65536", "127.0.0.1:0", "127.0.0.1", "::1:7233"]
        {
            let failed = Address::from(address).connect().await.unwrap_err().to_string();
            assert_eq!(failed, format!("--address {address:?} is not host:port, with a port from 1 to 65535"));
        }
    }

    #[test]
    fn errors_say_what_to_do() {
        let address = Address::from("h:1");
        let line = |status| address.failed("look", &status).to_string();
        assert_eq!(line(Status::not_found("Namespace x is not found.")), "cannot look: Namespace x is not found.");
        assert_eq!(
            line(Status::unknown("transport error")),
            "cannot look: the connection to h:1 was closed; if the server requires TLS, use --tls-ca-path"
        );
        assert_eq!(line(Status::unavailable("full")), "cannot look: h:1 is unavailable (full); try again");
    }
}
