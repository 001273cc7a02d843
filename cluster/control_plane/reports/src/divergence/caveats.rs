//! What the conflict report cannot list, and what an operator can do about it.

use std::fmt;

use proto::meridian::divergence::{v1 as wire, v1::CaveatKind};
use serde::Serialize;

use super::effects::word;
use crate::{divergence::fields::text, text::Text, time::format_timestamp};

/// Something that may have been lost or repeated without being listed.
#[derive(Debug, Serialize)]
pub struct Caveat {
    kind: Option<String>,
    cluster: Option<Text>,
    time: Option<String>,
    message: Text,
}

impl From<wire::Caveat> for Caveat {
    fn from(caveat: wire::Caveat) -> Self {
        let time = caveat.time.map(|time| format_timestamp(time.into()));
        let message = message(caveat.kind(), &caveat.cluster, time.as_deref().unwrap_or_default()).into();
        Self { kind: word(caveat.kind().as_str_name(), "CAVEAT_KIND_"), cluster: text(caveat.cluster), time, message }
    }
}

impl fmt::Display for Caveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.message)
    }
}

fn message(kind: CaveatKind, cluster: &str, time: &str) -> String {
    match kind {
        CaveatKind::NotCaughtUp => format!(
            "Cluster {cluster} has not confirmed that all its writes have arrived here. Run the report again when it \
             has caught up."
        ),
        CaveatKind::Quarantined => format!(
            "Events from cluster {cluster} are in quarantine, and may be conflicts too. See `meridian replication \
             quarantine list`."
        ),
        CaveatKind::BacklogDropped => format!(
            "Cluster {cluster} had dropped its replication backlog when it returned at {time}. Runs that it closed and \
             removed while it was disconnected are unknown here, and so are their inputs."
        ),
        CaveatKind::Restored => format!(
            "Cluster {cluster} returned from a backup at {time}. Its later writes that no peer had are lost, and that \
             work may be repeated. Check with `meridian replication verify` and `meridian replication returned`."
        ),
        CaveatKind::OlderPeer => format!(
            "Cluster {cluster} runs Temporal. Where it resolved a conflict, an input may have \
             been lost or repeated in another run, an older setting may have won, or a child may still be running."
        ),
        CaveatKind::ShardsUnavailable => "Some shards did not respond. Run the report again.".into(),
        CaveatKind::UnrecordedWork => "No event records an attempt of an activity, the delivery of a callback, or the \
                                       rejection of an update. A failover may have repeated one that was in flight, or \
                                       dropped a callback that had been failing for the whole retention period."
            .into(),
        CaveatKind::Unspecified => "The server knows of a reason that this program does not. Upgrade it.".into(),
    }
}
