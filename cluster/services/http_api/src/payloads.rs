//! Temporal's payload shorthand: a payload that holds JSON is written as that JSON.
//!
//! The full form is `{"metadata": {"encoding": ...}, "data": ...}` with all bytes in base64, which is tedious to write
//! by hand. Either form may be sent: a value that has the shape of the full form is taken as a payload.

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
    prelude::BASE64_STANDARD,
};
use serde_json::{Map, Value, json};

/// Expands a shorthand value to a payload in full form.
pub(crate) fn expand(value: Value) -> Result<Value, String> {
    if is_full_form(&value) {
        return Ok(value);
    }
    let (metadata, value) = match value {
        Value::Null => return Ok(json!({"metadata": {"encoding": BASE64_STANDARD.encode(NULL)}})),
        Value::Object(mut fields) => match fields.remove(MESSAGE_TYPE_FIELD) {
            None => (json!({"encoding": BASE64_STANDARD.encode(PLAIN)}), Value::Object(fields)),
            Some(Value::String(kind)) => {
                let (encoding, kind) = (BASE64_STANDARD.encode(PROTO), BASE64_STANDARD.encode(kind));
                (json!({"encoding": encoding, "messageType": kind}), Value::Object(fields))
            }
            Some(_) => return Err(format!("{MESSAGE_TYPE_FIELD} is not the name of a message")),
        },
        value => (json!({"encoding": BASE64_STANDARD.encode(PLAIN)}), value),
    };
    Ok(json!({"metadata": metadata, "data": BASE64_STANDARD.encode(value.to_string())}))
}

/// The full form of a value in a history file that has the fields of a payload; `None` for any other value.
///
/// The Web UI's "Human Readable" export writes a payload whose data is JSON without base64, and leaves the others as they are.
pub(crate) fn from_history_file(value: &Value) -> Option<Value> {
    let encoding = value.get("metadata")?.get("encoding").filter(|it| it.is_string())?;
    let mut fields = value.as_object().filter(|fields| has_only_payload_fields(fields))?.clone();
    // `binary/plain` is valid base64 too, but not of a text.
    if bytes(encoding).is_some_and(|name| name.is_ascii()) {
        return Some(fields.into());
    }
    for entry in fields.get_mut("metadata")?.as_object_mut()?.values_mut() {
        if let Value::String(text) = entry {
            *text = BASE64_STANDARD.encode(&text);
        }
    }
    if let Some(data) = fields.remove("data").filter(|_| encoding.as_str().map(str::as_bytes) != Some(NULL)) {
        fields.insert("data".into(), BASE64_STANDARD.encode(data.to_string()).into());
    }
    Some(fields.into())
}

/// Returns the shorthand of a payload, if it is lossless. A `binary/null` payload stays in full form, as in Temporal's
/// server, so that it is not mistaken for JSON's null.
pub(crate) fn shorten(payload: &Value) -> Option<Value> {
    let fields = payload.as_object()?;
    let metadata = fields.get("metadata")?.as_object()?;
    if fields.keys().any(|name| !["metadata", "data"].contains(&name.as_str())) {
        return None;
    }
    let data = || bytes(fields.get("data")?);
    match bytes(metadata.get("encoding")?)?.as_slice() {
        PLAIN if metadata.len() == 1 => serde_json::from_slice(&data()?).ok(),
        PROTO if metadata.len() == 2 => {
            let kind = String::from_utf8(bytes(metadata.get("messageType")?)?).ok()?;
            let mut message: Map<String, Value> = serde_json::from_slice(&data()?).ok()?;
            message.insert(MESSAGE_TYPE_FIELD.to_owned(), kind.into());
            Some(message.into())
        }
        NULL if metadata.len() == 1 && fields.len() == 1 => Some(payload.clone()),
        _ => None,
    }
}

