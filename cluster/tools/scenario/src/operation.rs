//! What operators and clients ask of the clusters, and the answers that they expect.

use std::{fmt, time::Duration};

use replicator_types::placement::{BUCKETS, IdSet};

use crate::{
    command_line::CommandLine,
    deployment::Deployment,
    fields::{Fields, choose},
    notation::{flag, list, option, text, time},
    workload::Instruction,
};

/// A request with its expected outcome. By default it has to succeed.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// What is asked.
    pub request: Request,
    /// The cluster that is called.
    pub via: Option<String>,
    /// The expected result.
    pub result: Option<String>,
    /// The name of the expected gRPC status, or a part of its message.
    pub error: Option<String>,
    /// Whether any error is accepted, and success too.
    pub may_fail: bool,
}

/// What is asked.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the fields are the arguments of the commands")]
pub enum Request {
    /// `meridian failover`.
    Failover { namespace: String, to: String, kind: Failover, selector: Selector },
    /// `meridian evacuate`.
    Evacuate { cluster: String, to: Option<String>, is_forced: bool },
    /// `meridian failback`.
    Failback { cluster: String, is_forced: bool },
    /// Any command of `meridian` that calls a server. With `kill_after`, its process dies if it takes longer.
    Command { line: CommandLine, kill_after: Option<Duration> },
    /// Runs the commands that `meridian status` advises in a cluster, until it advises none.
    FollowAdvice { cluster: String },
    /// Sets a namespace's list of clusters, as `temporal operator namespace update` does.
    ReplicateTo { namespace: String, clusters: Vec<String> },
    /// Sets a namespace's active cluster, as `temporal operator namespace update` does.
    ActiveCluster { namespace: String, cluster: String },
    /// Creates, changes and deletes a namespace, a search attribute and a Nexus endpoint with this name.
    ChangeSettings { namespace: String, name: String },
    /// `meridian rewind` to this long ago, of the workflows that match a visibility query.
    Rewind { namespace: String, ago: Duration, query: Option<String> },
    /// Runs a batch job on the workflows that match a visibility query.
    Batch { namespace: String, action: BatchAction, query: String },
    /// A call about one workflow.
    Workflow { namespace: String, id: String, call: Call },
}

/// What a batch job does to each workflow.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum BatchAction {
    /// Requests its cancellation.
    Cancel,
    /// Terminates it.
    Terminate,
    /// Resets it to its last workflow task.
    Reset,
}

/// The workflow IDs that a failover moves: all, unless it is narrowed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Selector {
    /// `--prefix`.
    pub prefix: Option<String>,
    /// `--percent`.
    pub percent: Option<u32>,
}

impl Selector {
    /// The IDs.
    #[must_use]
    pub fn ids(&self) -> IdSet {
        IdSet::select(self.prefix.as_deref().unwrap_or_default(), self.percent.unwrap_or(BUCKETS))
    }
}

/// A kind of failover.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Failover {
    /// By a handover.
    Graceful,
    /// `--force`.
    Forced,
    /// `--force --without-quorum`.
    WithoutQuorum,
}

/// A call about one workflow.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// Starts a built-in workflow.
    Start(Vec<Instruction>),
    /// Sends a signal.
    Signal,
    /// Sends an update, and waits for its completion.
    Update,
    /// Asks how many signals and updates the run has received.
    Query,
    /// Requests its cancellation.
    Cancel,
    /// Terminates it.
    Terminate,
    /// Resets it to its first workflow task.
    Reset,
    /// Deletes it.
    Delete,
    /// Reads its status.
    Describe,
    /// Waits until it has closed, and reads its status.
    Await,
    /// Reads the failover versions of its current branch, with their clusters: `a@1 b@2`.
    Versions,
}

impl Call {
    const ALL: [Self; 11] = [
        Self::Start(Vec::new()),
        Self::Signal,
        Self::Update,
        Self::Query,
        Self::Cancel,
        Self::Terminate,
        Self::Reset,
        Self::Delete,
        Self::Describe,
        Self::Await,
        Self::Versions,
    ];

