"""The soft-deleted namespace, the hold and the rewound run of the fixtures since release 0.5.

Each has a namespace of its own, which is active in `a`, and a workflow `order`.
"""

import datetime
import unittest

from servers import CallError, Cluster, start_worker

from harness import eventually
from workflows import Workflow, listed, register

SOFT_DELETED, HELD, REWOUND = "soft-deleted", "held", "rewound"
NAMESPACES = (SOFT_DELETED, HELD, REWOUND)
# The commands whose output a fixture records.
COMMANDS = (f"namespace describe-restore {SOFT_DELETED}", f"rewind {REWOUND} --watch")


def prepare(a: Cluster, b: Cluster) -> None:
    for namespace in NAMESPACES:
        register(namespace, a, b)
    worker = start_worker(a, f"{SOFT_DELETED}/main", f"{REWOUND}/main")
    Workflow(a, SOFT_DELETED, "order").start("timer", "activity").wait_until_idle()
    rewind(a)
    worker.stop()
    a.meridian("namespace", "soft-delete", SOFT_DELETED)
    a.meridian("hold", HELD, "--task-queue", "main", "--reason", "a partner is down")
    Workflow(a, HELD, "order").start("activity")
    for namespace in NAMESPACES:
        eventually(f"{namespace} in b", lambda name=namespace: a.meridian("replication", "verify", name)["same"])


def rewind(a: Cluster) -> None:
    """The workflow is terminated after the time of the rewind. Its new run is open, and has the signal again."""
    workflow = Workflow(a, REWOUND, "order").start("activity", "wait").wait_for("WORKFLOW_TASK_COMPLETED", 2)
    before_the_mistake = datetime.datetime.now(datetime.UTC).isoformat()
    workflow.signal("note", "reapplied")
    workflow.wait_until_idle().call("TerminateWorkflowExecution", reason="a mistake")
    eventually("the run in lists", lambda: listed(a, REWOUND, "ExecutionStatus = 'Terminated'"))
    a.meridian("rewind", REWOUND, "--to", before_the_mistake, "--query", "ExecutionStatus = 'Terminated'", "--yes")
    workflow.wait_until_idle()
    eventually("the new run in lists", lambda: listed(a, REWOUND, "ExecutionStatus = 'Running'"))


def continue_all(test: unittest.TestCase, a: Cluster, b: Cluster) -> None:
    start_worker(a, *(f"{namespace}/main" for namespace in NAMESPACES), f"{HELD}/free")
    restore_the_namespace(test, a)
    release_the_hold(test, a)
    Workflow(a, REWOUND, "order").signal("finish")
    results = {SOFT_DELETED: ["fired", "activity"], HELD: ["activity"], REWOUND: ["reapplied", "activity"]}
    for namespace, result in results.items():
        for cluster in (a, b):
            test.assertEqual(Workflow(cluster, namespace, "order").result(), result, namespace)


def restore_the_namespace(test: unittest.TestCase, a: Cluster) -> None:
    """Until the restore, signals are refused, and a timer that is overdue does not fire."""
    workflow = Workflow(a, SOFT_DELETED, "order")
    with test.assertRaisesRegex(CallError, "SoftDeleted"):
        workflow.signal("note", "refused")
    test.assertEqual(workflow.history()[-1]["eventType"], "EVENT_TYPE_TIMER_STARTED")
    a.meridian("namespace", "restore", SOFT_DELETED)


def release_the_hold(test: unittest.TestCase, a: Cluster) -> None:
    """Until the release, a worker that polls both task queues gets only the tasks of the one that is not held."""
    test.assertEqual(Workflow(a, HELD, "not-held").start("activity", queue="free").result(), ["activity"])
    test.assertEqual(Workflow(a, HELD, "order").history()[-1]["eventType"], "EVENT_TYPE_WORKFLOW_TASK_SCHEDULED")
    a.meridian("hold", HELD, "--release")
