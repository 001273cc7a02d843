//! A write stores nothing unnecessary. The summary of a run that clusters compare describes the run accurately.

use replicator::{
    io::Transaction,
    workflow::{MutableState, comparison::summary::Summary, external::pending::ExternalKind, state::execution::Phase},
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{ClusterEvent, Context, Rule};

pub(super) struct StoredState;

impl Rule for StoredState {
    fn invariant(&self) -> &'static str {
        "a store has what is needed of a run, and no more"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let ClusterEvent::Committed(transaction, before) = *observed else { return Ok(()) };
        check_pointer(transaction)?;
        context
            .written(transaction, before)
            .try_for_each(|(_, run)| check_children(run).and(check_summary(context, run)))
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

fn check_summary(context: Context<'_>, run: &MutableState) -> Verdict {
    let stored = context.here().store.run(&run.run).ok_or("a written run is not stored")?;
    let summary = Summary::from_record(stored.state).map_err(|malformed| malformed.to_string())?;
    let (phase, status) = match run.execution.phase {
        Phase::Running => (1, RUNNING),
        Phase::Zombie => (2, RUNNING),
        Phase::Closed(_) => (3, run.status().into()),
    };
    same("its summary", (summary.state_digest, summary.phase, summary.status), (run.digest(), phase, status))?;
    let mut branches = Vec::from_iter(run.histories.all().iter().map(|history| history.versions.to_string()));
    branches.sort();
    same("its current branch", branches.get(summary.current), Some(&run.histories.current().versions.to_string()))?;
    same("its branches", Vec::from_iter(summary.branches.into_iter().map(|(versions, _)| versions)), branches)
}

/// The status of an open run, also while it is paused.
const RUNNING: i32 = 1;
