//! State that the tasks of a run share, and how they wait.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

/// A value behind a lock. Clones share it.
#[derive(Default)]
pub(crate) struct Shared<T>(Arc<Mutex<T>>);

impl<T> Shared<T> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// Repeats an attempt until it succeeds. When the time is up, returns its last error.
pub(crate) async fn eventually<T, F>(within: Duration, mut attempt: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    let (deadline, mut last) = (Instant::now() + within, Status::deadline_exceeded("no response"));
    while Instant::now() < deadline {
        match timeout_at(deadline, attempt()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(status)) => last = status,
            Err(_) => break,
        }
        sleep(RETRY_INTERVAL).await;
    }
    Err(last)
}

/// An error for [`eventually`], unless a condition holds.
pub(crate) fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Status> {
    if holds { Ok(()) } else { Err(Status::failed_precondition(otherwise())) }
}

pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(250);