/// Whether a value has all the fields of a payload in full form, and no others.
fn is_full_form(value: &Value) -> bool {
    let Some(fields) = value.as_object() else { return false };
    let Some(metadata) = fields.get("metadata").and_then(Value::as_object) else { return false };
    let Some(encoding) = metadata.get("encoding").and_then(bytes) else { return false };
    let has_data = match fields.get("data") {
        Some(data) => bytes(data).is_some(),
        None => encoding == NULL,
    };
    has_data && metadata.values().all(|value| bytes(value).is_some()) && has_only_payload_fields(fields)
}

fn has_only_payload_fields(fields: &Map<String, Value>) -> bool {
    fields.keys().all(|name| ["metadata", "data", "externalPayloads"].contains(&name.as_str()))
}

/// Decodes a base64 string, in either alphabet.
fn bytes(value: &Value) -> Option<Vec<u8>> {
    let text = value.as_str()?;
    let alphabet = if text.contains(['-', '_']) { alphabet::URL_SAFE } else { alphabet::STANDARD };
    let config = GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    GeneralPurpose::new(&alphabet, config).decode(text).ok()
}

/// Payload encodings.
const PLAIN: &[u8] = b"json/plain";
const PROTO: &[u8] = b"json/protobuf";
const NULL: &[u8] = b"binary/null";

/// The field that names the message type of a protobuf payload.
const MESSAGE_TYPE_FIELD: &str = "_protoMessageType";

#[cfg(test)]
mod tests {
    use super::*;

    fn payload(encoding: &str, data: &str) -> Value {
        json!({"metadata": {"encoding": BASE64_STANDARD.encode(encoding)}, "data": BASE64_STANDARD.encode(data)})
    }

    #[test]
    fn values_and_their_payloads() {
        let check = |value: Value, data: &str| {
            let payload = payload("json/plain", data);
            assert_eq!(expand(value.clone()).as_ref(), Ok(&payload), "{value}");
            assert_eq!(shorten(&payload), Some(value));
        };
        check(json!("x"), r#""x""#);
        check(json!(0.1), "0.1");
        check(json!(u64::MAX), "18446744073709551615");
        check(json!([null, {"a": []}]), r#"[null,{"a":[]}]"#);
        check(json!({"metadata": 1}), r#"{"metadata":1}"#);
        check(
            json!({"metadata": {"encoding": "no base64!"}, "data": ""}),
            r#"{"data":"","metadata":{"encoding":"no base64!"}}"#,
        );
    }

    #[test]
    fn messages_name_their_type() {
        let value = json!({"a": 1, "_protoMessageType": "one.Message"});
        let mut payload = payload("json/protobuf", r#"{"a":1}"#);
        payload["metadata"]["messageType"] = BASE64_STANDARD.encode("one.Message").into();
        assert_eq!(expand(value.clone()).as_ref(), Ok(&payload));
        assert_eq!(shorten(&payload), Some(value));
        assert!(expand(json!({"_protoMessageType": 1})).is_err());
    }

    #[test]
    fn what_is_written_out_stays() {
        for written in [payload("json/plain", "1"), payload("binary/plain", "\0"), payload("own", "")] {
            assert_eq!(expand(written.clone()), Ok(written));
        }
        let nothing = json!({"metadata": {"encoding": BASE64_STANDARD.encode("binary/null")}});
        assert_eq!(expand(Value::Null).as_ref(), Ok(&nothing));
        assert_eq!(expand(nothing.clone()).as_ref(), Ok(&nothing));
        assert_eq!(shorten(&nothing), Some(nothing));
    }

    #[test]
    fn what_would_be_lost_is_written_out() {
        let mut more = payload("json/plain", "1");
        more["metadata"]["encryption-key-id"] = BASE64_STANDARD.encode("7").into();
        for payload in [more, payload("json/plain", "no JSON"), payload("binary/plain", "1"), json!({})] {
            assert_eq!(shorten(&payload), None, "{payload}");
        }
    }
}
