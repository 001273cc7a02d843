//! Conversions to and from the types of `raft`: entries, snapshots and messages.
//!
//! That crate has its own messages, built with an old protobuf library. They never leave this process: other members
//! are sent our messages, and incoming data is parsed as ours first. So the old parser never sees external input.

use prost::Message as _;
use proto::meridian::quorum::v1 as wire;
use protobuf::Message as _;
use raft::eraftpb::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, Message, MessageType, Snapshot, SnapshotMetadata,
};

use crate::{
    command::{Action, Command},
    decisions::Decisions,
    wire::Malformed,
};

/// The `raft` configuration change for a command, if the command changes the membership.
pub(crate) fn change(command: &Command) -> Option<ConfChange> {
    let (kind, id) = match &command.action {
        Action::Join(peer) => (ConfChangeType::AddLearnerNode, peer.id),
        Action::Promote(id) => (ConfChangeType::AddNode, *id),
        Action::Leave(id) => (ConfChangeType::RemoveNode, *id),
        _ => return None,
    };
    let mut change = ConfChange::default();
    change.set_change_type(kind);
    change.node_id = id.0;
    Some(change)
}

/// Encodes a command.
pub(crate) fn encode(command: &Command) -> Vec<u8> {
    wire::Order::from(command).encode_to_vec()
}

/// The command in an entry; `None` for a leader's first, empty entry.
pub(crate) fn command(entry: &Entry) -> Option<Command> {
    let bytes = if entry.get_entry_type() == EntryType::EntryNormal { &entry.data } else { &entry.context };
    if bytes.is_empty() {
        return None;
    }
    let command =
        wire::Order::decode(&**bytes).map_err(|_| Malformed("order")).and_then(|command| Command::try_from(&command));
    Some(command.expect("entries are validated on receipt"))
}

fn entry_out(entry: &Entry) -> wire::Entry {
    let order = command(entry);
    wire::Entry { index: entry.index, term: entry.term, order: order.as_ref().map(Into::into) }
}

pub(crate) fn entry_in(entry: &wire::Entry) -> Result<Entry, Malformed> {
    let mut made = Entry { index: entry.index, term: entry.term, ..Entry::default() };
    let Some(command) = entry.order.as_ref().map(Command::try_from).transpose()? else { return Ok(made) };
    match change(&command) {
        None => made.data = encode(&command).into(),
        Some(change) => {
            made.set_entry_type(EntryType::EntryConfChange);
            made.data = change.write_to_bytes().map_err(|_| Malformed("order"))?.into();
            made.context = encode(&command).into();
        }
    }
    Ok(made)
}

pub(crate) fn entries_out(entries: &[Entry]) -> Vec<wire::Entry> {
    entries.iter().map(entry_out).collect()
}

/// Builds a snapshot of the decisions and the membership at a log index.
pub(crate) fn snapshot(decisions: &Decisions, index: u64, term: u64, members: &ConfState) -> Snapshot {
    let data = wire::Decisions::from(decisions).encode_to_vec().into();
    let mut snapshot = Snapshot { data, ..Snapshot::default() };
    let mut metadata = SnapshotMetadata { index, term, ..SnapshotMetadata::default() };
    metadata.set_conf_state(members.clone());
    snapshot.set_metadata(metadata);
    snapshot
}

/// The decisions in a snapshot.
pub(crate) fn decisions(snapshot: &Snapshot) -> Decisions {
    let decisions = wire::Decisions::decode(&*snapshot.data).map_err(|_| Malformed("decisions"));
    let decisions = decisions.and_then(|decisions| Decisions::try_from(&decisions));
    decisions.expect("snapshots are validated on receipt")
}

pub(crate) fn snapshot_out(snapshot: &Snapshot) -> wire::Snapshot {
    let metadata = snapshot.get_metadata();
    let members = metadata.get_conf_state();
    wire::Snapshot {
        index: metadata.index,
        term: metadata.term,
        voters: members.voters.clone(),
        learners: members.learners.clone(),
        decisions: wire::Decisions::decode(&*snapshot.data).ok(),
    }
}

pub(crate) fn snapshot_in(snapshot: &wire::Snapshot) -> Result<Snapshot, Malformed> {
    let decisions = Decisions::try_from(snapshot.decisions.as_ref().ok_or(Malformed("decisions"))?)?;
    let members = members(&snapshot.voters, &snapshot.learners);
    Ok(self::snapshot(&decisions, snapshot.index, snapshot.term, &members))
}

/// Builds the configuration of voters and learners.
pub(crate) fn members(voters: &[u64], learners: &[u64]) -> ConfState {
    let mut members = ConfState::default();
    members.set_voters(voters.to_vec());
    members.set_learners(learners.to_vec());
    members
}

/// Converts an outgoing message.
pub(crate) fn message_out(message: &Message) -> wire::Message {
    let snapshot = message.get_snapshot();
    wire::Message {
        kind: message.get_msg_type() as i32,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: entries_out(message.get_entries()),
        commit: message.commit,
        commit_term: message.commit_term,
        snapshot: (!snapshot.is_empty()).then(|| snapshot_out(snapshot)),
        request_snapshot: message.request_snapshot,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: bytes::Bytes::copy_from_slice(&message.context),
        priority: message.priority,
    }
}

/// Converts an incoming message.
pub(crate) fn message_in(message: &wire::Message, from: u64, to: u64) -> Result<Message, Malformed> {
    let kind = KINDS.iter().find(|kind| **kind as i32 == message.kind).ok_or(Malformed("message.kind"))?;
    let mut made = Message::default();
    made.set_msg_type(*kind);
    (made.from, made.to, made.term) = (from, to, message.term);
    (made.log_term, made.index) = (message.log_term, message.index);
    made.set_entries(message.entries.iter().map(entry_in).collect::<Result<Vec<_>, _>>()?.into());
    (made.commit, made.commit_term) = (message.commit, message.commit_term);
    if let Some(snapshot) = &message.snapshot {
        made.set_snapshot(snapshot_in(snapshot)?);
    }
    (made.request_snapshot, made.reject, made.reject_hint) =
        (message.request_snapshot, message.reject, message.reject_hint);
    made.context = message.context.to_vec().into();
    made.priority = message.priority;
    Ok(made)
}

/// The message types that members exchange. Proposals take another path, and the remaining types are local to one
/// member.
const KINDS: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];
