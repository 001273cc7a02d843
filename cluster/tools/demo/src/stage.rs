//! The deployment of the demo: how it is set up, the faults that can be switched on and off, and its console.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use channel::Transport;
use config::Policy;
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
use scenario::{Action, Cluster, Deployment, Fault, Faults, Target};
use scenario_runner::{Injector, Testbed};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tonic::{Status, transport::Channel};
use tower::ServiceExt;

use crate::{
    event::{Event, Outage, grouped, seconds},
    workload::Workload,
};

/// Where the demo listens, and the policy of its namespace.
pub struct Setup {
    /// The demo adds the order of the regions, and the failback.
    pub policy: Policy,
    /// By the names in [`REGIONS`].
    pub regions: BTreeMap<String, Sockets>,
    /// The witness's gRPC address.
    pub witness: SocketAddr,
    /// The console's address.
    pub console: SocketAddr,
}

/// A fault, with its key and the labels for causing and undoing it.
pub(crate) struct Switch {
    pub(crate) key: &'static str,
    pub(crate) off: &'static str,
    on: &'static str,
    /// What is reported after the fault, and after its repair.
    done: [&'static str; 2],
    fault: fn() -> Fault,
}

pub(crate) const SWITCHES: [Switch; 6] = [
    Switch {
        key: "a",
        off: "Kill region a",
        on: "Restart region a",
        done: ["Killed region a.", "Restarted region a."],
        fault: || Fault::Kill(Target::whole("a")),
    },
    Switch {
        key: "b",
        off: "Kill region b",
        on: "Restart region b",
        done: ["Killed region b.", "Restarted region b."],
        fault: || Fault::Kill(Target::whole("b")),
    },
    Switch {
        key: "w",
        off: "Kill the witness",
        on: "Restart the witness",
        done: ["Killed the witness.", "Restarted the witness."],
        fault: || Fault::Kill(Target::whole(WITNESS)),
    },
    Switch {
        key: "1",
        off: "Cut region a off",
        on: "Reconnect region a",
        done: ["Cut region a off.", "Reconnected region a."],
        fault: || Fault::Isolate("a".into()),
    },
    Switch {
        key: "2",
        off: "Cut region b off",
        on: "Reconnect region b",
        done: ["Cut region b off.", "Reconnected region b."],
        fault: || Fault::Isolate("b".into()),
    },
    Switch {
        key: "3",
        off: "Cut the link between a and b",
        on: "Repair the link",
        done: ["Cut the link between a and b.", "Repaired the link between a and b."],
        fault: || Fault::Cut(REGIONS.map(String::from)),
    },
];

/// The running demo.
pub(crate) struct Stage {
    console: SocketAddr,
    events: mpsc::UnboundedSender<Event>,
    /// Whether a fault has been asked for.
    is_touched: AtomicBool,
    local: Arc<Local>,
    injector: Injector,
    regions: BTreeMap<&'static str, Channel>,
    pub(crate) workload: Workload,
}

impl Stage {
    /// Starts the processes.
    pub(crate) async fn new(setup: Setup, events: mpsc::UnboundedSender<Event>) -> Result<Self, Failed> {
        let deployment = Deployment {
            clusters: REGIONS.map(Cluster::new).into(),
            witnesses: vec![WITNESS.into()],
            namespaces: vec![Policy { order: REGIONS.map(String::from).into(), returns: true, ..setup.policy }],
            ..Deployment::default()
        };
        let mut sockets = setup.regions;
        sockets.insert(WITNESS.into(), Sockets { grpc: setup.witness, ..Sockets::FREE });
        let local = Local::start(&deployment, Layout { sockets, ..Layout::default() }).await.map_err(Failed)?;
        let regions = BTreeMap::from_iter(REGIONS.into_iter().zip(local.endpoints().into_iter().map(|it| it.channel)));
        let injector = Injector::new(local.clone());
        let faults = injector.clone();
        let workload =
            Workload::new(regions.clone(), Arc::new(move |region| outage(&faults.faults(), region)), events.clone());
        Ok(Self {
            console: setup.console,
            events,
            is_touched: AtomicBool::new(false),
            injector,
            local,
            workload,
            regions,
        })
    }

    /// Waits until the deployment is set up, and starts the workload. Returns the address of the console.
    pub(crate) async fn open(self: &Arc<Self>) -> Result<SocketAddr, Failed> {
        self.local.balancer().await.map_err(Failed)?;
        self.workload.start();
        self.clone().serve_console().await.map_err(Failed)
    }

