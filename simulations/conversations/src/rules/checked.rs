//! Runs the checkers of worlds on the decisions, dispatches and responses of conversations.

use replicator::{io::Output, workflow::MutableState};
use simulations::checkers::{Checkers, Seen, verdict::Verdict};

use super::{Moment, Rule, Scene};

pub(super) struct Checked(Checkers);

impl Checked {
    pub(super) fn new() -> Self {
        Self(Checkers::of_any_workflow())
    }
}

impl Rule for Checked {
    fn promise(&self) -> &'static str {
        "the invariants of worlds"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let (cluster, here, store) = (scene.at, scene.here(), &scene.here().store);
        let judged = match *moment {
            Moment::Said(Output::Dispatch(dispatch)) => {
                self.0.see(&Seen::Dispatched { cluster, dispatch, state: here.state(&dispatch.run).map(AsRef::as_ref) })
            }
            Moment::Answered(exchange) => self.0.see(&Seen::Answered { exchange }),
            Moment::Restored => {
                let runs = here.states_of(store.runs());
                self.0.see(&Seen::Restored { cluster, runs: &runs, store, lost: &[].into() })
            }
            Moment::Committed(transaction, before) => {
                let runs = here.states_of(transaction.runs.iter().map(|write| &write.run));
                let mut decided = runs.iter().filter(|run| scene.has_decided(transaction, &run.run));
                self.0.see(&Seen::Committed { cluster, transaction, runs: &runs, store }).and_then(|()| {
                    let old = |run: &MutableState| before.iter().find(|old| old.run == run.run).map(AsRef::as_ref);
                    decided.try_for_each(|after| self.0.decided(old(after), after, store))
                })
            }
            _ => Ok(()),
        };
        judged.map_err(|(promise, finding)| format!("{promise}: {}", finding.text))
    }
}
