//! A member's outputs, and the write that some of them wait for.

use std::{collections::VecDeque, sync::Arc};

use super::Output;
use crate::decisions::Decisions;

/// Outputs. Those that depend on the state wait until it is durable.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    ready: VecDeque<Output>,
    /// Outputs that wait for the write in flight.
    held: VecDeque<Output>,
    /// Outputs that wait for the next write.
    next: VecDeque<Output>,
    is_changed: bool,
    is_writing: bool,
    /// The last decisions that were emitted.
    pub(super) decided: Arc<Decisions>,
}

/// The next item of the outbox.
pub(super) enum Next {
    /// The state has to be written.
    Write,
    Output(Output),
}

impl Outbox {
    /// An empty outbox, starting from these decisions.
    pub(super) fn new(decided: Arc<Decisions>) -> Self {
        Self { decided, ..Self::default() }
    }

    /// Marks the state as changed.
    pub(super) fn mark_changed(&mut self) {
        self.is_changed = true;
    }

    /// Queues an output that depends on the state.
    pub(super) fn push_after_write(&mut self, output: Output) {
        self.next.push_back(output);
    }

    /// Queues an output that need not wait for a write.
    pub(super) fn push_now(&mut self, output: Output) {
        self.ready.push_back(output);
    }

    /// Reports that the write in flight is durable.
    pub(super) fn written(&mut self) {
        self.is_writing = false;
        self.ready.append(&mut self.held);
    }

    pub(super) fn take(&mut self) -> Option<Next> {
        if self.ready.is_empty() && !self.is_writing {
            if self.is_changed {
                (self.is_changed, self.is_writing) = (false, true);
                self.held.append(&mut self.next);
                return Some(Next::Write);
            }
            self.ready.append(&mut self.next);
        }
        let output = self.ready.pop_front()?;
        if let Output::Decided(decisions) = &output {
            self.decided = decisions.clone();
        }
        Some(Next::Output(output))
    }
}
