//! Runs the commands that call a server on a [`Terminal`], inside another program.

use std::{process::ExitCode, sync::Arc};

use clap::{CommandFactory, FromArgMatches};
use futures_util::future::LocalBoxFuture;

use crate::{
    Output, Remote,
    terminal::{self, Terminal},
};

/// Parses and runs the commands that call a server.
pub struct Interpreter(clap::Command);

#[derive(clap::Parser)]
#[command(name = "meridian", no_binary_name = true)]
struct Line {
    #[arg(short, long, global = true, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(subcommand)]
    command: Remote,
}

/// A command that is running. Its error is the message that `meridian` would print.
pub type Running = LocalBoxFuture<'static, Result<ExitCode, String>>;

impl Default for Interpreter {
    fn default() -> Self {
        Self(Line::command())
    }
}

impl Interpreter {
    /// Checks that the words are a command. The error is the first paragraph of what `meridian` would print.
    pub(crate) fn check(&mut self, words: &[String]) -> Result<(), String> {
        self.0.try_get_matches_from_mut(words).map(drop).map_err(|error| {
            let text = error.to_string();
            let problem = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
            Vec::from_iter(problem.split_whitespace()).join(" ")
        })
    }

    /// Starts a command, such as `["status", "-o", "json"]`. To drop it is to kill it.
    ///
    /// # Errors
    ///
    /// The words are not a valid command.
    pub fn start(&mut self, words: &[&str], terminal: Arc<dyn Terminal>) -> Result<Running, String> {
        let matches = self.0.try_get_matches_from_mut(words).map_err(|error| error.to_string())?;
        let Line { output, command } = Line::from_arg_matches(&matches).map_err(|error| error.to_string())?;
        let run = async move { command.run(output).await.map_err(|failed| failed.0) };
        Ok(Box::pin(terminal::run_on(terminal, run)))
    }
}
