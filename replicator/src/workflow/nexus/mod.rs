//! Both ends of a Nexus operation. The caller has it among its `operations`, and hears of it by events (`news`). A
//! workflow that works on one has `callbacks`. The active cluster sends what either wants (`outbound`), and repeats what
//! fails (`attempts`). An operation may also be a run of its own (`kinds/standalone_operations`).

mod attempts;
mod callbacks;
mod describe;
pub(super) mod news;
mod operations;
mod outbound;
mod update_callbacks;

pub use callbacks::Callbacks;
pub use operations::{Operation, Operations};
pub use outbound::{Wanted, conclude, request, wanted};
