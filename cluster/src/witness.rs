//! A quorum member without a cluster. Two regions and a small third site then make three members.

use std::{future::pending, sync::Arc};

use adapters::Ports;
use authorization::ClusterTokens;
use config::Witness;
use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use monitoring::doctor::WitnessFacts;
use network::{access_control::secrets, security, security::Security};
use observability::metrics::Metrics;
use os::{Failed, Signals};
use proto::meridian::{
    doctor::v1::doctor_service_server::DoctorServiceServer, quorum::v1::member_service_server::MemberServiceServer,
};
use quorum::{MemberId, Peer};
use quorum_driver::{
    Parts, Quorum, Service, Transport,
    rollback::{OwnStore, RollbackDetector},
};
use replicator::entropy::Entropy;
use store::{Store, Unavailable, sqlite};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Status,
    metadata::MetadataValue,
    service::{Interceptor, Routes, interceptor::InterceptedService},
    transport::server::TcpIncoming,
};
use tonic_health::ServingStatus;
use tracing::{Instrument, info, info_span};

use crate::{dev::Overrides, http_server, http_server::Site, pages::witness_pages, process};

/// Run a witness until the system asks the process to stop. `monitoring`: the socket for metrics and health checks.
///
/// # Errors
///
/// [`Failed`] when it cannot start.
pub async fn run(
    witness: Witness,
    listener: TcpListener,
    monitoring: Option<TcpListener>,
    overrides: &Overrides,
) -> Result<(), Failed> {
    let mut signals = Signals::listen();
    let span = info_span!("witness", witness = witness.name);
    let security = Security::of(&witness.tls, None).map_err(|problems| {
        let lines: Vec<_> = problems.iter().map(|problem| format!("\n  {problem}")).collect();
        Failed(format!("the certificates of witness {} are invalid{}", witness.name, lines.concat()))
    })?;
    let mut ports = Ports::real(span.clone());
    ports.connect = security.to_peers();
    overrides.apply_to(&mut ports);
    let certificates = security.clone();
    ports.certificates = Arc::new(move || certificates.expiries());
    let tokens =
        secrets::load_and_watch(&witness.cluster_tokens, &ports).map_err(|problem| Failed(problem.to_string()))?;
    let store = sqlite::open(&sqlite::Location::File(witness.file.clone()), &ports.spawn).await;
    let store = store.map_err(|failed| Failed(failed.to_string()))?;
    let (members, reloaded) = (witness.members.clone(), Some(security.clone()));
    let started = start_member(Arc::new(store), &witness.name, &witness.rpc_address, tokens, members, reloaded, &ports);
    let started = started.instrument(span.clone()).await;
    let (routes, quorum) =
        started.map_err(|cause| Failed(format!("cannot start witness {}: {cause}", witness.name)))?;
    let (closing, metrics) = (CancellationToken::new(), Metrics::new(&witness.name));
    span.in_scope(|| security.watch(&ports, &metrics));
    if let Some(listener) = monitoring {
        observability::process::register(&metrics);
        let site = Site { pages: witness_pages(&metrics, quorum), api: None };
        (ports.spawn)(Box::pin(http_server::serve(listener, site, ports.spawn.clone(), pending())));
    }
    let stop = closing.clone();
    let serving = async {
        match security.frontend.clone() {
            None => {
                let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
                process::serve_grpc(routes, incoming, process::GoAway::default(), stop, span.clone()).await;
            }
            Some(server) => {
                let incoming =
                    security::accept(listener, server, "witness", ports.spawn.clone(), &metrics, span.clone());
                process::serve_grpc(routes, incoming, process::GoAway::default(), stop, span.clone()).await;
            }
        }
    };
    span.in_scope(|| info!("started"));
    tokio::select! {
        () = serving => {}
        () = signals.stop_requested() => span.in_scope(|| info!("stopping")),
    }
    Ok(())
}

/// Starts a witness without its socket, so that a simulator can run it. Returns its services. `members`: the names of
/// the callers that it admits besides those in its log.
///
/// # Errors
///
/// If the store is unavailable, or has a damaged row that cannot be replaced.
pub fn start_on<'a>(
    store: Arc<dyn Store>,
    name: &'a str,
    address: &'a str,
    tokens: ClusterTokens,
    members: Vec<String>,
    ports: &'a Ports,
) -> BoxFuture<'a, Result<Routes, Unavailable>> {
    start_member(store, name, address, tokens, members, None, ports).map_ok(|(routes, _)| routes).boxed()
}

