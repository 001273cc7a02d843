//! The entry point of the `meridian` binary, which dispatches its commands.
//!
//! It is part of the library because a future is compiled in the crate that polls it. In a separate binary crate, the
//! whole server would be compiled a second time.

use std::process::ExitCode;

use cli::{write_failure, write_help, write_usage};
use os::Failed;

use crate::commands::{Cli, Command};

/// Executes the command line of this process.
pub fn main() -> ExitCode {
    let done = match Cli::read() {
        Ok(cli) => execute(&cli),
        Err(error) if error.use_stderr() => {
            write_usage(&error);
            return ExitCode::from(USAGE_EXIT_CODE);
        }
        Err(help) => write_help(&help).map(|()| ExitCode::SUCCESS),
    };
    match done {
        Ok(code) => code,
        Err(failed) => {
            write_failure(&failed);
            ExitCode::FAILURE
        }
    }
}

/// The exit code for a usage error.
const USAGE_EXIT_CODE: u8 = 2;

fn execute(cli: &Cli) -> Result<ExitCode, Failed> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.map_err(|error| Failed(format!("cannot start: {error}")))?.block_on(run(cli))
}

async fn run(cli: &Cli) -> Result<ExitCode, Failed> {
    match &cli.command {
        Command::Dev(command) => command.run(cli.output).await?,
        Command::Demo(command) => command.run(cli.output).await?,
        Command::Fault(command) => command.run(cli.output).await?,
        Command::Simulate(command) => return Err(command.run()),
        Command::Test(command) => return command.run(cli.output).await,
        Command::Member(command) => command.run().await?,
        Command::Init(command) => command.run(cli.output)?,
        Command::Certificates(command) => return command.run(cli.output),
        Command::Extend(command) => command.run(cli.output)?,
        Command::Server(command) => command.run(cli.output).await?,
        Command::Witness(command) => command.run().await?,
        Command::ValidateConfig(command) => command.run(cli.output)?,
        Command::Schema(command) => command.run(cli.output).await?,
        Command::Store(command) => command.run(cli.output).await?,
        Command::ImportBackup(command) => command.run(cli.output).await?,
        Command::Remote(command) => return command.run(cli.output).await,
        Command::Completions(command) => command.run()?,
        Command::Manual(command) => command.run()?,
    }
    Ok(ExitCode::SUCCESS)
}
