//! A message is for people, and may be reworded. Code tells the causes of errors apart by a type, or by a detail of the status.

use super::{none, order::is_test, root, rust, text};

/// The files that may match on a text, and which text that is. None of them is an error that we are free to reword.
const MAY_MATCH: &[(&str, &str)] = &[
    ("cluster/control_plane/procedures/src/migration/settings.rs", "errors of Temporal"),
    ("cluster/services/frontend/src/service.rs", "errors of tonic"),
    ("cluster/storage/store/src/postgres/errors.rs", "errors of PostgreSQL"),
    ("cluster/tools/scenario_runner/src/audit/rewinds.rs", "the reasons of resets in a history"),
    ("cluster/tools/scenario_runner/src/balancer.rs", "errors of tonic"),
    ("cluster/transport/channel/src/retry.rs", "errors of Go's gRPC"),
];

#[test]
fn the_server_does_not_match_on_the_text_of_its_errors() {
    let mut findings = Vec::new();
    for file in
        rust().into_iter().filter(|it| (it.starts_with("cluster") || it.starts_with("replicator")) && !is_test(it))
    {
        let content = text(&root().join(&file));
        let code = content.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines =
            Vec::from_iter(code.lines().zip(1..).filter(|(line, _)| matches_on_text(line)).map(|(_, number)| number));
        match (MAY_MATCH.iter().find(|(listed, _)| file.as_os_str() == *listed), &lines[..]) {
            (Some((_, what)), []) => findings.push(format!("{}: it no longer matches on {what}", file.display())),
            (None, [_, ..]) => findings.push(format!("{}, lines {lines:?}: give the cause a type", file.display())),
            (Some(_), [_, ..]) | (None, []) => {}
        }
    }
    none(&findings);
}

#[test]
fn matching_is_told_from_other_uses_of_a_message() {
    let lines = [
        r#"status.message().contains("batch operations")"#,
        "status.message() == ABORTED",
        "reason.starts_with(RUN_DAMAGED)",
        "why.0.ends_with(TOO_LARGE)",
        "warn!(status = status.message())",
        "obstacle.is_empty()",
    ];
    assert_eq!(lines.map(matches_on_text), [true, true, true, true, false, false]);
}

fn matches_on_text(line: &str) -> bool {
    let texts = [".message()", "reason", "obstacle", "problem", "why", "why.0", "error.to_string()", "failed.0"];
    let searches = [".contains(", ".starts_with(", ".ends_with(", ".split_once(", ".strip_prefix(", ".strip_suffix("];
    let is_searched = texts.iter().any(|text| searches.iter().any(|search| line.contains(&format!("{text}{search}"))));
    let counts_lines = line.contains(r".contains('\n')");
    is_searched && !counts_lines || line.contains(".message() == ") || line.contains(".message() != ")
}
