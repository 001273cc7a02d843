//! What must hold in every state.

use std::collections::BTreeSet;

use stateright::{Model, Property};

use crate::{
    state::{Action, Replication, State},
    store::{Store, ends, last},
};

impl Model for Replication {
    type Action = Action;
    type State = State;

    fn init_states(&self) -> Vec<State> {
        vec![self.initial()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.candidates(state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.step(state, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("erasing changes no outcome", |_, state| {
                intact(state).all(|store| matches_twin(store, state))
            }),
            Property::always("an id and a version name one event", |_, state| has_unique_events(state)),
            Property::always("a vector never overstates", has_true_vectors),
            Property::always("members converge", |_, state| has_converged(state)),
        ]
    }
}

/// The stores that neither are recovering nor have lost rows.
fn intact(state: &State) -> impl Iterator<Item = &Store> {
    state
        .clusters
        .iter()
        .filter(|it| !it.is_recovering && it.sources.is_empty() && !state.is_damaged)
        .map(|it| &it.store)
}

/// The twin runs the run with the highest clock, if that is open. And a run that is stored has the twin's current branch.
///
/// A run that only a newer backup had goes on, even if an erased event would have ended it. No rule can prevent that: the peers are
/// in the same state as if the workflow had never been touched, and then the run must go on.
fn matches_twin(store: &Store, state: &State) -> bool {
    let is_from_gap = store.running().is_some_and(|end| state.runs_from_gaps.contains(&end.run));
    (is_from_gap || store.running() == store.twin.last().copied().filter(|end| !end.is_close))
        && ends(&store.events).all(|end| end.is_close || last(&store.twin, end.run) == Some(end))
}

fn has_unique_events(state: &State) -> bool {
    BTreeSet::from_iter(state.written.iter().map(|it| (it.run, it.id, it.dot.0))).len() == state.written.len()
}

/// A store has had each run that its vector covers, and that any store or backup has.
fn has_true_vectors(model: &Replication, state: &State) -> bool {
    let stores = || state.clusters.iter().map(|it| &it.store);
    let live = stores().map(|store| (store, None));
    let mut copies = live.chain(state.backups.iter().map(|backup| (backup, Some(backup.incarnation))));
    copies.all(|(copy, incarnation)| {
        let is_true = |store: &Store, run| !model.covers(store, run, incarnation) || last(&store.twin, run).is_some();
        copy.events.iter().all(|event| stores().all(|store| is_true(store, event.run)))
    })
}

/// When nothing is in flight, all members have had the same events.
fn has_converged(state: &State) -> bool {
    let is_idle = state.clusters.iter().all(|it| it.queue.is_empty() && it.sources.is_empty() && !it.is_recovering);
    !is_idle || state.clusters.windows(2).all(|pair| pair[0].store.twin == pair[1].store.twin)
}
