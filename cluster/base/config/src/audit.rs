//! `global.audit`: the audit log's settings.

use std::path::PathBuf;

use crate::{report::Report, section::Section};

/// The audit log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Audit {
    /// The file to which the log is appended.
    pub file: PathBuf,
    /// Whether read-only calls and workers' task calls are logged too.
    pub logs_all_calls: bool,
}

impl Audit {
    /// Returns `Some(None)` if no audit log is configured.
    pub(crate) fn read(mut section: Section<'_>, report: &mut Report) -> Option<Option<Self>> {
        let is_empty = section.names().next().is_none();
        let file = section.text("file", report);
        let logs_all_calls = section.choice("calls", &[("changes", false), ("all", true)], report);
        let path = section.path("file");
        section.finish_strictly(report);
        let (file, logs_all_calls) = (file?, logs_all_calls?);
        if file.is_empty() && !is_empty {
            report.problem(path, "is missing; the file to which the audit log is appended is required");
            return None;
        }
        Some(Some(file).filter(|file| !file.is_empty()).map(|file| Self { file: file.into(), logs_all_calls }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::read;

    #[test]
    fn a_file_and_what_is_in_it() {
        let audit = |logs_all_calls| Some(Some(Audit { file: "/var/log/audit.json".into(), logs_all_calls }));
        let check =
            |text: &str, expected| assert_eq!(read("global.audit", text, Audit::read), (expected, vec![]), "{text}");
        check("", Some(None));
        check("{file: /var/log/audit.json}", audit(false));
        check("{file: /var/log/audit.json, calls: all}", audit(true));
    }

    #[test]
    fn mistakes() {
        let check = |text: &str, expected: &str| {
            assert_eq!(read("global.audit", text, Audit::read).1, [expected], "{text}");
        };
        check(
            "{calls: all}",
            "! global.audit.file: is missing; the file to which the audit log is appended is required",
        );
        check("{file: a, calls: none}", "! global.audit.calls: is \"none\"; allowed are: changes, all");
        check("{file: a, fiel: b}", "! global.audit.fiel: is not a known key; is file meant?");
    }
}
