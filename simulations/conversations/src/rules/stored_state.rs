//! A write stores nothing unnecessary.

use replicator::{
    io::Transaction,
    workflow::{MutableState, external::pending::ExternalKind},
};
use simulations::checkers::verdict::{Verdict, require};

use super::{ClusterEvent, Context, Rule};

pub(super) struct StoredState;

impl Rule for StoredState {
    fn invariant(&self) -> &'static str {
        "a store has what is needed of a run, and no more"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let ClusterEvent::Committed(transaction, before) = *observed else { return Ok(()) };
        check_pointer(transaction)?;
        context.written(transaction, before).try_for_each(|(_, run)| check_children(run))
    }
}

/// A standby may receive a run and its deletion together. It then removes a pointer that it never had.
fn check_pointer(transaction: &Transaction) -> Verdict {
    let stays =
        transaction.current.as_ref().is_some_and(|pointer| pointer.next.is_some() && pointer.expected == pointer.next);
    require(!stays, "the current-run pointer is written only when it changes")
}

fn check_children(run: &MutableState) -> Verdict {
    let has_input = run.pending_externals.table.iter().any(|(_, external)| match &external.kind {
        ExternalKind::Child(child) if child.started.is_some() => {
            let it = &child.attributes;
            let has_labels = it.memo.is_some() || it.search_attributes.is_some() || child.user_metadata.is_some();
            it.input.is_some() || it.header.is_some() || has_labels
        }
        _ => false,
    });
    require(!has_input, "a parent drops a child's input once the child has started")
}
