//! What the audit must know of a rewind.

use std::time::Duration;

/// A `rewind` step that has fired. Its times count from the start of the scenario.
#[derive(Clone, Debug)]
pub(crate) struct Rewind {
    pub(crate) namespace: String,
    /// The time to which it goes back.
    pub(crate) to: Duration,
    pub(crate) began: Duration,
    pub(crate) selection: Selection,
    /// Whether it has succeeded, in a scenario in which no fault can take its resets away again.
    pub(crate) must_have_effect: bool,
}

/// The workflows of a rewind.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Selection {
    All,
    /// A query may select runs by their status, and so asks to undo their cancellation or termination.
    ByQuery,
}
