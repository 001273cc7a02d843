//! Whether a namespace archives its closed runs, where, and when.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use proto::temporal::api::enums::v1::ArchivalState;

use super::{
    record::{Archival, Namespace},
    refusal::{Refusal, invalid},
};
use crate::{
    ids::{NamespaceId, WorkflowId},
    time::Timestamp,
    version::ClusterName,
};

/// What a cluster's configuration allows for one of the two archives (history or visibility).
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ArchivalSupport {
    /// The allowed URI prefixes, such as `s3://`. Empty if the cluster has no such archive.
    pub schemes: Vec<String>,
    /// The default for namespaces that specify nothing.
    pub default: Archival,
}

impl ArchivalSupport {
    /// Returns the archival settings of a new namespace. `field` is the prefix of the request's field names.
    pub(super) fn initial(
        &self,
        field: &str,
        id: NamespaceId,
        state: ArchivalState,
        uri: &str,
    ) -> Result<Archival, Refusal> {
        let is_default = state == ArchivalState::Unspecified && !self.schemes.is_empty();
        let mut archival = Archival::default();
        self.change(field, id, &mut archival, if is_default { self.default.state } else { state }, uri)?;
        Ok(archival)
    }

    /// Applies a request to the archival settings. Returns whether they changed.
    pub(super) fn change(
        &self,
        field: &str,
        id: NamespaceId,
        archival: &mut Archival,
        state: ArchivalState,
        uri: &str,
    ) -> Result<bool, Refusal> {
        let state = if state == ArchivalState::Unspecified { archival.state } else { state };
        let is_on = state == ArchivalState::Enabled;
        if self.schemes.is_empty() {
            // Otherwise a user who relied on the archive would lose histories.
            if is_on && archival.enabled_uri().is_none() {
                let text = format!("{field}_state: the configuration of this cluster enables no such archive");
                return Err(Refusal::FailedPrecondition(text));
            }
            return Ok(core::mem::replace(&mut archival.state, state) != state);
        }
        let default_uri = self.default_uri(id);
        let uri = match (uri, archival.uri.as_str()) {
            ("", "") if is_on => &default_uri,
            ("", uri) | (uri, "") => uri,
            (new, old) if new == old => old,
            _ => return invalid(format!("{field}_uri: Cannot update existing archival URI")),
        };
        if (is_on || uri != archival.uri) && !self.allows(uri) {
            let schemes = self.schemes.join(" or ");
            return invalid(format!(
                "{field}_uri: is {uri:?}; a folder or a bucket that begins with {schemes} is required"
            ));
        }
        let new = Archival { state, uri: uri.into() };
        Ok(core::mem::replace(archival, new) != *archival)
    }

    /// Each namespace gets a folder of its own, so that a later namespace of the same name cannot read the archive.
    fn default_uri(&self, id: NamespaceId) -> String {
        match self.default.uri.as_str() {
            "" => String::new(),
            uri => format!("{}/{id}", uri.strip_suffix('/').unwrap_or(uri)),
        }
    }

    fn allows(&self, uri: &str) -> bool {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.=".contains(c);
        let is_name = |name: &str| !["", ".", ".."].contains(&name) && name.chars().all(is_plain);
        let mut paths = self.schemes.iter().filter_map(|scheme| uri.strip_prefix(scheme.as_str()));
        paths
            .any(|rest| rest.len() <= MAX_PATH_LENGTH && rest.strip_suffix('/').unwrap_or(rest).split('/').all(is_name))
    }
}

impl Archival {
    /// The archive's URI, if archival is enabled.
    #[must_use]
    pub fn enabled_uri(&self) -> Option<&str> {
        (self.state == ArchivalState::Enabled).then_some(&self.uri)
    }
}

/// When this cluster archives a run that closes now; `None`: never. The active cluster archives immediately. Standbys
/// check later whether it did, and so finish its work if it was lost.
#[must_use]
pub fn due(namespace: &Namespace, here: &ClusterName, workflow: &WorkflowId, now: Timestamp) -> Option<Timestamp> {
    namespace
        .extra_config
        .history_archival
        .enabled_uri()
        .or(namespace.extra_config.visibility_archival.enabled_uri())?;
    let wait = if namespace.is_active_in(here) { Duration::ZERO } else { STANDBY_DELAY.min(namespace.retention / 2) };
    (!workflow.as_str().starts_with(SYSTEM_PREFIX)).then(|| now + wait)
}

/// The workflow id prefix of schedules, batch jobs and other system runs, which are not archived.
const SYSTEM_PREFIX: &str = "temporal-sys-";

const STANDBY_DELAY: Duration = Duration::from_secs(60);

/// The maximum length of a URI after its scheme, in bytes. Object keys are limited to 1,024 bytes.
const MAX_PATH_LENGTH: usize = 400;

#[cfg(test)]
mod tests {
    use ArchivalState::{Disabled, Enabled, Unspecified};

    use super::*;

    fn id() -> NamespaceId {
        NamespaceId::from_bytes([0x11; 16])
    }

    fn support() -> ArchivalSupport {
        let default = Archival { state: Enabled, uri: "s3://usual".into() };
        ArchivalSupport { schemes: ["file:///".into(), "s3://".into()].into(), default }
    }

    #[test]
    fn a_namespace_without_settings_gets_the_default() {
        let own_folder = Archival { state: Enabled, uri: "s3://usual/11111111-1111-1111-1111-111111111111".into() };
        assert_eq!(support().initial("f", id(), Unspecified, ""), Ok(own_folder));
        assert_eq!(support().initial("f", id(), Disabled, ""), Ok(Archival::default()));
        assert_eq!(ArchivalSupport::default().initial("f", id(), Unspecified, "s3://own"), Ok(Archival::default()));
    }

    #[test]
    fn a_uri_stays_once_it_is_set() {
        let mut archival = support().initial("f", id(), Enabled, "s3://own/a").unwrap();
        assert_eq!(support().change("f", id(), &mut archival, Disabled, ""), Ok(true));
        assert!(support().change("f", id(), &mut archival, Enabled, "s3://other").is_err());
        assert_eq!(support().change("f", id(), &mut archival, Enabled, ""), Ok(true));
        assert_eq!(archival.enabled_uri(), Some("s3://own/a"));
    }

    #[test]
    fn a_uri_must_be_a_plain_path_of_a_configured_provider() {
        for uri in ["gs://b", "s3://", "file://a", "file:///a/../b", "s3://b?x", "s3://u@b", "s3://b//c"] {
            assert!(support().initial("f", id(), Enabled, uri).is_err(), "{uri}");
        }
        assert!(support().initial("f", id(), Enabled, "file:///a/b/").is_ok());
    }
}
