//! Inserts mutants into the text of a file, so that one build has them all.

use std::{cmp::Reverse, ops::Range};

use crate::find::{Mutant, Replacement};

/// A file with mutants in it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Woven {
    /// Its text.
    pub text: String,
    /// The byte range of each mutant in the text, with its number.
    pub places: Vec<(u32, Range<usize>)>,
}

/// Inserts mutants into a text. Each is enabled only if its number is selected at run time.
#[must_use]
pub fn weave(text: &str, mutants: &[(u32, &Mutant)]) -> Woven {
    let mut mutants = mutants.to_vec();
    mutants.sort_by_key(|(_, mutant)| (mutant.range.start, Reverse(mutant.range.end)));
    let mut woven = Woven { text: String::new(), places: Vec::new() };
    woven.add(text, 0..text.len(), &mutants);
    woven
}

impl Woven {
    /// Add a part of the text, with the mutants that are in it.
    fn add(&mut self, text: &str, part: Range<usize>, mutants: &[(u32, &Mutant)]) {
        let (mut from, mut rest) = (part.start, mutants);
        while let Some(((number, mutant), later)) = rest.split_first() {
            let inside = later.partition_point(|(_, other)| other.range.start < mutant.range.end);
            self.text.push_str(&text[from..mutant.range.start]);
            let begin = self.text.len();
            let is_on = format!("crate::mutants::is_on({number})");
            let end = match &mutant.replacement {
                Replacement::Expression(replacement) => {
                    self.text.push_str(&format!("(if {is_on} {{ {replacement} }} else {{ "));
                    " })"
                }
                Replacement::Nothing => {
                    self.text.push_str(&format!("if !{is_on} {{ "));
                    " }"
                }
            };
            self.add(text, mutant.range.clone(), &later[..inside]);
            self.text.push_str(end);
            self.places.push((*number, begin..self.text.len()));
            (from, rest) = (mutant.range.end, &later[inside..]);
        }
        self.text.push_str(&text[from..part.end]);
    }

    /// The innermost mutant around a byte offset.
    #[must_use]
    pub fn at(&self, place: usize) -> Option<u32> {
        let around = self.places.iter().filter(|(_, range)| range.contains(&place));
        around.min_by_key(|(_, range)| range.len()).map(|(number, _)| *number)
    }
}

/// The support module for the copy of the core. It reports which mutant is selected, and records those that are
/// reached.
pub(crate) fn module(count: usize) -> String {
    let (chosen, reached) = (crate::CHOSEN, crate::REACHED);
    format!(
        r#"//! Says which mutant is on. Made by `simulate mutants`.
extern crate std;
static CHOSEN: std::sync::LazyLock<u32> =
    std::sync::LazyLock::new(|| std::env::var("{chosen}").ok().and_then(|text| text.parse().ok()).unwrap_or(0));
use std::sync::atomic::{{AtomicBool, Ordering::Relaxed}};
static REACHED: [AtomicBool; {count} + 1] = [const {{ AtomicBool::new(false) }}; {count} + 1];
#[allow(missing_docs)]
pub fn is_on(number: u32) -> bool {{
    let reached = &REACHED[number as usize];
    if !reached.load(Relaxed) && !reached.swap(true, Relaxed) && let Some(file) = std::env::var_os("{reached}") {{
        let file = std::fs::File::options().create(true).append(true).open(file);
        let _ = file.and_then(|mut file| std::io::Write::write_all(&mut file, std::format!("{{number}} ").as_bytes()));
    }}
    *CHOSEN == number
}}
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::find::find;

    #[test]
    fn mutants_may_be_inside_each_other() {
        let text = "fn f(a: u32) { if a < 2 && b() { c(a); } }";
        let found = find(text).expect("Rust");
        let pick = |what: &str| found.iter().find(|mutant| mutant.description == what).expect("it is there");
        let mutants = [
            (1, pick("`c(a)` is left out")),
            (2, pick("`a < 2` counts as true")),
            (3, pick("`3` instead of `2`")),
            (4, pick("`b()` counts as true")),
        ];
        let woven = weave(text, &mutants);
        let on = |number: u32| format!("crate::mutants::is_on({number})");
        let expected = format!(
            "fn f(a: u32) {{ if (if {} {{ true }} else {{ a < (if {} {{ 3 }} else {{ 2 }}) }}) && (if {} {{ true }} else {{ \
             b() }}) {{ if !{} {{ c(a); }} }} }}",
            on(2),
            on(3),
            on(4),
            on(1)
        );
        assert_eq!(woven.text, expected);
        assert_eq!(woven.at(expected.find("{ 3 }").expect("it is there")), Some(3));
        assert_eq!(woven.at(expected.find("a < ").expect("it is there")), Some(2));
        assert_eq!(woven.at(0), None);
    }
}
