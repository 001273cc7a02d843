//! What a shard leaves undone in a soft-deleted namespace.
//!
//! The active cluster stays active, and replication goes on. Conflicts are still resolved, because that only records what callers were
//! promised earlier. All other tasks stay in their queues, and are reprocessed when the namespace is restored.

use alloc::format;

use crate::{
    io::{Call, Failure},
    namespace::Namespace,
    task::{TaskKind, TimerTask, TransferTask},
};

/// Whether a task waits for the restore. That includes the tasks that erase runs.
pub(super) fn holds_task(kind: &TaskKind) -> bool {
    !kind.needs_migration()
        && !matches!(kind, TaskKind::Transfer(TransferTask::Reapply) | TaskKind::Timer(TimerTask::Archive))
}

/// Refuses a call that does more than read. The failure is one that other namespaces' workflows retry.
pub(super) fn check_call(namespace: &Namespace, call: &Call) -> Result<(), Failure> {
    let only_reads = matches!(
        call,
        Call::View
            | Call::UnconfirmedView
            | Call::Describe
            | Call::DescribeActivityExecution
            | Call::DescribeOperation
            | Call::Divergence
            | Call::InputOutcomes(_)
    );
    if only_reads || !namespace.is_soft_deleted() {
        return Ok(());
    }
    Err(Failure::Unavailable(format!("namespace {} is soft-deleted", namespace.name)))
}
