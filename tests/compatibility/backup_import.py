"""Tests `meridian import-backup` on a fixture: its namespace `shop` is copied without a migration, and goes on."""

import json
import os
import unittest
from pathlib import Path

from deployment import KINDS, unpack
from servers import Cluster, Json, clock, payloads, start_worker
from stores import Sqlite

import harness
from workflows import Workflow

# The result of its Nexus operation would go to the original, and so would its handler's callback.
TIED_TO_THE_ORIGINAL = ["nexus-caller", "nexus-handler"]


def check_import(test: unittest.TestCase, release: Path, kind: str) -> None:
    files = harness.temporary_folder(test)
    expected = unpack(release / f"{kind}.tar.xz", files)
    backup = KINDS[kind]()
    # Without `store backup`, a backup is a copy of the file. Of a database server, it is a loaded dump.
    has_backup_file = kind == "sqlite" and (files / "backup.db").exists()
    backup.load(files / ("backup.db" if has_backup_file else f"a{backup.suffix}"))
    schema = backup.schema()

    cluster = Cluster(test, files / "new", "a", harness.free_port(test, [0, 1]), [Sqlite().datastore])
    cluster.set_dynamic({"frontend.workflowRulesAPIsEnabled": True, "frontend.workerVersioningRuleAPIs": True})
    later = clock(expected["stopped"] + expected["due"] + 3600, frozen=False)
    cluster.start(later)

    def import_backup(*more: str) -> Json:
        words = ["import-backup", "--from", backup.url, "-n", "shop", "--address", cluster.address, "-o", "json"]
        done = harness.capture(harness.meridian(), *words, *more, env={**os.environ, **later}, timeout=300)
        test.assertEqual(done.returncode, 0, done.stderr)
        return json.loads(done.stdout)

    open_runs = [run for run in expected["open_runs"] if run["namespace"] == "shop"]
    not_carried = import_backup()["not_carried"]
    tied = sorted(run["workflowId"] for run in open_runs if run["workflowId"] in TIED_TO_THE_ORIGINAL)
    test.assertCountEqual([line.split(",")[0].removeprefix("workflow ") for line in not_carried], tied, not_carried)
    compare_histories(test, cluster, expected["calls"])

    test.assertEqual(import_backup("--activate", "--force")["state"], "activated")
    test.assertEqual(backup.schema(), schema)
    finish_workflows(test, cluster, [run for run in open_runs if run["workflowId"] not in tied], expected)


def compare_histories(test: unittest.TestCase, cluster: Cluster, calls: list[Json]) -> None:
    def outline(events: list[Json]) -> list[tuple[str, str]]:
        return [(event["eventType"], event["eventTime"]) for event in events]

    histories = [call for call in calls if call["method"] == "GetWorkflowExecutionHistory"]
    histories = [call for call in histories if call["request"]["namespace"] == "shop"]
    test.assertTrue(histories)
    for call in histories:
        recorded = call["answer"]["history"]["events"]
        copied = cluster.call(call["method"], **call["request"])["history"]["events"]
        # The copy ends a workflow task behind which events are buffered.
        test.assertEqual(outline(copied[: len(recorded)]), outline(recorded), call["request"])


def finish_workflows(test: unittest.TestCase, cluster: Cluster, open_runs: list[Json], expected: Json) -> None:
    # The activity's token names the original.
    (activity,) = Workflow(cluster, "shop", "started-activity").describe()["pendingActivities"]
    by_id = {"namespace": "shop", "workflowId": "started-activity", "activityId": activity["activityId"]}
    cluster.call("RespondActivityTaskCompletedById", **by_id, result=payloads("by its token"))
    runs = [(Workflow(cluster, "shop", run["workflowId"], run["runId"]), run["result"]) for run in open_runs]
    for workflow, _ in runs:
        workflow.signal("finish")
    start_worker(cluster, *(queue for queue in expected["task_queues"] if queue.startswith("shop/")))
    for workflow, result in runs:
        test.assertEqual(workflow.result(), result, f"the result of {workflow.id}")
