//! Operators can see the outcome of each input of a losing branch.

use proto::temporal::api::history::v1::history_event::Attributes as E;
use replicator::{
    divergence::{Input, InputResolution, Origin},
    ids::EventId,
    io::{Call, Output, Report, Response},
    workflow::MutableState,
};
use simulations::checkers::{
    is_ordinary,
    verdict::{Verdict, require},
};

use super::{ClusterEvent, Context, Disturbance, Rule};

pub(super) struct InputOutcomes;

impl Rule for InputOutcomes {
    fn invariant(&self) -> &'static str {
        "the outcomes of inputs are reported"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Replied(exchange) if exchange.is_isolated => {
                let current = exchange.current.filter(|run| is_ordinary(run));
                match (exchange.call, exchange.reply, current) {
                    (Call::InputOutcomes(inputs), Ok(Response::InputOutcomes(outcomes)), Some(current)) => {
                        check_input_outcomes(context, current, inputs, outcomes)
                    }
                    _ => Ok(()),
                }
            }
            ClusterEvent::Emitted(Output::Report(report)) if !context.past.intercepted(&["writes"]) => {
                let Report::Reapplied { from, given, known, lost, .. } = &**report else { return Ok(()) };
                let recorded = context.here().state(from).map(|run| run.local.input_outcomes.keys().count());
                require(
                    recorded.is_none_or(|recorded| 0 < recorded || given + known + lost == 0),
                    "it records the outcomes of inputs",
                )
            }
            _ => Ok(()),
        }
    }
}

/// Every input that the current run has must have an outcome.
fn check_input_outcomes(
    context: Context<'_>,
    current: &MutableState,
    inputs: &[Input],
    outcomes: &[Option<InputResolution>],
) -> Verdict {
    let has = |input: &Input| {
        context.events(current, EventId::FIRST).any(|event| {
            Origin::from_links(event) == Some(input.origin)
                || matches!(&event.attributes, Some(E::WorkflowExecutionSignaledEventAttributes(it))
                    if !it.request_id.is_empty() && it.request_id == input.request_id)
        })
    };
    let is_sure = !context.past.had(&[Disturbance::ChannelFault]);
    require(
        inputs.len() == outcomes.len()
            && inputs.iter().zip(outcomes).all(|(input, outcome)| outcome.is_some() || !is_sure || !has(input)),
        "operators see which inputs the winner has",
    )
}
