//! All inputs and outputs of a shard.
//!
//! They are plain data: no channels, futures or callbacks. Every store, including the simulator's, can execute a
//! [`Transaction`] and a [`Load`]; the driver delivers the rest.

mod call;
mod not_active;
mod outbound;
mod output;
mod report;
mod request;
mod request_properties;
mod storage;
mod stream;

pub use crate::task::DispatchQueue;
pub use call::{CallId, CallOutcome, RefusalReason};
pub use not_active::active_cluster_in;
pub use outbound::{Delivery, Outbound, OutboundId, Purpose};
pub use output::{Dispatch, HandoverProgress, Lag, Limit, Notification, Output, QuarantinedTask, StoredBacklog};
pub use report::{Measure, Milestone, Report, ScheduleTally};
pub use request::{
    ActivityClaim, Call, Consistency, DirectQuery, Failure, QueryResults, Reply, Request, RequestId, Response, RunView,
    SerializationContext, StartedActivity, StartedWorkflowTask, TaskClaim, UpdateOutcome, UpdateStage, Updated,
};
pub use storage::{
    BacklogTask, CommitOutcome, CurrentWrite, HistoryWrite, ItemKey, ItemKind, Load, LoadId, Loaded, RunChange,
    RunWrite, StoredRun, Transaction, TransactionId, VisibilityRecord, VisibilityWrite,
};
pub use stream::{Frame, StreamEvent, StreamKey, StreamRole};
