//! Object names. Other programs rely on them: docs/guides/archival.md is the contract.

use aws_lc_rs::digest::{SHA256, digest};
use replicator::{ids::RunKey, time::Timestamp};

/// Escapes user-supplied text for use as a folder name.
pub(crate) fn name(text: &str) -> String {
    let escaped = text.bytes().enumerate().map(|(at, byte)| match byte {
        b'.' if at > 0 => ".".into(),
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => char::from(byte).to_string(),
        _ => format!("!{byte:02X}"),
    });
    let name: String = escaped.collect();
    if name.len() <= 200 { name } else { format!("{}!!{}", &name[..100], hash(text)) }
}

fn hash(text: &str) -> String {
    digest(&SHA256, text.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The folder with the histories of a run.
pub(crate) fn histories(run: &RunKey) -> String {
    format!("histories/{}/{}", name(run.workflow.workflow.as_str()), run.run)
}

/// The folder of all visibility records.
pub(crate) const RECORDS: &str = "visibility";

/// The name prefix of records of runs that closed at `time`: `visibility/2026-01-31/2359/59.000000000`.
pub(crate) fn time_prefix(time: Timestamp) -> String {
    let time = prost_types::Timestamp::from(time.max(Timestamp::ZERO));
    let text = time.to_string();
    format!("{RECORDS}/{}/{}{}/{}.{:09}", &text[..10], &text[11..13], &text[14..16], &text[17..19], time.nanos)
}

/// The name suffix of a workflow's records.
pub(crate) fn workflow_suffix(workflow: &str) -> String {
    format!("_{}.json", &hash(workflow)[..8])
}

/// The name of a run's visibility record.
pub(crate) fn record(run: &RunKey, closed: Timestamp) -> String {
    format!("{}_{}{}", time_prefix(closed), run.run, workflow_suffix(run.workflow.workflow.as_str()))
}

/// Appended to the name of a record, this names the empty object that marks it as void.
pub(crate) const SUPERSEDED: &str = ".superseded";
