//! Internal messages between hosts about individual tasks. Everything else is forwarded unchanged.

use proto::meridian::internal::v1::{self as wire, Kind, change};
use replicator_types::{
    ids::{EventId, NamespaceId, RunId, RunKey, WorkflowKey},
    io::{Dispatch, DispatchQueue, StoredBacklog},
    routing::{Affinity, DispatchDirective, Version},
    time::Timestamp,
};

/// An invalid field in a message from another host.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Malformed(
    /// The field's name.
    pub &'static str,
);

/// Converts a run to its wire form.
#[must_use]
pub fn run(run: &RunKey) -> wire::Run {
    wire::Run {
        namespace_id: run.workflow.namespace.to_string(),
        workflow_id: run.workflow.workflow.to_string(),
        run_id: run.run.to_string(),
    }
}

/// Parses the wire form of a run.
///
/// # Errors
///
/// [`Malformed`].
pub fn read_run(run: Option<wire::Run>) -> Result<RunKey, Malformed> {
    let run = run.ok_or(Malformed("run"))?;
    let namespace = NamespaceId::parse(&run.namespace_id).map_err(|_| Malformed("run.namespace_id"))?;
    if run.workflow_id.is_empty() {
        return Err(Malformed("run.workflow_id"));
    }
    let workflow = WorkflowKey { namespace, workflow: run.workflow_id.as_str().into() };
    Ok(RunKey { workflow, run: RunId::parse(&run.run_id).map_err(|_| Malformed("run.run_id"))? })
}

/// The message that offers a task to a partition of its queue.
#[must_use]
pub fn offered(dispatch: &Dispatch, partition: u32) -> wire::Change {
    wire::Change { change: Some(change::Change::Offered(task(dispatch, partition))) }
}

/// The message that reports the tasks behind one that was offered to a partition.
#[must_use]
pub fn stored_backlog(backlog: &StoredBacklog, partition: u32) -> wire::Change {
    let (task, count, change) = (Some(task(&backlog.task, partition)), backlog.count, backlog.change);
    wire::Change { change: Some(change::Change::StoredBacklog(wire::StoredBacklog { task, count, change })) }
}

fn task(dispatch: &Dispatch, partition: u32) -> wire::Task {
    let (kind, queue, normal) = match &dispatch.queue {
        DispatchQueue::Workflow(name) => (Kind::Workflow, name.clone(), String::new()),
        DispatchQueue::Sticky(name, normal) => (Kind::Sticky, name.clone(), normal.clone()),
        DispatchQueue::Activity(name) => (Kind::Activity, name.clone(), String::new()),
    };
    wire::Task {
        run: Some(run(&dispatch.run)),
        scheduled_event_id: dispatch.scheduled.0,
        attempt: dispatch.attempt,
        kind: kind.into(),
        queue,
        normal_queue: normal,
        scheduled_time: Some(dispatch.scheduled_time.into()),
        partition,
        priority: dispatch.directive.priority.clone(),
        pinned: match &dispatch.directive.affinity {
            Affinity::Pinned(version) => version.to_string(),
            _ => String::new(),
        },
        build_id: match &dispatch.directive.affinity {
            Affinity::Build(build) => Some(build.as_ref().map_or("", Version::build).into()),
            _ => None,
        },
        prefers_ramp: dispatch.directive.affinity == Affinity::Ramp,
    }
}

/// The message that withdraws a task.
#[must_use]
pub fn withdrawn(of: &RunKey, scheduled: EventId) -> wire::Change {
    let task = wire::Task { run: Some(run(of)), scheduled_event_id: scheduled.0, ..wire::Task::default() };
    wire::Change { change: Some(change::Change::Withdrawn(task)) }
}

/// A change to a task.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// The task waits for a worker in this partition of its queue.
    Offered(Dispatch, u32),
    /// More tasks wait behind one that was offered to this partition.
    Stored(StoredBacklog, u32),
    /// The task was withdrawn.
    Withdrawn(RunKey, EventId),
}

/// Parses the wire form of a change.
///
/// # Errors
///
/// [`Malformed`].
pub fn read_change(change: wire::Change) -> Result<Change, Malformed> {
    match change.change.ok_or(Malformed("change"))? {
        change::Change::Offered(task) => {
            let partition = task.partition;
            Ok(Change::Offered(read_task(task)?, partition))
        }
        change::Change::StoredBacklog(wire::StoredBacklog { task, count, change }) => {
            let task = task.ok_or(Malformed("task"))?;
            let partition = task.partition;
            Ok(Change::Stored(StoredBacklog { task: read_task(task)?, count, change }, partition))
        }
        change::Change::Withdrawn(task) => Ok(Change::Withdrawn(read_run(task.run)?, EventId(task.scheduled_event_id))),
    }
}

fn read_task(task: wire::Task) -> Result<Dispatch, Malformed> {
    let queue = match task.kind() {
        Kind::Workflow => DispatchQueue::Workflow(task.queue),
        Kind::Sticky => DispatchQueue::Sticky(task.queue, task.normal_queue),
        Kind::Activity => DispatchQueue::Activity(task.queue),
        Kind::Nexus | Kind::Unspecified => return Err(Malformed("kind")),
    };
    let free = if task.prefers_ramp { Affinity::Ramp } else { Affinity::Target };
    let free = task.build_id.map_or(free, |build| Affinity::Build(Version::from_build_id(&build)));
    let affinity = Version::parse(&task.pinned).map_or(free, Affinity::Pinned);
    Ok(Dispatch {
        run: read_run(task.run)?,
        scheduled: EventId(task.scheduled_event_id),
        attempt: task.attempt,
        queue,
        scheduled_time: task.scheduled_time.map(Timestamp::from).ok_or(Malformed("scheduled_time"))?,
        directive: DispatchDirective { priority: task.priority, affinity },
    })
}

