//! A host's snapshot of the members of a cluster.
//!
//! A key belongs to the member with the highest score for it (rendezvous hashing). Hosts that know the same members
//! therefore compute the same owner, without a table or coordination. When a member joins, it takes keys evenly from
//! all others, and no other key moves. When it leaves, its keys are spread evenly.

use std::collections::BTreeMap;

use config::Service;

use crate::member::Member;

/// The members, as one of them knows them. A view is immutable; each change produces a new one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct View {
    /// By address, so that the order is the same in all views. This host is always among them.
    members: BTreeMap<String, Member>,
    /// The address of this host.
    me: String,
}

impl View {
    /// Creates the view of a host and the other members that it knows. Of two members with the same address, the one
    /// that started later wins, except that this host always wins.
    pub fn new(me: Member, others: impl IntoIterator<Item = Member>) -> Self {
        let mut members = BTreeMap::<String, Member>::new();
        for other in others {
            let is_newer = |known: &Member| (known.started, known.id) > (other.started, other.id);
            if !members.get(&other.address).is_some_and(is_newer) {
                members.insert(other.address.clone(), other);
            }
        }
        let address = me.address.clone();
        members.insert(address.clone(), me);
        Self { members, me: address }
    }

    /// This host.
    #[must_use]
    pub fn me(&self) -> &Member {
        &self.members[&self.me]
    }

