//! The metadata of a method that is needed before its request is decoded. The table of all methods is in `rpcs`.

use authorization::Role;

/// A method.
#[derive(Debug)]
pub(crate) struct Rpc {
    /// The method's name.
    pub(crate) name: &'static str,
    /// Which cluster serves the method.
    pub(crate) cluster_routing: ClusterRouting,
    /// Which share of a split namespace the method concerns.
    pub(crate) shares: ShareScope,
    /// How the request names its namespace.
    pub(crate) scope: Scope,
    /// Which host of the cluster serves the method.
    pub(crate) host_routing: HostRouting,
    /// The role that the caller needs in the namespace or, if the request names none, in the whole cluster. `None` if
    /// anybody may call the method.
    pub(crate) role: Option<Role>,
    /// Whether the method is a worker's poll for tasks.
    pub(crate) is_poll: bool,
    /// Whether a call may wait on after it has taken effect, and then be told that its cluster is no longer active.
    pub(crate) waits_after_write: bool,
    /// How the task has ended, if a worker reports that with the method.
    pub(crate) task_result: Option<TaskResult>,
    /// Whether other clusters call the method too.
    pub(crate) is_for_peers: bool,
    /// Whether witnesses call the method. They are not clusters, but share a secret with this one.
    pub(crate) is_for_witnesses: bool,
    /// The full name of its request, if that is one of Meridian's own and has lists.
    pub(crate) own_request: Option<&'static str>,
}

impl Rpc {
    /// Whether any cluster that has a share of the namespace serves the method.
    pub(crate) fn is_for_any_share(&self) -> bool {
        matches!(self.shares, ShareScope::AnyShare | ShareScope::AllShares)
    }

    /// Whether the method changes nothing, so that a call of it can be repeated anywhere.
    pub(crate) fn is_read(&self) -> bool {
        self.role == Some(Role::READER)
    }

    /// Whether the method addresses a single shard.
    pub(crate) fn is_shard_scoped(&self) -> bool {
        self.host_routing == HostRouting::Shard
    }
}

/// The end of a workflow task or of an activity attempt.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum TaskResult {
    Completed,
    Failed,
}

/// Which cluster serves a call when the namespace is active in another one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ClusterRouting {
    /// The cluster that received the call.
    Local,
    /// The active cluster, if the policy forwards all APIs.
    Active,
    /// The active cluster, if the policy forwards the selected APIs or all APIs.
    Selected,
    /// The active cluster under any policy, because the caller cannot know which one is active.
    Always,
    /// Both this cluster and the active one, since either may have tasks. The handler does the forwarding.
    Both,
}

/// Which share of a split namespace a method concerns. One cluster's part must never stand for the whole.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ShareScope {
    /// That of the one ID which the request names.
    OneId,
    /// The home cluster, because the method reads or changes what the namespace has only once, such as its deployments.
    Home,
    /// Any share. Each has tasks and workers, and indexes all runs.
    AnyShare,
    /// All shares. The cluster that serves the call asks the others, or tells them.
    AllShares,
    /// None: the method concerns the cluster that is called.
    CalledCluster,
}

/// How a request names its namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Scope {
    /// The request names no namespace.
    Cluster,
    /// In this field. The handler looks the namespace up itself, because it may be new or not exist.
    Name(u32),
    /// In this field; the namespace may be deprecated.
    Field(u32),
    /// In this field. The namespace must not be deprecated, because the call creates something.
    Creates(u32),
    /// In the token, and optionally also in this field.
    Token(u32),
}

/// Which host of a cluster serves a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum HostRouting {
    /// Any host. It calls the others if necessary.
    Any,
    /// The owner of the shard that the request names.
    Shard,
    /// The owner of the workflow whose id is at this path of nested field numbers.
    Workflow(&'static [u32]),
    /// The owner of the schedule whose id is in this field.
    Schedule(u32),
    /// The owner of the standalone activity whose id is in this field.
    Activity(u32),
    /// The owner of the workflow whose id is in the first field or, if that is empty, of the standalone activity whose
    /// id is in the second.
    ActivityOf(u32, u32),
    /// The owner of the standalone Nexus operation whose id is in this field.
    Operation(u32),
    /// The owner of the batch job whose id is in this field.
    Batch(u32),
    /// The owner of the workflow in the task token.
    Task,
    /// The owner of the task queue in this field.
    Queue(u32),
    /// The host that dispatched the query in the query token.
    QueryTask,
    /// The owner of the root partition of the task queue in this field. Nexus requests wait there.
    Root(u32),
    /// The host that dispatched the Nexus task whose token is in this field.
    NexusTask(u32),
    /// The host that keeps the heartbeats of the namespace's workers.
    Workers,
}
