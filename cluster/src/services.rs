//! The gRPC services of a cluster: the public ones, and the internal ones for its other processes.

use std::sync::Arc;

use adapters::Ports;
use config::{Config, Service, Setting};
use conflict_report::ConflictReport;
use documents::document::Documents;
use failover::{Failovers, evacuations::Evacuator, handovers::Driver, shares::Shares, timeline::Timeline};
use frontend::{AuthLayer, AuthMiddleware, Frontend, InternalWorkflowService, RewindService, WorkflowService};
use metadata::{
    ReplicationEndpoint,
    service::{Admin, NamespaceCalls, Operator},
};
use monitoring::{
    doctor::{Doctor, Monitor, SlowFindings, overview::Overviews},
    drills::{Drills, schedules::Scheduler},
    lags::Lags,
    notifications::Notifications,
};
use multi_host::{
    AllShards, HostHandler, LocalShards, RoutingEndpoint, StreamProxy, external_requests::ExternalRequests,
    members::Members,
};
use network::{draining::Draining, reflection, security::PeerCredentials};
use nexus_calls::NexusService;
use proto::{
    grpc::MAX_MESSAGE_BYTES,
    meridian::{
        divergence::v1::divergence_service_server::DivergenceServiceServer,
        doctor::v1::doctor_service_server::DoctorServiceServer,
        documents::v1::document_service_server::DocumentServiceServer,
        drill::v1::drill_service_server::DrillServiceServer,
        errand::v1::errand_service_server::ErrandServiceServer,
        evacuation::v1::evacuation_service_server::EvacuationServiceServer,
        failover::v1::failover_service_server::FailoverServiceServer,
        internal::v1::{
            host_service_server::HostServiceServer, lookup_service_server::LookupServiceServer,
            member_host_service_server::MemberHostServiceServer, shard_service_server::ShardServiceServer,
        },
        lifecycle::v1::lifecycle_service_server::LifecycleServiceServer,
        membership::v1::membership_service_server::MembershipServiceServer,
        migration::v1::migration_service_server::MigrationServiceServer,
        nexus::v1::nexus_service_server::NexusServiceServer,
        overview::v1::overview_service_server::OverviewServiceServer,
        quarantine::v1::quarantine_service_server::QuarantineServiceServer,
        quorum::v1::{member_service_server::MemberServiceServer, quorum_service_server::QuorumServiceServer},
        routing::v1::routing_service_server::RoutingServiceServer,
        shares::v1::share_service_server::ShareServiceServer,
        status::v1::status_service_server::StatusServiceServer,
        timeline::v1::timeline_service_server::TimelineServiceServer,
        verification::v1::verification_service_server::VerificationServiceServer,
        visibility::v1::visibility_service_server::VisibilityServiceServer,
    },
    temporal::{
        api::operatorservice::v1::operator_service_server::OperatorServiceServer,
        server::api::adminservice::v1::admin_service_server::AdminServiceServer,
    },
};
use quorum_driver::{MemberHost, recognition::KnownMembers};
use reconciliation::{
    Reconciler,
    anti_entropy::AntiEntropy,
    scrubbing::{Reliance, Scrubbing, scrub},
};
use tokio_util::sync::CancellationToken;
use tonic::{
    codec::CompressionEncoding::Gzip,
    server::NamedService,
    service::{Routes, interceptor::InterceptedService},
};
use tonic_health::ServingStatus;

use crate::{base::Base, engine::Engine, health_checks::Health, namespace_upkeep::Upkeep, setup::Setup};

/// The routes, and the handles that the cluster keeps to their services.
pub(crate) struct Services {
    pub(crate) public: Routes,
    /// Only for the other processes of the cluster.
    pub(crate) internal: Routes,
    pub(crate) health: Health,
    /// Replication lag of this host's shards only.
    pub(crate) lags: Lags,
    pub(crate) failovers: Failovers,
    pub(crate) timeline: Timeline,
    pub(crate) doctor: Doctor,
    /// Ends streams to peers.
    pub(crate) draining: CancellationToken,
}

