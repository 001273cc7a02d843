//! The deployment of the demo: how it is set up, the faults that can be switched on and off, and its console.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    env, fs,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use channel::Transport;
use console::{
    Console,
    demo::{Button, Controls, Panel},
};
use futures_util::future::BoxFuture;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use proto::{
    meridian::quorum::v1::{
        AddMemberRequest, Durability, GetQuorumRequest, Mode, Policy, SetPolicyRequest,
        quorum_service_client::QuorumServiceClient,
    },
    temporal::api::{
        operatorservice::v1::{AddOrUpdateRemoteClusterRequest, operator_service_client::OperatorServiceClient},
        replication::v1::ClusterReplicationConfig,
        workflowservice::v1::{RegisterNamespaceRequest, workflow_service_client::WorkflowServiceClient},
    },
};
use replicator::time::proto_duration;
use system::{Failed, dial::tls_connector};
use tokio::{
    net::TcpListener,
    process::Child,
    time::{Instant, sleep, timeout},
};
use tonic::{Status, transport::Channel};
use tower::ServiceExt;

use super::{
    links::Link,
    members,
    members::{NAMES, address},
    workload::{NAMESPACE, Workload},
};

/// A fault, with its key and the labels for causing and undoing it.
pub(super) struct Switch {
    pub(super) key: &'static str,
    pub(super) off: &'static str,
    on: &'static str,
    /// The member that it kills.
    kills: Option<&'static str>,
    /// The pairs of members that it separates.
    cuts: &'static [[&'static str; 2]],
}

pub(super) const SWITCHES: [Switch; 6] = [
    Switch { key: "a", off: "Kill region a", on: "Restart region a", kills: Some("a"), cuts: &[] },
    Switch { key: "b", off: "Kill region b", on: "Restart region b", kills: Some("b"), cuts: &[] },
    Switch { key: "w", off: "Kill the witness", on: "Restart the witness", kills: Some("witness"), cuts: &[] },
    Switch {
        key: "1",
        off: "Cut region a off",
        on: "Reconnect region a",
        kills: None,
        cuts: &[["a", "b"], ["a", "witness"]],
    },
    Switch {
        key: "2",
        off: "Cut region b off",
        on: "Reconnect region b",
        kills: None,
        cuts: &[["a", "b"], ["b", "witness"]],
    },
    Switch { key: "3", off: "Cut the link between a and b", on: "Repair the link", kills: None, cuts: &[["a", "b"]] },
];

/// The running demo.
pub(super) struct Stage {
    port: u16,
    folder: PathBuf,
    links: Vec<Link>,
    regions: BTreeMap<&'static str, Channel>,
    processes: tokio::sync::Mutex<BTreeMap<&'static str, Child>>,
    /// The keys of the faults that are in effect.
    faults: Mutex<BTreeSet<&'static str>>,
    pub(super) workload: Workload,
}

impl Stage {
    pub(super) async fn new(port: u16) -> Result<Self, Failed> {
        let mut links = Vec::new();
        for (from, to) in NAMES.into_iter().flat_map(|from| NAMES.map(|to| (from, to))).filter(|(from, to)| from != to)
        {
            links.push(Link::open(from, to, address(port, to)).await?);
        }
        let folder = env::temp_dir().join(format!("meridian-demo-{}-{}", std::process::id(), system::wall_clock().0));
        fs::create_dir(&folder).map_err(|error| Failed(format!("cannot create {}: {error}", folder.display())))?;
        let connect = tls_connector(|_| None);
        let regions = BTreeMap::from(["a", "b"].map(|name| (name, connect(&address(port, name).to_string()))));
        Ok(Self {
            port,
            folder,
            links,
            workload: Workload::new(regions.clone()),
            regions,
            processes: Default::default(),
            faults: Mutex::default(),
        })
    }

