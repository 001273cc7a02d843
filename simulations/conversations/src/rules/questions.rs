//! A resync is requested once, and only with a reason. It proceeds in whole pages, and completes only when everything
//! is written.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::server::api::replication::v1::{SyncReplicationState, WorkflowReplicationMessages};
use replicator::{
    ids::NamespaceId,
    io::{Frame, Load, Output, Report},
    task::{ReplicationTask, TaskKind},
};
use simulations::{
    checkers::verdict::{Verdict, require},
    trace::name,
};

use super::{Moment, Rule, Scene, Trouble};
use crate::stage::{id_of, number_of};

/// The sending and the receiving cluster.
type Stream = (usize, usize);

#[derive(Default)]
pub(super) struct Questions {
    /// The namespaces whose resync was requested on each stream, until something happens that may need another request.
    open: BTreeSet<(Stream, String)>,
    /// The last acknowledgement on each stream, until a frame arrives in the other direction.
    last: BTreeMap<Stream, SyncReplicationState>,
    /// For each cluster, the clusters (itself included) that it has known as members of a namespace, and whether it has
    /// seen each leave.
    members: BTreeMap<(Stream, NamespaceId), bool>,
}

impl Rule for Questions {
    fn promise(&self) -> &'static str {
        "a resync does no more work than it needs"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let (at, here) = (scene.at, scene.here());
        match *moment {
            Moment::Step(..) | Moment::Restarted => {
                (self.open, self.last) = Default::default();
                self.note_members(scene);
            }
            Moment::Said(Output::Frame(key, frame)) => match &**frame {
                Frame::Ack(ack) => self.check_ack(scene, (at, number_of(key.cluster)), ack)?,
                Frame::Tasks(frame) => self.check_frame(scene, number_of(key.cluster), frame)?,
            },
            Moment::Said(Output::Load(_, Load::Runs { namespace, after: Some(after), .. })) => {
                let runs = here.states().filter(|run| run.run.workflow.namespace == *namespace);
                let passed = runs.filter(|run| (&run.run.workflow.workflow, run.run.run) <= (&after.0, after.1));
                require(PAGE <= passed.count() || scene.past.has_removed(at), "a page of runs is full")?;
            }
            Moment::Said(Output::Report(report)) if matches!(**report, Report::Untold { .. }) => {
                let has_waited = scene.past.has_long_outage() || scene.past.had(&[Trouble::Damage]);
                require(has_waited, "it skips a run only after half a minute")?;
            }
            Moment::Settled => {
                require(
                    here.shard.seeding().all(|(id, _)| !here.shard.is_seeded(id)),
                    "a namespace is complete only after its resync",
                )?;
            }
            Moment::Changed => self.note_members(scene),
            _ => {}
        }
        Ok(())
    }
}

impl Questions {
    fn note_members(&mut self, scene: Scene<'_>) {
        let all = scene.stage.clusters.iter().enumerate();
        for (at, record) in all.flat_map(|(at, cluster)| cluster.records.values().map(move |record| (at, record))) {
            for member in 0..scene.stage.clusters.len() {
                let key = ((at, member), record.id);
                match record.is_on(&name(member).into()) {
                    true => drop(self.members.entry(key).or_default()),
                    false => drop(self.members.entry(key).and_modify(|has_left| *has_left = true)),
                }
            }
        }
    }

    fn check_ack(&mut self, scene: Scene<'_>, stream: Stream, ack: &SyncReplicationState) -> Verdict {
        if scene.past.had(&[Trouble::InnerValve, Trouble::Forgery]) {
            return Ok(());
        }
        let mut wanted = ack.meridian.iter().flat_map(|more| &more.wanted);
        require(wanted.all(|it| self.open.insert((stream, it.namespace_id.clone()))), "it requests a resync once")?;
        require(
            self.last.insert(stream, ack.clone()).as_ref() != Some(ack),
            "an acknowledgement differs from the previous one",
        )
    }

    fn check_frame(&mut self, scene: Scene<'_>, to: usize, frame: &WorkflowReplicationMessages) -> Verdict {
        let (at, more) = (scene.at, frame.meridian.clone().unwrap_or_default());
        self.last.remove(&(to, at));
        if more.gap || !more.seeded.is_empty() {
            self.open.retain(|(stream, _)| *stream != (to, at));
        }
        for id in more.rejoined_namespace_ids.iter().filter_map(|id| NamespaceId::parse(id).ok()) {
            let has_left = [at, to].into_iter().any(|member| self.members.get(&((at, member), id)) == Some(&true));
            let may_err = scene.past.had(&[Trouble::Restore, Trouble::Forgery, Trouble::Hearsay]);
            require(has_left || may_err, "a rejoin is announced only to a cluster that had left")?;
        }
        let held = scene.here().valves.get("writes").into_iter().flat_map(|valve| valve.held.iter().flatten());
        let mut tasks = held.flat_map(|write| if let Output::Commit(it) = write { &it.tasks[..] } else { &[] });
        let is_unwritten = tasks.any(|task| {
            let is_its = more
                .seeded
                .iter()
                .any(|it| it.is_complete && it.namespace_id == task.run.workflow.namespace.to_string());
            is_its
                && matches!(&task.kind, TaskKind::Replication(ReplicationTask::History(it)) if it.to == Some(id_of(to)))
        });
        require(!is_unwritten, "a resync completes only when its tasks are written")
    }
}

/// The number of runs read at a time.
const PAGE: usize = 64;
