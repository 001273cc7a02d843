//! The steps of an operator's procedures.
//!
//! Each procedure uses a cluster only through its gRPC services. So the command line, the console and a server can all run
//! the same steps. Nothing here parses an option or prints.

pub mod drills;
pub mod holds;
pub mod migration;
pub mod overview;
pub mod policies;
pub mod replacement;
pub mod rewinds;