    /// Stops the processes, and deletes their data.
    pub(crate) async fn close(&self) {
        self.local.stop().await;
    }

    /// The regions and the witness, each with the outage that the demo has caused.
    pub(crate) fn members(&self) -> Vec<(&'static str, Option<Outage>)> {
        let faults = self.injector.faults();
        REGIONS.into_iter().chain([WITNESS]).map(|name| (name, outage(&faults, name))).collect()
    }

    /// What each key would do now.
    pub(crate) fn buttons(&self) -> Vec<Button> {
        let faults = self.injector.faults();
        let button = |it: &Switch| {
            let is_undo = faults.0.contains(&(it.fault)());
            Button { key: it.key, label: if is_undo { it.on } else { it.off }, is_undo }
        };
        SWITCHES.iter().map(button).collect()
    }

    pub(crate) fn is_touched(&self) -> bool {
        self.is_touched.load(Ordering::Relaxed)
    }

    /// Waits until it is time for the demo's own fault: region a serves, and has a replica that can take over.
    pub(crate) async fn until_first_kill(&self) {
        sleep(FIRST_KILL_AFTER).await;
        self.until_replicated().await;
        while self.workload.tally().active != Some("a") {
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Kills region a, unless somebody has asked for a fault already.
    pub(crate) async fn kill_unless_touched(&self) {
        if !self.is_touched.swap(true, Ordering::Relaxed) {
            self.press_key("a").await;
        }
    }

    /// Like [`Self::toggle`], but a failure is an event too.
    pub(crate) async fn press_key(&self, key: &str) {
        if let Err(Failed(reason)) = self.toggle(key).await {
            self.report(reason);
        }
    }

    fn report(&self, text: String) {
        _ = self.events.send(Event::Switched(text));
    }

    /// Causes a fault or undoes it, and reports which.
    async fn toggle(&self, key: &str) -> Result<(), Failed> {
        let switch = SWITCHES
            .iter()
            .find(|it| it.key == key)
            .ok_or_else(|| Failed(format!("{key:?} is not a key of the demo")))?;
        self.is_touched.store(true, Ordering::Relaxed);
        let [caused, repaired] = switch.done;
        let (fault, in_effect) = ((switch.fault)(), self.injector.faults().0);
        if in_effect.contains(&fault) {
            return self.injector.repair(&fault).await.map(|()| self.report(repaired.into())).map_err(Failed);
        }
        let is_exposed = in_effect.is_empty() && timeout(REPLICA_TIMEOUT, self.until_replicated()).await.is_err();
        self.injector.perform(&Action::Fault(fault, None)).await.map_err(Failed)?;
        let warning =
            if is_exposed { " There was no synchronous replica, so the namespace may have to wait." } else { "" };
        self.report(format!("{caused}{warning}"));
        Ok(())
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
        let (stage, address, port) = (self.clone(), self.console, self.console.port());
        let services = Transport::new(tower::service_fn(move |request| stage.viewpoint().oneshot(request)));
        let allows_host =
            move |host: &str| ["127.0.0.1", "localhost"].iter().any(|name| host == format!("{name}:{port}"));
        let console = Console::new(
            services,
            Arc::new(allows_host),
            false,
            Arc::new(|task| drop(tokio::spawn(task))),
            Arc::new(os::wall_clock),
        )
        .with_demo(self);
        local_testbed::listen(address, move |stream| {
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
        let tally = self.workload.tally();
        let counts = [
            ("Writes acknowledged", grouped(tally.acknowledged)),
            ("Failovers", grouped(tally.failovers)),
            ("Took over after", self.workload.last_pause().map_or_else(|| "–".into(), seconds)),
            ("Checked after a failover", grouped(tally.checked)),
            ("Lost", grouped(tally.lost)),
        ];
        Panel { counts: counts.into(), buttons: self.buttons() }
    }

    fn press<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move { self.toggle(key).await.map_err(|failed| Status::failed_precondition(failed.0)) })
    }
}

fn outage(faults: &Faults, member: &str) -> Option<Outage> {
    let is_cut_off = faults.0.contains(&Fault::Isolate(member.into()));
    faults.is_killed(member, 0).then_some(Outage::Down).or(is_cut_off.then_some(Outage::CutOff))
}

/// The names of the regions. The namespace is active in the first.
pub const REGIONS: [&str; 2] = ["a", "b"];
const WITNESS: &str = "witness";
/// When the demo kills region a by itself, so that it shows a failover to somebody who only watches.
pub(crate) const FIRST_KILL_AFTER: Duration = Duration::from_secs(10);
/// How long a fault waits for the synchronous replica.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(15);
