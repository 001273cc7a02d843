//! Keeps this host's shards and task queues in line with the membership.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::BoxFuture;
use history::History;
use host_calls::{Hosts, Service};
use matching::Matching;
use membership::View;
use metadata::{Arbiter, Metadata};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{claims::Claims, offers::Offers};

/// Follows the ring.
pub struct Follower {
    /// The hosts of the cluster.
    pub hosts: Hosts,
    /// The shards of this host.
    pub history: History,
    /// The task queues of this host.
    pub matching: Matching,
    /// Namespaces and clusters.
    pub metadata: Metadata,
    /// Decides how a namespace resumes after a restore.
    pub arbiter: Arbiter,
    /// Decides whether a shard may be acquired.
    pub claims: Claims,
    /// Routes tasks to the hosts of their queues.
    pub offers: Offers,
}

impl Follower {
    /// Acquires the shards, task queues and singletons that the ring assigns to this host, as the membership changes.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut views = self.hosts.membership().watch();
            let mut seen = MemberSets::default();
            let mut singleton: Option<CancellationToken> = None;
            let (mut rechecks, mut deaths) = (0, 0);
            loop {
                let view = views.borrow_and_update().clone();
                let died = self.hosts.membership().traffic().deaths;
                let is_back = died != deaths;
                if is_back {
                    deaths = died;
                    tracing::warn!("other hosts had declared this host dead");
                    self.history.reacquire();
                }
                self.reconcile_shards();
                self.reconcile_singleton(&mut singleton);
                let now = MemberSets::of(&view);
                if now.matching != seen.matching {
                    self.history.offer_again();
                }
                let has_changed = now != seen || is_back;
                seen = now;
                rechecks = if has_changed { RECHECKS } else { rechecks.saturating_sub(1) };
                if rechecks > 0 {
                    self.reconcile_queues(&view);
                    if let Err(status) = self.metadata.refresh_from_store().await {
                        tracing::warn!(reason = status.message(), "cannot reload namespaces and clusters; retrying");
                        rechecks = RECHECKS;
                    }
                }
                tokio::select! {
                    biased;
                    changed = views.changed() => if changed.is_err() { return },
                    () = self.offers.wait_for_overflow() => self.history.offer_again(),
                    () = sleep(RECHECK_INTERVAL) => {}
                }
            }
        })
    }

    /// Holds exactly the shards that this host owns.
    fn reconcile_shards(&self) {
        let mine: BTreeSet<_> = self.hosts.my_shards().collect();
        let held = self.history.held();
        let given: Vec<_> = mine.difference(&held).copied().collect();
        self.claims.assign(&given);
        self.history.hold(&mine);
    }

    /// Keeps the task queues that this host owns, and announces their poller demand to the other hosts.
    fn reconcile_queues(&self, view: &View) {
        self.matching.retain(
            |namespace, queue, partition| self.hosts.is_my_partition(namespace, queue, partition),
            |namespace, queue| self.hosts.is_my_queue(namespace, queue),
            |host| view.all().any(|member| member.id.as_u128() == host.0),
        );
        self.matching.set_shared(1 < view.members(Service::Matching).count());
    }

    /// Starts or stops the singleton that receives namespace changes from peers. Only one host runs it.
    fn reconcile_singleton(&self, singleton: &mut Option<CancellationToken>) {
        match (self.hosts.is_my_singleton(NAMESPACE_REPLICATION_SINGLETON), singleton.take()) {
            (true, None) => {
                let stop = CancellationToken::new();
                self.metadata.receive_from_peers(self.arbiter.clone(), stop.clone());
                *singleton = Some(stop);
            }
            (false, Some(stop)) => stop.cancel(),
            (_, before) => *singleton = before,
        }
    }
}

/// The part of the membership view that matters here.
#[derive(Default, Eq, PartialEq)]
struct MemberSets {
    all: BTreeSet<Uuid>,
    /// Members that can own task queues.
    matching: BTreeSet<Uuid>,
}

impl MemberSets {
    fn of(view: &View) -> Self {
        let eligible = view.members(Service::Matching).filter(|member| !member.is_draining());
        Self { all: view.all().map(|member| member.id).collect(), matching: eligible.map(|member| member.id).collect() }
    }
}

/// The singleton's key in the worker ring. It must never change.
pub const NAMESPACE_REPLICATION_SINGLETON: &str = "namespace replication";

/// How many times task queues, namespaces and clusters are rechecked after a membership change. A host with a stale
/// view may have misrouted something to this host, or failed to notify it of a change.
const RECHECKS: u32 = 5;

/// The interval between full rechecks: a shard may have been refused just before this host became its owner.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