/// The running components that the services are built on.
pub(crate) struct Parts<'a> {
    pub(crate) base: &'a Base,
    pub(crate) engine: &'a Engine,
    pub(crate) frontend: &'a Frontend,
    pub(crate) namespaces: &'a NamespaceCalls,
    pub(crate) config: &'a Config,
    pub(crate) ports: &'a Ports,
}

impl Services {
    /// Builds the services of a cluster whose components are running.
    pub(crate) async fn new(parts: &Parts<'_>, notifications: Notifications) -> Self {
        let Parts { base, config, ports, .. } = *parts;
        let (reporter, health_service) = tonic_health::server::health_reporter();
        let health_service = health_service.accept_compressed(Gzip).send_compressed(Gzip);
        let health = Health { reporter, services: served(config).collect() };
        health.set(ServingStatus::Serving).await;

        let handlers = Handlers::start(parts);
        let authorization =
            AuthLayer::new(parts.frontend.clone()).with_members(known_members(&handlers.quorum, config));
        let recovery = Recovery::start(parts, &handlers.failovers, notifications).await;
        // Health checks and reflection need no authorization.
        let public = handlers.public_routes(parts, &authorization).add_service(health_service.clone());
        let internal = handlers.internal_routes(parts).add_service(health_service);
        let (public, internal) = recovery.add_to(public, internal, &authorization);
        let overviews = OverviewServiceServer::new(Overviews(public.clone()));
        let public = public.add_service(authorization.wrap(overviews));
        (ports.spawn)(recovery.scheduler.run(public.clone()));
        (ports.spawn)(Box::pin(recovery.drills.end_abandoned(public.clone())));
        Self {
            public: quorum_driver::screened(reflection::add_to(public), base.rollbacks.clone()),
            internal,
            health,
            lags: lags(parts, handlers.own_shards),
            failovers: handlers.failovers,
            timeline: recovery.timeline,
            doctor: recovery.doctor,
            draining: handlers.draining,
        }
    }
}

/// What both ports serve. A public call covers the shards of all hosts, by asking each host on its internal port about its own shards.
struct Handlers {
    own_shards: AllShards,
    all_shards: AllShards,
    /// Serves the replication streams of this host's shards.
    streams: Arc<dyn ReplicationEndpoint>,
    /// Ends those streams.
    draining: CancellationToken,
    quorum: quorum_driver::Service,
    failovers: Failovers,
}

impl Handlers {
    fn start(parts: &Parts<'_>) -> Self {
        let Parts { base, engine, config, ports, .. } = *parts;
        let draining = CancellationToken::new();
        let endpoint = Arc::new(history::Endpoint::new(engine.history.clone(), base.metadata.clone()));
        let streams = Arc::new(Draining { endpoint, stop: draining.clone() });
        let own_shards = AllShards { local: engine.history.clone(), hosts: None, spawn: ports.spawn.clone() };
        let all_shards = AllShards { hosts: base.hosts.clone(), ..own_shards.clone() };
        let quorum = quorum_driver::Service {
            quorum: engine.quorum.clone(),
            transport: base.transport.clone(),
            metadata: Some(base.metadata.clone()),
            hosts: base.hosts.clone(),
            rollbacks: base.rollbacks.clone(),
            is_internal: false,
        };
        (ports.spawn)(Box::pin(quorum.clone().admit_members()));
        (ports.spawn)(Box::pin(engine.quorum.clone().reconcile_cluster_lists(base.metadata.namespaces().clone())));
        let driver = Driver {
            running: engine.running.clone(),
            metadata: base.metadata.clone(),
            shards: all_shards.clone(),
            metrics: base.metrics.clone(),
            clock: ports.now.clone(),
            spawn: ports.spawn.clone(),
            quorum: engine.quorum.clone(),
            log: base.failover_log.clone(),
            forwards_polls: config.redirection == config::Redirection::AllApis,
        };
        let reconciler = Arc::new(reconciler(parts, all_shards.clone()));
        let failovers =
            Failovers { driver, hosts: base.hosts.clone(), reconciler, monitor: start_monitor(parts, &quorum) };
        Self { own_shards, all_shards, streams, draining, quorum, failovers }
    }

