//! Chooses the peer's copy that replaces a damaged run, and decides whether a [repair](super::repair) may take it unasked.
//!
//! A repair must never leave a cluster with less than it has acknowledged. That includes what it has acknowledged as a replica, of which
//! only the writer is sure to have all.

use core::fmt;

use super::MutableState;
use crate::{
    history::HistoryBatch,
    ids::{EventId, WorkflowId},
    namespace::Namespace,
    time::Timestamp,
    version::{ClusterName, FailoverVersion, Topology, VersionHistories},
};

/// What a peer has of a run.
#[derive(Clone, Debug)]
pub struct Candidate<'a> {
    /// The peer.
    pub cluster: &'a ClusterName,
    /// The branches of its copy.
    pub histories: &'a VersionHistories,
    /// Whether it is known to have every write that this cluster has made.
    pub has_own_writes: bool,
    /// If a workflow task may be running: the cluster that buffers events behind it.
    pub buffering: Option<&'a ClusterName>,
}

impl<'a> Candidate<'a> {
    /// The copy of a peer.
    #[must_use]
    pub fn of(cluster: &'a ClusterName, copy: &'a MutableState, has_own_writes: bool, topology: &'a Topology) -> Self {
        let may_run_task =
            copy.workflow_task.pending.as_ref().is_some_and(|it| it.started.is_some() || it.is_transient());
        let writer = topology.owner(copy.last_write_version()).and_then(|writer| topology.name_of(writer));
        Self { cluster, histories: &copy.histories, has_own_writes, buffering: writer.filter(|_| may_run_task) }
    }

    /// The event after its longest branch.
    #[must_use]
    pub fn end(&self) -> EventId {
        let ends = self.histories.all().iter().map(|branch| branch.versions.last().event_id.next());
        ends.max().unwrap_or(EventId::FIRST)
    }

    fn has_all_events_of(&self, other: &Self) -> bool {
        other.histories.all().iter().all(|branch| self.histories.containing(branch.versions.last()).is_some())
    }
}

/// What is left of the run in this cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Remains {
    /// The record, which names every event and has the buffered ones. The repair itself refuses a copy that lacks any.
    Record,
    /// No record, and an intact batch that follows the end of the copy.
    LaterEvents,
    /// No record, and no such batch.
    Traces,
    /// Nothing, so the run may never have arrived.
    Nothing,
}

/// Why a copy may lack something that this cluster has acknowledged.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Objection<'a> {
    /// The peer has not acknowledged all writes of this cluster.
    MayLackOwnWrites,
    /// This cluster has events after the end of the copy.
    EndsEarly,
    /// This other peer has events that the copy lacks.
    LacksEventsOf(&'a ClusterName),
    /// This cluster is active, and has not answered.
    MayLackWritesOf(&'a ClusterName),
    /// Events may be buffered behind a workflow task, in a cluster that has not sent them to the peer.
    MayLackBuffer,
}

/// A clause whose subject is the peer.
impl fmt::Display for Objection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MayLackOwnWrites => f.write_str("is not known to have every write of this cluster"),
            Self::EndsEarly => f.write_str("lacks events that are intact here"),
            Self::LacksEventsOf(other) => write!(f, "lacks events that cluster {other} has"),
            Self::MayLackWritesOf(active) => write!(f, "may lack writes of cluster {active}, which has given no copy"),
            Self::MayLackBuffer => {
                f.write_str("may lack signals that were acknowledged during the running workflow task")
            }
        }
    }
}

/// What the other clusters of a namespace have answered about a run.
#[derive(Clone, Copy, Debug)]
pub struct Answers<'a> {
    /// The intact copies.
    pub copies: &'a [Candidate<'a>],
    /// The peers that have said that they do not have the run.
    pub lacking: &'a [&'a ClusterName],
    /// This cluster.
    pub here: &'a ClusterName,
    /// The cluster in which the workflow is active.
    pub active: &'a ClusterName,
    /// The peer to which this cluster sends its buffered events.
    pub sync_replica: Option<&'a ClusterName>,
}

