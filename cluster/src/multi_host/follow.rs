//! Keeps this host's shards and task queues in line with the membership.

use std::{collections::BTreeSet, time::Duration};

use history::History;
use hosts::{Hosts, Service};
use matching::Matching;
use membership::View;
use metadata::Metadata;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{claims::Claims, offers::Offers};

/// Follows the ring.
pub(crate) struct Follower {
    pub(crate) hosts: Hosts,
    pub(crate) history: History,
    pub(crate) matching: Matching,
    pub(crate) metadata: Metadata,
    pub(crate) claims: Claims,
    pub(crate) offers: Offers,
}

impl Follower {
    /// Acquires the shards, task queues and singletons that the ring assigns to this host, as the membership changes.
    pub(crate) async fn run(self) {
        let mut views = self.hosts.membership().watch();
        let mut seen = Seen::default();
        let mut duty: Option<CancellationToken> = None;
        let (mut looks, mut deaths) = (0, 0);
        loop {
            let view = views.borrow_and_update().clone();
            let died = self.hosts.membership().traffic().deaths;
            let is_back = died != deaths;
            if is_back {
                deaths = died;
                tracing::warn!("other hosts had declared this host dead");
                self.history.doubt();
            }
            self.hold();
            self.take_turns(&mut duty);
            let now = Seen::of(&view);
            if now.matching != seen.matching {
                self.history.offer_again();
            }
            let is_news = now != seen || is_back;
            seen = now;
            looks = if is_news { LOOKS } else { looks.saturating_sub(1) };
            if looks > 0 {
                self.keep_queues(&view);
                if let Err(status) = self.metadata.read_again().await {
                    tracing::warn!(reason = status.message(), "cannot reload namespaces and clusters; retrying");
                    looks = LOOKS;
                }
            }
            tokio::select! {
                biased;
                changed = views.changed() => if changed.is_err() { return },
                () = self.offers.is_incomplete() => self.history.offer_again(),
                () = sleep(AGAIN) => {}
            }
        }
    }

    /// Holds exactly the shards that this host owns.
    fn hold(&self) {
        let mine: BTreeSet<_> = self.hosts.my_shards().collect();
        let held = self.history.held();
        let given: Vec<_> = mine.difference(&held).copied().collect();
        self.claims.give(&given);
        self.history.hold(&mine);
    }

    /// Keeps the task queues that this host owns, and announces their poller demand to the other hosts.
    fn keep_queues(&self, view: &View) {
        self.matching.keep(
            |namespace, queue, partition| self.hosts.is_my_partition(namespace, queue, partition),
            |namespace, queue| self.hosts.is_my_queue(namespace, queue),
            |host| view.all().any(|member| member.id.as_u128() == host.0),
        );
        self.matching.share(1 < view.members(Service::Matching).count());
    }

    /// Starts or stops the singleton that receives namespace changes from peers. Only one host runs it.
    fn take_turns(&self, duty: &mut Option<CancellationToken>) {
        match (self.hosts.is_my_duty(HEAR_PEERS), duty.take()) {
            (true, None) => {
                let stop = CancellationToken::new();
                self.metadata.hear_peers(stop.clone());
                *duty = Some(stop);
            }
            (false, Some(stop)) => stop.cancel(),
            (_, before) => *duty = before,
        }
    }
}

/// The part of the membership view that matters here.
#[derive(Default, Eq, PartialEq)]
struct Seen {
    all: BTreeSet<Uuid>,
    /// Members that can own task queues.
    matching: BTreeSet<Uuid>,
}

impl Seen {
    fn of(view: &View) -> Self {
        let takers = view.members(Service::Matching).filter(|member| !member.is_draining());
        Self { all: view.all().map(|member| member.id).collect(), matching: takers.map(|member| member.id).collect() }
    }
}

/// The singleton's key in the worker ring. It must never change.
pub(crate) const HEAR_PEERS: &str = "namespace replication";

/// How many times task queues, namespaces and clusters are rechecked after a membership change. A host with a stale
/// view may have misrouted something to this host, or failed to notify it of a change.
const LOOKS: u32 = 5;

/// The interval between full rechecks: a shard may have been refused just before this host became its owner.
const AGAIN: Duration = Duration::from_secs(1);
