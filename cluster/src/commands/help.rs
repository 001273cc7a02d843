//! The overview that `meridian --help` prints: the commands, grouped by what a user wants.

use std::fmt::Write;

use clap::Command;

/// The headings, and the commands under each.
const GROUPS: [(&str, &[&str]); 9] = [
    ("See what is going on", &["status", "doctor", "placement", "workflow", "replication"]),
    ("Move work to another cluster", &["failover", "evacuate", "failback", "workers"]),
    ("Prepare for an outage", &["policy", "apply", "group", "quorum", "drill"]),
    ("Prevent and undo mistakes", &["protect", "unprotect", "namespace", "hold", "rewind", "import-backup"]),
    ("Set up and run", &["init", "validate-config", "server", "witness", "proxy-config"]),
    ("Maintain", &["certificates", "extend", "cluster", "upgrade", "schema", "store", "visibility"]),
    ("Move from Temporal", &["migrate", "import"]),
    ("Develop and test", &["dev", "demo", "fault", "scenario", "simulate", "test"]),
    ("Other", &["completions", "help"]),
];

/// Replaces the flat list of commands in the help, for which the parser has no headings.
pub(super) fn with_grouped_commands(root: Command) -> Command {
    let styles = root.get_styles();
    let heading = styles.get_header();
    let literal = styles.get_literal();
    let width = GROUPS.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);
    let mut groups = String::new();
    for (title, names) in GROUPS {
        _ = writeln!(groups, "{heading}{title}:{heading:#}");
        for name in names {
            _ = writeln!(groups, "  {literal}{name:width$}{literal:#}  {}", summary(&root, name));
        }
        groups.push('\n');
    }
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{groups}{heading}Options:{heading:#}\n{{options}}"
    );
    root.help_template(template)
}

/// The first sentence of a command's description. The parser adds the command `help` only later.
fn summary(root: &Command, name: &str) -> String {
    let about = root.find_subcommand(name).and_then(Command::get_about);
    let about = about.map_or_else(|| "Show all options of a command".to_owned(), ToString::to_string);
    about.split(". ").next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::commands::Cli;

    #[test]
    fn every_visible_command_is_in_one_group() {
        let mut root = Cli::command();
        root.build();
        let mut visible = Vec::from_iter(root.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name));
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.iter().copied()));
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn the_help_begins_with_status() {
        let help = with_grouped_commands(Cli::command()).render_help().to_string();
        let first_command = help.lines().find(|line| line.starts_with("  ")).unwrap();
        assert!(first_command.starts_with("  status  "), "{help}");
        assert!(help.contains("--output"), "{help}");
    }

    #[test]
    fn the_options_for_reaching_a_server_are_listed_apart() {
        let help = Cli::command().find_subcommand_mut("failover").unwrap().render_help().to_string();
        let (own, connection) = help.split_once("\nConnection:\n").unwrap();
        for flag in ["--address", "--api-key", "--tls-ca-path", "--profile"] {
            assert!(connection.contains(flag) && !own.contains(&format!("  {flag}")), "{flag}: {help}");
        }
        assert!(own.contains("--force") && !connection.contains("--force"), "{help}");
    }
}
