"""The unfinished batch job of the fixtures since release 0.5. It signals every workflow of its namespace."""

import datetime
import time
import unittest

from servers import Cluster, Json, payloads, start_worker

from harness import eventually
from workflows import Workflow, listed, register

NAMESPACE = "jobs"
JOB = {"namespace": NAMESPACE, "jobId": "unfinished"}
# A job signals ten workflows at a time. At this rate it then pauses for five seconds, in which its server is stopped.
WORKFLOWS = [f"order-{number}" for number in range(12)]
SIGNALS_PER_SECOND = 2


def prepare(a: Cluster, b: Cluster) -> None:
    register(NAMESPACE, a, b)
    for name in WORKFLOWS:
        Workflow(a, NAMESPACE, name).start("wait").at(b).wait_for("WORKFLOW_EXECUTION_STARTED")
    eventually("the runs in lists", lambda: len(listed(a, NAMESPACE)) == len(WORKFLOWS))


def interrupt(a: Cluster) -> float:
    """Start the job, and stop the cluster while the job runs. Returns the time at which the cluster has stopped."""
    a.call(
        "StartBatchOperation",
        **JOB,
        visibilityQuery="WorkflowType = 'Steps'",
        reason="a notice",
        signalOperation={"signal": "note", "input": payloads("batch"), "identity": "client"},
        maxOperationsPerSecond=SIGNALS_PER_SECOND,
    )
    Workflow(a, NAMESPACE, WORKFLOWS[0]).wait_for("WORKFLOW_EXECUTION_SIGNALED")
    job = a.call("DescribeBatchOperation", **JOB)
    assert job["state"] == "BATCH_OPERATION_STATE_RUNNING", job
    a.stop()
    return time.time()


def finish(test: unittest.TestCase, a: Cluster, interrupted: float) -> None:
    """The job completes under the new release, and each workflow has its signal once."""

    def completed() -> Json:
        job = a.call("DescribeBatchOperation", **JOB)
        assert job["state"] == "BATCH_OPERATION_STATE_COMPLETED", job
        return job

    job = eventually("the end of the batch job", completed)
    closed = datetime.datetime.fromisoformat(job["closeTime"]).timestamp()
    test.assertGreater(closed, interrupted, "the job had finished in the recording")
    test.assertEqual(int(job["completeOperationCount"]), len(WORKFLOWS), job)
    workflows = [Workflow(a, NAMESPACE, name) for name in WORKFLOWS]
    for workflow in workflows:
        workflow.signal("finish")
    start_worker(a, f"{NAMESPACE}/main")
    for workflow in workflows:
        test.assertEqual(workflow.result(), ["batch"], workflow.id)
