//! Runs the user's command.

use std::{ffi::OsString, io, process::Stdio, time::Duration};

use scenario_runner::{Failure, FailureKind};
use tokio::{process::Command, time::timeout};

use crate::group::Group;

/// A program with its arguments.
pub struct UserCommand<'a> {
    /// The program, and then its arguments.
    pub words: &'a [OsString],
    /// Further environment variables.
    pub variables: Vec<(String, String)>,
    /// Whether its standard output goes to standard error.
    pub redirects_output: bool,
    /// When it is killed.
    pub timeout: Duration,
}

impl UserCommand<'_> {
    /// Runs it to its end, and then kills what it has left running, such as workers.
    ///
    /// # Errors
    ///
    /// It cannot be started, fails, or takes too long.
    pub async fn run(self) -> Result<(), Failure> {
        let subject = Vec::from_iter(self.words.iter().map(|word| word.to_string_lossy())).join(" ");
        let failed = |found| Failure { kind: FailureKind::Command, subject: subject.clone(), line: None, found };
        let not_started = |error: io::Error| failed(format!("{}: {error}", Failure::NOT_STARTED));
        let mut command = Command::new(&self.words[0]);
        // A read from the terminal would stop a process outside the foreground group.
        command.args(&self.words[1..]).envs(self.variables).stdin(Stdio::null());
        if self.redirects_output {
            command.stdout(io::stderr());
        }
        let mut group = Group::new().map_err(not_started)?;
        let ended = timeout(self.timeout, group.spawn(&mut command).map_err(not_started)?.wait()).await;
        group.kill().await;
        match ended
            .map_err(|_| failed(format!("was killed after {:?}; see --timeout", self.timeout)))?
            .map_err(not_started)?
        {
            status if status.success() => Ok(()),
            status => Err(failed(format!("ended with {status}"))),
        }
    }
}
