//! The built-in application: its workflow, its workers and its clients.

pub(crate) mod calls;
pub(crate) mod load;
pub(crate) mod nexus;
pub(crate) mod worker;
pub(crate) mod workflow;