    fn internal_routes(&self, parts: &Parts<'_>) -> Routes {
        let Parts { base, engine, frontend, .. } = *parts;
        let host_calls = HostHandler {
            frontend: frontend.clone(),
            history: engine.history.clone(),
            matching: engine.matching.clone(),
            metadata: base.metadata.clone(),
            hosts: base.hosts.clone(),
        };
        let conflicts = conflict_report(parts, self.own_shards.clone());
        let reconciler =
            Reconciler { shards: self.own_shards.clone(), ..Reconciler::clone(&self.failovers.reconciler) };
        let shards = LocalShards { history: engine.history.clone(), running: engine.running.clone() };
        let routes = Routes::new(InternalWorkflowService::new(frontend.clone()))
            .add_service(HostServiceServer::new(host_calls).max_decoding_message_size(MAX_MESSAGE_BYTES))
            .add_service(AuthMiddleware::internal(admin(parts, self.streams.clone())))
            .add_service(ShardServiceServer::new(shards))
            .add_service(StatusServiceServer::new(lags(parts, self.own_shards.clone())))
            .add_service(FailoverServiceServer::new(Failovers { hosts: None, ..self.failovers.clone() }))
            .add_service(DivergenceServiceServer::new(conflicts.clone()))
            .add_service(LookupServiceServer::new(conflicts))
            .add_service(migration(reconciler.clone()))
            .add_service(VerificationServiceServer::new(reconciler))
            .add_service(self.members(base))
            .add_service(LifecycleServiceServer::new(base.upgrades.clone()));
        with_member_services(routes, &self.quorum, base, engine)
    }

    fn public_routes(&self, parts: &Parts<'_>, authorization: &AuthLayer) -> Routes {
        let Parts { base, engine, frontend, ports, .. } = *parts;
        let (metadata, reconciler) = (&base.metadata, Reconciler::clone(&self.failovers.reconciler));
        let external_requests = ErrandServiceServer::new(ExternalRequests {
            history: engine.history.clone(),
            hosts: base.hosts.clone(),
            metadata: metadata.clone(),
            lease: frontend.lease.clone(),
        });
        let operator = Operator::new(metadata.clone())
            .with_protected(ports.is_protected.clone())
            .with_confirmation(engine.confirm_settings.clone());
        let operator = OperatorServiceServer::new(operator).accept_compressed(Gzip).send_compressed(Gzip);
        let peer_credentials = PeerCredentials {
            check: metadata::Guard::new(metadata.clusters().clone()),
            clusters: frontend.cluster_tokens().clone(),
        };
        let admin = StreamProxy { local: admin(parts, self.streams_of_all_hosts(base)), hosts: base.hosts.clone() };
        let nexus = NexusServiceServer::new(NexusService { frontend: frontend.clone(), metadata: metadata.clone() });
        let routings = RoutingServiceServer::new(metadata.routings().clone());
        let quorum_members = MemberServiceServer::new(self.quorum.clone());
        Routes::new(WorkflowService::new(frontend.clone()))
            .add_service(RewindService::new(frontend.clone()))
            .add_service(authorization.wrap(operator))
            .add_service(InterceptedService::new(authorization.wrap(admin), peer_credentials))
            .add_service(authorization.wrap(StatusServiceServer::new(reconciler.lags.clone())))
            .add_service(authorization.wrap(self.members(base)))
            .add_service(authorization.wrap(LifecycleServiceServer::new(base.upgrades.clone())))
            .add_service(authorization.wrap(routings.max_decoding_message_size(MAX_MESSAGE_BYTES)))
            .add_service(authorization.wrap(nexus.max_decoding_message_size(MAX_MESSAGE_BYTES)))
            .add_service(authorization.wrap(external_requests.max_decoding_message_size(MAX_MESSAGE_BYTES)))
            .add_service(authorization.wrap(QuarantineServiceServer::new(reconciler.clone())))
            .add_service(
                authorization.wrap(DivergenceServiceServer::new(conflict_report(parts, self.all_shards.clone()))),
            )
            .add_service(authorization.wrap(VerificationServiceServer::new(reconciler.clone())))
            .add_service(authorization.wrap(migration(reconciler)))
            .add_service(authorization.wrap(FailoverServiceServer::new(self.failovers.clone())))
            .add_service(authorization.wrap(quorum_members.max_decoding_message_size(MAX_MESSAGE_BYTES)))
            .add_service(authorization.wrap(QuorumServiceServer::new(self.quorum.clone())))
            .add_service(authorization.wrap(VisibilityServiceServer::new(base.visibility.clone())))
    }

