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
    chance::Chance,
    identity::Identity,
    member::{Member, Presence},
    view::View,
    wire::{self, Codec, Foreign, MAX_PAYLOAD},
};

/// A point in time, as a duration since an arbitrary start.
pub type Moment = Duration;

/// The members, as far as this host knows.
pub struct Gossip {
    foca: Foca<Identity, Codec, Chance, NoCustomBroadcast>,
    codec: Codec,
    cluster: Uuid,
    world: World,
    /// Members to announce to while no other member is known; never includes this host.
    seeds: Vec<Member>,
    /// The interval between announcements to the seeds.
    patience: Duration,
    /// When to announce next, while no other member is known.
    next_call: Moment,
}

/// The outcome of handling a datagram.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Heard {
    /// The datagram was from this cluster.
    Taken,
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
        let foca = Foca::new(Identity::first(me), config(detection), Chance(entropy), codec.clone());
        let patience = detection / 4;
        Self { foca, codec, cluster, world: World::default(), seeds: Vec::new(), patience, next_call: Moment::ZERO }
    }

    /// The current membership view.
    #[must_use]
    pub fn view(&self) -> View {
        let others = self.foca.iter_members().map(|known| known.id().member.clone());
        View::new(self.foca.identity().member.clone(), others)
    }

    /// Whether the members have changed since this was last called.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.world.is_changed)
    }

    /// Whether any other member is known.
    #[must_use]
    pub fn has_company(&self) -> bool {
        self.foca.num_members() > 0
    }

    /// How often other members declared this host dead.
    #[must_use]
    pub fn deaths(&self) -> u64 {
        self.world.deaths
    }

    /// Updates the seeds, and announces this host to those that are not known members.
    pub fn handle_seeds(&mut self, now: Moment, seeds: Vec<Member>) {
        self.world.now = now;
        let here = self.foca.identity().member.gossip;
        self.seeds = seeds.into_iter().filter(|seed| seed.gossip != here).collect();
        let known: Vec<Uuid> = self.foca.iter_members().map(|known| known.id().member.id).collect();
        let strangers = self.seeds.iter().filter(|seed| !known.contains(&seed.id));
        for seed in strangers.cloned().collect::<Vec<_>>() {
            self.call(Identity::first(seed));
        }
        self.next_call = now + self.patience;
    }

    /// Handles a received datagram.
    pub fn handle_datagram(&mut self, now: Moment, datagram: &[u8]) -> Heard {
        self.world.now = now;
        let payload = match wire::unpack(self.cluster, datagram) {
            Ok(payload) => payload,
            Err(Foreign::Other) => return Heard::Foreign,
            Err(Foreign::Malformed) => return Heard::Malformed,
        };
        let deaths = self.world.deaths;
        let handled = self.foca.handle_data(&payload, &mut self.world);
        if deaths != self.world.deaths {
            self.tell_everybody();
        }
        self.note_known();
        if handled.is_ok() { Heard::Taken } else { Heard::Malformed }
    }

    /// Handles the deadline that [`Self::timeout`] returned.
    pub fn handle_timeout(&mut self, now: Moment) {
        self.world.now = now;
        while let Some(timer) = self.world.due(now) {
            if self.is_denied(&timer) {
                continue;
            }
            // If this host was paused, a timer may fire too late. The next one makes up for it.
            let _ = self.foca.handle_timer(timer, &mut self.world);
        }
        if !self.has_company() && self.next_call <= now {
            self.next_call = now + self.patience;
            self.call_anybody();
        }
        self.note_known();
    }

    /// Whether a timer would declare a member dead that has refuted the suspicion. Foca keeps such a member, but still
    /// notifies it that it is dead, so it announces itself again. Without this check, every lost datagram would cause
    /// that.
    fn is_denied(&self, timer: &Timer<Identity>) -> bool {
        let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = timer else { return false };
        let suspect = foca::Member::new(member_id.clone(), *incarnation, State::Suspect);
        !self.foca.iter_members().any(|known| *known == suspect)
    }

    /// The next deadline.
    #[must_use]
    pub fn timeout(&self) -> Option<Moment> {
        let knows_nobody = self.seeds.is_empty() && self.foca.iter_membership_state().len() == 0;
        let call = (!self.has_company() && !knows_nobody).then_some(self.next_call);
        self.world.timers.keys().next().map(|(due, _)| *due).into_iter().chain(call).min()
    }

    /// The next datagram to send, and its destination.
    pub fn poll_datagram(&mut self) -> Option<(SocketAddr, Vec<u8>)> {
        let (to, payload) = self.world.payloads.pop_front()?;
        Some((to, wire::pack(self.cluster, &payload)))
    }

    /// Changes this host's presence. Once the host is leaving, further changes are ignored.
    pub fn set_presence(&mut self, now: Moment, presence: Presence) {
        self.world.now = now;
        let identity = self.foca.identity();
        if [presence, Presence::Leaving].contains(&identity.member.presence) {
            return;
        }
        let Some(next) = identity.next(Member { presence, ..identity.member.clone() }) else { return };
        let _ = self.foca.change_identity(next, &mut self.world);
        self.world.is_changed = true;
        self.tell_everybody();
    }

    /// Leaves the cluster.
    pub fn leave(&mut self, now: Moment) {
        self.world.now = now;
        let _ = self.foca.leave_cluster(&mut self.world);
        // Each round notifies a few random members.
        for _ in 0..FAREWELLS {
            let _ = self.foca.gossip(&mut self.world);
        }
    }

    /// Announces this host's current identity to every member, and requests the members that they know.
    fn tell_everybody(&mut self) {
        for other in self.foca.iter_members().map(|known| known.id().clone()).collect::<Vec<_>>() {
            self.call(other);
        }
    }

    /// Announces this host to every member that it has ever known.
    fn call_anybody(&mut self) {
        let mut others: BTreeMap<SocketAddr, Identity> =
            self.seeds.iter().map(|seed| (seed.gossip, Identity::first(seed.clone()))).collect();
        let known = self.foca.iter_membership_state().map(|known| known.id().clone());
        others.extend(known.map(|known| (known.member.gossip, known)));
        others.into_values().for_each(|other| self.call(other));
    }

    fn call(&mut self, to: Identity) {
        // This fails when a member does not fit into a payload. All accepted members fit.
        let _ = self.foca.announce(to, &mut self.world);
    }

    fn note_known(&mut self) {
        let here = self.foca.identity().member.gossip;
        let known = self.foca.iter_membership_state().map(|known| known.id().member.gossip);
        self.codec.set_known(known.chain([here]));
    }
}

