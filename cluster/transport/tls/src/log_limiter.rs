//! Rate-limits log lines that callers can cause. The limit is per kind, so that no kind drowns out another.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// Lets a few lines of each kind through, and counts the others.
#[derive(Debug, Default)]
pub struct LogLimiter(Mutex<BTreeMap<&'static str, Window>>);

#[derive(Debug)]
struct Window {
    since: Instant,
    lines: u32,
    withheld: u64,
}

impl LogLimiter {
    /// Returns `None` if a line of this kind must be suppressed. Otherwise returns how many were suppressed since the
    /// last one written.
    pub fn admit(&self, kind: &'static str) -> Option<u64> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let window = all.entry(kind).or_insert_with(|| Window { since: Instant::now(), lines: 0, withheld: 0 });
        if WINDOW <= window.since.elapsed() {
            (window.since, window.lines) = (Instant::now(), 0);
        }
        if window.lines == MAX_LINES {
            window.withheld += 1;
            return None;
        }
        window.lines += 1;
        Some(std::mem::take(&mut window.withheld))
    }
}

/// Maximum lines of one kind per [`WINDOW`].
const MAX_LINES: u32 = 5;

const WINDOW: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lines_are_limited_per_window() {
        let limiter = LogLimiter::default();
        let allowed = (0..100).filter(|_| limiter.admit("loud").is_some()).count();
        assert_eq!(allowed, MAX_LINES as usize);
        assert_eq!(limiter.admit("another"), Some(0));
        tokio::time::advance(WINDOW).await;
        assert_eq!(limiter.admit("loud"), Some(100 - u64::from(MAX_LINES)));
        assert_eq!(limiter.admit("loud"), Some(0));
    }
}