    /// Starts everything. Returns the address of the console.
    pub(super) async fn open(self: &Arc<Self>) -> Result<SocketAddr, Failed> {
        let console = SocketAddr::new(address(self.port, "a").ip(), self.port + CONSOLE_PORT_OFFSET);
        let bind = async |at| {
            TcpListener::bind(at)
                .await
                .map_err(|error| Failed(format!("cannot listen on {at}: {error}; try another --port")))
        };
        let listener = bind(console).await?;
        for name in NAMES {
            // The setup must not reach some other server that has the port.
            drop(bind(address(self.port, name)).await?);
            self.start(name, &mut *self.processes.lock().await)?;
        }
        self.set_up().await?;
        self.workload.start();
        tokio::spawn(self.clone().serve_console(listener));
        Ok(console)
    }

    /// Stops the processes, and deletes their data.
    pub(super) async fn close(&self) {
        for (_, mut process) in std::mem::take(&mut *self.processes.lock().await) {
            let _ = process.kill().await;
        }
        let _ = fs::remove_dir_all(&self.folder);
    }

    /// Causes a fault or undoes it, and says which.
    pub(super) async fn toggle(&self, key: &str) -> Result<String, Failed> {
        let switch = SWITCHES
            .iter()
            .find(|it| it.key == key)
            .ok_or_else(|| Failed(format!("{key:?} is not a key of the demo")))?;
        let mut processes = self.processes.lock().await;
        let is_undone = self.faults().contains(key);
        let is_first = self.faults().is_empty();
        let is_exposed = is_first && timeout(REPLICA_TIMEOUT, self.until_replicated()).await.is_err();
        match switch.kills {
            Some(name) if is_undone => self.start(name, &mut processes)?,
            Some(name) => {
                if let Some(mut process) = processes.remove(name) {
                    let _ = process.kill().await;
                }
            }
            None => {}
        }
        let mut faults = self.faults();
        let _ = if is_undone { faults.remove(key) } else { faults.insert(switch.key) };
        let cuts = Vec::from_iter(SWITCHES.iter().filter(|it| faults.contains(it.key)).flat_map(|it| it.cuts));
        for link in &self.links {
            link.is_cut.send_replace(cuts.iter().any(|pair| pair.contains(&link.from) && pair.contains(&link.to)));
        }
        let warning =
            if is_exposed { " There was no synchronous replica, so the namespace may have to wait." } else { "" };
        Ok(format!("{}: done.{warning}", if is_undone { switch.on } else { switch.off }))
    }

