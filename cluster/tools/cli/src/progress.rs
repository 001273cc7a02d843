//! How a long command shows its progress, on standard error.

use std::{
    io,
    io::{IsTerminal, Write},
};

use reports::{progress::REPORT_INTERVAL, text};
use tokio::time::Instant;

use crate::{output::write_note, terminal};

/// Reports progress.
pub(crate) fn note(text: &str) {
    write_note(&format!("meridian: {text}"));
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
        let is_terminal = terminal::current().is_none() && io::stderr().is_terminal();
        Self { label, unit, is_terminal, reported: Instant::now() }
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