/// The runtime for Foca: collects its timers, payloads and notifications.
#[derive(Default)]
struct World {
    now: Moment,
    payloads: VecDeque<(SocketAddr, Vec<u8>)>,
    /// Ordered by deadline, then by submission order.
    timers: BTreeMap<(Moment, u64), Timer<Identity>>,
    next_timer: u64,
    /// The timer that removes a dead member, by the member's address. Only the latest one counts.
    forgetting: BTreeMap<SocketAddr, (Moment, u64)>,
    is_changed: bool,
    deaths: u64,
}

impl World {
    fn due(&mut self, now: Moment) -> Option<Timer<Identity>> {
        let first = self.timers.first_entry().filter(|timer| timer.key().0 <= now)?;
        let timer = first.remove();
        if let Timer::RemoveDown(identity) = &timer {
            self.forgetting.remove(&identity.member.gossip);
        }
        Some(timer)
    }
}

impl foca::Runtime<Identity> for World {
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
            && let Some(before) = self.forgetting.insert(identity.member.gossip, key)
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
        num_indirect_probes: WITNESSES,
        max_transmissions: TELLINGS,
        suspect_to_down_after: detection.mul_f64(0.6),
        remove_down_after: Some(REMEMBERED),
        max_packet_size: const { NonZeroUsize::new(MAX_PAYLOAD).unwrap() },
        notify_down_members: true,
        periodic_announce: every(detection * 5, NonZeroUsize::MIN),
        periodic_announce_to_down_members: every(detection, WITNESSES),
        periodic_gossip: every(detection / 10, WITNESSES),
    }
}

/// The number of members that are asked for an indirect probe, and that are sent updates in each round.
const WITNESSES: NonZeroUsize = const { NonZeroUsize::new(3).unwrap() };

/// How often a host transmits an update. Three members per round for ten rounds reach thousands.
const TELLINGS: NonZeroU8 = const { NonZeroU8::new(10).unwrap() };

/// The number of gossip rounds in which a leaving host announces its departure.
const FAREWELLS: usize = 3;

/// How long a dead member is still contacted, in case it was only unreachable.
const REMEMBERED: Duration = Duration::from_secs(600);
