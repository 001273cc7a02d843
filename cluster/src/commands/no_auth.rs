//! The option with which an operator accepts callers without credentials.

use std::path::Path;

use clap::builder::BoolishValueParser;
use config::{LoadError, Problem, Strangers};
use os::Failed;

/// `--allow-no-auth`, as Temporal's server has it.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(super) struct NoAuth {
    /// Accept that callers from other machines need neither a client certificate nor a token. Anyone who reaches the port then has
    /// full access.
    #[arg(long, env = "TEMPORAL_ALLOW_NO_AUTH", value_parser = BoolishValueParser::new())]
    allow_no_auth: bool,
}

impl NoAuth {
    pub(super) fn strangers(self) -> Strangers {
        if self.allow_no_auth { Strangers::Allowed } else { Strangers::Refused }
    }
}

/// Refuses a file that lets strangers in, in the words of any other refusal of that file.
pub(super) fn refuse_exposures(file: &Path, problems: Vec<Problem>) -> Result<(), Failed> {
    match problems.is_empty() {
        true => Ok(()),
        false => Err(Failed(LoadError::Refused { path: file.to_owned(), problems }.to_string())),
    }
}
