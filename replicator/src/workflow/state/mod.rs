//! The mutable state of a run: what it holds, how events change it, and how it is stored.

pub mod apply;
pub mod begin;
pub mod checked;
pub mod encoding;
pub(in crate::workflow) mod event_context;
pub mod execution;
pub mod external_payloads;
pub mod items;
pub mod mutable_state;
pub mod options;
pub mod pause;
pub mod size;
pub mod stored;
pub mod table;
