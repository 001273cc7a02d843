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

    /// The command with one more word, which may have spaces in it.
    #[must_use]
    pub fn with(mut self, word: &str) -> Self {
        self.0.push(word.into());
        self
    }

    /// The words, with each member's address in place.
    pub fn words(&self, address: impl Fn(&str) -> String) -> Vec<String> {
        self.0.iter().map(|word| word.strip_prefix('@').map_or_else(|| word.clone(), &address)).collect()
    }

    /// The options that send it to an address, unless it names its own. Only an advised command can do that.
    #[must_use]
    pub fn destination(&self, address: String) -> Vec<String> {
        if self.has_address() { Vec::new() } else { vec!["--address".into(), address] }
    }

    /// Whether it may promote a cluster that lacks acknowledged writes.
    #[must_use]
    pub fn is_forced(&self) -> bool {
        self.0.iter().any(|word| ["--force", "--forced", "--allow-data-loss"].contains(&word.as_str()))
            || self.begins_with(["quorum", "pause"])
            || self.begins_with(["policy"])
            || self.begins_with(["apply"])
    }

    /// Whether it gives up the writes that a lost cluster or a lost majority may have.
    #[must_use]
    pub fn accepts_loss(&self) -> bool {
        self.0.iter().any(|word| word == "--force")
            || self.begins_with(["quorum", "pause"])
            || self.begins_with(["quorum", "rebuild"])
    }

    /// Whether it is a failover of some workflow IDs that is meant to stay, unlike a canary or a drill.
    #[must_use]
    pub fn splits_namespace(&self) -> bool {
        self.begins_with(["failover"]) && self.0.iter().any(|word| word == "--prefix" || word == "--percent")
    }

    /// Whether it gives a cluster up, with the writes that only that cluster has.
    #[must_use]
    pub fn gives_up_cluster(&self) -> bool {
        self.begins_with(["cluster", "retire"]) || self.begins_with(["cluster", "replace"])
    }

    /// The namespace and the workflow ID, if it is the repair of a run.
    #[must_use]
    pub fn repaired_workflow(&self) -> Option<(&str, &str)> {
        let namespace = self.0.get(2).filter(|_| self.begins_with(["replication", "repair"]))?;
        Some((namespace, self.0.iter().skip_while(|word| *word != "--workflow-id").nth(1)?))
    }

    /// The ID of the run that it repairs.
    #[must_use]
    pub fn repaired_run(&self) -> Option<&str> {
        self.repaired_workflow()?;
        self.0.iter().skip_while(|word| *word != "--run-id").nth(1).map(String::as_str)
    }

    /// The namespace and the ID of the workflow whose latest writes it may give up.
    #[must_use]
    pub fn sacrificed_workflow(&self) -> Option<(&str, &str)> {
        self.repaired_workflow().filter(|_| self.0.iter().any(|word| word == "--accept"))
    }

    /// Whether it is meant to leave every namespace as well protected as it was, and free to move to any cluster.
    #[must_use]
    pub fn keeps_protection(&self) -> bool {
        let is_harmless =
            ["failover", "drill", "placement", "group", "hold", "rewind"].iter().any(|word| self.begins_with([word]));
        self.only_shows() || is_harmless && !self.is_forced()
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

    fn has_address(&self) -> bool {
        self.0.iter().any(|word| word.split('=').next() == Some("--address"))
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
        if self.has_address() {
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
