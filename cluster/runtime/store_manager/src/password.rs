//! Runs a database's `passwordCommand`.

use std::{process::Stdio, sync::Arc};

use config::PasswordCommand;
use store::PasswordSource;
use tokio::{process::Command, time::timeout};

pub(super) fn source(command: PasswordCommand) -> PasswordSource {
    Arc::new(move || {
        let command = command.clone();
        Box::pin(
            async move { run(&command).await.map_err(|why| format!("passwordCommand {:?} {why}", command.command)) },
        )
    })
}

async fn run(command: &PasswordCommand) -> Result<String, String> {
    let running = Command::new(&command.command).args(&command.args).stdin(Stdio::null()).kill_on_drop(true).output();
    let output =
        timeout(command.timeout, running).await.map_err(|_| format!("did not end within {:?}", command.timeout))?;
    let output = output.map_err(|error| format!("cannot be run: {error}"))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!(
            "failed with {}: {}",
            output.status,
            errors.trim().lines().next_back().unwrap_or_default()
        ));
    }
    match str::from_utf8(&output.stdout).map(|text| text.trim_end_matches(['\r', '\n'])) {
        Ok(password) if !password.is_empty() => Ok(password.to_owned()),
        _ => Err("printed no password".into()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn only_a_command_that_succeeds_gives_a_password() {
        let shell = |script: &str| {
            let args = vec!["-c".into(), script.into()];
            source(PasswordCommand { command: "sh".into(), args, timeout: Duration::from_secs(600) })()
        };
        assert_eq!(shell("echo ' secret'").await.unwrap(), " secret");
        assert_eq!(shell("echo").await.unwrap_err(), "passwordCommand \"sh\" printed no password");
        let failure = shell("echo secret; echo expired >&2; exit 3").await.unwrap_err();
        assert_eq!(failure, "passwordCommand \"sh\" failed with exit status: 3: expired");
    }
}
