//! Gossip-based membership (SWIM), without a socket, clock or task.
//!
//! Input arrives through `handle_*`, with the time as a duration since an arbitrary start. [`Gossip::poll_datagram`]
//! returns the datagrams to send, and [`Gossip::timeout`] the next deadline. Members probe each other, directly and
//! indirectly, and piggyback what they know on every message. A member that does not respond is suspected, and is
//! declared dead unless it refutes the suspicion in time. A member that was only paused learns that it was declared
//! dead, and announces itself again.
//!
//! A host that knows no other member keeps announcing itself to its seeds, because any message may be lost.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    num::{NonZeroU8, NonZeroUsize},
    time::Duration,
};

use foca::{Foca, NoCustomBroadcast, Notification, PeriodicParams, State, Timer};
use replicator_types::entropy::Entropy;
use uuid::Uuid;

use crate::{
    identity::Identity,
    member::{Member, Presence},
    rng::EntropyRng,
    view::View,
    wire::{self, Codec, Foreign, MAX_PAYLOAD},
};

/// A point in time, as a duration since an arbitrary start.
pub type Moment = Duration;

/// The members, as far as this host knows.
pub struct Gossip {
    foca: Foca<Identity, Codec, EntropyRng, NoCustomBroadcast>,
    codec: Codec,
    cluster: Uuid,
    runtime: GossipRuntime,
    /// Members to announce to while no other member is known; never includes this host.
    seeds: Vec<Member>,
    /// The interval between announcements to the seeds.
    announce_interval: Duration,
    /// When to announce next, while no other member is known.
    next_announce: Moment,
}

/// The outcome of handling a datagram.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DatagramOutcome {
    /// The datagram was from this cluster.
    Accepted,
    /// The datagram was from another cluster.
    Foreign,
    /// The datagram could not be parsed.
    Malformed,
}

impl Gossip {
    /// Creates an instance that knows no other member yet. `detection` is the approximate time to detect a dead member.
    #[must_use]
    pub fn new(me: Member, cluster: Uuid, detection: Duration, entropy: Entropy) -> Self {
        let codec = Codec::default();
        let foca = Foca::new(Identity::first(me), config(detection), EntropyRng(entropy), codec.clone());
        let announce_interval = detection / 4;
        Self {
            foca,
            codec,
            cluster,
            runtime: GossipRuntime::default(),
            seeds: Vec::new(),
            announce_interval,
            next_announce: Moment::ZERO,
        }
    }

    /// The current membership view.
    #[must_use]
    pub fn view(&self) -> View {
        let others = self.foca.iter_members().map(|known| known.id().member.clone());
        View::new(self.foca.identity().member.clone(), others)
    }

