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
