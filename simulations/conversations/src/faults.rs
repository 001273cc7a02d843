//! The faults that a seed injects between two steps. Only faults that should be invisible to callers are generated.

use replicator::workflow::MutableState;
use simulations::{random::Random, trace::name};

use crate::{script::Conversation, steps::Actors};

/// The faults that a conversation tolerates. Each level includes those before it.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum FaultTolerance {
    /// The conversation injects its own faults, or inspects state that a fault would change.
    Nothing,
    /// The conversation itself controls where the namespace is active, and which clusters are connected.
    Evictions,
    Restarts,
    Failovers,
}

impl FaultTolerance {
    pub(crate) fn of(conversation: &Conversation) -> Self {
        let steps = conversation.steps.iter().filter(|step| !step.text.starts_with('#'));
        let limits = steps.flat_map(|step| step.text.split(' ')).map(|word| match word {
            "no-faults" | "watch" | "hold" | "break" | "spoil" | "cache" | "status" => Self::Nothing,
            "at" | "move" | "cut" | "clusters" | "namespace" | "members" | "handover" | "rows" | "summary" => {
                Self::Evictions
            }
            "no-failovers" => Self::Restarts,
            _ => Self::Failovers,
        });
        limits.min().unwrap_or(Self::Nothing)
    }
}

/// Generates a fault, as a line of a conversation.
pub(crate) fn generate(tolerance: FaultTolerance, actors: &Actors, random: &mut Random) -> Option<String> {
    // A waiting caller would have to retry, and its update would be lost until then.
    if tolerance == FaultTolerance::Nothing || !actors.testbed.callers.is_empty() || random.chance(500_000) {
        return None;
    }
    let (here, any) = (&actors.testbed.clusters[actors.at], name(random.index(actors.testbed.clusters.len())));
    Some(match random.below(8) {
        0..3 if FaultTolerance::Failovers <= tolerance
            && here.outbound.is_empty()
            && here.states().all(survives_failover) =>
        {
            format!("move {} & forget-offers", name(1 - actors.at))
        }
        3 | 4 if FaultTolerance::Restarts <= tolerance => format!("at {any} restart"),
        5 if FaultTolerance::Restarts <= tolerance => format!("at {any} doubt"),
        6 if FaultTolerance::Restarts <= tolerance => "cut a b & join a b".into(),
        _ => format!("at {any} evict"),
    })
}

/// Whether a run has no state that a failover discards: a started or retried workflow task, or a sticky queue.
fn survives_failover(run: &MutableState) -> bool {
    let task = run.workflow_task.pending.as_ref();
    run.local.sticky.is_none() && task.is_none_or(|task| task.is_recorded && task.started.is_none())
}
