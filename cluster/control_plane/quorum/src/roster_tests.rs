//! An exhaustive check of the membership of `a`, `b` and `w`, over [`next_change`].
//!
//! One machine fails at any moment, again and again: it crashes, starts on a new store, or comes back with its first one. The
//! other two stay healthy. A change commits if a majority of the voters runs, and the leader's view of a member may be outdated.

use replicator_types::ids::ClusterId;
use stateright::{Checker as _, Model, Property};

use crate::{
    Action, MemberId, Peer,
    peer::Versions,
    roster::{Presence, Seat, next_change},
};

const MAJORITY: &str = "the healthy machines are a majority of the voters";

#[test]
fn a_member_that_fails_at_any_moment_of_its_replacement_takes_no_majority_away() {
    for failing in 0..3 {
        Roster { order: Order::AsBuilt, failing, voters: 3 }.checker().spawn_bfs().join().assert_properties();
    }
}

#[test]
fn a_failing_witness_takes_no_majority_away_from_a_rebuilt_quorum() {
    Roster { order: Order::AsBuilt, failing: WITNESS, voters: 1 }.checker().spawn_bfs().join().assert_properties();
}

#[test]
fn promoting_the_new_store_first_can_end_the_quorum() {
    for voters in [3, 1] {
        let checked = Roster { order: Order::PromotesFirst, failing: WITNESS, voters }.checker().spawn_bfs().join();
        assert!(checked.discovery(MAJORITY).is_some(), "{voters}");
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Order {
    AsBuilt,
    /// A learner votes as soon as it has the log, and its predecessor leaves afterwards.
    PromotesFirst,
}

struct Roster {
    order: Order,
    /// The machine that fails.
    failing: usize,
    /// How many of the machines vote at first. A rebuilt quorum has one voter.
    voters: usize,
}

#[derive(Clone, Debug, Hash, PartialEq)]
struct State {
    /// In the order in which they have joined.
    members: Vec<Listed>,
    /// The store with which the failing machine runs.
    running: Option<u64>,
    /// How many stores it has had.
    stores: u64,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
struct Listed {
    machine: usize,
    store: u64,
    is_voter: bool,
    /// Whether the leader has last seen it with the log; `None` before it has looked.
    is_seen: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Crash,
    StartOnNewStore,
    StartOnFirstStore,
    /// The running store of the failing machine becomes a learner.
    Admit,
    /// The leader updates its view of the member at this position.
    Observe(usize),
    Change,
}

impl Model for Roster {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        let member = |machine| Listed { machine, store: 0, is_voter: machine < self.voters, is_seen: None };
        vec![State { members: (0..3).map(member).collect(), running: Some(0), stores: 1 }]
    }

    fn actions(&self, state: &State, events: &mut Vec<Event>) {
        events.extend([Event::Crash, Event::StartOnNewStore, Event::StartOnFirstStore, Event::Admit, Event::Change]);
        events.extend((0..state.members.len()).map(Event::Observe));
    }

    fn next_state(&self, before: &State, event: Event) -> Option<State> {
        let mut state = before.clone();
        let is_running = |it: &Listed| it.machine != self.failing || before.running == Some(it.store);
        let has_majority = is_majority(before, is_running);
        match event {
            Event::Crash => state.running = None,
            Event::StartOnNewStore if before.stores < MAX_STORES => {
                (state.running, state.stores) = (Some(before.stores), before.stores + 1);
            }
            Event::StartOnFirstStore => state.running = Some(0),
            Event::Admit if has_majority => {
                let is_new =
                    |store: &u64| !before.members.iter().any(|it| (it.machine, it.store) == (self.failing, *store));
                let store = before.running.filter(is_new)?;
                state.members.push(Listed { machine: self.failing, store, is_voter: false, is_seen: None });
            }
            Event::Observe(position) => state.members[position].is_seen = Some(is_running(&before.members[position])),
            Event::Change if has_majority => match self.next_change(before)? {
                Action::Promote(id) => state.members.iter_mut().find(|it| id_of(it) == id)?.is_voter = true,
                Action::Leave(id) => state.members.retain(|it| id_of(it) != id),
                other => panic!("{other:?} is no change of the membership"),
            },
            Event::StartOnNewStore | Event::Admit | Event::Change => return None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(MAJORITY, |model: &Self, state: &State| {
                is_majority(state, |it| it.machine != model.failing)
            }),
            Property::always("a machine that runs votes once nothing is left to do", |model: &Self, state: &State| {
                let mut events = (0..state.members.len()).map(Event::Observe).chain([Event::Admit, Event::Change]);
                let is_idle = events.all(|event| model.next_state(state, event).is_none_or(|next| next == *state));
                let is_whole = state.members.len() == 3 && state.members.iter().all(|it| it.is_voter);
                !is_idle || state.running.is_none() || is_whole || model.order != Order::AsBuilt
            }),
            Property::sometimes("the last store votes", |_, state: &State| {
                state.members.iter().any(|it| it.is_voter && it.store == MAX_STORES - 1)
            }),
        ]
    }
}

impl Roster {
    fn next_change(&self, state: &State) -> Option<Action> {
        let ready = state.members.iter().find(|it| !it.is_voter && it.is_seen == Some(true));
        if let Some(learner) = ready.filter(|_| self.order == Order::PromotesFirst) {
            return Some(Action::Promote(id_of(learner)));
        }
        let peers = Vec::from_iter((0..).zip(&state.members).map(|(joined, it)| Peer {
            id: id_of(it),
            name: ["a", "b", "w"][it.machine].into(),
            address: String::new(),
            versions: (it.machine != WITNESS).then_some(Versions { initial: ClusterId(1), increment: 10 }),
            joined,
        }));
        let presence = |it: &Listed| {
            it.is_seen.map_or(Presence::Unknown, |is_seen| if is_seen { Presence::CaughtUp } else { Presence::Silent })
        };
        let seats = peers.iter().zip(&state.members).map(|(peer, it)| Seat {
            peer,
            is_voter: it.is_voter,
            presence: presence(it),
        });
        next_change(&Vec::from_iter(seats)).map(|(action, _)| action)
    }
}

fn is_majority(state: &State, counts: impl Fn(&Listed) -> bool) -> bool {
    let voters = || state.members.iter().filter(|it| it.is_voter);
    voters().count() / 2 < voters().filter(|it| counts(it)).count()
}

fn id_of(member: &Listed) -> MemberId {
    MemberId(10 * member.store + member.machine as u64 + 1)
}

const WITNESS: usize = 2;
const MAX_STORES: u64 = 4;
