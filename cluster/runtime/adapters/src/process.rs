//! Replaces the running process with a new one.

use std::{env, path::PathBuf, process::Command};

use tracing::error;

/// Replaces the process with a new one, which may get one more environment variable.
pub fn restart(variable: Option<(String, String)>) {
    let cause = exec(Command::new(binary_path()).args(env::args_os().skip(1)).envs(variable));
    error!(%cause, "cannot restart the process; exiting");
    std::process::exit(1);
}

/// The path of this binary, even if a package upgrade has replaced the file.
fn binary_path() -> PathBuf {
    env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into())
}

/// Returns only if it fails.
#[cfg(unix)]
fn exec(command: &mut Command) -> std::io::Error {
    std::os::unix::process::CommandExt::exec(command)
}

#[cfg(not(unix))]
fn exec(_: &mut Command) -> std::io::Error {
    std::io::ErrorKind::Unsupported.into()
}
