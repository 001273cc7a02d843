//! The report as JUnit XML, with a test case for each run.

use std::fmt::Display;

use askama::Template;
use reports::text::lines;

use super::summary::Report;

#[derive(Template)]
#[template(path = "junit.xml")]
struct Document<'a> {
    report: &'a Report,
    failures: usize,
}

impl Report {
    /// The XML document.
    #[must_use]
    pub fn junit(&self) -> String {
        let document =
            Document { report: self, failures: self.runs.iter().filter(|run| !run.failures.is_empty()).count() };
        xml(&document)
    }
}

/// The text of a document, without the characters that XML cannot hold.
pub(crate) fn xml(document: &impl Display) -> String {
    lines(&format!("{document}\n")).replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
}
