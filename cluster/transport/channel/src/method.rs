//! What the name of a method tells about its calls.

/// The path of a call: `/package.Service/Method`.
#[derive(Clone, Copy)]
pub(crate) struct Method<'a>(pub(crate) &'a str);

/// Calls of different classes share no connection, so neither its streams nor its flow-control window.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Class {
    /// Failovers, the quorum, namespaces and status.
    Control,
    /// Calls of applications, and whatever else carries payloads.
    Data,
    LongPoll,
    /// A stream that is not read uses up the window of its connection, and must not block the fetch that would let it go on.
    Replication,
}

impl Method<'_> {
    pub(crate) fn class(self) -> Class {
        let name = self.name();
        let is_of = |service| self.0.split('/').nth(1).is_some_and(|full| full.ends_with(service));
        match name {
            "StreamWorkflowReplicationMessages" => Class::Replication,
            _ if name.starts_with("Poll") => Class::LongPoll,
            _ if name.contains("Namespace") || name == "GetClusterInfo" => Class::Control,
            "GetWorkflowExecutionRawHistoryV2" | "DescribeMutableState" => Class::Data,
            _ if DATA_SERVICES.into_iter().any(is_of) => Class::Data,
            _ => Class::Control,
        }
    }

    pub(crate) fn is_read(self) -> bool {
        ["Count", "Describe", "Get", "List", "Plan"].iter().any(|verb| self.name().starts_with(verb))
    }

    fn name(&self) -> &str {
        self.0.rsplit('/').next().unwrap_or_default()
    }
}

const DATA_SERVICES: [&str; 5] =
    [".WorkflowService", ".ErrandService", ".NexusService", ".MigrationService", ".VerificationService"];
