//! The JSON subset of search attributes: a scalar, or a list of scalars.
//!
//! Numbers are kept as text until their type is known, so that they lose no precision.

use alloc::{format, string::String, vec::Vec};

/// A value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Json<'d> {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A number, as written.
    Number(&'d str),
    /// A string.
    Text(String),
    /// A list of scalars.
    List(Vec<Self>),
}

/// Parses all of `data`. Returns `None` if it is not JSON, or has a structure that no search attribute has.
pub(super) fn parse(data: &[u8]) -> Option<Json<'_>> {
    let mut rest = space(core::str::from_utf8(data).ok()?);
    let value = match rest.strip_prefix('[') {
        Some(inside) => {
            rest = inside;
            Json::List(list(&mut rest)?)
        }
        None => scalar(&mut rest)?,
    };
    space(rest).is_empty().then_some(value)
}

/// Parses the rest of a list after its opening bracket.
fn list<'d>(rest: &mut &'d str) -> Option<Vec<Json<'d>>> {
    let mut items = Vec::new();
    *rest = space(rest);
    if let Some(after) = rest.strip_prefix(']') {
        *rest = after;
        return Some(items);
    }
    loop {
        *rest = space(rest);
        items.push(scalar(rest)?);
        *rest = space(rest);
        let sign = rest.chars().next()?;
        *rest = &rest[sign.len_utf8()..];
        match sign {
            ',' => {}
            ']' => return Some(items),
            _ => return None,
        }
    }
}

fn scalar<'d>(rest: &mut &'d str) -> Option<Json<'d>> {
    if let Some(inside) = rest.strip_prefix('"') {
        *rest = inside;
        return text(rest).map(Json::Text);
    }
    let end = rest.find([',', ']', ' ', '\t', '\n', '\r']).unwrap_or(rest.len());
    let (word, after) = rest.split_at(end);
    *rest = after;
    match word {
        "null" => Some(Json::Null),
        "true" => Some(Json::Bool(true)),
        "false" => Some(Json::Bool(false)),
        _ => is_number(word).then_some(Json::Number(word)),
    }
}

/// Whether a token is a number: digits without a leading zero, an optional fraction and an optional exponent.
fn is_number(word: &str) -> bool {
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let (number, exponent) = word.split_once(['e', 'E']).map_or((word, None), |(number, rest)| (number, Some(rest)));
    let (whole, fraction) = number.split_once('.').map_or((number, None), |(whole, rest)| (whole, Some(rest)));
    let whole = whole.strip_prefix('-').unwrap_or(whole);
    digits(whole)
        && (whole == "0" || !whole.starts_with('0'))
        && fraction.is_none_or(digits)
        && exponent.is_none_or(|exponent| digits(exponent.strip_prefix(['+', '-']).unwrap_or(exponent)))
}

/// Parses the rest of a string after its opening quote.
fn text(rest: &mut &str) -> Option<String> {
    let mut text = String::new();
    loop {
        let end = rest.find(|c| matches!(c, '"' | '\\' | '\0'..='\x1f'))?;
        text.push_str(&rest[..end]);
        let sign = rest.as_bytes()[end];
        *rest = &rest[end + 1..];
        match sign {
            b'"' => return Some(text),
            b'\\' => text.push(escaped(rest)?),
            _ => return None,
        }
    }
}

/// Parses an escape sequence after its backslash.
fn escaped(rest: &mut &str) -> Option<char> {
    let sign = rest.chars().next()?;
    *rest = &rest[sign.len_utf8()..];
    Some(match sign {
        '"' | '\\' | '/' => sign,
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'u' => {
            let first = unit(rest)?;
            // Characters outside the Basic Multilingual Plane are surrogate pairs.
            let second = match rest.strip_prefix("\\u") {
                Some(mut after) if (0xd800..0xdc00).contains(&first) => {
                    let second = unit(&mut after).filter(|second| (0xdc00..0xe000).contains(second));
                    second.inspect(|_| *rest = after)
                }
                _ => None,
            };
            let units = core::iter::once(first).chain(second);
            char::decode_utf16(units).next()?.unwrap_or(char::REPLACEMENT_CHARACTER)
        }
        _ => return None,
    })
}

/// Parses four hexadecimal digits.
fn unit(rest: &mut &str) -> Option<u16> {
    let (digits, after) = rest.split_at_checked(4)?;
    *rest = after;
    digits.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| u16::from_str_radix(digits, 16).ok())?
}

fn space(text: &str) -> &str {
    text.trim_start_matches([' ', '\t', '\n', '\r'])
}

/// Text as a JSON string.
#[must_use]
pub fn quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            ..=' ' if character != ' ' => quoted += &format!("\\u{:04x}", u32::from(character)),
            _ => quoted.push(character),
        }
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::{string::ToString, vec};

    #[test]
    fn values() {
        let text = |text: &str| Some(Json::Text(text.to_string()));
        for (json, expected) in [
            (" null ", Some(Json::Null)),
            ("true", Some(Json::Bool(true))),
            ("-0.5e+3", Some(Json::Number("-0.5e+3"))),
            ("\"a\\n\\\"\\u00e9\\/é\"", text("a\n\"é/é")),
            ("\"\\ud83d\\ude00\"", text("😀")),
            ("\"\\ud83d!\"", text("\u{fffd}!")),
            ("[ 1 , \"b\" ]", Some(Json::List(vec![Json::Number("1"), Json::Text("b".to_string())]))),
            ("[]", Some(Json::List(vec![]))),
            ("", None),
            ("01", None),
            ("1.", None),
            ("+1", None),
            ("1e", None),
            ("nulL", None),
            ("\"a", None),
            ("\"a\nb\"", None),
            ("\"\\x\"", None),
            ("\"\\u12\"", None),
            ("\"\\u+123\"", None),
            ("[1,]", None),
            ("[1", None),
            ("[[1]]", None),
            ("{}", None),
            ("1 2", None),
        ] {
            assert_eq!(parse(json.as_bytes()), expected, "{json}");
        }
        assert_eq!(parse(b"\"\xff\""), None);
    }

    proptest! {
        #[test]
        fn texts_come_back(text in ".*") {
            // Rust's escapes are JSON's for these.
            let json = std::format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
            let expected = text.chars().all(|c| c >= ' ').then(|| Json::Text(text.clone()));
            prop_assert_eq!(parse(json.as_bytes()), expected);
        }

        #[test]
        fn nothing_panics(data in prop::collection::vec(any::<u8>(), 0..40), text in "[\\[\\]\"\\\\u0-9a-f,. e-]{0,20}") {
            let _ = (parse(&data).is_some(), parse(text.as_bytes()).is_some());
        }
    }
}
