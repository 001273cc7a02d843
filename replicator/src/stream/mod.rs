//! Replication streams between two shards: what is sent, what is received, and the progress of both ends.
//!
//! The source sends its tasks with a watermark below which every task has been sent. The target applies them, in order
//! per workflow, and acknowledges a watermark below which every task is durable. So a broken stream causes redelivery,
//! never a gap.
//!
//! A watermark is only a number. Two checks make it a statement about content: the target's newest task must be one that the source
//! has written ([`terms`]), and the source must find every task that it has written ([`written`], [`scan`]).

pub mod backlog;
pub(crate) mod erased_rivals;
pub mod import;
pub mod incoming;
pub mod lanes;
pub mod outcome;
pub mod outgoing;
pub mod pacing;
mod positions;
pub mod queue;
pub mod receive;
pub mod relay;
pub mod resync;
pub mod salvage;
pub mod scan;
pub mod source;
pub mod survivor;
pub mod tail;
pub mod target;
pub mod temporal;
pub mod terms;
pub mod translation;
pub mod whole_run;
pub mod window;
pub mod written;

pub use backlog::{Backlog, BacklogLimit};
pub use incoming::Incoming;
pub use lanes::Lanes;
pub use queue::ReplicationQueue;
pub use resync::Resyncs;
pub use source::Source;
pub use tail::Tail;
pub use target::{PeerContact, Target};
