//! Replication between two shards: what is sent, what is received, and how far both have come.
//!
//! A source sends its tasks and says up to which id that is all. A target applies them, each workflow in order, and
//! says up to which id everything is durable. Nothing else is remembered about a peer, so a broken stream costs
//! repetition, never a gap.

pub mod backlog;
pub mod incoming;
pub mod lanes;
pub mod outgoing;
pub mod queue;
pub mod receive;
pub mod seeds;
pub mod source;
pub mod survivor;
pub mod tail;
pub mod target;
pub mod whole_run;

pub use backlog::{Backlog, BacklogLimit};
pub use incoming::Incoming;
pub use lanes::Lanes;
pub use queue::ReplicationQueue;
pub use seeds::Seeds;
pub use source::Source;
pub use tail::Tail;
pub use target::{Heard, Target};