impl<'a> Answers<'a> {
    /// The answers about a run of a workflow ID.
    #[must_use]
    pub fn new(
        (copies, lacking): (&'a [Candidate<'a>], &'a [&'a ClusterName]),
        workflow: &WorkflowId,
        namespace: &'a Namespace,
        topology: &'a Topology,
    ) -> Self {
        let (active, sync_replica) = (&namespace.assignment(workflow).cluster, namespace.sync_replica.as_ref());
        Self { copies, lacking, here: topology.current(), active, sync_replica }
    }

    /// The index of the most advanced copy. Of equal ones, that of the cluster which buffers events has the most.
    #[must_use]
    pub fn best(&self) -> Option<usize> {
        let rank = |copy: &Candidate<'_>| {
            let last = copy.histories.current().versions.last();
            let has_buffer = copy.buffering == Some(copy.cluster);
            (copy.has_own_writes, last.version, last.event_id, has_buffer, copy.cluster == self.active)
        };
        (0..self.copies.len()).max_by_key(|index| rank(&self.copies[*index]))
    }

    /// Why only an operator may have a copy written.
    #[must_use]
    pub fn objection(&self, copy: &Candidate<'a>, remains: Remains) -> Option<Objection<'a>> {
        if !copy.has_own_writes {
            return Some(Objection::MayLackOwnWrites);
        }
        let may_lack_own_buffer = copy.buffering == Some(self.here) && self.sync_replica != Some(copy.cluster);
        match remains {
            Remains::Record => None,
            Remains::LaterEvents => Some(Objection::EndsEarly),
            Remains::Traces | Remains::Nothing if may_lack_own_buffer => Some(Objection::MayLackBuffer),
            Remains::Nothing => None,
            Remains::Traces => self.objection_as_replica(copy),
        }
    }

    fn objection_as_replica(&self, copy: &Candidate<'a>) -> Option<Objection<'a>> {
        if let Some(ahead) = self.copies.iter().find(|other| !copy.has_all_events_of(other)) {
            return Some(Objection::LacksEventsOf(ahead.cluster));
        }
        if self.is_silent(self.active) {
            return Some(Objection::MayLackWritesOf(self.active));
        }
        copy.buffering.is_some_and(|writer| self.is_silent(writer)).then_some(Objection::MayLackBuffer)
    }

    fn is_silent(&self, cluster: &ClusterName) -> bool {
        cluster != self.here && !self.lacking.contains(&cluster) && self.copies.iter().all(|it| it.cluster != cluster)
    }
}

/// Which of two copies has the original, if both have events of one version after they fork. Only a writer whose copy has gone
/// back in time writes such events.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Original {
    /// This cluster has the event that was written first.
    Own,
    /// The peer has it.
    Theirs,
}

/// Whether the store that has written under a version is still the store of its cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Writer {
    /// It is, so its task IDs have only risen, whatever its clock has done.
    SameStore,
    /// The whole store has gone back in time since, and may have used task IDs again before anybody noticed. Only its clock is left.
    RestoredStore,
}

impl Original {
    /// Compares two branches. `None`: one continues the other, or they fork like any two branches, under different versions.
    #[must_use]
    pub fn of(
        own: &[HistoryBatch],
        theirs: &[HistoryBatch],
        writer: impl Fn(FailoverVersion) -> Writer,
    ) -> Option<Self> {
        let task = |batch: &HistoryBatch| batch.events().last().map(|event| event.task_id);
        let time = |batch: &HistoryBatch| batch.events().last().and_then(|event| event.event_time).map(Timestamp::from);
        let is_same = |(own, theirs): &(&HistoryBatch, &HistoryBatch)| {
            (own.version(), task(own), time(own)) == (theirs.version(), task(theirs), time(theirs))
        };
        // The writer may have gone back beyond its first event, so that its version begins at another event in each branch.
        let fork = own.iter().zip(theirs).take_while(is_same).count();
        let first_of = |version| theirs[fork..].iter().find(|batch| batch.version() == version);
        let (own, theirs) = own[fork..].iter().find_map(|own| Some((own, first_of(own.version())?)))?;
        let is_own_earlier = match writer(own.version()) {
            Writer::SameStore => (task(own), time(own)) < (task(theirs), time(theirs)),
            Writer::RestoredStore => (time(own), task(own)) < (time(theirs), task(theirs)),
        };
        Some(if is_own_earlier { Self::Own } else { Self::Theirs })
    }
}

#[cfg(test)]
mod tests {
    use crate::history::event::{Attributes, HistoryEvent};
    use alloc::{format, string::String, vec::Vec};

    use super::*;
    use crate::{
        entropy::Entropy,
        history::Branch,
        ids::RunId,
        version::{VersionHistory, VersionHistoryItem, histories::BranchHistory},
    };

