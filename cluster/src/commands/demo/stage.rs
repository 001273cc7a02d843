//! The deployment of the demo: how it is set up, the faults that can be switched on and off, and its console.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use channel::Transport;
use config::{Level, Policy};
use console::{
    Console,
    demo::{Button, Controls, Panel},
};
use futures_util::future::BoxFuture;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use local_testbed::{Layout, Local, Sockets};
use os::Failed;
use proto::meridian::quorum::v1::{GetQuorumRequest, quorum_service_client::QuorumServiceClient};
use scenario::{Action, Cluster, Deployment, Fault, Target};
use scenario_runner::{Injector, Testbed};
use tokio::time::{sleep, timeout};
use tonic::{Status, transport::Channel};
use tower::ServiceExt;

use super::workload::{NAMESPACE, Workload};
use crate::dev::{self, PORT_STEP, Plan, WITNESS};

/// A fault, with its key and the labels for causing and undoing it.
pub(super) struct Switch {
    pub(super) key: &'static str,
    pub(super) off: &'static str,
    on: &'static str,
    fault: fn() -> Fault,
}

pub(super) const SWITCHES: [Switch; 6] = [
    Switch { key: "a", off: "Kill region a", on: "Restart region a", fault: || Fault::Kill(Target::whole("a")) },
    Switch { key: "b", off: "Kill region b", on: "Restart region b", fault: || Fault::Kill(Target::whole("b")) },
    Switch {
        key: "w",
        off: "Kill the witness",
        on: "Restart the witness",
        fault: || Fault::Kill(Target::whole(WITNESS)),
    },
    Switch { key: "1", off: "Cut region a off", on: "Reconnect region a", fault: || Fault::Isolate("a".into()) },
    Switch { key: "2", off: "Cut region b off", on: "Reconnect region b", fault: || Fault::Isolate("b".into()) },
    Switch {
        key: "3",
        off: "Cut the link between a and b",
        on: "Repair the link",
        fault: || Fault::Cut(REGIONS.map(String::from)),
    },
];

/// The running demo.
pub(super) struct Stage {
    port: u16,
    local: Arc<Local>,
    injector: Injector,
    regions: BTreeMap<&'static str, Channel>,
    pub(super) workload: Workload,
}

impl Stage {
    /// Starts the processes.
    pub(super) async fn new(port: u16) -> Result<Self, Failed> {
        let deployment = Deployment {
            clusters: REGIONS.map(Cluster::new).into(),
            witnesses: vec![WITNESS.into()],
            namespaces: vec![Policy {
                order: REGIONS.map(String::from).into(),
                returns: true,
                ..dev::automatic_policy(NAMESPACE)
            }],
            ..Deployment::default()
        };
        let mut sockets =
            Plan::new(REGIONS.len(), port, None, Level::Warn).map_err(|error| Failed(error.to_string()))?.sockets();
        sockets.insert(
            WITNESS.into(),
            Sockets { grpc: (Ipv4Addr::LOCALHOST, port + 2 * PORT_STEP).into(), ..Sockets::FREE },
        );
        let local = Local::start(&deployment, Layout { sockets, ..Layout::default() }).await.map_err(Failed)?;
        let regions = BTreeMap::from_iter(REGIONS.into_iter().zip(local.endpoints().into_iter().map(|it| it.channel)));
        Ok(Self {
            port,
            injector: Injector::new(local.clone()),
            local,
            workload: Workload::new(regions.clone()),
            regions,
        })
    }

    /// Waits until the deployment is set up, and starts the workload. Returns the address of the console.
    pub(super) async fn open(self: &Arc<Self>) -> Result<SocketAddr, Failed> {
        self.local.balancer().await.map_err(Failed)?;
        self.workload.start();
        self.clone().serve_console().await.map_err(Failed)
    }

    /// Stops the processes, and deletes their data.
    pub(super) async fn close(&self) {
        self.local.stop().await;
    }

    /// Causes a fault or undoes it, and says which.
    pub(super) async fn toggle(&self, key: &str) -> Result<String, Failed> {
        let switch = SWITCHES
            .iter()
            .find(|it| it.key == key)
            .ok_or_else(|| Failed(format!("{key:?} is not a key of the demo")))?;
        let (fault, in_effect) = ((switch.fault)(), self.injector.faults().0);
        if in_effect.contains(&fault) {
            return self.injector.repair(&fault).await.map(|()| format!("{}: done.", switch.on)).map_err(Failed);
        }
        let is_exposed = in_effect.is_empty() && timeout(REPLICA_TIMEOUT, self.until_replicated()).await.is_err();
        self.injector.perform(&Action::Fault(fault, None)).await.map_err(Failed)?;
        let warning =
            if is_exposed { " There was no synchronous replica, so the namespace may have to wait." } else { "" };
        Ok(format!("{}: done.{warning}", switch.off))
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

    /// The region whose view the console shows: the active one, unless it is killed or cut off.
    fn viewpoint(&self) -> Channel {
        let (faults, active) = (self.injector.faults(), self.workload.tally().active);
        let trouble = |name: &str| (faults.is_killed(name, 0), faults.is_cut(name, WITNESS), Some(name) != active);
        self.regions[if trouble("b") < trouble("a") { "b" } else { "a" }].clone()
    }

    async fn serve_console(self: Arc<Self>) -> Result<SocketAddr, String> {
        let (stage, port) = (self.clone(), self.port + CONSOLE_PORT_OFFSET);
        let services = Transport::new(tower::service_fn(move |request| stage.viewpoint().oneshot(request)));
        let allows_host =
            move |host: &str| ["127.0.0.1", "localhost"].iter().any(|name| host == format!("{name}:{port}"));
        let console = Console::new(services, Arc::new(allows_host), false, Arc::new(|task| drop(tokio::spawn(task))))
            .with_demo(self);
        local_testbed::listen((Ipv4Addr::LOCALHOST, port).into(), move |stream| {
            let console = console.clone();
            async move {
                let console = &console;
                let service = service_fn(|request: http::Request<hyper::body::Incoming>| async move {
                    Ok::<_, Infallible>(console.serve(request.map(tonic::body::Body::new)).await)
                });
                let _broken = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            }
        })
        .await
    }
}

impl Controls for Stage {
    fn panel(&self) -> Panel {
        let (faults, tally) = (self.injector.faults(), self.workload.tally());
        let button = |it: &Switch| {
            let is_undo = faults.0.contains(&(it.fault)());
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

const REGIONS: [&str; 2] = ["a", "b"];
const CONSOLE_PORT_OFFSET: u16 = 210;
/// How long a fault waits for the synchronous replica.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(15);