    fn key(&self) -> &'static str {
        match self {
            Self::Start(_) => "start",
            Self::Signal => "signal",
            Self::Update => "update",
            Self::Query => "query",
            Self::Cancel => "cancel",
            Self::Terminate => "terminate",
            Self::Reset => "reset",
            Self::Delete => "delete",
            Self::Describe => "describe",
            Self::Await => "await",
            Self::Versions => "versions",
        }
    }
}

impl Request {
    /// Whether it may promote a cluster that lacks acknowledged writes.
    #[must_use]
    pub fn is_forced(&self) -> bool {
        match self {
            Self::Failover { kind, .. } => *kind != Failover::Graceful,
            Self::Evacuate { is_forced, .. } | Self::Failback { is_forced, .. } => *is_forced,
            Self::Command { line, .. } => line.is_forced(),
            // The runner knows which advice it has followed.
            Self::FollowAdvice { .. } => false,
            // It forces if the active cluster is down.
            Self::ActiveCluster { .. } => true,
            Self::ReplicateTo { .. }
            | Self::ChangeSettings { .. }
            | Self::Rewind { .. }
            | Self::Batch { .. }
            | Self::Workflow { .. } => false,
        }
    }

    fn read(key: &'static str, fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Option<Self> {
        Some(match key {
            "failover" => {
                let kind = match (fields.flag("force"), fields.flag("withoutQuorum")) {
                    (false, false) => Some(Failover::Graceful),
                    (true, false) => Some(Failover::Forced),
                    (true, true) => Some(Failover::WithoutQuorum),
                    (false, true) => None,
                };
                let kind = kind.ok_or_else(|| fields.problem("withoutQuorum", "needs `force: true`"));
                let percent = fields.number("percent", 1..=BUCKETS.into()).and_then(|it| it.try_into().ok());
                let selector = Selector { prefix: fields.text("prefix"), percent };
                if kind == Ok(Failover::WithoutQuorum) && selector != Selector::default() {
                    fields.problem("withoutQuorum", "moves the whole namespace; leave out prefix and percent");
                }
                Self::Failover {
                    selector,
                    namespace: deployment.namespace(fields),
                    to: deployment.cluster(fields, key)?,
                    kind: kind.ok()?,
                }
            }
            "evacuate" => Self::Evacuate {
                is_forced: fields.flag("force"),
                to: deployment.cluster(fields, "to"),
                cluster: deployment.cluster(fields, key)?,
            },
            "failback" => Self::Failback { is_forced: fields.flag("force"), cluster: deployment.cluster(fields, key)? },
            "meridian" => Self::Command {
                kill_after: fields.duration("killAfter"),
                line: CommandLine::read(key, fields, deployment)?,
            },
            "followAdvice" => Self::FollowAdvice { cluster: deployment.cluster(fields, key)? },
            "replicateTo" => {
                let namespace = deployment.namespace(fields);
                let clusters = fields.list(key, |name| choose(name, deployment.cluster_names()))?;
                if clusters.is_empty() {
                    fields.problem(key, "needs at least one cluster, such as [a]");
                }
                Self::ReplicateTo { namespace, clusters }
            }
            "activeCluster" => Self::ActiveCluster {
                namespace: deployment.namespace(fields),
                cluster: deployment.cluster(fields, key)?,
            },
            "changeSettings" => {
                Self::ChangeSettings { namespace: deployment.namespace(fields), name: fields.text(key)? }
            }
            "rewind" => Self::Rewind {
                namespace: deployment.namespace(fields),
                query: fields.text("matching"),
                ago: fields.duration(key)?,
            },
            "batch" => {
                let namespace = deployment.namespace(fields);
                let query = fields.require("matching", "\"WorkflowId STARTS_WITH 'order'\"").text("matching");
                let action =
                    match fields.parsed(key, |action| choose(action, ["cancel", "terminate", "reset"]))?.as_str() {
                        "cancel" => BatchAction::Cancel,
                        "terminate" => BatchAction::Terminate,
                        _ => BatchAction::Reset,
                    };
                Self::Batch { namespace, action, query: query? }
            }
            _ => {
                let call = match Call::ALL.into_iter().find(|call| call.key() == key)? {
                    Call::Start(_) => Call::Start(Instruction::read_all(fields)),
                    call => call,
                };
                Self::Workflow { namespace: deployment.namespace(fields), id: fields.text(key)?, call }
            }
        })
    }
}

