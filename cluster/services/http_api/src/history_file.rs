//! Reads the JSON files of histories that Temporal's command line, Web UI and SDKs write.
//!
//! A file may be large, and may not be a history at all. So only one event at a time becomes a tree.

use std::{borrow::Cow, fmt};

use prost::{Message as _, Name as _, bytes::Bytes};
use proto::{
    limits::{Limits, Violation},
    temporal::api::history::v1::HistoryEvent,
};
use serde::de::{DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Value, error::Category};

use crate::{
    reading::{Omitted, read_from_history_file},
    routes::POOL,
    tree::{Size, Tree},
};

/// What a history file has.
#[derive(Debug, PartialEq)]
pub struct HistoryFile {
    /// Oldest first.
    pub events: Vec<HistoryEvent>,
    /// The first few fields that this release of the API does not have.
    pub omitted_fields: Vec<String>,
}

/// Reads a history file.
///
/// # Errors
///
/// A sentence that names the position or the field that is wrong.
pub fn read_history_file(bytes: &[u8]) -> Result<HistoryFile, String> {
    let (text, mut reader) = (utf8(bytes), Reader::default());
    let mut parser = serde_json::Deserializer::from_slice(&text);
    if let Err(error) = reader.deserialize(&mut parser).and_then(|()| parser.end()) {
        return Err(reader.problem.unwrap_or_else(|| match error.classify() {
            Category::Eof => format!("the file is cut off at line {}", error.line()),
            Category::Data => format!("the file is not a history: {error}"),
            Category::Syntax | Category::Io => format!("the file is not JSON: {error}"),
        }));
    }
    let mut events = reader.events.ok_or("the file is not a history: it has no list `events`")?;
    if reader.has_next_page {
        return Err("the file has only a part of the history: it has a nextPageToken; export all of it".into());
    }
    // The Web UI once exported the events in the order in which it showed them.
    if events.is_sorted_by(|newer, older| older.event_id < newer.event_id) {
        events.reverse();
    }
    Ok(HistoryFile { events, omitted_fields: Vec::from_iter(reader.omitted.take()) })
}

/// Finds the list of events: at the top, or under the keys `history` and `events`.
#[derive(Default)]
struct Reader {
    events: Option<Vec<HistoryEvent>>,
    /// Of the lists and maps of all events.
    entries: usize,
    omitted: Omitted,
    has_next_page: bool,
    /// What is wrong with an event. The parser would append a position.
    problem: Option<String>,
}

impl Reader {
    fn event(&mut self, index: usize, tree: Value) -> Result<HistoryEvent, String> {
        let (limits, name) = (Limits::INTERNAL, HistoryEvent::full_name());
        if limits.per_field <= index {
            return Err(format!("the file exceeds the limit of {} events", limits.per_field));
        }
        let kind = POOL.get_message_by_name(&name).expect("the API has events");
        // The HTTP API writes payloads in shorthand.
        let event = read_from_history_file(&kind, tree.clone(), false, &self.omitted)
            .or_else(|error| read_from_history_file(&kind, tree, true, &self.omitted).map_err(|_| error));
        let encoded =
            event.map_err(|error| error.within(index.to_string()).within("events").to_string())?.encode_to_vec();
        let problem = |what: &dyn fmt::Display| format!("events.{index}: {what}");
        self.entries += limits.count(&name, &encoded).map_err(|violation| problem(&violation))?;
        if limits.total < self.entries {
            return Err(problem(&Violation::Total(limits.total)));
        }
        let event = HistoryEvent::decode(Bytes::from(encoded)).map_err(|error| problem(&error))?;
        if event.event_id == 0 { Err(problem(&"is not an event: it has no eventId")) } else { Ok(event) }
    }
}

impl<'de> DeserializeSeed<'de> for &mut Reader {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Reader {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list `events`")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        if self.events.is_some() {
            return Err(A::Error::custom("it has a second list of events"));
        }
        let mut events = Vec::new();
        while let Some(tree) = items.next_element_seed(Tree(&Size::default()))? {
            let event = self.event(events.len(), tree);
            events.push(event.map_err(|problem| A::Error::custom(self.problem.insert(problem)))?);
        }
        self.events = Some(events);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(key) = entries.next_key::<String>()? {
            match key.as_str() {
                "history" | "events" => entries.next_value_seed(&mut *self)?,
                "nextPageToken" | "next_page_token" => {
                    self.has_next_page |=
                        entries.next_value::<Option<String>>()?.is_some_and(|token| !token.is_empty());
                }
                _ => _ = entries.next_value::<IgnoredAny>()?,
            }
        }
        Ok(())
    }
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
            let events = read_history_file(&file).unwrap().events;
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
        assert_eq!((encoded.events.len(), encoded.omitted_fields.len()), (10, 0));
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
        assert_eq!(error(r#"{"events": [{"id": 1}]}"#), "events.0: is not an event: it has no eventId");
        let first_page = format!(r#"{{"history": {{"events": [{EVENT}]}}, "nextPageToken": "AQ=="}}"#);
        assert!(error(&first_page).starts_with("the file has only a part of the history"));
        let endless = format!("[{}]", vec![r#"{"eventId": 1}"#; 65_537].join(","));
        assert_eq!(error(&endless), "the file exceeds the limit of 65536 events");
    }

    #[test]
    fn files_of_other_releases_are_read() {
        let second = r#"{"eventId": 2, "eventTime": {"seconds": "60", "nanos": 5}, "eventType": "WorkflowTaskFailed",
            "workflowTaskFailedEventAttributes": {"cause": "OfTheFuture", "workerVersioningId": null, "identity": "w"}}"#;
        let file =
            read_history_file(format!(r#"{{"events": [{second}, {EVENT}], "nextPageToken": ""}}"#).as_bytes()).unwrap();
        let times = file.events.iter().map(|event| (event.event_id, event.event_time.map(|it| (it.seconds, it.nanos))));
        assert_eq!(Vec::from_iter(times), [(1, None), (2, Some((60, 5)))]);
        let omitted = ["cause", "workerVersioningId"].map(|name| format!("WorkflowTaskFailedEventAttributes.{name}"));
        assert_eq!(file.omitted_fields, omitted);
    }
}
