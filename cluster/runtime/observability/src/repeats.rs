//! Limits how often the same line is logged. A retry loop would otherwise bury the lines that explain it.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hasher},
    io,
    io::Write,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// An output that takes one whole entry with each write, as the log's formatter makes them.
pub(super) struct LimitedOutput<W>(Mutex<(W, Repeats)>);

impl<W> LimitedOutput<W> {
    pub(super) fn new(output: W) -> Self {
        Self(Mutex::new((output, Repeats::default())))
    }
}

impl<W: Write> Write for &LimitedOutput<W> {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        let (output, repeats) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Both formats begin with the time in UTC.
        let content = entry.splitn(2, |byte| *byte == b'Z').last().unwrap_or(entry);
        match (repeats.admit(content, Instant::now()), entry.trim_ascii_end()) {
            (None, _) => {}
            (Some(0), _) => output.write_all(entry)?,
            (Some(count), [b'{', fields @ .., b'}']) => {
                output.write_all(&[b"{", fields, format!(",\"suppressed\":{count}}}\n").as_bytes()].concat())?
            }
            (Some(count), text) => output.write_all(&[text, format!(" suppressed={count}\n").as_bytes()].concat())?,
        }
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).0.flush()
    }
}

/// By the hash of a line: when its period began, and how often it has occurred since.
#[derive(Default)]
struct Repeats(BTreeMap<u64, (Instant, u64)>);

impl Repeats {
    /// `None` if the line is suppressed. Otherwise, how many were since it was last written.
    fn admit(&mut self, line: &[u8], now: Instant) -> Option<u64> {
        if MAX_KNOWN_LINES <= self.0.len() {
            self.0.clear();
        }
        let mut hasher = DefaultHasher::new();
        hasher.write(line);
        let (since, count) = self.0.entry(hasher.finish()).or_insert((now, 0));
        if *since + PERIOD <= now {
            *since = now;
            return Some(std::mem::replace(count, 1).saturating_sub(MAX_REPEATS));
        }
        *count += 1;
        (*count <= MAX_REPEATS).then_some(0)
    }
}

/// Enough for an operator's own steps: the rotation of a CA logs the same line six times.
const MAX_REPEATS: u64 = 10;
const PERIOD: Duration = Duration::from_secs(60);
const MAX_KNOWN_LINES: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeats_are_counted_in_the_next_period() {
        for (line, counted) in
            [("@Z again", "60Z again suppressed=50"), (r#"{"at":"@Z"}"#, r#"{"at":"60Z","suppressed":50}"#)]
        {
            let output = LimitedOutput::new(Vec::new());
            for second in 0..=60 {
                (&output).write_all((line.replace('@', &second.to_string()) + "\n").as_bytes()).unwrap();
                tokio::time::advance(Duration::from_secs(1)).await;
            }
            (&output).write_all(b"61Z another\n").unwrap();
            let written = String::from_utf8(output.0.into_inner().unwrap().0).unwrap();
            assert_eq!(Vec::from_iter(written.lines().skip(10)), [counted, "61Z another"]);
        }
    }
}
