//! Reads the secrets that this cluster presents to others, at startup and periodically.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use adapters::Ports;
use authorization::{ApiKeys, ClusterTokens};
use config::Problem;
use tokio::time::sleep;
use tracing::{info, warn};

/// Secrets that come from one file for each cluster. Clones share them.
pub trait Secrets: Clone + Default + Send + 'static {
    /// The configuration key that lists the files.
    const KEY: &'static str;

    /// Replaces a cluster's secrets by those of its file.
    fn replace(&self, cluster: &str, text: &str) -> Result<(), String>;
}

impl Secrets for ClusterTokens {
    const KEY: &'static str = "global.clusterTokens";

    fn replace(&self, name: &str, text: &str) -> Result<(), String> {
        self.set(name, text)
    }
}

impl Secrets for ApiKeys {
    const KEY: &'static str = "global.temporalAPIKeys";

    fn replace(&self, address: &str, text: &str) -> Result<(), String> {
        self.set(address, text)
    }
}

/// The last result of reading each file: its contents, or the error.
type LastReads = BTreeMap<String, Result<String, String>>;

/// Reads the files.
///
/// # Errors
///
/// The problem with the first unusable file.
pub fn load<S: Secrets>(files: &BTreeMap<String, PathBuf>) -> Result<(S, LastReads), Problem> {
    let (secrets, mut last_reads) = (S::default(), LastReads::new());
    for (cluster, file) in files {
        let result = read(&secrets, cluster, file);
        if let Err(problem) = &result {
            return Err(Problem::new(format!("{}.{cluster}", S::KEY), problem.clone()));
        }
        last_reads.insert(cluster.clone(), result);
    }
    Ok((secrets, last_reads))
}

/// Reads the files, and starts polling them for changes.
///
/// # Errors
///
/// As [`load`].
pub fn load_and_watch<S: Secrets>(files: &BTreeMap<String, PathBuf>, ports: &Ports) -> Result<S, Problem> {
    let (secrets, mut last_reads) = load::<S>(files)?;
    if files.is_empty() {
        return Ok(secrets);
    }
    let (files, shared) = (files.clone(), secrets.clone());
    (ports.spawn)(Box::pin(async move {
        loop {
            sleep(POLL_INTERVAL).await;
            for (cluster, file) in &files {
                let result = read(&shared, cluster, file);
                if last_reads.get(cluster) == Some(&result) {
                    continue;
                }
                match &result {
                    Ok(_) => info!(cluster, "reloaded the cluster's secrets"),
                    Err(problem) => {
                        warn!(cluster, problem, "cannot reload the cluster's secrets; keeping the old ones")
                    }
                }
                last_reads.insert(cluster.clone(), result);
            }
        }
    }));
    Ok(secrets)
}

/// Loads a file into `secrets`. Returns the file's contents.
fn read(secrets: &impl Secrets, cluster: &str, file: &Path) -> Result<String, String> {
    let problem = |text: String| format!("{} {text}", file.display());
    let bytes = fs::read(file).map_err(|error| problem(format!("cannot be read: {error}")))?;
    let text = config::decode_text(bytes).map_err(problem)?;
    secrets.replace(cluster, &text).map_err(problem)?;
    Ok(text)
}

/// How often the files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_used_is_named_with_its_key() {
        let files = [("b".to_owned(), PathBuf::from("/nowhere/secrets"))].into();
        let problem = load::<ClusterTokens>(&files).expect_err("there is no such file").to_string();
        let expected =
            "global.clusterTokens.b: /nowhere/secrets cannot be read: No such file or directory (os error 2)";
        assert_eq!(problem, expected);
    }
}