    /// Waits until the standby is the synchronous replica. After a repair, it must catch up first.
    async fn until_replicated(&self) {
        loop {
            let state = QuorumServiceClient::new(self.viewpoint()).get_quorum(GetQuorumRequest {}).await;
            let decisions = state.ok().and_then(|state| state.into_inner().decisions).unwrap_or_default();
            if decisions.namespaces.iter().any(|it| !it.partner.is_empty()) {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    fn faults(&self) -> MutexGuard<'_, BTreeSet<&'static str>> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start(&self, name: &'static str, processes: &mut BTreeMap<&'static str, Child>) -> Result<(), Failed> {
        let process = members::start(name, self.port, &self.folder, &self.links);
        processes.insert(name, process.map_err(|error| Failed(format!("cannot start {name}: {error}")))?);
        Ok(())
    }

    /// Makes the calls that an operator would.
    async fn set_up(&self) -> Result<(), Failed> {
        let (a, at) = (&self.regions["a"], |name| address(self.port, name).to_string());
        for (here, there) in [("a", "b"), ("b", "a")] {
            let request = AddOrUpdateRemoteClusterRequest {
                frontend_address: at(there),
                enable_remote_cluster_connection: true,
                enable_replication: true,
                ..Default::default()
            };
            let client = OperatorServiceClient::new(self.regions[here].clone());
            self.retry("connect the regions", async || {
                client.clone().add_or_update_remote_cluster(request.clone()).await
            })
            .await?;
        }
        let request = RegisterNamespaceRequest {
            namespace: NAMESPACE.into(),
            workflow_execution_retention_period: Some(proto_duration(Duration::from_secs(86_400))),
            clusters: ["a", "b"]
                .map(|name| ClusterReplicationConfig { cluster_name: name.into(), ..Default::default() })
                .into(),
            active_cluster_name: "a".into(),
            is_global_namespace: true,
            ..Default::default()
        };
        self.retry("create the namespace", async || {
            WorkflowServiceClient::new(a.clone()).register_namespace(request.clone()).await
        })
        .await?;
        let quorum = || QuorumServiceClient::new(a.clone());
        for (cluster, address) in [("b".to_owned(), String::new()), (String::new(), at("witness"))] {
            let request = AddMemberRequest { cluster, address };
            self.retry("form the quorum", async || quorum().add_member(request.clone()).await).await?;
        }
        let policy = Policy {
            mode: Mode::Automatic.into(),
            order: vec!["a".into(), "b".into()],
            is_fast: true,
            minimum_stay: Some(proto_duration(Duration::from_secs(15))),
            returns: true,
            durability: Durability::Remote.into(),
            ..Policy::default()
        };
        let request = SetPolicyRequest { namespace: NAMESPACE.into(), policy: Some(policy), ..Default::default() };
        self.retry("set the policy", async || quorum().set_policy(request.clone()).await).await?;
        let is_protected = async || {
            let state = quorum().get_quorum(GetQuorumRequest {}).await?.into_inner();
            (state.unprotected.is_empty() && state.members.iter().all(|it| it.is_voter))
                .then_some(())
                .ok_or_else(|| Status::unavailable("there is none"))
        };
        self.retry("get a synchronous replica", is_protected).await
    }

    async fn retry<T>(&self, doing: &str, call: impl AsyncFn() -> Result<T, Status>) -> Result<(), Failed> {
        let deadline = Instant::now() + SETUP_TIMEOUT;
        while let Err(status) = call().await {
            for (name, process) in &mut *self.processes.lock().await {
                if !matches!(process.try_wait(), Ok(None)) {
                    let log = fs::read_to_string(members::log_file(&self.folder, name)).unwrap_or_default();
                    return Err(Failed(format!("{name} has stopped: {}", log.lines().last().unwrap_or_default())));
                }
            }
            if deadline < Instant::now() {
                return Err(Failed(format!("cannot {doing}: {}", status.message())));
            }
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// The region whose view the console shows: the active one, unless it is killed or cut off.
    fn viewpoint(&self) -> Channel {
        let (faults, active) = (self.faults(), self.workload.tally().active);
        let trouble = |name: &str| {
            (faults.contains(name), faults.contains(if name == "a" { "1" } else { "2" }), Some(name) != active)
        };
        self.regions[if trouble("b") < trouble("a") { "b" } else { "a" }].clone()
    }

    async fn serve_console(self: Arc<Self>, listener: TcpListener) {
        let (stage, port) = (self.clone(), self.port + CONSOLE_PORT_OFFSET);
        let services = Transport::new(tower::service_fn(move |request| stage.viewpoint().oneshot(request)));
        let allows_host =
            move |host: &str| ["127.0.0.1", "localhost"].iter().any(|name| host == format!("{name}:{port}"));
        let console = Console::new(services, Arc::new(allows_host), false, Arc::new(|task| drop(tokio::spawn(task))))
            .with_demo(self);
        while let Ok((stream, _)) = listener.accept().await {
            let console = console.clone();
            tokio::spawn(async move {
                let console = &console;
                let service = service_fn(|request: http::Request<hyper::body::Incoming>| async move {
                    Ok::<_, Infallible>(console.serve(request.map(tonic::body::Body::new)).await)
                });
                let _broken = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            });
        }
    }
}

impl Controls for Stage {
    fn panel(&self) -> Panel {
        let (faults, tally) = (self.faults(), self.workload.tally());
        let button = |it: &Switch| {
            let is_undo = faults.contains(it.key);
            Button { key: it.key, label: if is_undo { it.on } else { it.off }, is_undo }
        };
        let counts = [
            ("Writes acknowledged", tally.acknowledged),
            ("Failovers", tally.failovers),
            ("Checked after a failover", tally.checked),
            ("Lost", tally.lost),
        ];
        Panel { counts: counts.into(), buttons: SWITCHES.iter().map(button).collect() }
    }

    fn press<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(
            async move { self.toggle(key).await.map(drop).map_err(|failed| Status::failed_precondition(failed.0)) },
        )
    }
}

const CONSOLE_PORT_OFFSET: u16 = 210;
/// How long a fault waits for the synchronous replica.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(15);
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
