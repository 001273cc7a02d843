//! Both ends of a Nexus operation. The caller tracks it in `operations`, and its progress is recorded as events
//! (`events.rs`). A workflow that handles an operation has `callbacks`. The active cluster sends the requests of both
//! (`outbound`) and retries failed ones (`attempts`). An operation may also be a run of its own
//! (`kinds/standalone_operations`).

mod attempts;
mod callbacks;
mod completion;
mod describe;
pub(super) mod events;
pub mod lost_handlers;
mod operations;
mod outbound;
mod update_callbacks;

pub use callbacks::Callbacks;
pub use operations::{Operation, Operations};
pub use outbound::{PendingOutbound, conclude, pending_outbound, request};
