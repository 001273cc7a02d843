//! Short names for random or long values. `w#2` is the second run of workflow `w`, and `x*1000` is a thousand letters.

use std::collections::BTreeMap;

use replicator::ids::{RunId, RunKey};

#[derive(Default)]
pub(crate) struct Names {
    by_id: BTreeMap<String, String>,
    ids: BTreeMap<String, String>,
    runs: BTreeMap<String, usize>,
}

impl Names {
    pub(crate) fn add(&mut self, id: String, name: String) {
        self.ids.insert(name.clone(), id.clone());
        self.by_id.insert(id, name);
    }

    /// Assigns a run the next number of its workflow, unless it already has one.
    pub(crate) fn register_run(&mut self, run: &RunKey) {
        let id = run.run.to_string();
        if !self.by_id.contains_key(&id) {
            let workflow = run.workflow.workflow.as_str();
            let own = workflow.split_once(':').filter(|_| workflow.starts_with("temporal-sys"));
            let workflow = own.map_or(workflow, |(_, name)| name);
            let count = self.runs.entry(workflow.into()).or_default();
            *count += 1;
            let name = format!("{workflow}#{count}");
            self.add(id, name);
        }
    }

    /// Replaces the short names in a step with their values.
    pub(crate) fn expand(&self, text: &str) -> String {
        let mut long = String::new();
        for part in text.split_inclusive(SEPARATORS) {
            let word = part.trim_end_matches(SEPARATORS);
            match word.split_once("x*").and_then(|(before, count)| Some((before, count.parse().ok()?))) {
                Some((before, count)) => long.extend([before, &"x".repeat(count)]),
                None => long += self.ids.get(word).map_or(word, String::as_str),
            }
            long += &part[word.len()..];
        }
        long
    }

    /// The inverse of `expand`. Ids without a name become `<id>`.
    pub(crate) fn shorten(&self, mut text: &str) -> String {
        let mut short = String::new();
        while let Some(first) = text.chars().next() {
            let letters = text.bytes().take_while(|byte| *byte == b'x').count();
            let length = match text.get(..ID_LENGTH).filter(|id| id.as_bytes()[8] == b'-' && RunId::parse(id).is_ok()) {
                Some(id) => {
                    short += self.by_id.get(id).map_or("<id>", String::as_str);
                    ID_LENGTH
                }
                None if 9 < letters => {
                    short += &format!("x*{letters}");
                    letters
                }
                None => {
                    short.push(first);
                    first.len_utf8()
                }
            };
            text = &text[length..];
        }
        short.trim_end().into()
    }
}

/// The characters that separate the words of a step.
const SEPARATORS: [char; 7] = [' ', '=', '[', ']', '}', ';', '"'];

/// The length of an id, in characters.
const ID_LENGTH: usize = 36;
