//! The search attributes that conditions refer to.

use replicator_types::{
    io::VisibilityRecord,
    search::{Names, Type, builtin},
};

use super::Value;
use crate::visibility::{index, index::Field};

/// A search attribute, as a query names it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Attribute {
    /// A system attribute, which every run has.
    Column(Column),
    /// An attribute that is set on some runs.
    Field(Field),
}

/// The system attributes, which every run has. The numbers appear in page tokens.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs, reason = "the names are the public ones")]
pub enum Column {
    WorkflowId = 1,
    RunId = 2,
    WorkflowType = 3,
    StartTime = 4,
    ExecutionTime = 5,
    CloseTime = 6,
    ExecutionStatus = 7,
    TaskQueue = 8,
    HistoryLength = 9,
    ExecutionDuration = 10,
    StateTransitionCount = 11,
    HistorySizeBytes = 12,
    ParentWorkflowId = 13,
    ParentRunId = 14,
    RootWorkflowId = 15,
    RootRunId = 16,
}

/// The kind of an attribute's values, which determines the allowed literals.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A value of a search attribute of this type.
    Plain(Type),
    /// A duration: Go's notation, `hh:mm:ss`, or nanoseconds.
    Duration,
    /// A status: its name or number.
    Status,
}

impl Attribute {
    /// The attribute with this name, if the namespace has it. The prefix `Temporal` may be omitted.
    #[must_use]
    pub fn named(name: &str, names: Names<'_>) -> Option<Self> {
        if let Some(column) = Column::ALL.into_iter().find(|column| column.name() == name) {
            return Some(Self::Column(column));
        }
        let field = |name: &str| names.find(name).map(|kind| Self::Field(Field { name: name.into(), kind }));
        field(name).or_else(|| field(&format!("Temporal{name}")))
    }

    /// The name used in queries.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Column(column) => column.name(),
            Self::Field(field) => &field.name,
        }
    }

    /// The kind of its values.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Column(Column::ExecutionStatus) => Kind::Status,
            Self::Column(Column::ExecutionDuration) => Kind::Duration,
            Self::Column(column) => Kind::Plain(column.kind()),
            Self::Field(field) => Kind::Plain(field.kind),
        }
    }

    /// The type that the public API reports.
    #[must_use]
    pub fn public_type(&self) -> Type {
        match self {
            Self::Column(column) => column.kind(),
            Self::Field(field) => field.kind,
        }
    }

    /// Whether a run may have several values or words. For a run with none, equality is false rather than null.
    #[must_use]
    pub fn is_multi_valued(&self) -> bool {
        matches!(self.public_type(), Type::Text | Type::KeywordList)
    }

    /// Whether its values are text and not numbers.
    #[must_use]
    pub fn is_text(&self) -> bool {
        matches!(self.kind(), Kind::Plain(Type::Text | Type::Keyword | Type::KeywordList))
    }

    /// The sort key of runs that lack the attribute.
    #[must_use]
    pub fn lowest(&self) -> Value {
        if self.is_text() { Value::Text(String::new()) } else { Value::Number(i64::MIN) }
    }

    /// Its values in a record: none, one, or those of a list.
    #[must_use]
    pub fn of(&self, record: &VisibilityRecord) -> Vec<Value> {
        match self {
            Self::Column(column) => column.of(record).into_iter().collect(),
            Self::Field(field) => index::values(record, field),
        }
    }
}

impl Column {
    /// All system attributes.
    pub const ALL: [Self; 16] = [
        Self::WorkflowId,
        Self::RunId,
        Self::WorkflowType,
        Self::StartTime,
        Self::ExecutionTime,
        Self::CloseTime,
        Self::ExecutionStatus,
        Self::TaskQueue,
        Self::HistoryLength,
        Self::ExecutionDuration,
        Self::StateTransitionCount,
        Self::HistorySizeBytes,
        Self::ParentWorkflowId,
        Self::ParentRunId,
        Self::RootWorkflowId,
        Self::RootRunId,
    ];

    /// The name used in queries.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::WorkflowId => "WorkflowId",
            Self::RunId => "RunId",
            Self::WorkflowType => "WorkflowType",
            Self::StartTime => "StartTime",
            Self::ExecutionTime => "ExecutionTime",
            Self::CloseTime => "CloseTime",
            Self::ExecutionStatus => "ExecutionStatus",
            Self::TaskQueue => "TaskQueue",
            Self::HistoryLength => "HistoryLength",
            Self::ExecutionDuration => "ExecutionDuration",
            Self::StateTransitionCount => "StateTransitionCount",
            Self::HistorySizeBytes => "HistorySizeBytes",
            Self::ParentWorkflowId => "ParentWorkflowId",
            Self::ParentRunId => "ParentRunId",
            Self::RootWorkflowId => "RootWorkflowId",
            Self::RootRunId => "RootRunId",
        }
    }

    fn kind(self) -> Type {
        builtin::find(self.name()).map_or(Type::Keyword, |(kind, _)| kind)
    }

    /// Its value in a record.
    #[must_use]
    pub fn of(self, record: &VisibilityRecord) -> Option<Value> {
        let closed = |value: i64| record.close_time.map(|_| Value::Number(value));
        let text = |value: &str| Some(Value::Text(value.to_owned()));
        match self {
            Self::WorkflowId => text(record.run.workflow.workflow.as_str()),
            Self::RunId => text(&record.run.run.to_string()),
            Self::WorkflowType => text(&record.workflow_type),
            Self::StartTime => Some(Value::Number(record.start_time.0)),
            Self::ExecutionTime => Some(Value::Number(record.execution_time.0)),
            Self::CloseTime => record.close_time.map(|time| Value::Number(time.0)),
            Self::ExecutionStatus => Some(Value::Number(record.status.into())),
            Self::TaskQueue => text(&record.task_queue),
            Self::HistoryLength => closed(record.history_length),
            Self::ExecutionDuration => {
                record.close_time.map(|time| Value::Number(time.0.saturating_sub(record.execution_time.0)))
            }
            Self::StateTransitionCount => closed(record.state_transitions),
            Self::HistorySizeBytes => closed(record.history_size),
            Self::ParentWorkflowId => record.parent.as_ref().and_then(|parent| text(&parent.workflow_id)),
            Self::ParentRunId => record.parent.as_ref().and_then(|parent| text(&parent.run_id)),
            Self::RootWorkflowId => record.root.as_ref().and_then(|root| text(&root.workflow_id)),
            Self::RootRunId => record.root.as_ref().and_then(|root| text(&root.run_id)),
        }
    }
}
