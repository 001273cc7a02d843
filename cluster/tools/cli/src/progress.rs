//! How a long command shows its progress, on standard error.

use std::{
    io::{self, IsTerminal, Write},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::{Failed, output::write_note, text, time::format_duration};

/// Reports progress.
pub(crate) fn note(text: &str) {
    write_note(&format!("meridian: {text}"));
}

/// Waits until `pending` returns nothing, and reports what it returns meanwhile. Fails if that stays the same for
/// `patience`.
pub(crate) async fn wait_for(
    patience: Duration,
    mut pending: impl AsyncFnMut() -> Result<Option<String>, Failed>,
) -> Result<(), Failed> {
    let (mut last, mut changed, mut reported) = (String::new(), Instant::now(), Instant::now());
    // An error is retried: a process may be restarting.
    while let Some(state) = pending().await.unwrap_or_else(|failed| Some(failed.0)) {
        if state != last {
            (last, changed) = (state, Instant::now());
        } else if patience < changed.elapsed() {
            return Err(Failed(format!(
                "no progress for {}: {last}; run the command again to go on",
                format_duration(patience)
            )));
        }
        if REPORT_INTERVAL <= reported.elapsed() {
            note(&format!("waiting: {last}"));
            reported = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// A progress bar. If standard error is no terminal, a line is printed every few seconds instead.
pub(crate) struct Bar {
    label: String,
    /// What is counted, in the plural.
    unit: &'static str,
    is_terminal: bool,
    reported: Instant,
}

impl Bar {
    pub(crate) fn new(label: String, unit: &'static str) -> Self {
        Self { label, unit, is_terminal: io::stderr().is_terminal(), reported: Instant::now() }
    }

    /// Shows how many are done. The total is an estimate.
    pub(crate) fn show(&mut self, done: i64, total: i64) {
        let (label, unit, total) = (text::line(&self.label), self.unit, total.max(done).max(1));
        if self.is_terminal {
            let filled = usize::try_from(done.saturating_mul(BAR_WIDTH as i64) / total).unwrap_or(0);
            let _ignored =
                write!(io::stderr(), "\r{label} [{:<BAR_WIDTH$}] {done} of {total} {unit}", "#".repeat(filled));
        } else if REPORT_INTERVAL <= self.reported.elapsed() {
            note(&format!("{label}: {done} of {total} {unit}"));
            self.reported = Instant::now();
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        if self.is_terminal {
            let _ignored = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

const BAR_WIDTH: usize = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
