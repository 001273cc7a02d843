//! Whole members that exchange packets: the rules of their quorum, and the members that it refuses.

use std::time::Duration;

use prost::Message as _;
use proto::meridian::quorum::{v1 as wire, v1::packet::Body};
use replicator_types::{
    ids::{ClusterId, NamespaceId},
    placement::Placement,
    time::Timestamp,
    version::FailoverVersion,
};

use crate::{
    Action, Command, Identity, Member, MemberId, Mode, MonotonicTime, Output, Peer, Policy, Rules, peer::Versions,
    timing::TICK,
};

/// The members of the clusters `a`, `b` and so on.
struct Network {
    members: Vec<Member>,
    /// What each member has stored.
    stored: Vec<Vec<u8>>,
    now: MonotonicTime,
    /// Changes a packet on its way, and returns whether it arrives.
    link: fn(&mut wire::Packet) -> bool,
    results: Vec<(u64, Result<(), String>)>,
}

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

/// Enough for an election, or for a proposal and its repetitions.
const A_WHILE: Duration = Duration::from_secs(5);

fn start(number: usize, stored: Option<&[u8]>, now: MonotonicTime) -> Member {
    let (name, id) = (["a", "b", "c"][number], u8::try_from(number + 1).unwrap());
    let versions = Some(Versions { initial: ClusterId(id.into()), increment: 10 });
    let me = Peer { id: MemberId(id.into()), name: name.into(), address: format!("{name}:1"), versions, joined: 0 };
    let identity = Identity { me, store_incarnation: 1, is_restored: false, is_multi_host: false };
    Member::new(identity, stored, now.0.as_secs() + u64::from(id), now).unwrap()
}

impl Network {
    /// A quorum that `a` has founded and leads.
    fn of(size: usize) -> Self {
        let now = MonotonicTime::default();
        let members = (0..size).map(|number| start(number, None, now)).collect();
        let mut network = Self { members, stored: vec![Vec::new(); size], now, link: |_| true, results: Vec::new() };
        assert!(network.members[A].bootstrap());
        network.run(A_WHILE);
        for number in 1..size {
            network.decide(A, Action::Join(network.members[number].me().clone())).unwrap();
        }
        assert!(network.members.iter().all(|member| member.is_voter(member.me().id)));
        network
    }

    fn decide(&mut self, proposer: usize, action: Action) -> Result<(), String> {
        let ticket = self.members[proposer].submit(String::new(), String::new(), action, false);
        self.run(2 * A_WHILE);
        self.results.iter().find(|(of, _)| *of == ticket).expect("every proposal has a result").1.clone()
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.now = self.now + TICK;
            for member in &mut self.members {
                member.handle_time(self.now, Timestamp::ZERO);
            }
            while (0..self.members.len()).any(|number| self.carry_out_next(number)) {}
        }
    }

    /// Returns whether the member had an output.
    fn carry_out_next(&mut self, number: usize) -> bool {
        let Some(output) = self.members[number].poll() else { return false };
        match output {
            Output::Write(bytes) => {
                self.stored[number] = bytes.into();
                self.members[number].handle_written();
            }
            Output::Send(to, mut packet) => {
                let receiver = self.members.iter_mut().find(|member| member.me().id == to.id).unwrap();
                if (self.link)(&mut packet) {
                    receiver.handle_packet(self.now, &packet).unwrap();
                }
            }
            Output::ProposalResult(ticket, result) => self.results.push((ticket, result)),
            Output::Decided(_) | Output::SetSyncReplica(..) | Output::HandOver { .. } => {}
        }
        true
    }
}

/// The first rules refuse this policy.
fn policy_with_a_maximum_lag() -> Action {
    let (order, max_lag) = (vec!["a".into(), "b".into()], Some(Duration::from_secs(5)));
    Action::SetPolicy {
        namespace: NamespaceId::from_bytes([1; 16]),
        name: "shop".into(),
        policy: Policy { mode: Mode::Recommend, order, max_lag, ..Policy::default() },
        placement: Placement::whole("a".into(), FailoverVersion(1)),
    }
}

#[test]
fn a_quorum_of_two_members_takes_a_maximum_lag() {
    assert_eq!(Network::of(2).decide(A, policy_with_a_maximum_lag()), Ok(()));
}

impl Network {
    /// Restarts a member from a stored log that has these rules.
    fn restart_under(&mut self, number: usize, rules: Rules) {
        let mut stored = wire::Stored::decode(&*self.stored[number]).unwrap();
        stored.applied.as_mut().unwrap().decisions.as_mut().unwrap().rules = rules.0;
        self.members[number] = start(number, Some(&stored.encode_to_vec()), self.now);
    }

