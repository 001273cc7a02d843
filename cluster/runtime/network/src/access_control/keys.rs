//! Fetches the token signing keys, at startup and periodically.

use std::{collections::BTreeMap, time::Duration};

use adapters::{
    Ports,
    web::{fetch, redacted},
};
use authorization::{Guard, KeyFetch};
use environment::Clock;
use tokio::time::sleep;
use tracing::{info, warn};

/// Fetches the keys from a guard's sources, and starts refreshing them periodically.
pub(crate) async fn fetch_and_refresh(guard: Guard, ports: &Ports) {
    let mut fetcher = KeyFetcher { guard, clock: ports.now.clone(), failing: BTreeMap::new() };
    fetcher.fetch_due().await;
    (ports.spawn)(Box::pin(async move {
        loop {
            sleep(POLL_INTERVAL).await;
            fetcher.fetch_due().await;
        }
    }));
}

struct KeyFetcher {
    guard: Guard,
    clock: Clock,
    /// The error of each source whose last fetch failed.
    failing: BTreeMap<usize, String>,
}

impl KeyFetcher {
    /// Fetches from the sources that are due.
    async fn fetch_due(&mut self) {
        for KeyFetch { source, address } in self.guard.due_fetches(self.now()) {
            let response = fetch(&address, FETCH_TIMEOUT).await;
            match self.guard.on_fetched(source, response, self.now()) {
                Ok(()) => {
                    if self.failing.remove(&source).is_some() {
                        info!(source = redacted(&address), "fetching token signing keys succeeds again");
                    }
                }
                Err(problem) => {
                    // Log the same problem only once.
                    if self.failing.get(&source) != Some(&problem) {
                        warn!(
                            source = redacted(&address),
                            problem, "cannot load token signing keys; while the source is down, cached keys last a day"
                        );
                        self.failing.insert(source, problem);
                    }
                }
            }
        }
    }

    fn now(&self) -> i64 {
        (self.clock)().seconds()
    }
}

/// How often the sources are checked for being due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a source may take to respond.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