    /// Routes a peer's calls to the host of their shard, and translates for Temporal.
    fn streams_of_all_hosts(&self, base: &Base) -> Arc<dyn ReplicationEndpoint> {
        let routed: Arc<dyn ReplicationEndpoint> = match base.hosts.clone() {
            None => self.streams.clone(),
            Some(hosts) => {
                Arc::new(RoutingEndpoint { local: self.streams.clone(), hosts, metadata: base.metadata.clone() })
            }
        };
        Arc::new(history::ForTemporal { inner: routed, metadata: Arc::new(base.metadata.clone()) })
    }

    fn members(&self, base: &Base) -> MembershipServiceServer<Members> {
        MembershipServiceServer::new(Members { membership: base.membership.clone(), shards: self.all_shards.clone() })
    }
}

fn admin(parts: &Parts<'_>, streams: Arc<dyn ReplicationEndpoint>) -> AdminServiceServer<Admin> {
    AdminServiceServer::new(Admin::new(parts.base.metadata.clone(), about(parts.config), streams))
        .accept_compressed(Gzip)
        .send_compressed(Gzip)
        .max_decoding_message_size(MAX_FRAME_BYTES)
        .max_encoding_message_size(MAX_FRAME_BYTES)
}

fn lags(parts: &Parts<'_>, shards: AllShards) -> Lags {
    Lags {
        shards,
        metadata: parts.base.metadata.clone(),
        removals: parts.engine.removals.clone(),
        heartbeats: parts.base.heartbeats.clone(),
        now: parts.ports.now.clone(),
    }
}

fn reconciler(parts: &Parts<'_>, shards: AllShards) -> Reconciler {
    let Parts { base, engine, config, ports, .. } = *parts;
    let quorum = engine.quorum.clone();
    Reconciler {
        history: engine.history.clone(),
        lags: lags(parts, shards.clone()),
        shards,
        metadata: base.metadata.clone(),
        store: base.store.clone(),
        scrubbing: Scrubbing {
            store: base.checked.clone(),
            has_visibility: store_manager::is_listed_in_main_store(&config.persistence),
            results: base.documents.scrubs.clone(),
            needs_comparison: Arc::default(),
            reliance: Arc::new(move |workflow| match quorum.is_sync_replica(workflow) {
                false => Reliance::None,
                true if quorum.has_active_cluster_lost_writes(workflow) => Reliance::OnlyCopy,
                true => Reliance::Replica,
            }),
        },
        now: ports.now.clone(),
        spawn: ports.spawn.clone(),
    }
}

fn conflict_report(parts: &Parts<'_>, shards: AllShards) -> ConflictReport {
    ConflictReport {
        history: parts.engine.history.clone(),
        shards,
        hosts: parts.base.hosts.clone(),
        metadata: parts.base.metadata.clone(),
        store: parts.base.store.clone(),
        now: parts.ports.now.clone(),
    }
}

