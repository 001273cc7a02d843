//! The wire encoding of what hosts report about their shards.

use proto::meridian::internal::v1 as wire;
use replicator::{
    ids::{ClusterId, NamespaceId, RunId, RunKey, ShardId, TaskId, WorkflowKey},
    io::{Limit, QuarantinedTask, StreamKey, StreamRole},
    shard::{PeerReplicationStatus, Unreplicated},
    stream::PeerContact,
    time::Timestamp,
};

/// Encodes how far a peer lags behind a shard.
pub(super) fn encode_lag(lag: &PeerReplicationStatus) -> wire::Standing {
    let unreplicated = lag.unreplicated.iter().map(|(namespace, entry)| wire::Exposure {
        namespace_id: namespace.to_string(),
        tasks: entry.tasks,
        events: entry.events,
        bytes: entry.bytes,
        workflow_ids: entry.workflows.iter().map(|workflow| workflow.workflow.to_string()).collect(),
        since: entry.since.map(Into::into),
    });
    wire::Standing {
        cluster_id: lag.peer.0,
        is_open: lag.is_open,
        acked_task_id: lag.acked.0,
        stored_task_id: lag.uncounted_through.map_or(0, |task| task.0),
        next_task_id: lag.next_task_id.0,
        exposures: unreplicated.collect(),
        has_gap: lag.has_gap,
        resynced_runs: lag.resynced_runs,
        omitted_namespace_ids: lag.omitted.iter().map(ToString::to_string).collect(),
        seeding_namespace_ids: lag.resyncing.iter().map(ToString::to_string).collect(),
        held_back_by: lag.throttled.map(|(limit, _)| limit.as_str().into()).unwrap_or_default(),
        held_back_since: lag.throttled.map(|(_, since)| since.into()),
        heard: lag.received.map(|contact| wire::Heard {
            is_open: contact.is_open,
            at: Some(contact.last_contact.into()),
            newest: contact.newest_task_time.map(Into::into),
            behind_since: contact.behind_since.map(Into::into),
        }),
        awaited_namespace_ids: lag.recovering.iter().map(ToString::to_string).collect(),
    }
}

/// `None` if the message is malformed.
pub(super) fn decode_lag(message: wire::Standing) -> Option<PeerReplicationStatus> {
    let unreplicated = message.exposures.into_iter().map(|entry| {
        let namespace = NamespaceId::parse(&entry.namespace_id).ok()?;
        let workflow = |id: &String| WorkflowKey { namespace, workflow: id.as_str().into() };
        let read = Unreplicated {
            tasks: entry.tasks,
            events: entry.events,
            bytes: entry.bytes,
            workflows: entry.workflow_ids.iter().map(workflow).collect(),
            since: entry.since.map(Timestamp::from),
        };
        Some((namespace, read))
    });
    let contact = message.heard.and_then(|contact| {
        let (last_contact, newest_task_time) = (contact.at?.into(), contact.newest.map(Timestamp::from));
        Some(PeerContact {
            is_open: contact.is_open,
            last_contact,
            newest_task_time,
            behind_since: contact.behind_since.map(Timestamp::from),
        })
    });
    let limit = Limit::ALL.into_iter().find(|limit| limit.as_str() == message.held_back_by);
    Some(PeerReplicationStatus {
        peer: ClusterId(message.cluster_id),
        is_open: message.is_open,
        acked: TaskId(message.acked_task_id),
        uncounted_through: Some(TaskId(message.stored_task_id)).filter(|task| task.0 != 0),
        next_task_id: TaskId(message.next_task_id),
        unreplicated: unreplicated.collect::<Option<_>>()?,
        has_gap: message.has_gap,
        resynced_runs: message.resynced_runs,
        omitted: message.omitted_namespace_ids.iter().map(|id| NamespaceId::parse(id).ok()).collect::<Option<_>>()?,
        resyncing: message.seeding_namespace_ids.iter().map(|id| NamespaceId::parse(id).ok()).collect::<Option<_>>()?,
        throttled: limit.zip(message.held_back_since.map(Timestamp::from)),
        received: contact,
        recovering: message
            .awaited_namespace_ids
            .iter()
            .map(|id| NamespaceId::parse(id).ok())
            .collect::<Option<_>>()?,
    })
}

/// Encodes a quarantined task.
pub(super) fn encode_quarantined(shard: ShardId, task: &QuarantinedTask) -> wire::Kept {
    wire::Kept {
        shard_id: shard.0,
        namespace_id: task.run.workflow.namespace.to_string(),
        workflow_id: task.run.workflow.workflow.to_string(),
        run_id: task.run.run.to_string(),
        task_id: task.task.0,
        from_cluster_id: task.from.cluster.0,
        from_shard_id: task.from.shard.0,
        source_task_id: task.source.0,
        told: task.message.clone(),
        reason: task.reason.clone(),
        since: Some(task.since.into()),
        tries: task.tries,
    }
}

/// `None` if the message is malformed.
pub(super) fn decode_quarantined(message: wire::Kept) -> Option<(ShardId, QuarantinedTask)> {
    let namespace = NamespaceId::parse(&message.namespace_id).ok()?;
    let workflow = WorkflowKey { namespace, workflow: message.workflow_id.as_str().into() };
    let from = StreamKey {
        cluster: ClusterId(message.from_cluster_id),
        shard: ShardId(message.from_shard_id),
        role: StreamRole::Target,
    };
    let task = QuarantinedTask {
        run: RunKey { workflow, run: RunId::parse(&message.run_id).ok()? },
        task: TaskId(message.task_id),
        from,
        source: TaskId(message.source_task_id),
        message: message.told,
        reason: message.reason,
        since: message.since?.into(),
        tries: message.tries,
    };
    Some((ShardId(message.shard_id), task))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_round_trip() {
        let namespace = NamespaceId::from_bytes([1; 16]);
        let workflow = WorkflowKey { namespace, workflow: "w".into() };
        let since = Timestamp::from_millis(5);
        let entry =
            Unreplicated { tasks: 1, events: 2, bytes: 3, workflows: [workflow.clone()].into(), since: Some(since) };
        let behind = PeerReplicationStatus {
            peer: ClusterId(2),
            is_open: true,
            acked: TaskId(4),
            uncounted_through: None,
            next_task_id: TaskId(9),
            unreplicated: [(namespace, entry)].into(),
            has_gap: true,
            resyncing: [namespace].into(),
            omitted: [namespace].into(),
            resynced_runs: 7,
            throttled: Some((Limit::Bytes, since)),
            received: Some(PeerContact {
                is_open: false,
                last_contact: since,
                newest_task_time: Some(since),
                behind_since: Some(since),
            }),
            recovering: [namespace].into(),
        };
        let far = PeerReplicationStatus {
            uncounted_through: Some(TaskId(7)),
            throttled: None,
            received: None,
            ..behind.clone()
        };
        for one in [behind, far] {
            assert_eq!(decode_lag(encode_lag(&one)), Some(one));
        }
        let task = QuarantinedTask {
            run: RunKey { workflow, run: RunId::parse("00000000-0000-0000-0000-000000000007").unwrap() },
            task: TaskId(3),
            from: StreamKey { cluster: ClusterId(2), shard: ShardId(4), role: StreamRole::Target },
            source: TaskId(8),
            message: b"told".as_slice().to_vec().into(),
            reason: "why".into(),
            since,
            tries: 2,
        };
        assert_eq!(decode_quarantined(encode_quarantined(ShardId(1), &task)), Some((ShardId(1), task)));
        assert_eq!(decode_quarantined(wire::Kept::default()), None);
    }
}
