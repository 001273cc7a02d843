//! Safe display of untrusted text. Names and IDs may contain escape sequences, line breaks and bidirectional control
//! characters. A terminal would interpret them, so they are escaped. JSON output preserves the original values.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An untrusted name, ID or message. It is always displayed on a single line.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct Text(String);

impl Text {
    /// The original text, unescaped.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Format the text as a table cell. Long text is truncated in the middle, so that it does not widen every row.
    pub fn cell(&self) -> String {
        let text = line(&self.0);
        let count = text.chars().count();
        if count <= MAX_CELL_WIDTH {
            return text;
        }
        let begin: String = text.chars().take(MAX_CELL_WIDTH / 2).collect();
        let end: String = text.chars().skip(count + 1 - MAX_CELL_WIDTH / 2).collect();
        format!("{begin}…{end}")
    }

    /// Join several texts into one cell.
    pub fn cells(all: &[Self], between: &str) -> String {
        all.iter().map(Self::cell).collect::<Vec<_>>().join(between)
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&line(&self.0))
    }
}

/// A count with its noun: `1 namespace`, `2 namespaces`.
pub fn plural<N: fmt::Display + From<u8> + PartialEq + Copy>(count: N, noun: &str) -> String {
    format!("{count} {noun}{}", if count == N::from(1) { "" } else { "s" })
}

/// A count with its noun and the verb that agrees with it: `1 run was`, `2 runs were`.
pub fn subject<N: fmt::Display + From<u8> + PartialEq + Copy>(count: N, noun: &str, [one, many]: [&str; 2]) -> String {
    format!("{} {}", plural(count, noun), if count == N::from(1) { one } else { many })
}

/// The verb for [`subject`] in the past tense.
pub const WAS: [&str; 2] = ["was", "were"];

/// What a cluster lacks: `3 events of 1 workflow`.
pub fn events_of_workflows(events: i64, workflows: i64) -> String {
    format!("{} of {}", plural(events, "event"), plural(workflows, "workflow"))
}

/// The first few of many names.
pub fn some_names(names: &[String]) -> String {
    let listed =
        names.iter().take(MAX_NAMES).map(|name| Text::from(name.as_str()).cell()).collect::<Vec<_>>().join(", ");
    if names.len() <= MAX_NAMES { listed } else { format!("{listed} and {} more", names.len() - MAX_NAMES) }
}

const MAX_NAMES: usize = 5;

/// Escape text so that it occupies a single line.
pub fn line(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escaping(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Escape text, keeping its line breaks.
pub fn lines(text: &str) -> String {
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// Escape a JSON document without changing its value. Apart from line breaks, such characters occur only in its
/// strings.
pub fn json(document: &str) -> String {
    let mut shown = String::with_capacity(document.len());
    for character in document.chars() {
        if character != '\n' && needs_escaping(character) {
            shown.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Whether a terminal interprets a character instead of displaying it. No such character is above U+FFFF.
pub fn needs_escaping(character: char) -> bool {
    let is_directional = ['\u{61c}', '\u{200e}', '\u{200f}'].contains(&character)
        || ('\u{2028}'..='\u{202e}').contains(&character)
        || ('\u{2066}'..='\u{2069}').contains(&character);
    character.is_control() || is_directional
}

/// Maximum width of a name in a table, in characters. Run IDs and most names are shorter.
const MAX_CELL_WIDTH: usize = 48;
