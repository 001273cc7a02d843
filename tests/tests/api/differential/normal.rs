//! Normalizes the values that may differ between two servers, or between two runs of one server.
//!
//! Identifiers are numbered in order of appearance, so that their equality is still compared.

use serde_json::{Map, Value, json};
use tests::{
    dev::arrangement,
    raw::{self, Refusal},
};

use super::side::Step;

/// Fields whose presence is compared, but whose value is server-specific.
const OPAQUE: &[&str] = &[
    "activeCluster",
    "activeClusterName",
    "currentCluster",
    "clusterName",
    "currentRetryInterval",
    "executionDuration",
    "historySizeBytes",
    "longPollToken",
    "nextPageToken",
    "stateSizeBytes",
    "taskId",
    "taskToken",
    "temporal-callback-token",
];

/// Fields that are not compared at all: hints, and versions, which are zero only where nothing is global. The scripts about
/// deployments and rates compare `versioningInfo` and `effectiveRateLimit` under other names.
const IGNORED: &[&str] = &[
    "backlogCountHint",
    "clusters",
    "effectiveRateLimit",
    "failoverHistory",
    "failoverVersion",
    "forkEventVersion",
    "isGlobalNamespace",
    "parentInitiatedEventVersion",
    "pollerGroupId",
    "pollerGroupInfos",
    "pollerGroupsInfo",
    "pollerScalingDecision",
    // Temporal has it from 1.33 on. newest_api.rs tests it.
    "propagatedNexusSerializationContext",
    "version",
    "versioningInfo",
    // The real server uses this to distinguish activities from workflows.
    "TemporalNamespaceDivision",
];

/// Fields that show how a namespace is replicated. They are not compared if the script has run against two clusters.
const OF_REPLICATION: &[&str] = &[
    // Of a search attribute's or an endpoint's namespace.
    "global",
    // A standby counts the writes of its own store.
    "stateTransitionCount",
    // A replicated change of options states every setting, so that the newest change wins a conflict.
    "unsetVersioningOverride",
    // An entry of a namespace's data.
    "meridian.shares",
];

/// Whether a link is one of the marks by which clusters recognize an input that another cluster has recorded too.
fn is_mark(link: &Value) -> bool {
    link.to_string().contains("meridian.")
}

/// Normalizes the steps of one side.
pub(crate) fn steps(steps: Vec<Step>) -> Vec<Step> {
    let mut ids = Vec::new();
    let replace = |step: Step| Step {
        name: step.name,
        outcome: match step.outcome {
            Ok(response) => Ok(value(response, &mut ids)),
            Err(refusal) => Err(Refusal {
                details: refusal.details.into_iter().map(|detail| value(detail, &mut ids)).collect(),
                message: text(&refusal.message, &mut ids),
                code: refusal.code,
            }),
        },
    };
    steps.into_iter().map(replace).collect()
}

fn value(seen: Value, ids: &mut Vec<String>) -> Value {
    match seen {
        Value::Object(fields) => Value::Object(object(fields, ids)),
        Value::Array(items) => Value::Array(items.into_iter().map(|item| value(item, ids)).collect()),
        Value::String(seen) => Value::String(text(&seen, ids)),
        other => other,
    }
}

fn object(mut fields: Map<String, Value>, ids: &mut Vec<String>) -> Map<String, Value> {
    if arrangement().is_some() {
        // The link names the signal's request ID, by which the target recognizes a signal that both sides of a conflict have sent.
        let sends_signal = fields.contains_key("signalExternalWorkflowExecutionInitiatedEventAttributes");
        if let Some(Value::Array(links)) = fields.get_mut("links") {
            links.retain(|link| !is_mark(link) && !sends_signal);
        }
        fields.retain(|key, seen| !OF_REPLICATION.contains(&key.as_str()) && (key != "links" || *seen != json!([])));
    }
    let is_ignored = |key: &String| IGNORED.contains(&key.as_str());
    let is_empty = |key: &String, seen: &Value| {
        key == "indexedFields" && seen.as_object().is_some_and(|fields| fields.keys().all(is_ignored))
    };
    let fields = fields.into_iter().filter(|(key, seen)| !is_ignored(key) && !is_empty(key, seen));
    let replaced = fields.map(|(key, seen)| {
        let seen = match (key.as_str(), seen) {
            (opaque, _) if OPAQUE.contains(&opaque) => format!("<{key}>").into(),
            // A payload's bytes, which may contain a run id.
            ("data", Value::String(data)) => text(&raw::text(&data).unwrap_or(data), ids).into(),
            (_, seen) => value(seen, ids),
        };
        (text(&key, ids), seen)
    });
    replaced.collect()
}

