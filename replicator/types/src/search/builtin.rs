//! Search attributes that every namespace has.

use super::Type::{self, Bool, Datetime, Int, Keyword, KeywordList};

/// Who sets a search attribute that every namespace has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Setter {
    /// The server, for every run.
    Server,
    /// The server, for features that use it. Callers may not.
    Features,
    /// Workers and callers, as well as the server.
    Anybody,
    /// Not settable here. In Temporal anybody may set it to hide a run from visibility queries, which is not
    /// implemented.
    Unsupported,
}

use Setter::{Anybody, Features, Server, Unsupported};

/// All built-in attributes, with their types and setters.
pub const ALL: [(&str, Type, Setter); 33] = [
    ("WorkflowId", Keyword, Server),
    ("RunId", Keyword, Server),
    ("WorkflowType", Keyword, Server),
    ("StartTime", Datetime, Server),
    ("ExecutionTime", Datetime, Server),
    ("CloseTime", Datetime, Server),
    ("ExecutionStatus", Keyword, Server),
    ("TaskQueue", Keyword, Server),
    ("HistoryLength", Int, Server),
    ("ExecutionDuration", Int, Server),
    ("StateTransitionCount", Int, Server),
    ("HistorySizeBytes", Int, Server),
    ("ParentWorkflowId", Keyword, Server),
    ("ParentRunId", Keyword, Server),
    ("RootWorkflowId", Keyword, Server),
    ("RootRunId", Keyword, Server),
    ("TemporalChangeVersion", KeywordList, Anybody),
    ("BinaryChecksums", KeywordList, Anybody),
    ("BuildIds", KeywordList, Anybody),
    ("BatcherNamespace", Keyword, Anybody),
    ("BatcherUser", Keyword, Anybody),
    ("TemporalScheduledStartTime", Datetime, Anybody),
    ("TemporalScheduledById", Keyword, Anybody),
    ("TemporalSchedulePaused", Bool, Anybody),
    ("TemporalNamespaceDivision", Keyword, Unsupported),
    ("TemporalPauseInfo", KeywordList, Anybody),
    ("TemporalReportedProblems", KeywordList, Anybody),
    ("TemporalWorkerDeploymentVersion", Keyword, Features),
    ("TemporalWorkerDeployment", Keyword, Features),
    ("TemporalWorkflowVersioningBehavior", Keyword, Features),
    ("TemporalUsedWorkerDeploymentVersions", KeywordList, Features),
    ("TemporalExternalPayloadCount", Int, Features),
    ("TemporalExternalPayloadSizeBytes", Int, Features),
];

/// Type and setter of the attribute of that name, if every namespace has it.
#[must_use]
pub fn find(name: &str) -> Option<(Type, Setter)> {
    ALL.iter().find(|(known, ..)| *known == name).map(|(_, kind, setter)| (*kind, *setter))
}

/// Whether the name is reserved, so that no namespace can register it.
#[must_use]
pub fn is_reserved(name: &str) -> bool {
    find(name).is_some() || name.starts_with("Temporal") || INTERNAL.contains(&name)
}

/// Names that Temporal's stores use for other things.
const INTERNAL: [&str; 4] = ["NamespaceId", "MemoEncoding", "Memo", "VisibilityTaskKey"];
