//! Says what a long operation is waiting for.

use std::{fmt::Display, time::Duration};

use tokio::time::{Instant, sleep};

use crate::time::format_duration;

/// Waits until `pending` returns nothing, and reports what it returns meanwhile. Fails if that stays the same for
/// `patience`.
pub async fn wait_for<E: Display>(
    patience: Duration,
    note: impl Fn(&str),
    mut pending: impl AsyncFnMut() -> Result<Option<String>, E>,
) -> Result<(), String> {
    let (mut last, mut changed, mut reported) = (String::new(), Instant::now(), Instant::now());
    // An error is retried: a process may be restarting.
    while let Some(state) = pending().await.unwrap_or_else(|failed| Some(failed.to_string())) {
        if state != last {
            (last, changed) = (state, Instant::now());
        } else if patience < changed.elapsed() {
            return Err(format!(
                "no progress for {}: {last}; run the command again to go on",
                format_duration(patience)
            ));
        }
        if REPORT_INTERVAL <= reported.elapsed() {
            note(&format!("waiting: {last}"));
            reported = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two reports of progress.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(3);
