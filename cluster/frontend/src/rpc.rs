//! What has to be known of a method before its request is decoded. The table of all methods is in `rpcs`.

use authorization::Role;

/// A method.
#[derive(Debug)]
pub(crate) struct Rpc {
    /// Its name.
    pub(crate) name: &'static str,
    /// The cluster that answers it.
    pub(crate) place: Place,
    /// How it names its namespace.
    pub(crate) scope: Scope,
    /// The host of the cluster that answers it.
    pub(crate) home: Home,
    /// The role that its caller needs, in the namespace or, if it names none, in the whole cluster; `None`: anybody may
    /// call it.
    pub(crate) role: Option<Role>,
    /// Whether workers wait for work with it.
    pub(crate) is_poll: bool,
    /// Whether other clusters call it, too.
    pub(crate) is_for_peers: bool,
    /// Whether witnesses call it. They are no clusters, but share a secret with this one.
    pub(crate) is_for_witnesses: bool,
}

impl Rpc {
    /// Whether it is about one shard of the cluster.
    pub(crate) fn is_of_shard(&self) -> bool {
        self.home == Home::Shard
    }
}

/// Which cluster answers a call when the namespace is active in another one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Place {
    /// The one that received it.
    Here,
    /// The active one, if all calls are forwarded.
    Active,
    /// The active one, unless no calls are forwarded.
    ActiveFirst,
    /// The active one in any case: the caller cannot know which one that is.
    Always,
    /// Both at the same time: this one and the active one may have work. The handler does that.
    Wherever,
}

/// How a request names its namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Scope {
    /// Not at all.
    Cluster,
    /// In this field. The handler looks for it: it may be new, or not exist.
    Name(u32),
    /// In this field; the namespace may be deprecated.
    Field(u32),
    /// In this field. The namespace must not be deprecated, because something new begins.
    Begins(u32),
    /// In the token, and once more in this field, which may be empty.
    Token(u32),
}

/// Which host of a cluster answers a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Home {
    /// Any host. It asks the others, if it has to.
    Any,
    /// The one that has the shard that is named.
    Shard,
    /// The one that has the shard of the workflow whose id is in the last of these fields. Each is a field of the one
    /// before it.
    Workflow(&'static [u32]),
    /// The one that has the shard of the schedule whose id is in this field.
    Schedule(u32),
    /// The one that has the shard of the standalone activity whose id is in this field.
    Activity(u32),
    /// The same for the second of these fields, unless the first has the id of a workflow: then the activity is of that.
    ActivityOf(u32, u32),
    /// The one that has the shard of the standalone Nexus operation whose id is in this field.
    Operation(u32),
    /// The one that has the shard of the batch job whose id is in this field.
    Batch(u32),
    /// The one that has the shard of the workflow of the task token.
    Task,
    /// The one that has the task queue in this field.
    Queue(u32),
    /// The one that sent the query of the query token.
    Question,
    /// The one that has the root of the task queue in this field. Requests to Nexus handlers wait there.
    Root(u32),
    /// The one that gave out the Nexus task whose token is in this field.
    NexusTask(u32),
    /// The one that has the reports of the namespace's workers.
    Workers,
}
