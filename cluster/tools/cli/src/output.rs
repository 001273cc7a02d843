//! How a command prints its result or its failure.

use std::{
    fmt,
    io::{self, BufRead, Write},
};

use serde::Serialize;
use system::Failed;

use super::text;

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
    let _ignored = writeln!(io::stderr().lock(), "{}", text::line(line));
}
