//! Signals by which the system asks a process to stop.

use tokio::{
    select,
    signal::unix::{Signal, SignalKind, signal},
};

/// Catches stop signals from its creation on. Before that, they end the process.
pub struct Signals(Option<[Signal; 2]>);

impl Signals {
    /// Installs the signal handlers.
    #[must_use]
    pub fn listen() -> Self {
        let both = [signal(SignalKind::terminate()), signal(SignalKind::interrupt())];
        match both {
            [Ok(terminate), Ok(interrupt)] => Self(Some([terminate, interrupt])),
            // Without handlers, the default actions apply.
            _ => Self(None),
        }
    }

    /// Waits for a request to stop, which may have arrived already: SIGTERM, or SIGINT from a keyboard.
    pub async fn stop_requested(&mut self) {
        match &mut self.0 {
            Some([terminate, interrupt]) => select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            },
            None => std::future::pending().await,
        }
    }
}
