//! An entry of the dynamic configuration whose value is a list of texts, and applies to the whole cluster.

use crate::{report::Report, section::Section};

/// Reads one entry. The inner `None` means that its constraints never apply here.
pub(crate) fn read(entry: Section<'_>, report: &mut Report) -> Option<Option<Vec<String>>> {
    let mut entry = entry.case_insensitive(report);
    // An empty list is a valid value, and differs from a missing one.
    let has_value = entry.names().any(|name| name.eq_ignore_ascii_case("value"));
    if !has_value {
        report.problem(entry.path("value"), "is missing; a list of texts is required");
    }
    let texts = entry.texts("value", report);
    let (is_limited, path) = (entry.is_set("constraints"), entry.path("constraints"));
    let is_limited = is_limited && entry.section("constraints", report)?.names().next().is_some();
    entry.finish_strictly(report);
    let texts = texts.filter(|_| has_value)?;
    if is_limited {
        report.notice(path, "has no effect: the setting is looked up without constraints");
        return Some(None);
    }
    Some(Some(texts.into_iter().map(|(_, text)| text).collect()))
}