impl Operation {
    pub(crate) fn keys() -> impl Iterator<Item = &'static str> {
        let procedures = ["failover", "evacuate", "failback", "meridian", "followAdvice", "replicateTo", "batch"];
        procedures
            .into_iter()
            .chain(["activeCluster", "changeSettings", "rewind"])
            .chain(Call::ALL.map(|call| call.key()))
    }

    pub(crate) fn read(key: &'static str, fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Option<Self> {
        let (via, result, error) = (deployment.cluster(fields, "via"), fields.text("result"), fields.text("error"));
        if result.is_some() && error.is_some() {
            fields.problem("error", "cannot be combined with result; keep one");
        }
        if result.is_some() && !WITH_RESULT.contains(&key) {
            fields.problem("result", format!("is only for: {}", WITH_RESULT.join(", ")));
        }
        Some(Self {
            may_fail: fields.flag("mayFail"),
            request: Request::read(key, fields, deployment)?,
            via,
            result,
            error,
        })
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let force = flag("force", self.request.is_forced());
        match &self.request {
            Request::Failover { namespace, to, kind, selector } => {
                let without_quorum = flag("withoutQuorum", *kind == Failover::WithoutQuorum);
                write!(f, "failover: {}, namespace: {}{force}{without_quorum}", text(to), text(namespace))?;
                f.write_str(&option("prefix", selector.prefix.as_deref().map(text)))?;
                f.write_str(&option("percent", selector.percent))?;
            }
            Request::Evacuate { cluster, to, .. } => {
                write!(f, "evacuate: {}{}{force}", text(cluster), option("to", to.as_deref().map(text)))?
            }
            Request::Failback { cluster, .. } => write!(f, "failback: {}{force}", text(cluster))?,
            Request::Command { line, kill_after } => {
                write!(f, "meridian: {line}{}", option("killAfter", kill_after.map(time)))?
            }
            Request::FollowAdvice { cluster } => write!(f, "followAdvice: {}", text(cluster))?,
            Request::ReplicateTo { namespace, clusters } => {
                write!(f, "replicateTo: {}, namespace: {}", list(clusters), text(namespace))?
            }
            Request::ActiveCluster { namespace, cluster } => {
                write!(f, "activeCluster: {}, namespace: {}", text(cluster), text(namespace))?
            }
            Request::ChangeSettings { namespace, name } => {
                write!(f, "changeSettings: {}, namespace: {}", text(name), text(namespace))?
            }
            Request::Rewind { namespace, ago, query } => {
                let query = option("matching", query.as_deref().map(text));
                write!(f, "rewind: {}{query}, namespace: {}", time(*ago), text(namespace))?
            }
            Request::Batch { namespace, action, query } => {
                let action = match action {
                    BatchAction::Cancel => "cancel",
                    BatchAction::Terminate => "terminate",
                    BatchAction::Reset => "reset",
                };
                write!(f, "batch: {action}, matching: {}, namespace: {}", text(query), text(namespace))?
            }
            Request::Workflow { namespace, id, call } => {
                write!(f, "{}: {}, namespace: {}", call.key(), text(id), text(namespace))?;
                if let Call::Start(steps) = call {
                    write!(f, ", steps: {}", list(steps))?;
                }
            }
        }
        f.write_str(&flag("mayFail", self.may_fail))?;
        let options = [("via", &self.via), ("result", &self.result), ("error", &self.error)];
        options.into_iter().try_for_each(|(key, value)| f.write_str(&option(key, value.as_deref().map(text))))
    }
}

const WITH_RESULT: [&str; 5] = ["query", "describe", "await", "versions", "meridian"];
