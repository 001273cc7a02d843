//! The state of a standalone Nexus operation, and its encoding in the memo.

use proto::meridian::nexus::v1::Standalone;

use crate::{
    nexus,
    workflow::{
        MutableState,
        kinds::{
            definition::{Definition, KindState, Marker},
            memo::Entry,
        },
        state::execution::Payloads,
    },
};

/// The state of a standalone Nexus operation: who cancelled or terminated it, and what callers can read after it
/// closes.
pub(in crate::workflow) type OperationState = Standalone;

const STATE: Entry<OperationState> = Entry::new("meridian-nexus");

impl KindState for OperationState {
    const DEFINITION: Definition =
        Definition { prefix: nexus::PREFIX, plural: "standalone Nexus operations", marker: Marker::MemoKey(STATE.key) };

    fn decode(memo: &Payloads) -> Option<Self> {
        STATE.decode(memo)
    }

    fn encode(&self) -> Payloads {
        [STATE.encode(self)].into()
    }
}

impl MutableState {
    /// The state of a standalone Nexus operation. A malformed one counts as empty, so that the run can still be closed.
    pub(in crate::workflow) fn operation_state(&self) -> OperationState {
        self.kind_state().unwrap_or_default()
    }
}
