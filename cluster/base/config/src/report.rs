//! What is wrong with a file, and which of its keys have no effect.

use std::{collections::BTreeMap, fmt, mem};

/// Something that must be changed before a server can start with this file.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Problem {
    /// Dotted path of the key, such as `persistence.numHistoryShards`; empty when the file as a whole is meant.
    pub path: String,
    /// What is wrong and what is allowed.
    pub text: String,
    /// The key's line, if known; for a missing key, the line of its section.
    pub line: Option<u32>,
}

/// A key without effect: it is unknown, or does nothing here.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Notice {
    /// Dotted path of the key.
    pub path: String,
    /// Why the key has no effect.
    pub text: String,
    /// The key's line, if known.
    pub line: Option<u32>,
}

/// Collects problems and notices while a file is read.
#[derive(Debug, Default)]
pub struct Report {
    problems: Vec<Problem>,
    notices: Vec<Notice>,
    /// Line numbers, by key path.
    lines: BTreeMap<String, u32>,
}

impl Problem {
    /// Creates a problem for a key that was read earlier, or for the file as a whole.
    #[must_use]
    pub fn new(path: impl Into<String>, text: impl Into<String>) -> Self {
        Self { path: path.into(), text: text.into(), line: None }
    }
}

impl Report {
    /// Reports what is wrong with the key at `path`.
    pub fn problem(&mut self, path: String, text: impl Into<String>) {
        self.problems.push(Problem::new(path, text));
    }

    pub(crate) fn notice(&mut self, path: String, text: impl Into<String>) {
        self.notices.push(Notice { path, text: text.into(), line: None });
    }

    /// Records the line of the key at `path`.
    pub(crate) fn record_line(&mut self, path: String, line: u32) {
        self.lines.entry(path).or_insert(line);
    }

    /// The line of a key, or of the section in which it is missing.
    pub fn line(&self, mut path: &str) -> Option<u32> {
        loop {
            if let Some(line) = self.lines.get(path) {
                return Some(*line);
            }
            path = &path[..path.rfind(['.', '['])?];
        }
    }

    /// Returns `value`, unless a problem was reported. A reader that returns no value reports why, so a missing value
    /// without a problem is a bug here, not a bad file.
    pub(crate) fn into_result<T>(mut self, value: Option<T>) -> Result<(T, Vec<Notice>), Vec<Problem>> {
        let (mut problems, mut notices) = (mem::take(&mut self.problems), mem::take(&mut self.notices));
        problems.iter_mut().for_each(|problem| problem.line = self.line(&problem.path));
        notices.iter_mut().for_each(|notice| notice.line = self.line(&notice.path));
        if problems.is_empty() {
            Ok((value.expect("a missing value must have a reported problem"), notices))
        } else {
            Err(problems)
        }
    }

    /// A line for each problem, marked `!`, then one for each notice, marked `~`.
    #[cfg(test)]
    pub(crate) fn lines(&self) -> Vec<String> {
        let problems = self.problems.iter().map(|problem| format!("! {problem}"));
        let notices = self.notices.iter().map(|notice| format!("~ {notice}"));
        problems.chain(notices).collect()
    }
}

/// Formats the result of reading a whole file as [`Report::lines`] does, but without line numbers.
#[cfg(test)]
pub(crate) fn without_lines<T>(read: Result<(T, Vec<Notice>), Vec<Problem>>) -> String {
    let report = match read {
        Ok((_, notices)) => Report { notices, ..Report::default() },
        Err(problems) => Report { problems, ..Report::default() },
    };
    let problems = report.problems.into_iter().map(|problem| Problem { line: None, ..problem }).collect();
    let notices = report.notices.into_iter().map(|notice| Notice { line: None, ..notice }).collect();
    Report { problems, notices, ..Report::default() }.lines().join("\n")
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        finding(f, self.line, &self.path, &self.text)
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        finding(f, self.line, &self.path, &self.text)
    }
}

fn finding(f: &mut fmt::Formatter<'_>, line: Option<u32>, path: &str, text: &str) -> fmt::Result {
    if let Some(line) = line {
        write!(f, "line {line}: ")?;
    }
    if path.is_empty() { write!(f, "{text}") } else { write!(f, "{path}: {text}") }
}