    /// Whether the members have changed since this was last called.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.runtime.is_changed)
    }

    /// Whether any other member is known.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        self.foca.num_members() > 0
    }

    /// How often other members declared this host dead.
    #[must_use]
    pub fn deaths(&self) -> u64 {
        self.runtime.deaths
    }

    /// Updates the seeds, and announces this host to those that are not known members.
    pub fn handle_seeds(&mut self, now: Moment, seeds: Vec<Member>) {
        self.runtime.now = now;
        let here = self.foca.identity().member.gossip;
        self.seeds = seeds.into_iter().filter(|seed| seed.gossip != here).collect();
        let known: Vec<Uuid> = self.foca.iter_members().map(|known| known.id().member.id).collect();
        let unknown = self.seeds.iter().filter(|seed| !known.contains(&seed.id));
        for seed in unknown.cloned().collect::<Vec<_>>() {
            self.announce(Identity::first(seed));
        }
        self.next_announce = now + self.announce_interval;
    }

    /// Handles a received datagram.
    pub fn handle_datagram(&mut self, now: Moment, datagram: &[u8]) -> DatagramOutcome {
        self.runtime.now = now;
        let payload = match wire::unpack(self.cluster, datagram) {
            Ok(payload) => payload,
            Err(Foreign::Other) => return DatagramOutcome::Foreign,
            Err(Foreign::Malformed) => return DatagramOutcome::Malformed,
        };
        let deaths = self.runtime.deaths;
        let handled = self.foca.handle_data(&payload, &mut self.runtime);
        if deaths != self.runtime.deaths {
            self.announce_to_members();
        }
        self.update_known_addresses();
        if handled.is_ok() { DatagramOutcome::Accepted } else { DatagramOutcome::Malformed }
    }

    /// Handles the deadline that [`Self::timeout`] returned.
    pub fn handle_timeout(&mut self, now: Moment) {
        self.runtime.now = now;
        while let Some(timer) = self.runtime.due(now) {
            if self.is_refuted(&timer) {
                continue;
            }
            // If this host was paused, a timer may fire too late. The next one makes up for it.
            let _ = self.foca.handle_timer(timer, &mut self.runtime);
        }
        if !self.has_peers() && self.next_announce <= now {
            self.next_announce = now + self.announce_interval;
            self.announce_to_all_known();
        }
        self.update_known_addresses();
    }

    /// Whether a timer would declare a member dead that has refuted the suspicion. Foca keeps such a member, but still
    /// notifies it that it is dead, so it announces itself again. Without this check, every lost datagram would cause
    /// that.
    fn is_refuted(&self, timer: &Timer<Identity>) -> bool {
        let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = timer else { return false };
        let suspect = foca::Member::new(member_id.clone(), *incarnation, State::Suspect);
        !self.foca.iter_members().any(|known| *known == suspect)
    }

    /// The next deadline.
    #[must_use]
    pub fn timeout(&self) -> Option<Moment> {
        let knows_nobody = self.seeds.is_empty() && self.foca.iter_membership_state().len() == 0;
        let announce = (!self.has_peers() && !knows_nobody).then_some(self.next_announce);
        self.runtime.timers.keys().next().map(|(due, _)| *due).into_iter().chain(announce).min()
    }

    /// The next datagram to send, and its destination.
    pub fn poll_datagram(&mut self) -> Option<(SocketAddr, Vec<u8>)> {
        let (to, payload) = self.runtime.payloads.pop_front()?;
        Some((to, wire::pack(self.cluster, &payload)))
    }

    /// Changes this host's presence. Once the host is leaving, further changes are ignored.
    pub fn set_presence(&mut self, now: Moment, presence: Presence) {
        self.runtime.now = now;
        let identity = self.foca.identity();
        if [presence, Presence::Leaving].contains(&identity.member.presence) {
            return;
        }
        let Some(next) = identity.next(Member { presence, ..identity.member.clone() }) else { return };
        let _ = self.foca.change_identity(next, &mut self.runtime);
        self.runtime.is_changed = true;
        self.announce_to_members();
    }

    /// Leaves the cluster.
    pub fn leave(&mut self, now: Moment) {
        self.runtime.now = now;
        let _ = self.foca.leave_cluster(&mut self.runtime);
        // Each round notifies a few random members.
        for _ in 0..LEAVE_ROUNDS {
            let _ = self.foca.gossip(&mut self.runtime);
        }
    }

    /// Announces this host's current identity to every member, and requests the members that they know.
    fn announce_to_members(&mut self) {
        for other in self.foca.iter_members().map(|known| known.id().clone()).collect::<Vec<_>>() {
            self.announce(other);
        }
    }

    /// Announces this host to every member that it has ever known.
    fn announce_to_all_known(&mut self) {
        let mut others: BTreeMap<SocketAddr, Identity> =
            self.seeds.iter().map(|seed| (seed.gossip, Identity::first(seed.clone()))).collect();
        let known = self.foca.iter_membership_state().map(|known| known.id().clone());
        others.extend(known.map(|known| (known.member.gossip, known)));
        others.into_values().for_each(|other| self.announce(other));
    }

    fn announce(&mut self, to: Identity) {
        // This fails when a member does not fit into a payload. All accepted members fit.
        let _ = self.foca.announce(to, &mut self.runtime);
    }

    fn update_known_addresses(&mut self) {
        let here = self.foca.identity().member.gossip;
        let known = self.foca.iter_membership_state().map(|known| known.id().member.gossip);
        self.codec.set_known(known.chain([here]));
    }
}