/// The demand for pollers at one host's partitions of a queue.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PollerDemand {
    /// Namespace of the queue.
    pub namespace: NamespaceId,
    /// The kind of the queue.
    pub kind: Kind,
    /// The name of the queue.
    pub queue: String,
    /// The worker version.
    pub version: Option<Version>,
    /// How many more pollers would get work there immediately.
    pub pollers: u32,
}

/// Converts poller demand to its wire form.
#[must_use]
pub fn demand(demand: PollerDemand) -> wire::Want {
    wire::Want {
        namespace_id: demand.namespace.to_string(),
        kind: demand.kind.into(),
        queue: demand.queue,
        version: demand.version.map(|version| version.to_string()).unwrap_or_default(),
        pollers: demand.pollers,
    }
}

/// Parses the wire form of poller demand.
///
/// # Errors
///
/// [`Malformed`].
pub fn read_demand(demand: wire::Want) -> Result<PollerDemand, Malformed> {
    let namespace = NamespaceId::parse(&demand.namespace_id).map_err(|_| Malformed("namespace_id"))?;
    let kind = match demand.kind() {
        kind @ (Kind::Workflow | Kind::Activity | Kind::Nexus) => kind,
        // A sticky queue is not partitioned.
        Kind::Sticky | Kind::Unspecified => return Err(Malformed("kind")),
    };
    if demand.queue.is_empty() {
        return Err(Malformed("queue"));
    }
    Ok(PollerDemand {
        namespace,
        kind,
        queue: demand.queue,
        version: Version::parse(&demand.version),
        pollers: demand.pollers,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_round_trip() {
        for queue in [
            DispatchQueue::Workflow("q".into()),
            DispatchQueue::Sticky("one".into(), "q".into()),
            DispatchQueue::Activity("q".into()),
        ] {
            let dispatch = Dispatch {
                run: example(),
                scheduled: EventId(5),
                attempt: 2,
                queue,
                scheduled_time: Timestamp::from_millis(1_700_000_000_000),
                directive: DispatchDirective {
                    priority: Some(Default::default()),
                    affinity: Affinity::Pinned(Version::new("shop", "1.0:a")),
                },
            };
            let backlog = StoredBacklog { task: dispatch.clone(), count: 7, change: -2 };
            assert_eq!(read_change(stored_backlog(&backlog, 3)), Ok(Change::Stored(backlog, 3)));
            assert_eq!(read_change(offered(&dispatch, 3)), Ok(Change::Offered(dispatch, 3)));
        }
        let change = withdrawn(&example(), EventId(5));
        assert_eq!(read_change(change), Ok(Change::Withdrawn(example(), EventId(5))));
    }

    #[test]
    fn poller_demand_round_trips() {
        let namespace = example().workflow.namespace;
        for kind in [Kind::Workflow, Kind::Activity, Kind::Nexus] {
            let original =
                PollerDemand { namespace, kind, queue: "q".into(), version: Version::parse("shop:1"), pollers: 3 };
            assert_eq!(read_demand(demand(original.clone())), Ok(original.clone()));
            let sticky = wire::Want { kind: Kind::Sticky.into(), ..demand(original.clone()) };
            assert_eq!(read_demand(sticky), Err(Malformed("kind")));
            let nowhere = wire::Want { namespace_id: "x".into(), ..demand(original.clone()) };
            assert_eq!(read_demand(nowhere), Err(Malformed("namespace_id")));
            assert_eq!(read_demand(demand(PollerDemand { queue: String::new(), ..original })), Err(Malformed("queue")));
        }
    }

    #[test]
    fn malformed_fields_are_named() {
        check(|_| {}, None);
        check(|task| task.run = None, Some("run"));
        check(|task| task.run.as_mut().unwrap().run_id.clear(), Some("run.run_id"));
        check(|task| task.run.as_mut().unwrap().workflow_id.clear(), Some("run.workflow_id"));
        check(|task| task.run.as_mut().unwrap().namespace_id = "x".into(), Some("run.namespace_id"));
        check(|task| task.kind = 99, Some("kind"));
        check(|task| task.scheduled_time = None, Some("scheduled_time"));
        assert_eq!(read_change(wire::Change { change: None }), Err(Malformed("change")));
    }

    #[track_caller]
    fn check(damage: impl FnOnce(&mut wire::Task), expected: Option<&'static str>) {
        let dispatch = Dispatch {
            run: example(),
            scheduled: EventId(5),
            attempt: 1,
            queue: DispatchQueue::Workflow("q".into()),
            scheduled_time: Timestamp::ZERO,
            directive: DispatchDirective::default(),
        };
        let Some(change::Change::Offered(mut task)) = offered(&dispatch, 0).change else { panic!("it is offered") };
        damage(&mut task);
        let change = wire::Change { change: Some(change::Change::Offered(task)) };
        assert_eq!(read_change(change).err().map(|Malformed(field)| field), expected);
    }

    fn example() -> RunKey {
        let id = "00000000-0000-0000-0000-000000000007";
        let workflow = WorkflowKey { namespace: NamespaceId::parse(id).unwrap(), workflow: "w".into() };
        RunKey { workflow, run: RunId::parse(id).unwrap() }
    }
}
