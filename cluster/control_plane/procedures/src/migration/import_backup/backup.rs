//! What the import needs from a backup. Only the program can open one.

use futures_util::future::LocalBoxFuture;
use os::Failed;
use proto::meridian::{migration::v1::ImportRunRequest, routing::v1::Record};
use replicator_types::{
    ids::{NamespaceId, RunKey},
    namespace::Namespace,
    time::Timestamp,
};

/// One namespace of a backup, or the part of it that a query selects.
pub trait Backup {
    /// The namespace, as it was.
    fn original(&self) -> &Namespace;

    /// Its worker deployments, workflow rules and task queue settings; or why they cannot be read.
    fn routing(&self) -> LocalBoxFuture<'_, Result<Record, Failed>>;

    /// Its next stored runs, whether they are selected or not, ordered by workflow id and run id. Empty after the last.
    fn runs_after<'a>(&'a self, after: Option<&'a RunKey>) -> LocalBoxFuture<'a, Result<Vec<ListedRun>, Failed>>;

    /// Reads and checks a run, and adapts it to a copy of the namespace.
    fn read<'a>(&'a self, run: &'a ListedRun, copy: &'a Target) -> LocalBoxFuture<'a, Reading>;

    /// Calls `found` with each selected run of which only the visibility record is left.
    fn find_lost_runs<'a>(&'a self, found: &'a dyn Fn(&RunKey)) -> LocalBoxFuture<'a, Result<(), Failed>>;
}

/// The namespace that the runs are copied into.
#[derive(Clone, Debug)]
pub struct Target {
    /// Its id, which is new.
    pub id: NamespaceId,
    /// Its name.
    pub name: String,
}

/// A stored run that has not been read yet.
#[derive(Debug)]
pub struct ListedRun {
    /// The run, in the original namespace.
    pub key: RunKey,
    /// Whether it is the current run of its workflow.
    pub is_current: bool,
    /// Changes with every write of the run.
    pub checksum: u64,
}

/// The result of reading a run.
#[derive(Debug)]
pub enum Reading {
    /// It can be copied.
    Run(Box<BackupRun>),
    /// The query does not select it, or no caller would miss it.
    Skipped,
    /// It cannot be copied, for this reason.
    Refused(String),
}

/// A run that names only the copy of its namespace.
#[derive(Debug)]
pub struct BackupRun {
    /// The request that stores it.
    pub request: ImportRunRequest,
    /// `None` if it is open.
    pub close_time: Option<Timestamp>,
    /// Whether it has yet to call another workflow, such as its parent.
    pub has_pending_calls: bool,
    /// What its copy will not do or get, although the original would have.
    pub losses: Vec<String>,
}
