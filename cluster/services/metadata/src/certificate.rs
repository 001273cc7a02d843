//! Which cluster a caller's certificate or shared secret belongs to. A caller can only act as the cluster that its
//! credential names.

use std::{fmt, sync::Arc};

use tonic::{Extensions, Status};

/// A caller's trusted certificate or secret, attached to its calls as an extension.
#[derive(Clone)]
pub struct Certificate {
    kind: &'static str,
    names: Arc<str>,
    matches_cluster: Arc<MatchesCluster>,
}

/// Takes the name of a cluster and its registered address.
type MatchesCluster = dyn Fn(&str, &str) -> bool + Send + Sync;

impl Certificate {
    /// A certificate: its names, for display, and a test of whether they are those of a cluster with a name and an address.
    pub fn new(names: String, matches_cluster: impl Fn(&str, &str) -> bool + Send + Sync + 'static) -> Self {
        Self { kind: "certificate", names: names.into(), matches_cluster: Arc::new(matches_cluster) }
    }

    /// The secret that a cluster shares with this one.
    #[must_use]
    pub fn secret_of(cluster: &str) -> Self {
        let name = cluster.to_owned();
        Self { kind: "secret", names: cluster.into(), matches_cluster: Arc::new(move |cluster, _| cluster == name) }
    }

    /// Checks that a caller may act for a cluster. A caller without a certificate may: to prevent that, the
    /// configuration has to require certificates.
    ///
    /// # Errors
    ///
    /// `PermissionDenied`, naming both.
    pub(crate) fn check(extensions: &Extensions, cluster: &str, address: &str) -> Result<(), Status> {
        let Some(Self { kind, names, matches_cluster }) = extensions.get() else { return Ok(()) };
        if matches_cluster(cluster, address) {
            return Ok(());
        }
        tracing::warn!(cluster, %names, what = kind, "a caller claims to be a different cluster than it authenticated as");
        Err(Status::permission_denied(format!("the {kind} of the caller is for {names}, not for cluster {cluster}")))
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Certificate").field(&self.names).finish()
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn a_caller_is_who_its_certificate_says() {
        let mut extensions = Extensions::new();
        assert!(Certificate::check(&extensions, "a", "").is_ok(), "none is shown");
        extensions.insert(Certificate::new("b.example".into(), |cluster, _| cluster == "b"));
        assert!(Certificate::check(&extensions, "b", "").is_ok());
        let refusal = Certificate::check(&extensions, "a", "").unwrap_err();
        assert_eq!(refusal.code(), Code::PermissionDenied);
        assert_eq!(refusal.message(), "the certificate of the caller is for b.example, not for cluster a");
        extensions.insert(Certificate::secret_of("b"));
        assert!(Certificate::check(&extensions, "b", "").is_ok());
        let refusal = Certificate::check(&extensions, "a", "").unwrap_err();
        assert_eq!(refusal.message(), "the secret of the caller is for b, not for cluster a");
    }
}
