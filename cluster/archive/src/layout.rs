//! The names of objects. Other programs rely on them: docs/archival.md is the contract.

use aws_lc_rs::digest::{SHA256, digest};
use replicator::{ids::RunKey, time::Timestamp};

/// A text of a user as the name of a folder.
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

/// The folder with all records.
pub(crate) const RECORDS: &str = "visibility";

/// How the names of records begin whose runs closed at this time: `visibility/2026-01-31/2359/59.000000000`.
pub(crate) fn moment(time: Timestamp) -> String {
    let time = prost_types::Timestamp::from(time.max(Timestamp::ZERO));
    let text = time.to_string();
    format!("{RECORDS}/{}/{}{}/{}.{:09}", &text[..10], &text[11..13], &text[14..16], &text[17..19], time.nanos)
}

/// How the names of the records of a workflow end.
pub(crate) fn ending(workflow: &str) -> String {
    format!("_{}.json", &hash(workflow)[..8])
}

/// The record of a run.
pub(crate) fn record(run: &RunKey, closed: Timestamp) -> String {
    format!("{}_{}{}", moment(closed), run.run, ending(run.workflow.workflow.as_str()))
}
