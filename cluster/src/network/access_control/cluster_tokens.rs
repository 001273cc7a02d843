//! Reads the secrets that this cluster shares with others, at startup and periodically.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use authorization::ClusterTokens;
use config::Problem;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::ports::Ports;

/// The last result of reading each file: its contents, or the error.
type LastReads = BTreeMap<String, Result<String, String>>;

/// Reads the files.
///
/// # Errors
///
/// The problem with the first unusable file.
pub(crate) fn load(files: &BTreeMap<String, PathBuf>) -> Result<(ClusterTokens, LastReads), Problem> {
    let (tokens, mut last_reads) = (ClusterTokens::default(), LastReads::new());
    for (cluster, file) in files {
        let result = read(&tokens, cluster, file);
        if let Err(problem) = &result {
            return Err(Problem::new(format!("global.clusterTokens.{cluster}"), problem.clone()));
        }
        last_reads.insert(cluster.clone(), result);
    }
    Ok((tokens, last_reads))
}

/// Reads the files, and starts polling them for changes.
///
/// # Errors
///
/// As [`load`].
pub(crate) fn load_and_watch(files: &BTreeMap<String, PathBuf>, ports: &Ports) -> Result<ClusterTokens, Problem> {
    let (tokens, mut last_reads) = load(files)?;
    if files.is_empty() {
        return Ok(tokens);
    }
    let (files, shared) = (files.clone(), tokens.clone());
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
    Ok(tokens)
}

/// Loads the secrets of a file into `tokens`. Returns the file's contents.
fn read(tokens: &ClusterTokens, cluster: &str, file: &Path) -> Result<String, String> {
    let problem = |text: String| format!("{} {text}", file.display());
    let text = fs::read_to_string(file).map_err(|error| problem(format!("cannot be read: {error}")))?;
    tokens.set(cluster, &text).map_err(problem)?;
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
        let problem = load(&files).expect_err("there is no such file").to_string();
        let expected =
            "global.clusterTokens.b: /nowhere/secrets cannot be read: No such file or directory (os error 2)";
        assert_eq!(problem, expected);
    }
}
