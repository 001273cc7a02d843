//! The commands that Meridian advises. An operator pastes them into a shell, and users have chosen the names in them.

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::fmt;

/// A command line that a shell and `meridian` parse as it is meant, whatever the names are.
#[derive(Clone, Debug, Eq, PartialEq)]
#[must_use]
pub struct CommandLine {
    subcommand: &'static str,
    operands: Vec<String>,
    /// Already quoted.
    options: Vec<String>,
}

impl CommandLine {
    /// `meridian` with a subcommand, such as `quorum pause`.
    pub fn new(subcommand: &'static str) -> Self {
        Self { subcommand, operands: Vec::new(), options: Vec::new() }
    }

    /// Adds a positional argument.
    pub fn operand(self, value: impl fmt::Display) -> Self {
        self.operands([value])
    }

    /// Adds positional arguments.
    pub fn operands(mut self, values: impl IntoIterator<Item: fmt::Display>) -> Self {
        self.operands.extend(values.into_iter().map(|value| value.to_string()));
        self
    }

    /// Adds an option without a value.
    pub fn flag(mut self, name: &'static str) -> Self {
        self.options.push(name.into());
        self
    }

    /// Adds an option with a value.
    pub fn option(mut self, name: &'static str, value: impl fmt::Display) -> Self {
        let value = value.to_string();
        let separator = if looks_like_option(&value) { '=' } else { ' ' };
        self.options.push(format!("{name}{separator}{}", shell_word(&value)));
        self
    }

    /// Adds an option if there is a value.
    pub fn optional(self, name: &'static str, value: Option<impl fmt::Display>) -> Self {
        value.into_iter().fold(self, |command, value| command.option(name, value))
    }
}

impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (operands, options) = (self.operands.iter().map(|it| shell_word(it)), self.options.iter().cloned());
        let words: Vec<String> = match self.operands.iter().any(|it| looks_like_option(it)) {
            true => options.chain(["--".into()]).chain(operands).collect(),
            false => operands.chain(options).collect(),
        };
        write!(f, "meridian {}", self.subcommand)?;
        words.iter().try_for_each(|word| write!(f, " {word}"))
    }
}

impl From<CommandLine> for String {
    fn from(command: CommandLine) -> Self {
        command.to_string()
    }
}

/// A text as one word for a shell.
#[must_use]
pub fn shell_word(text: &str) -> String {
    shlex::Quoter::new().allow_nul(true).quote(text).expect("only a forbidden NUL is an error").into_owned()
}

fn looks_like_option(word: &str) -> bool {
    word.starts_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_names() {
        let hold = |namespace: &str, queue: Option<&str>| {
            CommandLine::new("hold").operand(namespace).optional("--task-queue", queue).flag("--release").to_string()
        };
        assert_eq!(hold("eu-1", None), "meridian hold eu-1 --release");
        assert_eq!(hold("a b", Some("it's; rm")), r#"meridian hold 'a b' --task-queue "it's; rm" --release"#);
        assert_eq!(hold("-x", Some("--y z")), "meridian hold --task-queue='--y z' --release -- -x");
    }
}
