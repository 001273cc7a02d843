//! `meridian completions`: shell completion scripts.

use clap::CommandFactory;
use clap_complete::Shell;
use cli::write_all;
use os::Failed;

use super::Cli;

/// Print a shell completion script.
#[derive(Debug, clap::Args)]
pub struct Completions {
    /// Shell to generate completions for.
    shell: Shell,
}

impl Completions {
    /// Prints the script.
    ///
    /// # Errors
    ///
    /// [`Failed`] if the output cannot be written.
    pub fn run(&self) -> Result<(), Failed> {
        write_all(&script(self.shell))
    }
}

fn script(shell: Shell) -> String {
    let mut command = Cli::command();
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn every_shell_completes_commands_and_options() {
        for shell in Shell::value_variants() {
            let script = script(*shell);
            for word in ["meridian", "quarantine", "max-pause"] {
                assert!(script.contains(word), "{word} for {shell}");
            }
        }
    }
}
