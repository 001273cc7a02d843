//! Finds the runs whose started tasks a failover may have lost.
//!
//! Started workflow tasks are indexed in memory. Activities are found by their timeouts, in a scan of the timer queue
//! that reads a page only when the runs of the last one have been taken.

use alloc::collections::BTreeSet;

use super::reader::Page;
use crate::{
    ids::{NamespaceId, RunKey},
    task::{TaskKey, TaskKind, TimerTask},
};

/// The runs that were found, and the scan for more.
#[derive(Debug, Default)]
pub(super) struct LostTasks {
    pub(super) runs: BTreeSet<RunKey>,
    /// The namespaces whose activities are sought, and the key up to which they have been found.
    scan: Option<(BTreeSet<NamespaceId>, TaskKey)>,
}

impl LostTasks {
    /// Starts the scan again, so that the failovers of a whole region share one.
    pub(super) fn scan_activities(&mut self, namespace: NamespaceId) {
        let mut namespaces = self.scan.take().map(|(namespaces, _)| namespaces).unwrap_or_default();
        namespaces.insert(namespace);
        self.scan = Some((namespaces, TaskKey::MIN));
    }

    /// The key after which the scan needs a page.
    pub(super) fn needs_page(&self) -> Option<TaskKey> {
        self.scan.as_ref().filter(|_| self.runs.is_empty()).map(|(_, cursor)| *cursor)
    }

    /// Takes any page of the timer queue.
    pub(super) fn on_page(&mut self, page: &Page) {
        let is_needed = self.needs_page().is_some_and(|cursor| page.continues(cursor));
        let Some((namespaces, cursor)) = self.scan.take_if(|_| is_needed) else { return };
        let timeouts =
            page.between(cursor, page.through).filter(|task| task.kind == TaskKind::Timer(TimerTask::ActivityTimeout));
        self.runs
            .extend(timeouts.map(|task| &task.run).filter(|run| namespaces.contains(&run.workflow.namespace)).cloned());
        self.scan = (page.through < TaskKey::MAX).then_some((namespaces, page.through));
    }
}
