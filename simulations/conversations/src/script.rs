//! Reads and writes script files of conversations.

use std::sync::LazyLock;

/// A sequence of steps, each with its expected output.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Conversation {
    /// The name of its file.
    pub file: String,
    /// What it shows, as a sentence.
    pub title: String,
    /// Its steps and comments.
    pub steps: Vec<Step>,
}

/// One line of a script, with its expected output.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Step {
    /// Its line in the file, from 1.
    pub line: usize,
    /// The text of that line.
    pub text: String,
    /// The responses, events and reports that follow.
    pub output: Vec<String>,
}

/// The conversations embedded in the binary.
pub static ALL: LazyLock<Vec<Conversation>> = LazyLock::new(|| {
    let files: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/scripts.rs"));
    files.iter().flat_map(|(file, text)| read(file, text)).collect()
});

/// Parses the conversations of a file.
#[must_use]
pub fn read(file: &str, text: &str) -> Vec<Conversation> {
    let mut all: Vec<Conversation> = Vec::new();
    for (line, text) in (1..).zip(text.lines()).filter(|(_, text)| !text.trim().is_empty()) {
        let (None, Some(Conversation { steps, .. })) = (text.strip_prefix(TITLE), all.last_mut()) else {
            all.push(Conversation {
                file: file.into(),
                title: text.trim_start_matches(TITLE).into(),
                steps: Vec::new(),
            });
            continue;
        };
        match (steps.last_mut(), text.strip_prefix(CONTINUATION), text.strip_prefix(OUTPUT)) {
            (Some(step), Some(more), _) => step.output.last_mut().unwrap_or(&mut step.text).extend([" ", more]),
            (Some(step), None, Some(output_line)) => step.output.push(output_line.into()),
            _ => steps.push(Step { line, text: text.into(), output: Vec::new() }),
        }
    }
    all
}

/// Formats conversations as the text of a file.
#[must_use]
pub fn write(conversations: &[Conversation]) -> String {
    let one = |conversation: &Conversation| {
        let mut text = format!("{TITLE}{}\n", conversation.title);
        for step in &conversation.steps {
            text += &wrapped("", &step.text);
            text.extend(step.output.iter().map(|output_line| wrapped(OUTPUT, output_line)));
        }
        text
    };
    conversations.iter().map(one).collect::<Vec<_>>().join("\n")
}

fn wrapped(indent: &str, text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < WIDTH => line.extend([" ", word]),
            Some(_) => lines.push(format!("{CONTINUATION}{word}")),
            None => lines.push(format!("{indent}{word}")),
        }
    }
    lines.join("\n") + "\n"
}

/// The prefixes of lines that are not steps.
const TITLE: &str = "== ";
const OUTPUT: &str = "  ";
const CONTINUATION: &str = "      ";

/// The longest line of a script. Longer output is wrapped.
pub const WIDTH: usize = 120;
