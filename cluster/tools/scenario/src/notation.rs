//! How values are written in a scenario file.

use std::{fmt::Display, time::Duration};

/// A duration, without loss: `1m`, `1.5s`, `80ms`.
pub(crate) fn time(time: Duration) -> String {
    match time.as_secs() {
        0 if !time.is_zero() => format!("{}ms", f64::from(time.subsec_nanos()) / 1e6),
        seconds @ 1.. if seconds % 60 == 0 && time.subsec_nanos() == 0 => format!("{}m", seconds / 60),
        _ => format!("{}s", time.as_nanos() as f64 / 1e9),
    }
}

/// A text, in quotes unless YAML reads it the same without them.
pub(crate) fn text(text: &str) -> String {
    let is_plain = text.starts_with(|it: char| it.is_ascii_alphabetic())
        && !text.ends_with(' ')
        && text.chars().all(|it| it.is_ascii_alphanumeric() || " -_./@".contains(it))
        && !["null", "true", "false"].contains(&text.to_ascii_lowercase().as_str());
    if is_plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

/// A list of texts, on one line.
pub(crate) fn list(items: impl IntoIterator<Item: Display>) -> String {
    format!("[{}]", Vec::from_iter(items.into_iter().map(|it| text(&it.to_string()))).join(", "))
}

/// A further key of a map on one line, with its comma; nothing without a value.
pub(crate) fn option(key: &str, value: Option<impl Display>) -> String {
    value.map(|value| format!(", {key}: {value}")).unwrap_or_default()
}

/// Like [`option`], for a key that is false by default.
pub(crate) fn flag(key: &str, is_set: bool) -> String {
    option(key, is_set.then_some(true))
}
