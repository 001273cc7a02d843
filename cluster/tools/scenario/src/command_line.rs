//! A command of `meridian` that a step runs.

use std::fmt;

use crate::{
    deployment::Deployment,
    fields::{Fields, choose},
    notation::{list, text},
};

/// The words after `meridian`. A word such as `@w` stands for the address of the member `w`.
#[derive(Clone, Debug, PartialEq)]
pub struct CommandLine(Vec<String>);

impl CommandLine {
    /// The command whose words are separated by spaces.
    #[must_use]
    pub fn split(line: &str) -> Self {
        Self(line.split_whitespace().map(String::from).collect())
    }

    /// The words, with each member's address in place.
    pub fn words(&self, address: impl Fn(&str) -> String) -> Vec<String> {
        self.0.iter().map(|word| word.strip_prefix('@').map_or_else(|| word.clone(), &address)).collect()
    }

    /// Whether it may promote a cluster that lacks acknowledged writes.
    #[must_use]
    pub fn is_forced(&self) -> bool {
        self.0.iter().any(|word| ["--force", "--forced", "--allow-data-loss"].contains(&word.as_str()))
            || self.begins_with(["quorum", "pause"])
            || self.begins_with(["policy"])
            || self.begins_with(["apply"])
    }

    /// Whether it gives a cluster up, with the writes that only that cluster has.
    #[must_use]
    pub fn gives_up_cluster(&self) -> bool {
        self.begins_with(["cluster", "retire"]) || self.begins_with(["cluster", "replace"])
    }

    /// Whether it is one of the commands that `status` advises in order to show more.
    #[must_use]
    pub fn only_shows(&self) -> bool {
        self.0 == ["policy"]
            || self.0.iter().any(|word| word == "--plan" || word == "--watch")
            || self.begins_with(["status"])
            || self.begins_with(["quorum", "status"])
            || self.begins_with(["replication", "verify"])
            || self.begins_with(["replication", "quarantine", "list"])
    }

    fn begins_with<const N: usize>(&self, words: [&str; N]) -> bool {
        self.0.first_chunk().is_some_and(|first: &[String; N]| *first == words)
    }

    /// Reads a text, or a list for words with spaces in them.
    pub(crate) fn read(key: &'static str, fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Option<Self> {
        let line = match fields.section.is_list(key) {
            true => Self(fields.list(key, |word| Ok(word.to_owned()))?),
            false => Self::split(&fields.text(key)?),
        };
        line.check(deployment).map_err(|problem| fields.problem(key, problem)).ok()?;
        Some(line)
    }

    fn check(&self, deployment: &Deployment) -> Result<(), String> {
        if self.0.is_empty() || self.begins_with(["meridian"]) {
            return Err("needs the words after `meridian`, such as: cluster replace a".into());
        }
        if self.0.iter().any(|word| word.split('=').next() == Some("--address")) {
            return Err("has --address; name the cluster to call with `via`".into());
        }
        self.0.iter().filter_map(|word| word.strip_prefix('@')).try_for_each(|name| {
            choose(name, deployment.members()).map(drop).map_err(|advice| format!("has \"@{name}\"; {advice}"))
        })
    }
}

impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.0.join(" ");
        f.write_str(&if Self::split(&line) == *self { text(&line) } else { list(&self.0) })
    }
}
