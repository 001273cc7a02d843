//! Input from peers: replication tasks, whole exchanges on a stream, and namespace messages.

use std::collections::BTreeMap;

use prost::Message;
use proto::temporal::server::api::{
    adminservice::v1::{
        self as admin, stream_workflow_replication_messages_request::Attributes as Ack,
        stream_workflow_replication_messages_response::Attributes as ResponseAttributes,
    },
    replication::v1::{NamespaceTaskAttributes, ReplicationTask, replication_task::Attributes},
};
use replicator::{
    ids::NamespaceId,
    io::{Call, Consistency, Frame, StreamEvent},
    namespace::{
        Namespace,
        merge::{ExistingNamespaces, merge},
        stored,
    },
    stream::{Incoming, incoming::IncomingKind},
    time::Timestamp,
};

use crate::{
    chunks::Chunks,
    world::{self, PEERS, World},
};

/// One task.
pub fn frame(data: &[u8]) {
    let Ok(task) = ReplicationTask::decode(data) else { return };
    let Ok(incoming) = Incoming::parse(&task) else { return };
    let _ = incoming.version();
    if let IncomingKind::History(history) = incoming.kind {
        assert!(history.first() <= history.last(), "batches follow one another");
    }
}

/// The meaning of a chunk of [`shard`], selected by its tag modulo the number of steps.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    /// A frame of tasks from the first peer.
    Tasks,
    /// A frame of tasks from the other peer.
    OtherTasks,
    /// An acknowledgement from the first peer.
    Ack,
    /// Every stream closes and opens.
    Reconnect,
    /// Time advances by the given number of seconds.
    Later,
    /// A peer's response to a request for missing events.
    PeerHistory,
    /// A message about a namespace.
    Namespace,
    /// Every namespace fails over to this cluster.
    Promote,
    /// Every namespace fails over to the first peer.
    Demote,
    /// The process exits and another one acquires the shard.
    Restart,
    /// Workers take the dispatched tasks.
    Work,
    /// Every run is viewed, described and queried.
    Inspect,
}

impl Step {
    /// All steps, indexed by tag.
    pub const ALL: [Self; 12] = [
        Self::Tasks,
        Self::OtherTasks,
        Self::Ack,
        Self::Reconnect,
        Self::Later,
        Self::PeerHistory,
        Self::Namespace,
        Self::Promote,
        Self::Demote,
        Self::Restart,
        Self::Work,
        Self::Inspect,
    ];
}

/// Input from peers to a shard, interleaved with other events: each chunk is a [`Step`].
pub fn shard(data: &[u8]) {
    let mut world = World::new();
    for (tag, chunk) in Chunks(data).take(64) {
        step(&mut world, Step::ALL[usize::from(tag) % Step::ALL.len()], &chunk);
    }
    world.restart();
    inspect(&mut world);
}

fn step(world: &mut World, step: Step, chunk: &[u8]) {
    match step {
        Step::Tasks | Step::OtherTasks => {
            let Ok(message) = admin::StreamWorkflowReplicationMessagesResponse::decode(chunk) else { return };
            let Some(ResponseAttributes::Messages(messages)) = message.attributes else { return };
            let peer = PEERS[usize::from(step == Step::OtherTasks)];
            world.stream(world::inbound_stream(peer), StreamEvent::Frame(Box::new(Frame::Tasks(messages))));
        }
        Step::Ack => {
            let Ok(message) = admin::StreamWorkflowReplicationMessagesRequest::decode(chunk) else { return };
            let Some(Ack::SyncReplicationState(state)) = message.attributes else { return };
            world.stream(world::outbound_stream(PEERS[0]), StreamEvent::Frame(Box::new(Frame::Ack(state))));
        }
        Step::Reconnect => world.reconnect(),
        Step::Later => {
            world.later(chunk.iter().fold(1, |seconds, byte| seconds * 256 % 100_000_000 + u64::from(*byte)))
        }
        Step::PeerHistory => {
            world.peer_history.extend(admin::GetWorkflowExecutionRawHistoryV2Response::decode(chunk).ok());
        }
        Step::Namespace => {
            let Ok(task) = NamespaceTaskAttributes::decode(chunk) else { return };
            let namespace = receive(world.namespaces(), &task);
            world.namespace(namespace);
        }
        Step::Promote => world.fail_over(world::HERE),
        Step::Demote => world.fail_over(world::THERE),
        Step::Restart => world.restart(),
        Step::Work => world.work(),
        Step::Inspect => inspect(world),
    }
}

fn inspect(world: &mut World) {
    for run in world.runs() {
        world.call(&run, Call::View);
        world.call(&run, Call::Describe);
        world.call(
            &run,
            Call::Query { query: Box::default(), deadline: Timestamp::MAX, consistency: Consistency::Local },
        );
    }
}

/// A peer's response to a poll for namespace replication messages.
pub fn namespace_task(data: &[u8]) {
    let Ok(response) = admin::GetNamespaceReplicationMessagesResponse::decode(data) else { return };
    let mut known = BTreeMap::new();
    for task in response.messages.into_iter().flat_map(|messages| messages.replication_tasks) {
        let Some(Attributes::NamespaceTaskAttributes(task)) = task.attributes else { continue };
        if let Some(namespace) = receive(&known, &task) {
            assert_eq!(
                stored::decode(&stored::encode(&namespace)).as_ref(),
                Ok(&namespace),
                "what was heard is stored"
            );
            known.insert(namespace.id, namespace);
            assert_eq!(receive(&known, &task), None, "what is heard twice changes nothing");
        }
    }
}

/// Returns the namespace that results from a message, if the message changes it.
fn receive(known: &BTreeMap<NamespaceId, Namespace>, task: &NamespaceTaskAttributes) -> Option<Namespace> {
    let name = task.info.as_ref().map(|info| info.name.as_str());
    let known = ExistingNamespaces {
        by_id: NamespaceId::parse(&task.id).ok().and_then(|id| known.get(&id)),
        by_name: known.values().find(|namespace| Some(namespace.name.as_str()) == name),
    };
    merge(known, task, &world::HERE.into()).ok().flatten()
}
