//! Command lines: the published `temporal` and our own `meridian`.

use std::{path::Path, process::Command};

use serde_json::Value;

use crate::{certificates::Environment, provision};

/// The result of a command.
#[derive(Debug)]
pub struct Outcome {
    /// Whether it exited with 0.
    pub success: bool,
    /// The exit code; `None` if a signal killed the process.
    pub code: Option<i32>,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

/// Run the published CLI against `address`.
#[must_use]
pub fn temporal(address: &str, arguments: &[&str]) -> Outcome {
    run(&provision::temporal(), &[arguments, &["--address", address]].concat(), &Environment::default())
}

/// Runs the published CLI with environment variables. The arguments must include the address if one is needed.
#[must_use]
pub fn temporal_with(environment: &Environment, arguments: &[&str]) -> Outcome {
    run(&provision::temporal(), arguments, environment)
}

/// Runs `meridian` against a server, with the words of a line as its arguments.
#[must_use]
pub fn meridian_at(address: &str, line: &str) -> Outcome {
    meridian(&Vec::from_iter(line.split(' ').chain(["--address", address])))
}

/// Runs `meridian` with these arguments.
#[must_use]
pub fn meridian(arguments: &[&str]) -> Outcome {
    run(&provision::meridian(), arguments, &Environment::default())
}

/// Runs our own command line with environment variables.
#[must_use]
pub fn meridian_with(environment: &Environment, arguments: &[&str]) -> Outcome {
    run(&provision::meridian(), arguments, environment)
}

fn run(binary: &Path, arguments: &[&str], environment: &Environment) -> Outcome {
    let output = Command::new(binary)
        .args(arguments)
        // Ignore the configuration file of the user who runs the tests.
        .env("TEMPORAL_CONFIG_FILE", "/dev/null")
        .env("NO_COLOR", "1")
        .envs(environment.0.iter().cloned())
        .output()
        .unwrap_or_else(|error| panic!("run {}: {error}", binary.display()));
    Outcome {
        success: output.status.success(),
        code: output.status.code(),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

impl Outcome {
    /// The output of a command that must succeed.
    ///
    /// # Panics
    ///
    /// When it did not.
    #[track_caller]
    #[must_use]
    pub fn ok(self) -> String {
        assert!(self.success, "{}{}", self.out, self.err);
        self.out
    }

    /// [`Outcome::ok`] as JSON.
    #[track_caller]
    #[must_use]
    pub fn json(self) -> Value {
        let out = self.ok();
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("{error} in {out}"))
    }

    /// The error output of a command that must fail.
    ///
    /// # Panics
    ///
    /// When it succeeded.
    #[track_caller]
    #[must_use]
    pub fn refused(self) -> String {
        assert!(!self.success, "it worked: {}", self.out);
        self.err
    }
}
