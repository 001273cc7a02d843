//! Waits for a condition, never for a fixed time.

use std::{
    fmt::Debug,
    thread,
    time::{Duration, Instant},
};

/// How long anything may take before the test gives up. Generous: only a broken server exceeds it.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// The minimum pause between two polls of a condition.
pub const PAUSE: Duration = Duration::from_millis(5);

/// The pause before the next poll of a wait that began at `started`. It grows, because a poll may cost a process or a
/// call, and other tests need the CPU.
#[must_use]
pub fn pause(started: Instant) -> Duration {
    (started.elapsed() / 5).clamp(PAUSE, Duration::from_millis(100))
}

/// Polls until `check` succeeds.
///
/// # Panics
///
/// When it has not by the deadline. The message names `what` and the last error.
#[track_caller]
pub fn until<T, E: Debug>(what: &str, mut check: impl FnMut() -> Result<T, E>) -> T {
    let started = Instant::now();
    loop {
        match check() {
            Ok(found) => return found,
            Err(seen) if DEADLINE < started.elapsed() => panic!("waited in vain for {what}; last: {seen:?}"),
            Err(_) => thread::sleep(pause(started)),
        }
    }
}

/// Polls until `check` returns the expected value.
#[track_caller]
pub fn until_eq<T: Debug + PartialEq>(expected: &T, mut check: impl FnMut() -> T) {
    until(&format!("{expected:?}"), || {
        let seen = check();
        if seen == *expected { Ok(()) } else { Err(seen) }
    });
}

/// [`until`] for an async check.
///
/// # Panics
///
/// As [`until`].
pub async fn until_async<T, E: Debug>(what: &str, mut check: impl AsyncFnMut() -> Result<T, E>) -> T {
    let started = Instant::now();
    loop {
        match check().await {
            Ok(found) => return found,
            Err(seen) if DEADLINE < started.elapsed() => panic!("waited in vain for {what}; last: {seen:?}"),
            Err(_) => tokio::time::sleep(pause(started)).await,
        }
    }
}
