//! Secrets shared by two clusters. They authenticate a calling cluster that presents no certificate.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

use aws_lc_rs::digest::{SHA256, digest};

/// The secrets that this cluster shares with others. Clones share state.
#[derive(Clone, Default)]
pub struct ClusterTokens {
    /// Keyed by the other cluster's name. The first secret is sent, and all are accepted.
    secrets: Arc<RwLock<BTreeMap<String, Arc<[String]>>>>,
}

impl ClusterTokens {
    /// The header on calls between clusters. Contains the caller's name and the secret.
    pub const HEADER: &'static str = "meridian-cluster-token";

    /// Replaces the secrets shared with a cluster. `text` has one secret per line.
    ///
    /// # Errors
    ///
    /// What is wrong with the text. The previous secrets stay in effect.
    pub fn set(&self, cluster: &str, text: &str) -> Result<(), String> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let secrets: Vec<String> = lines.map(str::to_owned).collect();
        if secrets.is_empty() {
            return Err("has no secret; write one per line".into());
        }
        if let Some(at) = secrets.iter().position(|secret| !is_secret(secret)) {
            return Err(format!(
                "secret {} has to be {MIN_SECRET_LEN} or more visible characters, without spaces",
                at + 1
            ));
        }
        let mut all = self.secrets.write().unwrap_or_else(PoisonError::into_inner);
        all.insert(cluster.to_owned(), secrets.into());
        Ok(())
    }

    /// Whether no secret is shared with any cluster.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.secrets.read().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// The header value that the cluster `own` sends to the cluster `to`.
    #[must_use]
    pub fn header_value(&self, own: &str, to: &str) -> Option<String> {
        Some(format!("{own} {}", self.secrets_for(to)?.first()?))
    }

    /// The cluster that sent a header, if the secret in it is valid.
    #[must_use]
    pub fn caller<'a>(&self, header: &'a str) -> Option<&'a str> {
        let (name, presented) = header.trim().split_once(' ')?;
        // Compare hashes, so that timing reveals nothing about the secrets.
        let hash = |secret: &str| digest(&SHA256, secret.as_bytes());
        let presented = hash(presented);
        let secrets = self.secrets_for(name)?;
        let matches = secrets.iter().filter(|secret| hash(secret).as_ref() == presented.as_ref()).count();
        (matches > 0).then_some(name)
    }

    fn secrets_for(&self, cluster: &str) -> Option<Arc<[String]>> {
        self.secrets.read().unwrap_or_else(PoisonError::into_inner).get(cluster).cloned()
    }
}

impl fmt::Debug for ClusterTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.secrets.read().unwrap_or_else(PoisonError::into_inner);
        f.debug_set().entries(all.keys()).finish()
    }
}

fn is_secret(text: &str) -> bool {
    MIN_SECRET_LEN <= text.len() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Minimum length of a secret, in characters.
const MIN_SECRET_LEN: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_known_by_a_secret_that_both_have() {
        let (here, there) = (ClusterTokens::default(), ClusterTokens::default());
        here.set("b", "first-secret-of-both\n\n# the next one\nsecond-secret-of-both\n").unwrap();
        there.set("a", "second-secret-of-both").unwrap();
        let shown = there.header_value("b", "a").unwrap();
        assert_eq!(here.caller(&shown), Some("b"));
        let shown = here.header_value("a", "b").unwrap();
        assert_eq!(there.caller(&shown), None, "b does not have the first one yet");
        there.set("a", "first-secret-of-both\nsecond-secret-of-both").unwrap();
        assert_eq!(there.caller(&shown), Some("a"));
        for wrong in ["", "a", "a ", "b first-secret-of-both", "first-secret-of-both"] {
            assert_eq!(there.caller(wrong), None, "{wrong:?}");
        }
        assert_eq!(there.header_value("b", "c"), None);
    }

    #[test]
    fn secrets_that_cannot_be_used_change_nothing() {
        let tokens = ClusterTokens::default();
        tokens.set("b", "first-secret-of-both").unwrap();
        let wrong = "secret 2 has to be 16 or more visible characters, without spaces";
        let check = |text: &str, expected: &str| assert_eq!(tokens.set("b", text).unwrap_err(), expected, "{text:?}");
        check("# nothing\n", "has no secret; write one per line");
        check("first-secret-of-both\nshort", wrong);
        check("first-secret-of-both\nwith a space inside", wrong);
        assert_eq!(tokens.header_value("a", "b").unwrap(), "a first-secret-of-both");
        assert_eq!(format!("{tokens:?}"), r#"{"b"}"#);
    }
}
