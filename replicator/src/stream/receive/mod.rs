//! Applies a peer's replication task to a draft.
//!
//! **A task is applied once, is a duplicate, or waits for what it lacks** (invariant 16). Each function therefore first checks
//! everything that could be an [`Obstacle`], and only then changes the draft. The exception is [`Obstacle::Refused`], after
//! which the draft is dropped.

mod attempts;
mod creation;
mod deletions;
mod events;

use super::{
    Incoming,
    incoming::IncomingKind,
    outcome::{Obstacle, Received},
};
use crate::workflow::transaction::draft::Draft;

/// Applies a replication task to the draft. The runs that it concerns must be loaded if they exist.
///
/// # Errors
///
/// What must happen first, or why the task cannot be applied.
pub fn receive(draft: &mut Draft<'_>, incoming: &Incoming) -> Result<Received, Obstacle> {
    let id = incoming.run.run;
    match &incoming.kind {
        IncomingKind::History(history) => events::receive_history(draft, id, history),
        IncomingKind::Reference { versions, last, new_run, state } => {
            match (events::receive_reference(draft, id, versions, *last, new_run.as_deref())?, state) {
                (Received::Duplicate, Some(state)) => attempts::receive_peer_state(draft, id, versions, state),
                (Received::Duplicate, None) if incoming.hides_run => Ok(deletions::receive_hiding(draft, id, *last)?),
                (received, _) => Ok(received),
            }
        }
        // Callbacks and buffered events travel in the message of an activity's attempt.
        IncomingKind::Activity { versions, attributes } if !attributes.meridian_callbacks.is_empty() => {
            Ok(attempts::receive_callbacks(draft, id, versions, attributes)?)
        }
        IncomingKind::Activity { versions, attributes } if !attributes.meridian_signals.is_empty() => {
            attempts::receive_buffered(draft, id, versions, &attributes.meridian_signals)
        }
        IncomingKind::Activity { versions, attributes } => attempts::receive_attempt(draft, id, versions, attributes),
        IncomingKind::Deletion { removal, events_missing: true } => {
            deletions::receive_stand_in(draft, id, removal.as_deref())
        }
        IncomingKind::Deletion { removal, events_missing: false } => {
            deletions::receive_removal(draft, id, removal.as_deref())
        }
    }
}
