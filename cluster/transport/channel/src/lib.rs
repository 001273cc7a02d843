//! gRPC calls to another cluster, through whatever proxy is in between: a pool of connections, and the retry policy.
//!
//! The server and the CLI share both. This crate opens no connection itself. The modules are in reading order.

mod method;

mod retry;

mod connection;

mod pool;

mod transport;

pub use self::{
    pool::Pool,
    retry::{is_transient, with_retries, with_retries_for},
    transport::Transport,
};
