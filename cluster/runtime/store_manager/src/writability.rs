//! Whether the store takes writes. The shards' commits are the evidence, and a probe while there are none.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use replicator::io::CommitOutcome;
use store::{Store, Unavailable};
use tokio::time::{Instant, sleep, timeout};

/// The outcomes of this process's latest writes. Clones share them.
#[derive(Clone, Default)]
pub struct Writability(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    has_committed: bool,
    /// When the first and the last of a series of failed commits ended. A full disk may still have room for the probe.
    failing: Option<(Instant, Instant)>,
    probe_fault: Option<String>,
}

impl Writability {
    pub(crate) fn on_commit(&self, result: &Result<CommitOutcome, Unavailable>) {
        let mut state = self.lock();
        match result {
            Ok(CommitOutcome::Committed) => *state = State { has_committed: true, ..State::default() },
            Ok(CommitOutcome::ConditionFailed | CommitOutcome::ShardOwnershipLost) => {}
            Ok(CommitOutcome::Unavailable | CommitOutcome::Unknown) | Err(_) => {
                let (now, series) = (Instant::now(), state.failing.filter(|(_, last)| last.elapsed() < FAILURE_AGE));
                state.failing = Some((series.map_or(now, |(first, _)| first), now));
            }
        }
    }

    /// Why writes fail, as a clause. One lost connection is no fault.
    pub fn fault(&self) -> Option<String> {
        let state = self.lock();
        let is_failing =
            state.failing.is_some_and(|(first, last)| RETRY_DELAY <= last - first && last.elapsed() < FAILURE_AGE);
        state.probe_fault.clone().or_else(|| is_failing.then(|| "its store refuses the writes of workflows".into()))
    }

    /// Probes for as long as the process runs.
    pub async fn probe(self, store: Arc<dyn Store>) {
        let mut has_failed = false;
        loop {
            sleep(if has_failed { RETRY_DELAY } else { PROBE_INTERVAL }).await;
            if std::mem::take(&mut self.lock().has_committed) {
                has_failed = false;
                continue;
            }
            let fault = match timeout(PROBE_TIMEOUT, write(&*store)).await {
                Ok(Ok(())) => None,
                Ok(Err(cause)) => Some(format!("its store refuses writes: {cause}")),
                Err(_) => Some("its store does not answer".into()),
            };
            let (is_repeated, mut state) = (std::mem::replace(&mut has_failed, fault.is_some()), self.lock());
            state.probe_fault = fault.filter(|_| is_repeated && !state.has_committed);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A conflict is a success, too: another process has just written the document.
async fn write(store: &dyn Store) -> Result<(), Unavailable> {
    let version = store.document(DOCUMENT).await?.map(|(version, _)| version);
    store.put_document(DOCUMENT, version, Bytes::new()).await.map(drop)
}

const DOCUMENT: &str = "write probe";
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// How long failed commits count. A proxy sends no calls to a faulty cluster, so no later commit may disprove them.
const FAILURE_AGE: Duration = Duration::from_secs(5);
