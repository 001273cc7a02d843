//! A resync is requested once, and only with a reason. It completes only when everything is written.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::server::api::replication::v1::{SyncReplicationState, WorkflowReplicationMessages};
use replicator::{
    ids::NamespaceId,
    io::{Frame, Output, Report},
    task::{ReplicationTask, TaskKind},
};
use simulations::{
    checkers::verdict::{Verdict, require},
    trace::name,
};

use super::{ClusterEvent, Context, Disturbance, Rule};
use crate::testbed::{id_of, number_of};

/// The sending and the receiving cluster.
type Stream = (usize, usize);

#[derive(Default)]
pub(super) struct ResyncRequests {
    /// The namespaces whose resync was requested on each stream, until something happens that may need another request.
    requested: BTreeSet<(Stream, String)>,
    /// The last acknowledgement on each stream, until a frame arrives in the other direction.
    last_ack: BTreeMap<Stream, SyncReplicationState>,
    /// For each cluster, the clusters (itself included) that it has known as members of a namespace, and whether it has
    /// seen each leave.
    members: BTreeMap<(Stream, NamespaceId), bool>,
    /// Those that it first saw as members after a failover.
    late_members: BTreeSet<(Stream, NamespaceId)>,
}

impl Rule for ResyncRequests {
    fn invariant(&self) -> &'static str {
        "a resync does no more work than it needs"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (at, here) = (context.at, context.here());
        match *observed {
            ClusterEvent::Step(..) | ClusterEvent::Restarted => {
                (self.requested, self.last_ack) = Default::default();
                self.note_members(context);
            }
            ClusterEvent::Emitted(Output::Frame(key, frame)) => match &**frame {
                Frame::Ack(ack) => self.check_ack(context, (at, number_of(key.cluster)), ack)?,
                Frame::Tasks(frame) => self.check_frame(context, number_of(key.cluster), frame)?,
            },
            ClusterEvent::Emitted(Output::Report(report)) if matches!(**report, Report::UnreadableRun { .. }) => {
                let has_waited = context.past.has_long_outage() || context.past.had(&[Disturbance::Corruption]);
                require(has_waited, "it skips a run only after half a minute")?;
            }
            ClusterEvent::Idle => {
                require(
                    here.shard.pending_resyncs().all(|(id, _)| !here.shard.is_synced(id)),
                    "a namespace is complete only after its resync",
                )?;
            }
            ClusterEvent::NamespaceChanged => self.note_members(context),
            _ => {}
        }
        Ok(())
    }
}

impl ResyncRequests {
    fn note_members(&mut self, context: Context<'_>) {
        let all = context.testbed.clusters.iter().enumerate();
        for (at, record) in all.flat_map(|(at, cluster)| cluster.records.values().map(move |record| (at, record))) {
            for member in 0..context.testbed.clusters.len() {
                let key = ((at, member), record.id);
                if !record.failover_history.is_empty() && !self.members.contains_key(&key) {
                    self.late_members.insert(key);
                }
                match record.is_on(&name(member).into()) {
                    true => drop(self.members.entry(key).or_default()),
                    false => drop(self.members.entry(key).and_modify(|has_left| *has_left = true)),
                }
            }
        }
    }

    fn check_ack(&mut self, context: Context<'_>, stream: Stream, ack: &SyncReplicationState) -> Verdict {
        if context.past.had(&[Disturbance::LocalChannelFault, Disturbance::Forgery]) {
            return Ok(());
        }
        let mut requests = ack.meridian.iter().flat_map(|more| &more.wanted);
        require(
            requests.all(|it| self.requested.insert((stream, it.namespace_id.clone()))),
            "it requests a resync once",
        )?;
        require(
            self.last_ack.insert(stream, ack.clone()).as_ref() != Some(ack),
            "an acknowledgement differs from the previous one",
        )
    }

    fn check_frame(&mut self, context: Context<'_>, to: usize, frame: &WorkflowReplicationMessages) -> Verdict {
        let (at, more) = (context.at, frame.meridian.clone().unwrap_or_default());
        self.last_ack.remove(&(to, at));
        if more.gap || !more.seeded.is_empty() {
            self.requested.retain(|(stream, _)| *stream != (to, at));
        }
        for id in more.rejoined_namespace_ids.iter().filter_map(|id| NamespaceId::parse(id).ok()) {
            let has_left = [at, to].into_iter().any(|member| self.members.get(&((at, member), id)) == Some(&true));
            let may_err = context.past.had(&[Disturbance::Restore, Disturbance::Forgery, Disturbance::InjectedRecord]);
            let is_late = self.late_members.contains(&((at, to), id));
            require(has_left || is_late || may_err, "a reminder goes only to a cluster that may lack writes")?;
        }
        let held = context
            .here()
            .interceptors
            .get("writes")
            .into_iter()
            .flat_map(|interceptor| interceptor.held.iter().flatten());
        let mut tasks = held.flat_map(|write| if let Output::Commit(it) = write { &it.tasks[..] } else { &[] });
        let is_unwritten = tasks.any(|task| {
            let is_in_resync = more
                .seeded
                .iter()
                .any(|it| it.is_complete && it.namespace_id == task.run.workflow.namespace.to_string());
            is_in_resync
                && matches!(&task.kind, TaskKind::Replication(ReplicationTask::History(it)) if it.to == Some(id_of(to)))
        });
        require(!is_unwritten, "a resync completes only when its tasks are written")
    }
}