/// Starts observing the cluster's health, the upkeep of namespaces, and setting up the deployment that its configuration declares.
fn start_monitor(parts: &Parts<'_>, quorum: &quorum_driver::Service) -> Monitor {
    let Parts { base, engine, frontend, namespaces, config, ports, .. } = *parts;
    let monitor = Monitor {
        metadata: base.metadata.clone(),
        frontend: frontend.clone(),
        quorum: quorum.quorum.clone(),
        rollbacks: base.rollbacks.clone(),
        heartbeats: base.heartbeats.clone(),
        clock_doubt: Default::default(),
        writability: base.writability.clone(),
        documents: base.documents.clone(),
        renewals: Default::default(),
        forwarding: config.redirection.as_str(),
        certificates: ports.certificates.clone(),
        go_away: Arc::default(),
        state: Arc::default(),
    };
    (ports.spawn)(monitor.clone().run());
    let defaults = config.deployment.as_ref().map(|it| it.defaults().policy);
    let upkeep = Upkeep {
        defaults,
        history: engine.history.clone(),
        namespaces: namespaces.clone(),
        quorum: quorum.clone(),
        monitor: monitor.clone(),
    };
    (ports.spawn)(Box::pin(upkeep.run()));
    if let Some(declared) = config.deployment.clone() {
        monitor.set_setup_obstacle(Some("this process has just started".into()));
        let (store, namespaces, quorum) = (base.store.clone(), namespaces.clone(), quorum.clone());
        (ports.spawn)(Box::pin(Setup { declared, store, namespaces, quorum, monitor: monitor.clone() }.run()));
    }
    monitor
}

/// The services for disaster recovery, beyond the failover of one namespace.
struct Recovery {
    documents: Documents,
    evacuator: Evacuator,
    shares: Shares,
    drills: Drills,
    scheduler: Scheduler,
    doctor: Doctor,
    timeline: Timeline,
}

impl Recovery {
    async fn start(parts: &Parts<'_>, failovers: &Failovers, notifications: Notifications) -> Self {
        let Parts { base, engine, namespaces, config, ports, .. } = *parts;
        let (documents, log, lags) = (&base.documents, &base.failover_log, &failovers.reconciler.lags);
        log.start(lags.clone(), engine.quorum.clone(), &ports.spawn).await;
        let shares = Shares { failovers: failovers.clone(), documents: documents.clone() };
        shares.start().await;
        let anti_entropy =
            AntiEntropy { here: (*failovers.reconciler).clone(), results: documents.verifications.clone() };
        (ports.spawn)(anti_entropy.run());
        // The shards have already met damaged tasks, and the other dynamic settings are applied only after the start.
        engine.history.set_automatic_repair((ports.limits)(Setting::RepairDamage, "") != Some(0));
        (ports.spawn)(scrub((*failovers.reconciler).clone()));
        (ports.spawn)(failovers.monitor.clock_doubt.clone().follow(lags.clone(), documents.clock_skews.clone()));
        let scheduler = Scheduler {
            document: documents.drill_schedules.clone(),
            moves: documents.temporary_moves.clone(),
            renewals: failovers.monitor.renewals.clone(),
            metadata: base.metadata.clone(),
            clock: ports.now.clone(),
        };
        let drills =
            Drills::new(base.store.clone(), base.metadata.clusters().clone(), notifications, scheduler.clone());
        let doctor = Doctor {
            lags: lags.clone(),
            hosts: base.hosts.clone(),
            monitor: failovers.monitor.clone(),
            slow_findings: SlowFindings::default(),
            transport: base.transport.clone(),
            drills: drills.clone(),
            settings: monitoring::doctor::static_settings(config),
            store: base.store.clone(),
            durability_risk: base.durability_risk.clone(),
            ports: ports.clone(),
        };
        let evacuator = Evacuator {
            document: documents.evacuations.clone(),
            failovers: failovers.clone(),
            namespaces: namespaces.clone(),
            log: log.clone(),
            doctor: Arc::new(doctor.clone()),
        };
        evacuator.start();
        let here = Lags { shards: AllShards { hosts: None, ..lags.shards.clone() }, ..lags.clone() };
        let timeline = Timeline::new(
            here,
            base.metrics.clone(),
            engine.matching.clone(),
            base.hosts.clone(),
            log.clone(),
            base.store.clone(),
            base.top_runs.clone(),
        );
        Self { documents: documents.clone(), evacuator, shares, drills, scheduler, doctor, timeline }
    }

