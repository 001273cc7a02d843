//! The entry points for untrusted input, each as a function of the received bytes. This crate does not mutate or
//! measure, and depends on no fuzzer. A target must return for any input; a panic is a finding.
//!
//! - [`caller`]: caller credentials, and the responses of key sources and authorization services.
//! - [`token`], [`filter`], [`http`], [`config`], [`history_file`]: input from callers and operators.
//! - [`gossip`]: input from other hosts, and from anyone else who can reach their port.
//! - [`frame`], [`shard`], [`namespace_task`], [`compressed_frame`]: input from peers, the second within a [`world`].
//! - [`history`], [`branch`]: data that peers send and the store keeps.
//! - [`run_row`], [`task_row`], [`namespace_row`]: data that only the store keeps.
//!
//! `tests/corpora.rs` runs them on every file of `tests/fuzz/corpus`; the fuzzers of `tests/fuzz` start from those
//! files.

pub mod chunks;
pub mod world;

mod caller;
mod containers;
mod frames;
mod gossip;
mod history;
mod http;
mod rows;
mod text;
mod token;

pub use self::{
    caller::caller,
    containers::{compressed_frame, history_file},
    frames::{Step, frame, namespace_task, shard},
    gossip::{CLUSTER, gossip, member},
    history::history,
    http::http,
    rows::{KINDS, branch, namespace_row, run_row, task_row},
    text::{config, filter},
    token::token,
};

/// A fuzz target, which accepts any bytes.
pub type Target = fn(&[u8]);

/// All targets by name. A target's fuzzer and its folder in `tests/fuzz/corpus` have the same name.
pub const TARGETS: [(&str, Target); 16] = [
    ("branch", branch),
    ("caller", caller),
    ("compressed_frame", compressed_frame),
    ("config", config),
    ("filter", filter),
    ("frame", frame),
    ("gossip", gossip),
    ("history", history),
    ("history_file", history_file),
    ("http", http),
    ("namespace_row", namespace_row),
    ("namespace_task", namespace_task),
    ("run_row", run_row),
    ("shard", shard),
    ("task_row", task_row),
    ("token", token),
];