/// Times become `<time>`, identifiers `<id 1>`, `<id 2>` and so on, measured durations whole seconds.
fn text(seen: &str, ids: &mut Vec<String>) -> String {
    if is_time(seen) {
        return "<time>".to_owned();
    }
    if let Some(seconds) = measured(seen) {
        return format!("<about {seconds:.0}s>");
    }
    let mut replaced = String::new();
    let mut rest = seen;
    while let Some(start) = find_uuid(rest) {
        let id = &rest[start..start + UUID.len()];
        let number = ids.iter().position(|known| known == id).unwrap_or_else(|| {
            ids.push(id.to_owned());
            ids.len() - 1
        });
        replaced += &format!("{}<id {}>", &rest[..start], number + 1);
        rest = &rest[start + UUID.len()..];
    }
    without_times(without_version(replaced + rest))
}

/// Schedules append the time of an action to the id of its workflow.
fn without_times(text: String) -> String {
    let is_here = |start: &usize| {
        matches(&text.as_bytes()[*start..], TIME) && text.as_bytes().get(start + TIME.len()) == Some(&b'Z')
    };
    match (0..text.len()).find(is_here) {
        Some(start) => {
            let rest = text[start + TIME.len() + 1..].to_owned();
            format!("{}<time>{}", &text[..start], without_times(rest))
        }
        None => text,
    }
}

/// Normalizes event versions in texts: a version is zero only where nothing is global.
fn without_version(text: String) -> String {
    let Some((before, rest)) = text.split_once(", version: ") else { return text };
    format!("{before}, version: <version>{}", rest.trim_start_matches(|digit: char| digit.is_ascii_digit()))
}

const TIME: &[u8] = b"0000-00-00T00:00:00";
const UUID: &[u8] = b"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";

fn is_time(text: &str) -> bool {
    text.ends_with('Z') && matches(text.as_bytes(), TIME)
}

/// The seconds of a duration with sub-millisecond precision, which no script requests.
fn measured(text: &str) -> Option<f64> {
    let seconds = text.strip_suffix('s')?;
    let (_, fraction) = seconds.split_once('.')?;
    if fraction.len() <= 3 { None } else { seconds.parse().ok() }
}

fn find_uuid(text: &str) -> Option<usize> {
    (0..text.len().saturating_sub(UUID.len() - 1)).find(|&start| matches(&text.as_bytes()[start..], UUID))
}

/// Whether the text starts like the pattern, where `0` is a digit and `x` a hexadecimal one.
fn matches(text: &[u8], pattern: &[u8]) -> bool {
    pattern.len() <= text.len()
        && text.iter().zip(pattern).all(|(byte, pattern)| match pattern {
            b'0' => byte.is_ascii_digit(),
            b'x' => byte.is_ascii_hexdigit(),
            _ => byte == pattern,
        })
}

#[test]
fn what_differs_is_replaced() {
    let check = |seen: &str, expected: &str| assert_eq!(text(seen, &mut Vec::new()), expected);
    let (one, two) = ("01a20b5d-e9c0-728d-80ab-f78cc4aa06b0", "11a20b5d-e9c0-728d-80ab-f78cc4aa06b0");
    check(one, "<id 1>");
    check(&format!("{two} is not {one} but {two}."), "<id 1> is not <id 2> but <id 1>.");
    check("2026-11-24T02:27:11.342337Z", "<time>");
    check("report-2026-11-24T02:27:11Z is over", "report-<time> is over");
    check("no identifier", "no identifier");
    check("0.960299568s", "<about 1s>");
    check("0.100s", "0.100s");
    check("event ID: 3, version: 12, at", "event ID: 3, version: <version>, at");
}