    fn add_to(&self, public: Routes, internal: Routes, authorization: &AuthLayer) -> (Routes, Routes) {
        let documents = DocumentServiceServer::new(self.documents.clone());
        let public = public
            .add_service(authorization.wrap(documents.clone()))
            .add_service(authorization.wrap(EvacuationServiceServer::new(self.evacuator.clone())))
            .add_service(authorization.wrap(ShareServiceServer::new(self.shares.clone())))
            .add_service(authorization.wrap(DrillServiceServer::new(self.drills.clone())))
            .add_service(authorization.wrap(DoctorServiceServer::new(self.doctor.clone())))
            .add_service(authorization.wrap(TimelineServiceServer::new(self.timeline.clone())));
        let internal = internal
            .add_service(documents)
            .add_service(ShareServiceServer::new(self.shares.of_this_host()))
            .add_service(DoctorServiceServer::new(self.doctor.of_this_host()))
            .add_service(TimelineServiceServer::new(self.timeline.of_this_host()));
        (public, internal)
    }
}

/// Recognises the other members of the quorum by their certificates.
fn known_members(quorum: &quorum_driver::Service, config: &Config) -> frontend::IsMember {
    // A cluster that has lost its database has no peers yet. The members must still reach it, to learn that its vote is gone.
    let places = config.deployment.iter().flat_map(|it| it.clusters.iter().chain(&it.witnesses));
    let declared = places.filter(|it| it.name != config.cluster.name).map(|it| (it.name.clone(), it.address.clone()));
    let members = KnownMembers::start(quorum.clone(), declared.collect());
    Arc::new(move |certificate| {
        let names = tls::Names::new(certificate.iter().cloned());
        !certificate.is_empty() && members.includes(&|name, address| names.are_of_member(name, address))
    })
}

/// An imported history is one message.
fn migration(reconciler: Reconciler) -> MigrationServiceServer<Reconciler> {
    MigrationServiceServer::new(reconciler).max_decoding_message_size(MAX_FRAME_BYTES)
}

/// Adds the services through which the other hosts reach the quorum member, while this host runs it.
fn with_member_services(internal: Routes, public: &quorum_driver::Service, base: &Base, engine: &Engine) -> Routes {
    let service = quorum_driver::Service { is_internal: true, ..public.clone() };
    let host = MemberHost { quorum: engine.quorum.clone(), history: engine.history.clone(), store: base.store.clone() };
    internal
        .add_service(MemberServiceServer::new(service.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES))
        .add_service(QuorumServiceServer::new(service))
        .add_service(MemberHostServiceServer::new(host))
}

fn about(config: &Config) -> metadata::service::ServerInfo {
    metadata::service::ServerInfo {
        server_version: SERVER_VERSION.to_owned(),
        persistence_store: store_manager::name(&config.persistence.location).to_owned(),
        visibility_store: store_manager::visibility_name(&config.persistence),
        host: config.frontend.grpc.to_string(),
        ..Default::default()
    }
}

/// The service names that health checks accept, as in Temporal. The empty name is the whole process.
fn served(config: &Config) -> impl Iterator<Item = &'static str> {
    let services = config.host.map_or(config::Services::ALL, |host| host.services);
    let runs = move |service| services.contains(service);
    let of_frontend = FRONTEND_SERVICES.into_iter().filter(move |_| runs(Service::Frontend));
    let of_others = [(Service::History, HISTORY_SERVICE), (Service::Matching, MATCHING_SERVICE)];
    let of_others = of_others.into_iter().filter(move |(service, _)| runs(*service)).map(|(_, name)| name);
    [""].into_iter().chain(of_frontend).chain(of_others)
}

const FRONTEND_SERVICES: [&str; 3] = [
    WorkflowService::NAME,
    "temporal.api.operatorservice.v1.OperatorService",
    "temporal.server.api.adminservice.v1.AdminService",
];

const HISTORY_SERVICE: &str = "temporal.server.api.historyservice.v1.HistoryService";

const MATCHING_SERVICE: &str = "temporal.server.api.matchingservice.v1.MatchingService";

/// The Temporal server version whose protocol is implemented.
const SERVER_VERSION: &str = "1.32.0";

/// Temporal's limit on messages between peers.
const MAX_FRAME_BYTES: usize = 128 << 20;
