//! What a reset keeps, drops and reapplies. Resets, rewinds and the plans of rewinds all use this code (`docs/internals/rewind.md`).
//!
//! A history is divided at a *cut*. The new run shares the events before the cut. Of the events after it, and of those of the later
//! runs, a [selection](selection::Selection) is reapplied. No history is held in memory: a [scan](scan::Scan) sees one batch at a time.
//!
//! [`selection`] and `work` judge single events, [`scan`] one history, and [`chain`] several. `plan` says what a rewind would
//! do with a chain, and `inputs` reapplies what was selected.

pub mod chain;
pub(super) mod inputs;
pub(super) mod plan;
pub mod scan;
pub mod selection;
mod work;