    fn rules(&self) -> Vec<Rules> {
        self.members.iter().map(|member| member.decisions().rules).collect()
    }

    /// The actions in a member's stored log.
    fn log(&self, number: usize) -> Vec<Action> {
        let stored = wire::Stored::decode(&*self.stored[number]).unwrap();
        let orders = stored.entries.iter().filter_map(|entry| entry.order.as_ref());
        orders.map(|order| Command::try_from(order).unwrap().action).collect()
    }
}

#[test]
fn a_member_that_restarts_trusts_its_stored_pause_only_after_it_has_heard_a_majority() {
    let mut network = Network::of(3);
    let is_in_doubt = |network: &Network| network.members[A].lease_state().may_have_missed_resume;
    network.link = |_| false;
    network.run(A_WHILE);
    assert!(!is_in_doubt(&network), "a pause lets a running cluster serve alone");
    network.members[A] = start(A, Some(&network.stored[A]), network.now);
    network.run(A_WHILE);
    assert!(is_in_doubt(&network));
    network.link = |_| true;
    network.run(A_WHILE);
    assert!(!is_in_doubt(&network));
}

#[test]
fn a_learner_forgets_a_leader_that_has_fallen_silent() {
    let mut network = Network::of(2);
    network.members.push(start(C, None, network.now));
    network.stored.push(Vec::new());
    // The leader does not hear the new member's reports, so it does not promote the member.
    network.link = |packet| packet.from != 3 || !matches!(packet.body, Some(Body::Report(_)));
    network.decide(A, Action::Join(network.members[C].me().clone())).unwrap();
    assert!(!network.members[A].is_voter(MemberId(3)) && network.members[C].leader().is_some());
    network.link = |_| false;
    network.run(A_WHILE);
    assert_eq!(network.members[C].leader(), None);
}

#[test]
fn a_new_quorum_needs_no_upgrade() {
    let network = Network::of(2);
    assert_eq!(network.rules(), [Rules::NEWEST; 2]);
    assert!(!network.log(A).contains(&Action::Upgrade(Rules::NEWEST)));
}

#[test]
fn a_stored_log_is_upgraded_before_any_other_proposal_whatever_the_number_of_voters() {
    for (size, rules) in (1..=3).flat_map(|size| (0..Rules::NEWEST.0).map(move |rules| (size, Rules(rules)))) {
        let mut network = Network::of(size);
        let known = network.log(A).len();
        (0..size).for_each(|number| network.restart_under(number, rules));
        let pause = Action::Pause { namespace: None, is_paused: true };
        assert_eq!(network.decide(size - 1, pause.clone()), Ok(()));
        assert_eq!(network.log(A)[known..], [Action::Upgrade(Rules::NEWEST), pause], "{size} voters, {rules:?}");
    }
}

#[test]
fn a_stored_log_is_upgraded_while_a_member_is_down() {
    let mut network = Network::of(3);
    (0..3).for_each(|number| network.restart_under(number, Rules::default()));
    network.link = |packet| packet.from != 3 && packet.to != 3;
    assert_eq!(network.decide(B, policy_with_a_maximum_lag()), Ok(()));
    network.link = |_| true;
    network.run(A_WHILE);
    assert_eq!(network.rules(), [Rules::NEWEST; 3]);
    assert_eq!(network.members[C].decisions(), network.members[B].decisions());
}

/// A leader of release 0.5 does not upgrade a quorum of two by itself, but appends the entry if a member proposes it.
#[test]
fn a_follower_asks_its_leader_for_the_upgrade_and_for_nothing_else() {
    let mut network = Network::of(2);
    network.restart_under(B, Rules::default());
    let known = network.log(A).len();
    assert_eq!(network.decide(B, policy_with_a_maximum_lag()), Ok(()));
    assert_eq!(network.log(A)[known..], [Action::Upgrade(Rules::NEWEST), policy_with_a_maximum_lag()]);
}

#[test]
fn an_outdated_member_counts_for_nothing_until_it_has_finalized() {
    let mut network = Network::of(2);
    network.link = |packet| {
        if let (2, Some(Body::Report(report))) = (packet.from, &mut packet.body) {
            report.finalized_rules = Rules::NEWEST.0 - 1;
        }
        true
    };
    network.run(A_WHILE);
    assert!(network.members[A].silent().map(|peer| peer.name.as_str()).eq(["b"]));
    let refusal = network.decide(A, policy_with_a_maximum_lag()).unwrap_err();
    assert_eq!(refusal, "the quorum has no majority now, so nothing can be decided");
    assert!(network.members[B].leader().is_none() && network.members[B].may_be_outdated(), "it is sent nothing");

    network.link = |_| true;
    assert_eq!(network.decide(A, policy_with_a_maximum_lag()), Ok(()));
}