    /// All members, by address.
    pub fn all(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// Members that run a service, by address. Draining ones are included.
    pub fn members(&self, service: Service) -> impl Iterator<Item = &Member> {
        self.all().filter(move |member| member.services.contains(service))
    }

    /// The member at an address.
    #[must_use]
    pub fn at(&self, address: &str) -> Option<&Member> {
        self.members.get(address)
    }

    /// The owner of a key of a service. `None` if no member runs the service, or all that do are draining or about to
    /// stop.
    #[must_use]
    pub fn owner(&self, service: Service, key: &[u8]) -> Option<&Member> {
        let key = hash(key);
        self.eligible(service).max_by_key(|member| score(key, member))
    }

    /// The candidates for the partitions of a key, by rank: its owner, then the member that would own it without the
    /// first, and so on.
    #[must_use]
    pub fn owners(&self, service: Service, key: &[u8]) -> Vec<&Member> {
        let key = hash(key);
        let mut owners: Vec<_> = self.eligible(service).collect();
        owners.sort_by(|one, other| score(key, other).cmp(&score(key, one)));
        owners
    }

    /// Members that are eligible to own keys of a service.
    fn eligible(&self, service: Service) -> impl Iterator<Item = &Member> {
        self.members(service).filter(|member| !member.is_draining())
    }

    /// Whether this host owns a key of a service.
    #[must_use]
    pub fn is_mine(&self, service: Service, key: &[u8]) -> bool {
        self.owner(service, key).is_some_and(|owner| owner.address == self.me)
    }
}

/// A member's score for the key with this hash. No two members have the same score.
fn score(key: u64, member: &Member) -> (u64, &str) {
    (mix64(key ^ mix64(hash(member.address.as_bytes()))), &member.address)
}

/// 64-bit FNV-1a. All hosts of a cluster must compute the same owner regardless of their release, so this must never
/// change.
fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// The finalizer of splitmix64, which makes every output bit depend on every input bit. With FNV alone, the last bytes
/// of a key have too little effect.
#[must_use]
pub fn mix64(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use config::Services;
    use replicator_types::time::Timestamp;
    use uuid::Uuid;

    use super::*;
    use crate::member::Presence;

    const SERVICE: Service = Service::History;

    /// Hosts by their names; the first one is this host. `b!` is draining.
    fn view(hosts: &str) -> View {
        let mut members = hosts.split(' ').map(member);
        View::new(members.next().expect("somebody looks"), members)
    }

    fn member(notation: &str) -> Member {
        let host = notation.trim_end_matches('!');
        Member {
            id: Uuid::nil(),
            host: host.to_owned(),
            address: format!("{host}:7234"),
            gossip: ([127, 0, 0, 1], 6934).into(),
            services: Services::ALL,
            started: Timestamp::ZERO,
            presence: if notation.ends_with('!') { Presence::Draining } else { Presence::Active },
            release: Default::default(),
        }
    }

    /// The hosts that own the shards 1 to `shards`.
    fn owners(view: &View, shards: u32) -> Vec<String> {
        let owner = |shard: u32| view.owner(SERVICE, &shard.to_be_bytes()).map_or("-", |owner| &owner.host).to_owned();
        (1..=shards).map(owner).collect()
    }

    #[test]
    fn every_host_finds_the_same_owner() {
        assert_eq!(owners(&view("a b c d"), 1_000), owners(&view("c d b a"), 1_000));
    }

    #[test]
    fn keys_are_spread_evenly() {
        let owners = owners(&view("a b c d e"), 10_000);
        for host in ["a", "b", "c", "d", "e"] {
            let share = owners.iter().filter(|owner| *owner == host).count();
            assert!((1_800..2_200).contains(&share), "{host} owns {share} of 10,000");
        }
    }

    #[test]
    fn when_a_host_joins_only_the_keys_that_it_takes_move() {
        let (before, after) = (owners(&view("a b c"), 4_096), owners(&view("a b c d"), 4_096));
        let moved: Vec<_> = before.iter().zip(&after).filter(|(before, after)| before != after).collect();
        assert!((900..1_150).contains(&moved.len()), "{} of 4,096 moved to one of four", moved.len());
        assert!(moved.iter().all(|(_, to)| *to == "d"));
    }

    #[test]
    fn the_next_candidate_is_the_next_owner() {
        let all = view("a b c d");
        for key in 0..100_u32 {
            let owners: Vec<_> =
                all.owners(SERVICE, &key.to_be_bytes()).into_iter().map(|one| one.host.clone()).collect();
            assert_eq!(owners.len(), 4);
            let mut left = owners.clone();
            for expected in owners {
                let owner = view(&left.join(" ")).owner(SERVICE, &key.to_be_bytes()).map(|owner| owner.host.clone());
                assert_eq!(owner.as_ref(), Some(&expected));
                left.remove(0);
            }
        }
        assert_eq!(view("a! b c").owners(SERVICE, b"k").len(), 2);
    }

    #[test]
    fn a_draining_host_owns_nothing_and_remains_a_member() {
        let (draining, gone) = (view("a b! c"), view("a c"));
        assert_eq!(owners(&draining, 1_000), owners(&gone, 1_000));
        assert_eq!(draining.members(SERVICE).count(), 3);
        assert_eq!(owners(&view("a! b!"), 2), ["-", "-"]);
    }

    #[test]
    fn only_those_that_run_a_service_own_its_keys() {
        let mut frontend = member("f");
        frontend.services = [Service::Frontend].into_iter().collect();
        let view = View::new(frontend, [member("h")]);
        assert!(owners(&view, 100).iter().all(|owner| owner == "h"));
        assert!(!view.is_mine(SERVICE, b"1"));
        assert_eq!(view.members(Service::Frontend).count(), 2);
    }

    #[test]
    fn the_later_incarnation_of_a_host_wins() {
        let incarnation = |began: i64| Member { started: Timestamp(began), ..member("b") };
        for incarnations in [[1, 2], [2, 1]] {
            let view = View::new(member("a"), incarnations.map(incarnation));
            assert_eq!(view.at("b:7234").map(|member| member.started), Some(Timestamp(2)));
        }
    }

    /// Hosts of different releases must agree, so these must never change.
    #[test]
    fn owners_are_pinned() {
        assert_eq!(owners(&view("a b c"), 12).concat(), "cacccaacbccc");
    }
}
