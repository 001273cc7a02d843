//! Payloads as the bodies of requests and responses.

use bytes::Bytes;
use prost::Message;
use proto::temporal::api::common::v1::Payload;

use crate::headers::JSON;

/// Converts a payload to a content type, which may be empty, and a body.
pub(crate) fn write(payload: Option<&Payload>) -> (String, Bytes) {
    let Some(payload) = payload else { return Default::default() };
    let entry = |name: &str| {
        let plain = |text: &&str| text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
        payload.metadata.get(name).and_then(|value| str::from_utf8(value).ok()).filter(plain)
    };
    let encoding = entry("encoding").filter(|_| payload.external_payloads.is_empty()).unwrap_or_default();
    let kind = match (encoding, payload.metadata.len(), entry("messageType"), entry("type")) {
        ("binary/null", 1, ..) if payload.data.is_empty() => String::new(),
        ("json/plain", 1, ..) => JSON.into(),
        ("binary/plain", 1, ..) => BYTES.into(),
        ("json/protobuf", 2, Some(name), _) => format!("{JSON}; format=protobuf; message-type=\"{name}\""),
        ("binary/protobuf", 2, Some(name), _) => format!("{PROTOBUF}; message-type=\"{name}\""),
        (UNKNOWN, 2, _, Some(kind)) => kind.into(),
        _ => return (TEMPORAL_PAYLOAD.into(), payload.encode_to_vec().into()),
    };
    (kind, payload.data.clone())
}

/// Converts a body to a payload.
pub(crate) fn read(content_type: &str, data: Bytes) -> Result<Payload, &'static str> {
    let mut parts = content_type.split(';').map(str::trim);
    let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
    let name = parts.find_map(|part| part.strip_prefix("message-type=")).map(|name| name.trim_matches('"'));
    let (encoding, more) = match (kind.as_str(), name) {
        (TEMPORAL_PAYLOAD, _) if proto::limits::Limits::PUBLIC.check::<Payload>(&data).is_err() => {
            return Err("the body is no payload within the limits of a request");
        }
        (TEMPORAL_PAYLOAD, _) => return Payload::decode(data).map_err(|_| "the body is no payload"),
        ("", _) if data.is_empty() => ("binary/null", None),
        (JSON, None) => ("json/plain", None),
        (BYTES, None) => ("binary/plain", None),
        (JSON, Some(name)) => ("json/protobuf", Some(("messageType", name))),
        (PROTOBUF, Some(name)) => ("binary/protobuf", Some(("messageType", name))),
        _ => (UNKNOWN, Some(("type", content_type))),
    };
    let metadata = [("encoding", encoding)].into_iter().chain(more);
    let metadata = metadata.map(|(name, value)| (name.to_owned(), value.to_owned().into())).collect();
    Ok(Payload { metadata, data, ..Payload::default() })
}

const BYTES: &str = "application/octet-stream";
const PROTOBUF: &str = "application/x-protobuf";
/// The content type of a body that is a whole payload message, with its metadata.
const TEMPORAL_PAYLOAD: &str = "application/x-temporal-payload";
/// The encoding for a content type that maps to no other encoding.
const UNKNOWN: &str = "unknown/nexus-content";
