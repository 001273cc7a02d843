//! The report as JUnit XML, with a test case for each run.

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
        // XML cannot hold these, nor control characters.
        lines(&format!("{document}\n")).replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
    }
}
