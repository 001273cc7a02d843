//! Runs the checkers of worlds on the decisions, dispatches and responses of conversations.

use replicator::{io::Output, workflow::MutableState};
use simulations::checkers::{Checkers, Observation, verdict::Verdict};

use super::{ClusterEvent, Context, Rule};

pub(super) struct WorldCheckers(Checkers);

impl WorldCheckers {
    pub(super) fn new() -> Self {
        Self(Checkers::of_any_workflow())
    }
}

impl Rule for WorldCheckers {
    fn invariant(&self) -> &'static str {
        "the invariants of worlds"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (cluster, here, store) = (context.at, context.here(), &context.here().store);
        let result = match *observed {
            ClusterEvent::Emitted(Output::Dispatch(dispatch)) => self.0.observe(&Observation::Dispatched {
                cluster,
                dispatch,
                state: here.state(&dispatch.run).map(AsRef::as_ref),
            }),
            ClusterEvent::Replied(exchange) => self.0.observe(&Observation::Replied { exchange }),
            ClusterEvent::Restored => {
                let runs = here.states_of(store.runs());
                self.0.observe(&Observation::Restored { cluster, runs: &runs, store, lost: &[].into() })
            }
            ClusterEvent::Committed(transaction, before) => {
                let runs = here.states_of(transaction.runs.iter().map(|write| &write.run));
                let mut decided = runs.iter().filter(|run| context.has_decided(transaction, &run.run));
                self.0.observe(&Observation::Committed { cluster, transaction, runs: &runs, store }).and_then(|()| {
                    let old = |run: &MutableState| before.iter().find(|old| old.run == run.run).map(AsRef::as_ref);
                    decided.try_for_each(|after| self.0.decided(old(after), after, store))
                })
            }
            _ => Ok(()),
        };
        result.map_err(|(invariant, finding)| format!("{invariant}: {}", finding.text))
    }
}
