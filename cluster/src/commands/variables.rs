//! Environment variables and profiles that set options.

use std::env;

use clap::{Arg, Command, CommandFactory, FromArgMatches, error::ErrorKind};
use cli::profile::{self, Defaults};

use super::{Cli, help};

impl Cli {
    /// Parses the command line. An empty environment variable counts as unset, because scripts and containers leave
    /// variables empty when they have no value for them.
    ///
    /// # Errors
    ///
    /// The parser's output: the help, the version, or a usage error.
    pub fn read() -> Result<Self, clap::Error> {
        let mut matches = without_empty_variables(help::with_grouped_commands(Self::command())).try_get_matches()?;
        let defaults =
            profile::defaults(&matches).map_err(|problem| clap::Error::raw(ErrorKind::InvalidValue, problem + "\n"))?;
        if !defaults.is_empty() {
            matches = without_empty_variables(with_defaults(Self::command(), &defaults)).try_get_matches()?;
        }
        Self::from_arg_matches(&matches).map_err(|error| error.format(&mut Self::command()))
    }
}

fn without_empty_variables(command: Command) -> Command {
    let is_empty = |arg: &Arg| arg.get_env().and_then(env::var_os).is_some_and(|value| value.is_empty());
    let command = command.mut_args(|arg| if is_empty(&arg) { arg.env(None) } else { arg });
    command.mut_subcommands(without_empty_variables)
}

fn with_defaults(command: Command, defaults: &Defaults) -> Command {
    let command = command.mut_args(|arg| match arg.get_env().and_then(|name| defaults.get(name.to_str()?)) {
        Some(value) if !arg.is_required_set() => arg.default_value(&*value.clone().leak()),
        _ => arg,
    });
    command.mut_subcommands(|inner| with_defaults(inner, defaults))
}