/// Like [`start_on`], and also returns the witness's member of the quorum.
fn start_member<'a>(
    store: Arc<dyn Store>,
    name: &'a str,
    address: &'a str,
    tokens: ClusterTokens,
    members: Vec<String>,
    reloaded: Option<Security>,
    ports: &'a Ports,
) -> BoxFuture<'a, Result<(Routes, Quorum), Unavailable>> {
    Box::pin(async move {
        let mended = damaged_rows::mend(&*store, None, ports.release, ports.seed).await;
        mended.map_err(|failed| Unavailable(failed.0))?;
        let mut entropy = Entropy::new(ports.seed);
        let id = MemberId(entropy.next_u64() | 1);
        let store_id = store.begin_incarnation(entropy.uuid()).await?.id;
        let own = OwnStore::new(store_id, name, "remove the witness from the quorum, and add it with its new address");
        let sign = own.named_in(crate::base::sign(name, tokens.clone()));
        let transport = Transport::new(ports.connect.clone(), sign, ports.spawn.clone());
        let rollbacks =
            RollbackDetector::start(store.clone(), own, [], transport.clone(), ports, entropy.next_u64()).await?;
        let parts = Parts {
            rollbacks: rollbacks.clone(),
            store: store.clone(),
            me: Peer { id, name: name.into(), address: address.to_owned(), versions: None, joined: 0 },
            clock: ports.now.clone(),
            monotonic: ports.monotonic.clone(),
            spawn: ports.spawn.clone(),
            seed: entropy.next_u64(),
            transport: transport.clone(),
            metadata: None,
            hand_over: Arc::new(|_, _, _| {}),
        };
        let service = Service {
            quorum: quorum_driver::start_witness(parts).await?,
            transport,
            metadata: None,
            hosts: None,
            rollbacks: rollbacks.clone(),
            is_internal: false,
        };
        (ports.spawn)(rollbacks.clone().run(name.to_owned(), service.quorum.clone(), None, None));
        (ports.spawn)(Box::pin(service.clone().admit_members()));
        let (health, health_service) = tonic_health::server::health_reporter();
        health.set_service_status("", ServingStatus::Serving).await;
        let quorum = service.quorum.clone();
        let guard = RequireMember {
            tokens,
            configured: members.into(),
            quorum: quorum.clone(),
            reloaded,
            name: name.to_owned(),
        };
        let members = MemberServiceServer::new(service).max_decoding_message_size(proto::grpc::MAX_MESSAGE_BYTES);
        let members = InterceptedService::new(members, guard.clone());
        let doctor = InterceptedService::new(DoctorServiceServer::new(WitnessFacts(ports.clone())), guard);
        let routes = Routes::new(members).add_service(doctor).add_service(health_service);
        Ok((quorum_driver::screened(routes, rollbacks), quorum))
    })
}

/// Admits the other members of the quorum, by a shared secret or by the name in their certificate.
#[derive(Clone)]
struct RequireMember {
    tokens: ClusterTokens,
    /// `witness.members` at the start.
    configured: Arc<[String]>,
    quorum: Quorum,
    /// It knows the members that were added to the file after the start.
    reloaded: Option<Security>,
    /// The witness's name. A rejection includes it, because the caller selects its secret by that name.
    name: String,
}

impl RequireMember {
    fn is_member(&self, names: &tls::Names) -> bool {
        self.quorum.lists(&|name, address| name != self.name && names.are_of_member(name, address))
            || self.configured.iter().any(|name| names.has(name))
            || self.reloaded.as_ref().is_some_and(|reloaded| reloaded.admits(names))
    }
}

impl Interceptor for RequireMember {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let presented = request.metadata().get(ClusterTokens::HEADER).and_then(|presented| presented.to_str().ok());
        let names = request.extensions().get::<tls::Caller>().and_then(|caller| caller.names.as_ref());
        // Such a witness listens on loopback, or has been started with `--allow-no-auth`.
        let is_open = self.tokens.is_empty() && self.configured.is_empty();
        let has_secret = presented.is_some_and(|presented| self.tokens.caller(presented).is_some());
        if is_open || has_secret || names.is_some_and(|names| self.is_member(names)) {
            return Ok(request);
        }
        let text = match self.tokens.is_empty() {
            true => format!(
                "the caller's certificate ({}) names no member of the quorum, and nobody in witness.members of witness {}",
                names.map_or_else(|| "none".to_owned(), tls::Names::list),
                self.name
            ),
            false => format!("the caller did not present a secret that it shares with witness {}", self.name),
        };
        let mut refusal = Status::permission_denied(text);
        refusal.metadata_mut().insert_bin(Transport::WITNESS_NAME, MetadataValue::from_bytes(self.name.as_bytes()));
        Err(refusal)
    }
}
