//! Fetches the token signing keys, at startup and periodically.

use std::{collections::BTreeMap, time::Duration};

use authorization::{Guard, Wanted};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::{
    network::web::{fetch, shown},
    ports::{Clock, Ports},
};

/// Fetches the keys from a guard's sources, and starts refreshing them periodically.
pub(crate) async fn keep(guard: Guard, ports: &Ports) {
    let mut asker = Asker { guard, clock: ports.now.clone(), failing: BTreeMap::new() };
    asker.ask().await;
    (ports.spawn)(Box::pin(async move {
        loop {
            sleep(LOOK_EVERY).await;
            asker.ask().await;
        }
    }));
}

struct Asker {
    guard: Guard,
    clock: Clock,
    /// The error of each source whose last fetch failed.
    failing: BTreeMap<usize, String>,
}

impl Asker {
    /// Fetches from the sources that are due.
    async fn ask(&mut self) {
        for Wanted { source, address } in self.guard.wanted(self.now()) {
            let answer = fetch(&address, PATIENCE).await;
            match self.guard.on_answer(source, answer, self.now()) {
                Ok(()) => {
                    if self.failing.remove(&source).is_some() {
                        info!(source = shown(&address), "fetching token signing keys succeeds again");
                    }
                }
                Err(problem) => {
                    // Log the same problem only once.
                    if self.failing.get(&source) != Some(&problem) {
                        warn!(
                            source = shown(&address),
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
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How long a source may take to respond.
const PATIENCE: Duration = Duration::from_secs(5);
