//! Forbids references to numbered rules, sections and tables, which mean nothing without the text that they refer to.

use super::{files, none, root, text};

/// Words that precede the number of a place in a text.
const PLACES: &[&str] = &["api", "section", "Section", "table", "Table"];

/// Names that only look like labels: elliptic curves.
const NAMES: &[&str] = &["P-256", "P-384"];

#[test]
fn rules_are_said_and_not_numbered() {
    let mut findings = Vec::new();
    for file in files() {
        let text = text(&root().join(&file));
        let is_text = !text.contains(['\0', '\u{fffd}']);
        for (number, line) in text.lines().enumerate().filter(|_| is_text) {
            if let Some(label) = label(line) {
                let at = format!("{}:{}", file.display(), number + 1);
                findings.push(format!("{at}: {label} numbers a text that is not here: say the rule instead"));
            }
        }
    }
    none(&findings);
}

/// The first label of a line: one or two capitals with a number, a place with a number or a letter, or a number like 1.2 in
/// brackets.
fn label(line: &str) -> Option<String> {
    let is_number = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
    let is_rule = |word: &str| {
        let (capitals, number) = word.split_once('-').unwrap_or_default();
        !NAMES.contains(&word)
            && (1..=2).contains(&capitals.len())
            && capitals.chars().all(|c| c.is_ascii_uppercase())
            && is_number(number)
    };
    let is_section = |word: &str| {
        let inner =
            word.trim_end_matches(['.', ',', ';', ':']).strip_prefix('(').and_then(|word| word.strip_suffix(')'));
        let parts = inner.and_then(|inner| inner.split_once('.'));
        parts.is_some_and(|(chapter, section)| [chapter, section].iter().all(|part| part.parse::<u8>().is_ok()))
    };
    let is_place = |word: &str| PLACES.contains(&word.trim_start_matches('('));
    let is_letter = |word: &str| {
        let letter = word.trim_end_matches(|c: char| c.is_ascii_punctuation());
        letter.len() == 1 && letter.chars().all(|c| c.is_ascii_uppercase())
    };
    let words: Vec<&str> = line.split_whitespace().collect();
    words.iter().enumerate().find_map(|(index, word)| {
        let mut parts = word.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let number = words.get(index + 1).filter(|next| is_place(word) && (is_number(next) || is_letter(next)));
        let numbered = number.map(|number| format!("{word} {number}"));
        numbered.or_else(|| parts.find(|part| is_rule(part)).or(is_section(word).then_some(*word)).map(str::to_owned))
    })
}