    /// Decides in cluster `b`. A copy such as `c5` is that of `c`, and ends with event 5. `?` after it: the peer may lack writes of `b`.
    /// A letter after it: that cluster may buffer events.
    fn decide(active: char, copies: &str, remains: Remains) -> String {
        let names: [ClusterName; 3] = ["a".into(), "b".into(), "c".into()];
        let name = |letter: char| names.iter().find(|it| it.as_str().starts_with(letter));
        let branch = Branch::root(RunId::from_bytes([1; 16]), &mut Entropy::new(1));
        let parsed = Vec::from_iter(copies.split(' ').map(|copy| {
            let event_id = EventId(copy[1..2].parse().unwrap());
            let versions = VersionHistory::new(VersionHistoryItem { event_id, version: FailoverVersion(1) });
            (
                copy,
                VersionHistories::from_parts([BranchHistory { branch: branch.clone(), versions }].into(), 0).unwrap(),
            )
        }));
        let copies = Vec::from_iter(parsed.iter().map(|(copy, histories)| Candidate {
            cluster: copy.chars().next().and_then(name).unwrap(),
            histories,
            has_own_writes: !copy.ends_with('?'),
            buffering: copy.chars().nth(2).and_then(name),
        }));
        let (active, sync_replica) = (name(active).unwrap(), name('c'));
        let answers = Answers { copies: &copies, lacking: &[], here: &names[1], active, sync_replica };
        let best = &copies[answers.best().unwrap()];
        match answers.objection(best, remains) {
            None => format!("takes {}", best.cluster),
            Some(objection) => format!("{} {objection}", best.cluster),
        }
    }

    #[test]
    fn a_copy_is_taken_only_if_it_has_all_that_this_cluster_has_acknowledged() {
        use Remains::*;
        const BUFFER: &str = "may lack signals that were acknowledged during the running workflow task";
        for (active, copies, remains, expected) in [
            ('a', "a9 c5", Traces, "takes a".into()),
            ('a', "a5a c5a", Traces, "takes a".into()),
            ('a', "c5", Traces, "c may lack writes of cluster a, which has given no copy".into()),
            ('a', "c5", Record, "takes c".into()),
            ('a', "c5", Nothing, "takes c".into()),
            ('a', "a9? c5", Traces, "c lacks events that cluster a has".into()),
            ('a', "a9", LaterEvents, "a lacks events that are intact here".into()),
            // After `b` has taken over from `a`, which is lost.
            ('b', "c5", LaterEvents, "c lacks events that are intact here".into()),
            ('b', "c5", Traces, "takes c".into()),
            ('b', "c5a", Traces, format!("c {BUFFER}")),
            // `c` is the synchronous replica of `b`.
            ('b', "c5b", Traces, "takes c".into()),
            ('b', "a5b", Traces, format!("a {BUFFER}")),
            ('b', "a5b", Record, "takes a".into()),
            ('b', "a9?", Record, "a is not known to have every write of this cluster".into()),
        ] {
            assert_eq!(decide(active, copies, remains), expected, "{active} is active; {copies}; {remains:?}");
        }
    }

    #[test]
    fn the_event_that_was_written_first_is_the_original() {
        // Each event is a version, a task ID and a time.
        let branch = |events: &[(i64, i64, i64)]| {
            let batch = |(event_id, &(version, task_id, time)): (i64, &(i64, i64, i64))| {
                let event_time = Some(Timestamp(time).into());
                let attributes = Some(Attributes::WorkflowExecutionSignaledEventAttributes(Default::default()));
                let event = HistoryEvent { event_id, version, task_id, event_time, attributes, ..Default::default() };
                HistoryBatch::from_events([event].into())
            };
            Vec::from_iter((1..).zip(events).map(batch))
        };
        let own = branch(&[(1, 1, 10), (1, 5, 20)]);
        for (theirs, writer, expected) in [
            (&[(1, 1, 10)][..], Writer::SameStore, None),
            (&[(1, 1, 10), (1, 5, 20), (1, 6, 30)], Writer::SameStore, None),
            (&[(1, 1, 10), (2, 9, 25)], Writer::SameStore, None),
            (&[(1, 1, 10), (1, 9, 25)], Writer::SameStore, Some(Original::Own)),
            (&[(1, 1, 10), (1, 3, 15), (2, 4, 30)], Writer::SameStore, Some(Original::Theirs)),
            // The writer's clock was set back.
            (&[(1, 1, 10), (1, 9, 15)], Writer::SameStore, Some(Original::Own)),
            // The writer has used task IDs again.
            (&[(1, 1, 10), (1, 3, 25)], Writer::RestoredStore, Some(Original::Own)),
            (&[(1, 1, 10), (1, 9, 15)], Writer::RestoredStore, Some(Original::Theirs)),
        ] {
            assert_eq!(Original::of(&own, &branch(theirs), |_| writer), expected, "{theirs:?} of {writer:?}");
        }
        let (first, again) = (branch(&[(1, 1, 10), (1, 5, 20), (2, 3, 30)]), branch(&[(1, 1, 10), (2, 7, 40)]));
        assert_eq!(Original::of(&first, &again, |_| Writer::SameStore), Some(Original::Own));
        assert_eq!(Original::of(&again, &first, |_| Writer::SameStore), Some(Original::Theirs));
    }
}
