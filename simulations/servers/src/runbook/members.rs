//! The machines of a deployment, their databases and their backups.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
    time::Duration,
};

use config::{Config, Deployment, Durability, Mode, Place};
use simulations::random::{Random, Range};

use super::{
    NAMESPACES,
    plan::{Backup, Plan, Policy, Protection},
    writes::Writes,
};
use crate::{
    configuration,
    host::{Clock, Host},
    ledger::Ledger,
    network::Network,
    store::{DiskProfile, Storage, Tables},
};

/// A cluster or a witness.
pub(super) struct Member {
    pub(super) index: usize,
    pub(super) name: &'static str,
    pub(super) hosts: Vec<Host>,
    pub(super) storage: Arc<Storage>,
    pub(super) standing: Cell<Standing>,
    /// The member's own database, while it runs without its volume.
    detached: RefCell<Option<Tables>>,
    /// Of its present database, oldest first.
    backups: RefCell<Vec<Tables>>,
    writes: Writes,
}

/// What the operator takes a member for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Standing {
    /// It has never run.
    Spare,
    /// It runs, and is being added or retired.
    InTransition,
    Present,
    /// It will never run again.
    Gone,
}

impl Member {
    pub(super) fn new(index: usize, plan: &Plan, network: &Network, ledger: &Ledger, writes: &Writes) -> Self {
        let (name, seen) = (NAMES[index], writes.clone());
        let observer = Box::new(move |transaction: &_, _: &_| seen.committed(index, transaction));
        let storage = Arc::new(Storage::new(Random::of(plan.seed, "disk", index as u64), observer));
        storage.set_profile(DiskProfile { write: Range::millis(1, 5), ..DiskProfile::IDEAL });
        storage.replace_with_empty();
        let processes = if index == WITNESS { 1 } else { plan.processes as usize };
        let host = |number| {
            let config = configuration::process(name, index, SHARDS, (number, processes));
            let host = Host::new((index, number), config, storage.clone(), network, ledger, Clock::new(0), plan.seed);
            if index == WITNESS { host.into_witness() } else { host }
        };
        let is_present = if index == WITNESS { plan.layout.has_witness() } else { index < plan.layout.clusters() };
        Self {
            index,
            name,
            hosts: (0..processes).map(host).collect(),
            storage,
            standing: Cell::new(if is_present { Standing::Present } else { Standing::Spare }),
            detached: RefCell::default(),
            backups: RefCell::default(),
            writes: writes.clone(),
        }
    }

    pub(super) fn is_witness(&self) -> bool {
        self.index == WITNESS
    }

    pub(super) fn is_present(&self) -> bool {
        self.standing.get() == Standing::Present
    }

    pub(super) fn address(&self) -> String {
        configuration::address(self.name)
    }

    pub(super) fn start(&self) {
        if self.standing.get() != Standing::Gone {
            self.hosts.iter().for_each(Host::start);
        }
    }

    pub(super) fn crash(&self) {
        self.hosts.iter().for_each(Host::crash);
    }

    /// Ends the member for good, with its database.
    pub(super) fn demolish(&self) {
        self.standing.set(Standing::Gone);
        self.lose_database();
    }

    /// Kills the processes. The next ones find an empty database, and there is no backup.
    pub(super) fn lose_database(&self) {
        self.crash();
        self.storage.replace_with_empty();
        self.give_up_database();
    }

    /// The operator has declared the database lost, so it never returns even if it exists.
    pub(super) fn give_up_database(&self) {
        self.detached.take();
        self.backups.take();
        self.writes.destroyed(self.index);
    }

    /// Restarts the processes on an empty database, and keeps the member's own.
    pub(super) fn detach_volume(&self) {
        self.crash();
        self.detached.replace(Some(self.storage.replace_with_empty()));
        self.start();
    }

    /// Restarts the processes on the member's own database, unless the operator has given it up meanwhile.
    pub(super) fn attach_volume(&self) {
        if let Some(own) = self.detached.take() {
            self.crash();
            *self.storage.tables() = own;
            self.start();
        }
    }

    pub(super) fn back_up(&self) {
        self.backups.borrow_mut().push(self.storage.tables().clone());
    }

    /// Kills the processes, and restores a backup. If there is none of that age, it takes the oldest.
    pub(super) fn restore(&self, Backup(age): Backup) {
        let backups = self.backups.borrow();
        self.crash();
        self.storage.restore(&backups[backups.len().saturating_sub(1 + age)]);
        self.writes.destroyed(self.index);
    }
}

/// Writes the members that are present into the configuration of each cluster among them.
pub(super) fn declare(members: &[Member], plan: &Plan) {
    let place = |member: &Member| Place { name: member.name.into(), address: member.address() };
    let places = |are_witnesses: bool| {
        Vec::from_iter(members.iter().filter(|it| it.is_present() && it.is_witness() == are_witnesses).map(place))
    };
    let policies = NAMESPACES.map(|namespace| declared_policy(namespace, plan.policy));
    let deployment = Deployment {
        clusters: places(false),
        witnesses: places(true),
        policies: policies.into(),
        policy_file: None,
        written_defaults: None,
        retention: Duration::from_secs(3 * 86_400),
        protects_namespaces: false,
        creates_schema: false,
    };
    let declare = |config: &mut Config| {
        let peers = deployment.clusters.iter().filter(|it| it.name != config.cluster.name);
        config.cluster.peers = peers.map(|it| (it.name.clone(), it.address.clone())).collect();
        config.deployment = Some(deployment.clone());
    };
    for member in members.iter().filter(|it| it.is_present() && !it.is_witness()) {
        member.hosts.iter().for_each(|host| host.configure(declare));
    }
}

fn declared_policy(namespace: &str, Policy { protection, returns }: Policy) -> config::Policy {
    let manual = scenario::manual_policy(namespace);
    let durability = match protection {
        Protection::Manual => return manual,
        Protection::Automatic => Durability::Local,
        Protection::Remote => Durability::Remote,
        Protection::RemoteOrWait => Durability::RemoteOrWait,
    };
    config::Policy { mode: Mode::Automatic, durability, returns, minimum_stay: MINIMUM_STAY, ..manual }
}

/// The clusters, which include spare ones, and the witness.
pub(super) const NAMES: [&str; 5] = ["a", "b", "c", "d", "w"];
const WITNESS: usize = 4;

const SHARDS: u32 = 2;

pub(super) const MINIMUM_STAY: Duration = Duration::from_secs(10);
