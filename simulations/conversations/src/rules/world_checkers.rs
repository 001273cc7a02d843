//! Runs the checkers of worlds on the decisions, dispatches and responses of conversations.

use replicator::{io::Output, workflow::MutableState};
use simulations::{
    checkers::{Checkers, Fact, Finding, Observation, verdict::Verdict},
    store::Store,
    trace::number,
};

use super::{ClusterEvent, Context, Disturbance, Rule};

pub(super) struct WorldCheckers(Checkers);

impl WorldCheckers {
    pub(super) fn new(clusters: usize) -> Self {
        Self(Checkers::of_any_workflow(clusters))
    }

    /// Checks an acknowledged write against the stores of the active cluster and its synchronous replica. A copy in a
    /// third cluster does not count.
    fn on_acknowledged(&mut self, context: Context<'_>, fact: &Fact) -> Result<(), (&'static str, Finding)> {
        let Some(replica) = context.sync_replica(fact.workflow().namespace) else { return Ok(()) };
        let (pair, empty) = ([Some(context.at), number(replica.as_str())], Store::default());
        let clusters = context.testbed.clusters.iter().enumerate();
        let stores =
            Vec::from_iter(clusters.map(|(at, it)| (if pair.contains(&Some(at)) { &it.store } else { &empty }, false)));
        let is_removed = context.past.may_have_erased_writes();
        self.0.observe(&Observation::SyncAcknowledged { fact, stores: &stores, is_removed })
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
            ClusterEvent::Emitted(Output::Reply(id, reply)) if !context.past.had(&[Disturbance::Forgery]) => {
                context.acknowledged_signal(*id, reply).map_or(Ok(()), |fact| self.on_acknowledged(context, &fact))
            }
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
