//! A file for each command.

pub(crate) mod conversations;
#[cfg(feature = "servers")]
pub(crate) mod file;
pub(crate) mod keep;
#[cfg(feature = "mutants")]
pub(crate) mod mutants;
#[cfg(feature = "defects")]
pub(crate) mod power;
pub(crate) mod replay;
pub(crate) mod run;
pub(crate) mod scenarios;
#[cfg(feature = "servers")]
pub(crate) mod servers;
pub(crate) mod shrink;
