//! The state of a standalone activity, and its encoding in the memo.

use proto::meridian::activity::v1::State;

use crate::{
    activity,
    workflow::{
        MutableState,
        kinds::{
            definition::{Definition, KindState, Marker},
            memo::Entry,
        },
        state::execution::Payloads,
    },
};

/// The state of a standalone activity: who cancelled or terminated it, and what callers can read after it closes.
pub(in crate::workflow) type ActivityState = State;

const STATE: Entry<ActivityState> = Entry::new("meridian-activity");

impl KindState for ActivityState {
    const DEFINITION: Definition =
        Definition { prefix: activity::PREFIX, plural: "standalone activities", marker: Marker::MemoKey(STATE.key) };

    fn decode(memo: &Payloads) -> Option<Self> {
        STATE.decode(memo)
    }

    fn encode(&self) -> Payloads {
        [STATE.encode(self)].into()
    }
}

impl MutableState {
    /// The state of a standalone activity. A malformed one counts as empty, so that the run can still be closed.
    pub(in crate::workflow) fn activity_state(&self) -> ActivityState {
        self.kind_state().unwrap_or_default()
    }
}
