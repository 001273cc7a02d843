//! What a kind of execution has to provide, and how a run's state of that kind is read.

use crate::workflow::{MutableState, state::execution::Payloads};

/// The state that a kind of execution keeps in the memo of its run. The memo is its stored and replicated encoding.
pub trait KindState: Sized {
    /// How runs of the kind are named and recognised.
    const DEFINITION: Definition;

    /// Read the state from a memo. `None`: an entry is missing or malformed.
    fn decode(memo: &Payloads) -> Option<Self>;

    /// The memo entries that hold the state.
    fn encode(&self) -> Payloads;
}

/// How runs of one kind are named and recognised.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// The prefix of their workflow ids.
    pub(super) prefix: &'static str,
    /// The kind's name in messages.
    pub(super) plural: &'static str,
    /// Distinguishes them from a workflow that was given such an id under an earlier release.
    pub(super) marker: Marker,
}

/// A property that only the server gives a run.
#[derive(Clone, Copy, Debug)]
pub(super) enum Marker {
    /// This workflow type.
    WorkflowType(&'static str),
    /// A memo entry with this key.
    MemoKey(&'static str),
}

impl Definition {
    /// Whether a run is of the kind. Decodes nothing.
    pub(super) fn matches(self, run: &MutableState) -> bool {
        run.run.workflow.workflow.as_str().starts_with(self.prefix)
            && match self.marker {
                Marker::WorkflowType(name) => run.execution.start.workflow_type() == name,
                Marker::MemoKey(key) => run.execution.memo.contains_key(key),
            }
    }
}

impl MutableState {
    /// The run's state as an execution of one kind. `None`: it is of another kind, or its state is malformed.
    #[must_use]
    pub fn kind_state<S: KindState>(&self) -> Option<S> {
        if S::DEFINITION.matches(self) { S::decode(&self.execution.memo) } else { None }
    }
}
