//! How a command prints its result or its failure.

use std::{
    fmt, io,
    io::{BufRead, Write},
};

use os::Failed;
use reports::text;
use serde::Serialize;

use crate::terminal;

/// The heading under which `--help` lists the options for reaching a server.
pub(crate) const CONNECTION_HEADING: &str = "Connection";

/// Format of standard output.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Output {
    /// Human-readable text.
    Text,
    /// A single JSON document.
    Json,
}

/// The result of a command: `Display` renders it as text, `Serialize` as JSON.
pub trait CommandResult: fmt::Display + Serialize {
    /// Render the result for printing, including the trailing newline.
    fn render(&self, output: Output) -> String {
        match output {
            Output::Text => {
                let text = self.to_string();
                text::lines(&if text.ends_with('\n') { text } else { text + "\n" })
            }
            Output::Json => {
                let mut text = serde_json::to_string_pretty(self).expect("command results are serializable");
                text.push('\n');
                text::json(&text)
            }
        }
    }

    /// Print the result.
    ///
    /// # Errors
    ///
    /// See [`write_all`].
    fn write(&self, output: Output) -> Result<(), Failed> {
        write_all(&self.render(output))
    }
}

impl<T: fmt::Display + Serialize> CommandResult for T {}

/// Write to standard output.
///
/// # Errors
///
/// [`Failed`] if the write fails. A broken pipe is not a failure: the reader has all the output it wants.
pub fn write_all(text: &str) -> Result<(), Failed> {
    if let Some(terminal) = terminal::current() {
        terminal.print(text);
        return Ok(());
    }
    let mut out = io::stdout().lock();
    check_write(out.write_all(text.as_bytes()).and_then(|()| out.flush()))
}

/// Print the help or version text that the argument parser generated.
///
/// # Errors
///
/// Fails under the same conditions as [`write_all`].
pub fn write_help(help: &clap::Error) -> Result<(), Failed> {
    check_write(help.print().and_then(|()| io::stdout().flush()))
}

/// Print a usage error. The message quotes arguments, which may need escaping.
pub fn write_usage(error: &clap::Error) {
    let is_plain =
        std::env::args_os().map(|word| word.to_string_lossy().into_owned()).all(|word| text::line(&word) == word);
    // Only the parser's own output is coloured.
    let _ignored = match is_plain {
        true => error.print(),
        false => write!(io::stderr().lock(), "{}", text::lines(&error.render().to_string())),
    };
}

fn check_write(written: io::Result<()>) -> Result<(), Failed> {
    match written {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failed(format!("cannot write to standard output: {error}")))
        }
        _ => Ok(()),
    }
}

/// Prompt for confirmation. Only an explicit yes counts.
pub(super) fn confirm(question: &str) -> bool {
    if let Some(terminal) = terminal::current() {
        return terminal.confirm(question);
    }
    let question = text::line(&format!("{question} [y/N] "));
    let _ignored = write!(io::stderr(), "{question}");
    let mut answer = String::new();
    let _unread = io::stdin().lock().read_line(&mut answer);
    matches!(answer.trim(), "y" | "Y" | "yes")
}

/// Print a command's error to standard error.
pub fn write_failure(failed: &Failed) {
    write_note(&format!("meridian: {failed}"));
}

/// Print a line to standard error, separately from the result.
pub fn write_note(line: &str) {
    match terminal::current() {
        Some(terminal) => terminal.note(line),
        None => drop(writeln!(io::stderr().lock(), "{}", text::line(line))),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use reports::text::{Text, json, line, lines, needs_escaping};

    use super::*;

    #[test]
    fn a_name_is_one_word_for_the_shell() {}

    /// Clears the screen, starts a new line and reverses the remaining text.
    pub(crate) const HOSTILE: &str = "or\u{1b}[2Jder\r\n\u{9b}31m\u{202e}7";
    pub(crate) const SHOWN: &str = r"or\u{1b}[2Jder\r\n\u{9b}31m\u{202e}7";

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(Text::from(HOSTILE).to_string(), SHOWN);
        assert_eq!(lines(&format!("größer {HOSTILE}\n")), format!("größer {}\n", SHOWN.replace(r"\n", "\n")));
        assert_eq!(line(SHOWN), SHOWN, "once is enough");
    }

    #[test]
    fn json_preserves_the_original_text() {
        let document = vec![Text::from(HOSTILE); 2];
        let text = json(&serde_json::to_string_pretty(&document).unwrap());
        assert_eq!(text.lines().count(), 4, "{text}");
        assert!(!text.replace('\n', "").contains(needs_escaping), "{text}");
        assert_eq!(serde_json::from_str::<Vec<String>>(&text).unwrap(), [HOSTILE, HOSTILE]);
    }

    #[test]
    fn a_long_name_does_not_widen_every_row() {
        let name = |length| Text::from("x".repeat(length) + "-7");
        assert_eq!(name(46).cell(), name(46).to_string());
        let cell = name(1000).cell();
        assert_eq!(cell.chars().count(), 48);
        assert!(cell.starts_with("xxx") && cell.contains('…') && cell.ends_with("x-7"), "{cell}");
    }

    /// Check that a result shows hostile names escaped, without extra lines.
    #[track_caller]
    pub(crate) fn check(result: &impl CommandResult, lines: usize) {
        let text = result.render(Output::Text);
        assert!(text.contains(SHOWN) && !text.replace('\n', "").contains(needs_escaping), "{text}");
        assert_eq!(text.lines().count(), lines, "{text}");
        let as_json = result.render(Output::Json);
        assert!(as_json.contains(r"or\u001b[2Jder\r\n\u009b31m\u202e7"), "{as_json}");
    }
}
