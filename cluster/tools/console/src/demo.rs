//! The controls that `meridian demo` adds to the first page.

use futures_util::future::BoxFuture;
use tonic::Status;

/// The demo, as the console sees it.
pub trait Controls: Send + Sync {
    /// What to show now.
    fn panel(&self) -> Panel;

    /// Handle a click on the button with this key.
    fn press<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), Status>>;
}

/// The state of the demo.
pub struct Panel {
    /// The workload's figures, with their labels.
    pub counts: Vec<(&'static str, String)>,
    /// One for each fault.
    pub buttons: Vec<Button>,
}

/// Causes a fault, or undoes it.
pub struct Button {
    /// Identifies the fault.
    pub key: &'static str,
    /// What a click does.
    pub label: &'static str,
    /// Whether the fault is in effect.
    pub is_undo: bool,
}