/// The runtime for Foca: collects its timers, payloads and notifications.
#[derive(Default)]
struct GossipRuntime {
    now: Moment,
    payloads: VecDeque<(SocketAddr, Vec<u8>)>,
    /// Ordered by deadline, then by submission order.
    timers: BTreeMap<(Moment, u64), Timer<Identity>>,
    next_timer: u64,
    /// The timer that removes a dead member, by the member's address. Only the latest one counts.
    removal_timers: BTreeMap<SocketAddr, (Moment, u64)>,
    is_changed: bool,
    deaths: u64,
}

impl GossipRuntime {
    fn due(&mut self, now: Moment) -> Option<Timer<Identity>> {
        let first = self.timers.first_entry().filter(|timer| timer.key().0 <= now)?;
        let timer = first.remove();
        if let Timer::RemoveDown(identity) = &timer {
            self.removal_timers.remove(&identity.member.gossip);
        }
        Some(timer)
    }
}

impl foca::Runtime<Identity> for GossipRuntime {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        match notification {
            Notification::MemberUp(_) | Notification::MemberDown(_) | Notification::Rename(_, _) => {
                self.is_changed = true;
            }
            Notification::Rejoin(_) => {
                self.is_changed = true;
                self.deaths += 1;
            }
            Notification::Active | Notification::Idle | Notification::Defunct => {}
        }
    }

    fn send_to(&mut self, to: Identity, payload: &[u8]) {
        self.payloads.push_back((to.member.gossip, payload.to_vec()));
    }

    fn submit_after(&mut self, timer: Timer<Identity>, after: Duration) {
        let key = (self.now + after, self.next_timer);
        self.next_timer += 1;
        if let Timer::RemoveDown(identity) = &timer
            && let Some(before) = self.removal_timers.insert(identity.member.gossip, key)
        {
            self.timers.remove(&before);
        }
        self.timers.insert(key, timer);
    }
}

/// Configures failure detection so that a dead member is detected after about `detection`. On average, a sixth of that
/// passes until the member is probed, and another sixth until the probe fails.
fn config(detection: Duration) -> foca::Config {
    let every = |frequency, num_members| Some(PeriodicParams { frequency, num_members });
    foca::Config {
        probe_period: detection / 6,
        probe_rtt: detection / 12,
        num_indirect_probes: FANOUT,
        max_transmissions: MAX_TRANSMISSIONS,
        suspect_to_down_after: detection.mul_f64(0.6),
        remove_down_after: Some(DEAD_MEMBER_TTL),
        max_packet_size: const { NonZeroUsize::new(MAX_PAYLOAD).unwrap() },
        notify_down_members: true,
        periodic_announce: every(detection * 5, NonZeroUsize::MIN),
        periodic_announce_to_down_members: every(detection, FANOUT),
        periodic_gossip: every(detection / 10, FANOUT),
    }
}

/// The number of members that are asked for an indirect probe, and that are sent updates in each round.
const FANOUT: NonZeroUsize = const { NonZeroUsize::new(3).unwrap() };

/// How often a host transmits an update. Three members per round for ten rounds reach thousands.
const MAX_TRANSMISSIONS: NonZeroU8 = const { NonZeroU8::new(10).unwrap() };

/// The number of gossip rounds in which a leaving host announces its departure.
const LEAVE_ROUNDS: usize = 3;

/// How long a dead member is still contacted, in case it was only unreachable.
const DEAD_MEMBER_TTL: Duration = Duration::from_secs(600);
