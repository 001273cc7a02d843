//! Reads the JSON files of histories that Temporal's command line, Web UI and SDKs write.

use std::borrow::Cow;

use proto::temporal::api::history::v1::HistoryEvent;
use serde_json::Value;

use crate::{reading::read_from_history_file, routes::POOL, tree};

/// The events of a history file.
///
/// # Errors
///
/// A sentence that names the position or the field that is wrong.
pub fn read_history_file(bytes: &[u8]) -> Result<Vec<HistoryEvent>, String> {
    let mut root = tree::parse(&utf8(bytes)).map_err(|error| match error.is_eof() {
        true => format!("the file is cut off at line {}", error.line()),
        false => format!("the file is not JSON: {error}"),
    })?;
    for key in ["history", "events"] {
        root = root.get_mut(key).map(Value::take).unwrap_or(root);
    }
    let Value::Array(events) = root else { return Err("the file is not a history: it has no list `events`".into()) };
    let kind = POOL.get_message_by_name("temporal.api.history.v1.HistoryEvent").expect("the API has events");
    let read = |(index, event): (usize, Value)| {
        // The HTTP API writes payloads in shorthand.
        let event = read_from_history_file(&kind, event.clone(), false)
            .or_else(|error| read_from_history_file(&kind, event, true).map_err(|_| error));
        let event = event.map_err(|error| error.within(index.to_string()).within("events").to_string())?;
        event.transcode_to().map_err(|error| format!("events.{index}: {error}"))
    };
    events.into_iter().enumerate().map(read).collect()
}

/// The text without a byte order mark. PowerShell redirects output as UTF-16.
fn utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    let decode = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = rest.as_chunks().0.iter().copied().map(unit).collect();
        Cow::Owned(String::from_utf16_lossy(&units).into_bytes())
    };
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => Cow::Borrowed(rest),
        [0xff, 0xfe, rest @ ..] => decode(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode(rest, u16::from_be_bytes),
        _ => Cow::Borrowed(bytes),
    }
}

#[cfg(test)]
mod tests {
    use proto::temporal::api::enums::v1::EventType;

    use super::*;

    const EVENT: &str = r#"{"eventId": "1", "eventType": "TimerFired", "timerFiredEventAttributes": {"timerId": "t"}}"#;

    #[test]
    fn every_form_of_a_file_is_read() {
        let plain = format!(r#"{{"events": [{EVENT}]}}"#);
        let utf16: Vec<u8> = "\u{feff}".encode_utf16().chain(plain.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        let texts = [format!("\u{feff}{plain}\r\n"), format!("[{EVENT}]"), format!(r#"{{"history": {plain}}}"#), plain];
        for file in texts.map(String::into_bytes).into_iter().chain([utf16]) {
            let events = read_history_file(&file).unwrap();
            assert_eq!(
                Vec::from_iter(events.iter().map(|it| (it.event_id, it.event_type()))),
                [(1, EventType::TimerFired)]
            );
        }
    }

    /// One run with payloads of every encoding, as Temporal's Web UI 2.54 exports it.
    const ENCODED: &str = include_str!("../samples/web-ui-encoded.json");
    const HUMAN_READABLE: &str = include_str!("../samples/web-ui-human-readable.json");

    #[test]
    fn both_exports_of_the_web_ui_have_the_same_events() {
        let encoded = read_history_file(ENCODED.as_bytes()).unwrap();
        assert_eq!(encoded.len(), 10);
        assert_eq!(read_history_file(HUMAN_READABLE.as_bytes()).unwrap(), encoded);
    }

    #[test]
    fn a_damaged_payload_is_not_taken_for_shorthand() {
        let error = read_history_file(ENCODED.replace("NDI=", "N?I=").as_bytes()).unwrap_err();
        assert!(error.starts_with("events.6.activityTaskCompletedEventAttributes.result.payloads.0: "), "{error}");
    }

    #[test]
    fn errors_say_what_is_wrong() {
        let error = |text: &str| read_history_file(text.as_bytes()).unwrap_err();
        assert_eq!(error("{\n\"events\": [{"), "the file is cut off at line 2");
        assert_eq!(error("Progress:"), "the file is not JSON: expected value at line 1 column 1");
        assert_eq!(error(r#"{"name": "x"}"#), "the file is not a history: it has no list `events`");
        assert_eq!(error(r#"{"events": [{"id": 1}]}"#), "events.0.id: is not a field of HistoryEvent");
    }
}
