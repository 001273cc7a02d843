//! What a cluster lacks to take a namespace over, as the failover plan and the verification list it.

use std::fmt;

use proto::meridian::failover::v1::UnmetRequirement;
use reports::text::Text;
use serde::Serialize;

/// Something that a cluster needs to serve a namespace, and does not have.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Missing {
    cluster: Text,
    /// The name of the requirement.
    requirement: Text,
    text: Text,
    /// Whether a graceful failover to the cluster waits or is rejected.
    pub(crate) blocks_handover: bool,
}

impl From<UnmetRequirement> for Missing {
    fn from(unmet: UnmetRequirement) -> Self {
        Self {
            cluster: unmet.cluster.into(),
            requirement: unmet.requirement.into(),
            text: unmet.text.into(),
            blocks_handover: unmet.blocks_handover,
        }
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.text)
    }
}
