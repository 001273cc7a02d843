//! The configuration file of a cluster or a witness.
//!
//! The file of a cluster always begins as an example from `deploy`, so the tests also show that the examples work.

use std::{fmt::Display, fs, path::Path};

use scratch_ports::free_port;
use serde_json::{Value, json};

use crate::stores::{self, Datastore};

/// The text of a configuration file, and the gRPC port that the text names for clients.
#[derive(Clone, Debug)]
pub struct Config {
    text: String,
    port: u16,
}

impl Config {
    /// The example of cluster `a` or `b`, on free ports.
    #[must_use]
    pub fn example(cluster: &str) -> Self {
        Self::example_at(".", cluster, free_port(EXAMPLE_BLOCKS))
    }

    /// The examples of `a` and `b` in a folder of `deploy`, on free ports. Each example may name the ports of the other.
    #[must_use]
    pub fn examples(folder: &str) -> [Self; 2] {
        let base = free_port(EXAMPLE_BLOCKS);
        ["a", "b"].map(|cluster| Self::example_at(folder, cluster, base))
    }

    fn example_at(folder: &str, cluster: &str, base: u16) -> Self {
        let port = base + if cluster == "a" { 33 } else { 133 };
        Self { text: moved(&deployed(folder, cluster), base), port }
    }

    /// One of the processes of cluster `a` or `b`, with this section `services`. Peers call the cluster at `cluster_port`.
    ///
    /// # Panics
    ///
    /// When `services` gives the frontend no gRPC port.
    #[must_use]
    pub fn host(cluster: &str, cluster_port: u16, services: &Value, metrics_port: u16) -> Self {
        let port = services["frontend"]["rpc"]["grpcPort"].as_u64().and_then(|port| port.try_into().ok());
        let version = if cluster == "a" { 1 } else { 2 };
        let own = json!({"enabled": true, "initialFailoverVersion": version, "rpcAddress": address(cluster_port)});
        Self { text: deployed(".", cluster), port: port.expect("the frontend has a port") }
            .set("services", services)
            .set("prometheus", json!({"listenAddress": address(metrics_port)}))
            .set("clusterInformation", json!({cluster: own}))
    }

    /// The witness `w` on a free port, with its state in `file`.
    #[must_use]
    pub fn witness(file: &str) -> Self {
        let port = free_port(1);
        let witness =
            json!({"name": "w", "rpcAddress": address(port), "grpcPort": port, "bindOnLocalHost": true, "file": file});
        Self { text: format!("witness: {witness}\n"), port }
    }

    /// Replaces the value of the first key of this name that begins a line, at any depth.
    ///
    /// # Panics
    ///
    /// When no line begins with the key.
    #[must_use]
    pub fn set(self, key: &str, value: impl Display) -> Self {
        self.edit(|text| with_value(text, key, &value.to_string()))
    }

    /// Replaces every occurrence of a text.
    ///
    /// # Panics
    ///
    /// When the text does not occur: the example has changed, and the test would silently check something else.
    #[must_use]
    pub fn replace(self, from: &str, to: &str) -> Self {
        assert!(self.text.contains(from), "the configuration has no {from:?}: {}", self.text);
        self.edit(|text| text.replace(from, to))
    }

    /// Adds sections at the end.
    #[must_use]
    pub fn append(self, sections: &str) -> Self {
        self.edit(|text| format!("{text}{sections}\n"))
    }

    /// Adds keys to the section `global`. Every line after the first must bring its own indentation.
    #[must_use]
    pub fn global(self, keys: &str) -> Self {
        self.replace("global:\n", &format!("global:\n  {}\n", keys.trim()))
    }

    /// Sets the number of shards.
    #[must_use]
    pub fn shards(self, shards: usize) -> Self {
        self.set("numHistoryShards", shards)
    }

    /// Replaces the stores, as [`stores::with`] does.
    #[must_use]
    pub fn stores(self, stores: &[&Datastore]) -> Self {
        self.edit(|text| stores::with(text, stores))
    }

    fn edit(self, change: impl FnOnce(&str) -> String) -> Self {
        Self { text: change(&self.text), ..self }
    }

    /// The contents of the file.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The gRPC port for clients.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }
}

/// The address of a local port, as `host:port`.
#[must_use]
pub fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// The blocks of 100 ports that [`moved`] uses.
const EXAMPLE_BLOCKS: u16 = 4;

fn deployed(folder: &str, cluster: &str) -> String {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../deploy/{folder}/cluster-{cluster}.yaml"));
    fs::read_to_string(&example).unwrap_or_else(|error| panic!("{}: {error}", example.display()))
}

fn with_value(text: &str, key: &str, value: &str) -> String {
    let indentation = |line: &str| line.len() - line.trim_start_matches(' ').len();
    let lines: Vec<_> = text.split_inclusive('\n').collect();
    let at = lines.iter().position(|line| line.trim_start().starts_with(&format!("{key}:")));
    let at = at.unwrap_or_else(|| panic!("the configuration has no key {key}: {text}"));
    let depth = indentation(lines[at]);
    let after: String = lines[at + 1..].iter().copied().skip_while(|line| depth < indentation(line)).collect();
    format!("{}{}{key}: {value}\n{after}", lines[..at].concat(), " ".repeat(depth))
}

/// Returns the text with its ports (69xx and 72xx for `a`, 79xx and 82xx for `b`) moved to the blocks starting at
/// `base`.
fn moved(text: &str, base: u16) -> String {
    let place = |word: &str| match word.parse::<u16>() {
        Ok(port) => match port / 100 {
            72 => (base + port % 100).to_string(),
            82 => (base + 100 + port % 100).to_string(),
            69 => (base + 200 + port % 100).to_string(),
            79 => (base + 300 + port % 100).to_string(),
            _ => word.to_owned(),
        },
        Err(_) => word.to_owned(),
    };
    let mut moved = String::new();
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.starts_with(|first: char| first.is_ascii_digit());
        let end = rest.find(|next: char| next.is_ascii_digit() != digits).unwrap_or(rest.len());
        moved += &place(&rest[..end]);
        rest = &rest[end..];
    }
    moved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ports_move() {
        check("grpcPort: 7233, x: \"127.0.0.1:8243\", y: 6933", "grpcPort: 20033, x: \"127.0.0.1:20143\", y: 20233");
        check("30s 172800 10", "30s 172800 10");
    }

    #[test]
    fn a_value_is_replaced_with_all_its_lines() {
        let text = "a:\n  b:\n    c: 1\n  d: 2\ne: 3\n";
        assert_eq!(with_value(text, "b", "0"), "a:\n  b: 0\n  d: 2\ne: 3\n");
        assert_eq!(with_value(text, "a", "0"), "a: 0\ne: 3\n");
    }

    #[track_caller]
    fn check(text: &str, expected: &str) {
        assert_eq!(moved(text, 20_000), expected);
    }
}
