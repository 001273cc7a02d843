//! The handle for the members of a cluster.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use replicator_types::entropy::Entropy;
use store::Unavailable;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tracing::warn;
use uuid::Uuid;

use crate::{
    driver::{Command, Driver, Traffic},
    gossip::Gossip,
    member::{Member, Presence},
    ports::Ports,
    registry::Registry,
    view::View,
    wire,
    wire::MAX_NAME_BYTES,
};

/// The membership handle for the other components of a host. Clones share all state.
#[derive(Clone)]
pub struct Membership {
    view: Arc<watch::Sender<Arc<View>>>,
    traffic: Arc<Mutex<Traffic>>,
    /// `None` in a single-host cluster.
    others: Option<Others>,
}

/// The connection to the other members.
#[derive(Clone)]
struct Others {
    commands: mpsc::Sender<Command>,
    registry: Registry,
}

/// Settings for joining and failure detection.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The id of the cluster, as assigned to its store. Gossip from other clusters is ignored.
    pub cluster: Uuid,
    /// The approximate time to detect a dead host. A host that is paused for this long is declared dead.
    pub detection: Duration,
    /// How often a host writes its row.
    pub heartbeat: Duration,
    /// How long a starting host waits for a response from other hosts that appear to be running.
    pub max_join: Duration,
}

impl Options {
    /// Defaults for hosts on the same network.
    #[must_use]
    pub fn for_cluster(cluster: Uuid) -> Self {
        Self { cluster, detection: DETECTION, heartbeat: HEARTBEAT, max_join: MAX_JOIN }
    }
}

/// Why a host could not join. The other members have not learned of it.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum JoinError {
    /// The database is unavailable; retry.
    #[error("the hosts of the cluster cannot be looked up: {0}")]
    Unavailable(#[from] Unavailable),
    /// The configuration is wrong.
    #[error("{0} is longer than {MAX_NAME_BYTES} bytes: {1}")]
    TooLong(&'static str, String),
}

impl Membership {
    /// A single-host cluster. The host owns everything, and there are never other members.
    #[must_use]
    pub fn alone(me: Member) -> Self {
        let view = Arc::new(watch::Sender::new(Arc::new(View::new(me, []))));
        Self { view, traffic: Arc::default(), others: None }
    }

    /// Joins the other members, or becomes the first. Returns once a host that appears to be running has responded, or
    /// the wait has timed out.
    ///
    /// # Errors
    ///
    /// [`JoinError`].
    pub async fn join(ports: Ports, options: Options, me: Member) -> Result<Self, JoinError> {
        for (name, text) in [("the name of the host", &me.host), ("the address of the host", &me.address)] {
            if text.len() > MAX_NAME_BYTES {
                return Err(JoinError::TooLong(name, text.clone()));
            }
        }
        let mut registry = Registry {
            rows: ports.rows,
            clock: ports.clock,
            me: wire::fit_release(me),
            heartbeat: options.heartbeat,
            is_gone: Arc::default(),
        };
        registry.follow_predecessor().await?;
        let (me, found) = (registry.me.clone(), registry.beat().await?);
        let expects_peers = found.iter().any(|other| registry.is_fresh(other));

        let gossip = Gossip::new(me.clone(), options.cluster, options.detection, Entropy::new(ports.seed));
        let view = Arc::new(watch::Sender::new(Arc::new(View::new(me, []))));
        let traffic = Arc::<Mutex<Traffic>>::default();
        let (commands, command_receiver) = mpsc::channel(1);
        let (seeds, seed_receiver) = mpsc::channel(1);
        // The channel is empty, so this does not fail.
        let _ = seeds.try_send(found.into_iter().map(|other| other.member).collect());
        let driver = Driver {
            gossip,
            socket: ports.socket,
            commands: command_receiver,
            seeds: seed_receiver,
            view: view.clone(),
            traffic: traffic.clone(),
        };
        (ports.spawn)(Box::pin(driver.run()));
        (ports.spawn)(Box::pin(registry.clone().run(seeds)));
        let joined = Self { view, traffic, others: Some(Others { commands, registry }) };
        if expects_peers {
            let mut seen = joined.watch();
            let met = seen.wait_for(|view| view.all().nth(1).is_some());
            if timeout(options.max_join, met).await.is_err() {
                warn!("none of the recently active hosts responds");
            }
        }
        Ok(joined)
    }

    /// The current membership view.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// The members of the view, and the hosts that gossip does not reach but that have written to the database lately.
    /// Sorted by address.
    ///
    /// # Errors
    ///
    /// [`Unavailable`].
    pub async fn possibly_running(&self) -> Result<Vec<Member>, Unavailable> {
        let mut all = match &self.others {
            Some(others) => others.registry.recent().await?,
            None => Vec::new(),
        };
        all.extend(self.view().all().cloned());
        all.sort_by(|one, other| (&one.address, one.id).cmp(&(&other.address, other.id)));
        all.dedup_by_key(|member| member.id);
        Ok(all)
    }

    /// Subscribes to the membership view.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    /// Gossip counters.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        *self.traffic.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes this host's presence. A draining host remains a member and serves calls, so that its keys can move
    /// without a gap. In a single-host cluster it keeps its keys, because no other host could take them. Once the host
    /// is leaving, further changes are ignored.
    pub async fn set_presence(&self, presence: Presence) {
        if let Some(others) = &self.others {
            others.send(|done| Command::SetPresence(presence, done)).await;
        }
    }

    /// Leaves the cluster. The other members remove this host immediately, without waiting for failure detection.
    pub async fn leave(&self) {
        if let Some(others) = &self.others {
            others.send(Command::Leave).await;
            others.registry.leave().await;
        }
    }
}

impl Others {
    /// Sends a command to the driver. If the driver has exited, this host has already left.
    async fn send(&self, command: impl FnOnce(oneshot::Sender<()>) -> Command) {
        let (done, acknowledged) = oneshot::channel();
        if self.commands.send(command(done)).await.is_ok() {
            let _ = acknowledged.await;
        }
    }
}

/// See [`Options::detection`].
const DETECTION: Duration = Duration::from_secs(1);

/// See [`Options::heartbeat`].
const HEARTBEAT: Duration = Duration::from_secs(5);

/// See [`Options::max_join`].
const MAX_JOIN: Duration = Duration::from_secs(10);
