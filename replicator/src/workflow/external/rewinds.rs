//! How parents and children treat each other after a rewind (`docs/internals/rewind.md`).
//!
//! After an ordinary reset, a child's first result stands, as in Temporal. A rewind resets the children too, so a rewound parent
//! counts only on their current runs.

use core::time::Duration;

use proto::meridian::errand::v1::Sender;

use crate::{batch, ids::EventId, time::Timestamp, workflow::MutableState};

impl MutableState {
    /// If a rewind has created this run: when the last event that the rewind has kept was written.
    #[must_use]
    pub fn rewound_to(&self) -> Option<Timestamp> {
        batch::rewound_to(&self.reset_request_id)
    }

    /// Whether a rewind has created this run, and it waits for the child that an event of the closed run initiated. The closed run's
    /// parent close policy no longer applies to that child.
    pub(in crate::workflow) fn has_taken_over_child(&self, closed: &Self, initiated: EventId) -> bool {
        self.rewound_to().is_some()
            && self.execution.is_running()
            && self.pending_externals.child(initiated).is_some()
            && self.shares_event(closed, initiated)
    }

    /// Whether one run wrote the event with this ID for both runs.
    pub(in crate::workflow) fn shares_event(&self, other: &Self, event: EventId) -> bool {
        let writer = |state: &Self| state.lineage.original_run(state.run.run, event);
        writer(self) == writer(other)
    }

    /// Whether this child was rewound so recently that the parent's turn may yet come. A rewind resets the children first.
    pub(in crate::workflow) fn awaits_rewind_of(&self, parent: &Sender, now: Timestamp) -> bool {
        self.rewound_to().is_some() && parent.rewound_to.is_none() && now < self.start_time() + MAX_WAIT_FOR_PARENT
    }

    /// Whether an earlier run of the rewound sender started this child, after the reset point.
    pub(in crate::workflow) fn is_discarded_by(&self, parent: &Sender) -> bool {
        self.is_child_of_run_before(parent)
            && parent.rewound_to.is_some_and(|time| Timestamp::from(time) <= self.execution.start.time)
    }

    /// Whether the sender was rewound, and an earlier run of its workflow started this child.
    pub(in crate::workflow) fn is_child_of_run_before(&self, parent: &Sender) -> bool {
        let start = &self.execution.start;
        let runs = start.attributes.parent_workflow_execution.as_ref().zip(parent.execution.as_ref());
        runs.is_some_and(|(own, sender)| own.workflow_id == sender.workflow_id && own.run_id != sender.run_id)
            && start.attributes.parent_workflow_namespace_id == parent.namespace_id
            && parent.rewound_to.is_some()
    }
}

/// Long enough for a rewind to reset the siblings and then the parent, also across a failover.
const MAX_WAIT_FOR_PARENT: Duration = Duration::from_secs(60);
