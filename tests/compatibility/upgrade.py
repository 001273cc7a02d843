"""Tests a fixture: it opens, responds as its release did, and its workflows and replication continue."""

import functools
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import batch_job
import grpc
import shares
import undo
from backup_import import check_import
from deployment import Deployment, kinds_of, unpack, version
from scenario import (
    EVACUATED,
    REBUILD_REASON,
    SYNCHRONOUS,
    hidden_runs,
    wait_for_quorum,
    wait_for_recovery_to_block,
    wait_for_replica,
)
from servers import CallError, Cluster, Json, Server, clock, command_json, decoded, payloads, start_worker
from stores import Sqlite, Store
from support import PROCESS, releases

from harness import eventually, free_port, temporary_folder
from workflows import Workflow, listed, move, set_clusters

# Fields that are not stored: they depend on the clock, or on which peers are currently in contact.
NOT_STORED = {"last_heard_seconds", "lease_seconds", "leader", "spare", "findings", "trouble"}
NOT_STORED |= {"unreached_clusters", "may_be_outdated", "unprotected"}
# A restored cluster continues under a new failover version, and joins its quorum again. Until then, the quorum may
# fail its namespace over.
CHANGED_BY_A_RESTORE = {"failoverVersion", "failoverHistory", "members", "deeds", "active", "activeClusterName"}
# A synchronous namespace always fails over, and so does the cluster's share of a split namespace.
MOVED_BY_A_RESTORE = {"confirmed_by", "shares", "meridian.shares", "entries"}
# Fields that the manual never named, with their names of today.
RENAMED = {"deed": "kind"}
MAX_ERASURE_BACKOFF = 6 * 3600


def has_only_ignored_entries(recorded: Any, ignored: set[str]) -> bool:
    """Such a map may be empty now, and JSON leaves an empty map out."""
    return isinstance(recorded, dict) and bool(recorded) and recorded.keys() <= ignored


def differences(recorded: Any, found: Any, ignored: set[str], path: str = "") -> Iterator[str]:
    """Where a response lacks part of the recorded one, or differs from it. Additional fields are allowed."""
    if isinstance(recorded, dict) and isinstance(found, dict):
        for key in sorted(recorded.keys() - ignored):
            name = key if key in found else RENAMED.get(key, key)
            if name in found:
                yield from differences(recorded[key], found[name], ignored, f"{path}.{key}")
            elif not has_only_ignored_entries(recorded[key], ignored):
                yield f"{path}.{key} is missing; it was {recorded[key]!r:.200}"
    elif isinstance(recorded, list) and isinstance(found, list):
        if len(recorded) != len(found):
            yield f"{path} has {len(found)} entries; it had {len(recorded)}"
        for index, pair in enumerate(zip(recorded, found, strict=False)):
            yield from differences(*pair, ignored, f"{path}[{index}]")
    elif recorded != found:
        yield f"{path} is {found!r:.200}; it was {recorded!r:.200}"


@functools.cache
def new_schema(kind: type[Store]) -> set[str]:
    """The columns and indexes of a store that the binary under test has created."""
    store = kind()
    store.setup()
    if kind is Sqlite:
        cluster = Cluster(PROCESS, temporary_folder(PROCESS), "a", free_port(PROCESS), [store.datastore])
        cluster.start()
        cluster.stop()
    return store.schema()


class Upgrade:
    """One fixture, loaded into new stores. Cluster `a` comes from its `database`, `backup` or unfinished `recovery`."""

    def __init__(self, test: unittest.TestCase, release: Path, kind: str, way: str) -> None:
        self.test, self.way, self.restored = test, way, way != "database"
        files = temporary_folder(test)
        self.expected = unpack(release / f"{kind}.tar.xz", files)
        self.deployment = Deployment(test, release.name, kind)
        self.a, self.b, self.witness = self.deployment.a, self.deployment.b, self.deployment.witness
        self.deployment.load(files, but="a" if self.restored else "")
        if self.restored:
            self.restore(files)
        for store in self.deployment.stores.values():
            store.migrate()

    def restore(self, files: Path) -> None:
        store, backup = self.deployment.stores["a"], files / "backup.db"
        if self.way == "recovery":
            store.load(files / "recovering.db")
            store.forget_location()
        elif not backup.exists():
            # Without `store backup`, a backup is a copy of the file or a dump.
            store.load(files / f"a{store.suffix}")
        elif isinstance(store, Sqlite):
            store.load(backup)
        else:
            store.setup()
            command_json("store", "copy", "--from", backup, "--to", store.url)

    def check(self) -> None:
        # While the clock stands at the end of the recording, no timer fires and no retention ends. Cluster `b` stays
        # down, so that `a` responds from its own store. A restored `a` needs both `b` and a running clock.
        servers = [server for server in (self.witness, self.a, self.b) if server]
        first = servers if self.restored else servers[:-1]
        stopped = clock(self.expected["stopped"], frozen=not self.restored)
        # With the vote of the witness, `a` would give up its synchronous replica before that is compared.
        is_witness_late = self.deployment.since("0.3") and not self.restored
        if self.way == "recovery":
            self.a.start(stopped)
            wait_for_recovery_to_block(self.a)
            self.a.stop()
        for server in [self.a] if is_witness_late else first:
            server.start(stopped)
        if self.restored and self.lacks_in_sync_sets:
            self.accept_the_replica()
        self.compare_answers([call for call in self.expected["calls"] if not self.waits_for_b(call)])
        # A quorum member may know its policies and its journal only after contact with the other members.
        for line in self.expected["commands"]:
            eventually("the recorded answer", functools.partial(self.compare_command, line))
        self.find_by_search_attribute()
        if self.deployment.since("0.4") and not self.restored:
            self.check_hidden_run(self.a, is_stored=True)
        if is_witness_late:
            self.check_earlier_restore()
            self.witness.start(stopped)
            # Without `b`, `remote` falls back to asynchronous replication, and `remote-or-wait` does not.
            self.a.call("UpdateNamespace", namespace="payments", updateInfo={"description": "written alone"})
            wait_for_replica(self.a, "payments", None)
            wait_for_replica(self.a, "ledger", None if self.lacks_in_sync_sets else "b")
        if self.restored:
            self.check_new_failover_version()
        elif self.witness:
            # Without `b`, a majority needs the vote of the witness, and so its file.
            eventually("a leader of the quorum", lambda: self.a.meridian("quorum", "status")["leader"])
        for server in reversed(first):
            server.stop()
        self.compare_schemas()
        if self.restored and (self.deployment.kind, self.way) != ("sqlite", "backup"):
            # The database test continues from the same data. The SQLite test covers how a restored cluster continues.
            return

        later = clock(self.expected["stopped"] + self.expected["due"] + 3600, frozen=False)
        for server in servers:
            server.start(later)
        self.compare_answers(list(filter(self.waits_for_b, self.expected["calls"])))
        self.finish_workflows()
        if self.deployment.since("0.2"):
            self.continue_since_0_2()
        if self.deployment.since("0.3"):
            self.check_removed_runs()
            self.fail_back()
            self.write_synchronously()
        if self.deployment.since("0.4"):
            shares.continue_shares(self.test, self.a, self.b)
        if self.deployment.since("0.5"):
            self.check_rebuilt_quorum()
            undo.continue_all(self.test, self.a, self.b)
            batch_job.finish(self.test, self.a, self.expected["handles"]["job_interrupted"])
        self.compare_standby()
        if self.deployment.since("0.4"):
            self.check_erasure(servers)

    @property
    def lacks_in_sync_sets(self) -> bool:
        """The quorum of 0.3 did not know whether a replica was complete, so the upgrade makes it enter again."""
        return self.deployment.since("0.3") and not self.deployment.since("0.4")

    def accept_the_replica(self) -> None:
        """No cluster is known to have every write, so the operator decides, as the changelog says."""
        for namespace in SYNCHRONOUS:
            force = ["failover", namespace, "--to", "b", "--force", "--yes"]
            eventually(f"the failover of {namespace}", lambda force=force: self.b.meridian(*force))

    def recorded(self, method: str) -> list[Json]:
        return [call for call in self.expected["calls"] if call["method"] == method]

    def waits_for_b(self, call: Json) -> bool:
        """After a start, reads of a synchronous namespace wait until the replica has confirmed earlier writes."""
        is_synchronous = call["request"].get("namespace") in (*SYNCHRONOUS, shares.GOVERNED)
        return not self.restored and is_synchronous and "execution" in call["request"]

    @property
    def ignored(self) -> set[str]:
        if not self.restored:
            return NOT_STORED
        return NOT_STORED | CHANGED_BY_A_RESTORE | (MOVED_BY_A_RESTORE if self.deployment.since("0.3") else set())

    def compare_answers(self, calls: list[Json]) -> None:
        found = []
        for call in calls:
            if self.restored and call["request"].get("execution", {}).get("workflowId") == "buffered":
                continue  # Its workflow task may have timed out.
            answer = self.a.call(call["method"], **call["request"])
            found += differences(call["answer"], answer, self.ignored, f"{call['method']} {call['request']}: ")
        if found:
            self.test.fail("\n".join(["answers differ from the recorded ones:", *found]))

    def compare_command(self, line: Json) -> bool:
        answer = self.a.meridian(*line["arguments"])
        found = list(differences(line["answer"], answer, self.ignored, f"meridian {' '.join(line['arguments'])}: "))
        assert not found, "\n".join(found)
        return True

    def find_by_search_attribute(self) -> None:
        """Release 0.1 kept search attributes and had no index of them. A migration fills it."""
        runs = listed(self.a, "shop", "TemporalChangeVersion = 'second-version'")
        self.test.assertCountEqual([run["execution"]["workflowId"] for run in runs], ["completed", "signalled"])

    def check_new_failover_version(self) -> None:
        """The restore was noticed. Otherwise new events could get the ids and versions of lost ones."""
        (before,) = (call for call in self.recorded("DescribeNamespace") if call["request"]["namespace"] == "shop")
        now = self.a.call("DescribeNamespace", namespace="shop")
        self.test.assertGreater(int(now["failoverVersion"]), int(before["answer"]["failoverVersion"]))

    def check_earlier_restore(self) -> None:
        """The conflict report still says when the cluster was restored."""
        restore = self.expected["handles"]["restore"]
        caveats = self.a.meridian("replication", "report", "shop")["caveats"]
        self.test.assertIn(restore, [{key: caveat[key] for key in restore} for caveat in caveats])

    def compare_schemas(self) -> None:
        for name, store in self.deployment.stores.items():
            # Cluster `b` has not opened its files yet.
            if not name.startswith("b") and (missing := new_schema(type(store)) - store.schema()):
                self.test.fail(
                    "\n".join([f"after the migration, {name} lacks what a new store has:", *sorted(missing)])
                )

    def finish_workflows(self) -> None:
        a = self.a
        move("standby", a)
        token = self.expected["handles"]["activity_token"]
        try:
            a.call("RespondActivityTaskCompleted", namespace="shop", taskToken=token, result=payloads("by its token"))
        except CallError as error:
            # The retry of a call that has taken effect finds no activity. The run's result shows whether it has.
            self.test.assertEqual(error.code, grpc.StatusCode.NOT_FOUND)
        # The run remembers this request id, so the signal is not in its result twice.
        again = {"signalName": "note", "input": payloads("once"), "requestId": "signal-once"}
        Workflow(a, "shop", "signalled").call("SignalWorkflowExecution", **again)
        runs = [
            (Workflow(a, run["namespace"], run["workflowId"], run["runId"]), run["result"])
            for run in self.expected["open_runs"]
        ]
        for workflow, _ in runs:
            workflow.signal("finish")
        start_worker(a, *self.expected["task_queues"])
        for workflow, result in runs:
            self.test.assertEqual(workflow.result(), result, f"the result of {workflow.id}")

    def continue_since_0_2(self) -> None:
        a = self.a
        query = "TemporalScheduledById = 'daily' AND ExecutionStatus = 'Completed'"
        eventually("the schedule's second run", lambda: len(listed(a, "shop", query)) == 2)
        outcome = a.call("PollActivityExecution", namespace="shop", activityId="standalone")["outcome"]
        self.test.assertEqual(decoded(outcome["result"]["payloads"][0]), "standalone")
        archive = {"namespace": "local", "query": "WorkflowId = 'local'", "pageSize": 10}
        eventually("a new run in the archive", lambda: a.call("ListArchivedWorkflowExecutions", **archive))
        wait_for_quorum(a)
        eventually("a decision", lambda: a.meridian("policy", "reports", "--mode", "manual", "--reason", "upgraded"))
        eventually("the journal in b", lambda: "upgraded" in str(self.b.meridian("quorum", "journal")))

    def check_rebuilt_quorum(self) -> None:
        """All three members vote, and both clusters have the rebuild and a new decision in their journals."""
        wait_for_quorum(self.b)
        eventually(
            "a decision", lambda: self.b.meridian("policy", "reports", "--mode", "recommend", "--reason", "anew")
        )
        for cluster in (self.a, self.b):
            eventually("the decision", lambda cluster=cluster: "anew" in str(cluster.meridian("quorum", "journal")))
            self.test.assertIn(REBUILD_REASON, str(cluster.meridian("quorum", "journal")))

    def check_removed_runs(self) -> None:
        """`b` has open copies of two runs that `a` has removed. Without its tombstone, `expired` would reopen."""
        a, b = self.a, self.b
        self.test.assertFalse(Workflow(b, "expiring", "expired").is_absent())
        set_clusters("expiring", a, b)
        for workflow in (Workflow(b, "expiring", "expired"), Workflow(b, "shop", "deleted")):
            eventually(f"b to remove the run {workflow.id}", workflow.is_absent)
            self.test.assertTrue(workflow.at(a).is_absent(), f"the run {workflow.id} is back")

    def check_hidden_run(self, *clusters: Cluster, is_stored: bool) -> None:
        """No caller sees a hidden run. Its rows stay while `b` lacks its events, and are erased afterwards."""
        for cluster in clusters:
            eventually("the run to be hidden", Workflow(cluster, "shop", "hidden").is_absent)
            if isinstance(store := self.deployment.stores[cluster.name], Sqlite):
                eventually(f"its rows in {cluster.name}", lambda store=store: store.has_workflow("hidden") == is_stored)

    def check_erasure(self, servers: list[Server]) -> None:
        """`b` has the events of the hidden run now. After so long a wait, the erasure is retried only hours later."""
        eventually("the end of the wait for b", lambda: hidden_runs(self.a, "shop") == 0)
        for server in servers:
            server.stop()
        later = clock(self.expected["stopped"] + self.expected["due"] + 2 * 3600 + MAX_ERASURE_BACKOFF, frozen=False)
        for server in servers:
            server.start(later)
        self.check_hidden_run(self.a, self.b, is_stored=False)

    def fail_back(self) -> None:
        moves = self.a.meridian("failback", "b", "--max-pause", "60s")["moves"]
        self.test.assertEqual([move["namespace"] for move in moves if move["group"] == "money"], EVACUATED)
        for namespace in EVACUATED:
            replication = self.b.call("DescribeNamespace", namespace=namespace)["replicationConfig"]
            self.test.assertEqual(replication["activeClusterName"], "b")

    def write_synchronously(self) -> None:
        """The replica has a write when its caller gets the response."""
        for namespace in SYNCHRONOUS:
            # The quorum may have failed the namespace over while `a` was recovering or starting.
            def write(namespace: str = namespace) -> Cluster:
                (policy,) = self.a.meridian("policy", namespace)["policies"]
                active, replica = (self.a, self.b) if policy["active"] == "a" else (self.b, self.a)
                assert policy["confirmed_by"] == replica.name, policy
                Workflow(active, namespace, "confirmed").signal("note", "upgraded")
                return replica

            last = Workflow(eventually("a synchronous replica", write), namespace, "confirmed").history()[-1]
            self.test.assertEqual(last["eventType"], "EVENT_TYPE_WORKFLOW_EXECUTION_SIGNALED")

    def compare_standby(self) -> None:
        """Cluster `b` has kept what it had, has applied its quarantine, and has got what was not yet sent."""
        a, b = self.a, self.b
        for namespace in ("shop", "standby"):
            eventually(f"{namespace} to be the same", lambda name=namespace: a.meridian("replication", "verify", name))
        self.test.assertEqual(b.meridian("replication", "quarantine", "list")["tasks"], [])
        eventually(
            "the update of the namespace", lambda: "unsent" in str(b.call("DescribeNamespace", namespace="shop"))
        )
        runs = set()
        for call in self.recorded("GetWorkflowExecutionHistory"):
            if call["request"]["namespace"] == "shop":
                recorded = call["answer"]["history"]["events"]
                events = b.call(call["method"], **call["request"])["history"]["events"][: len(recorded)]
                self.test.assertEqual(list(differences(recorded, events, set())), [], call["request"])
                runs.add(call["request"]["execution"]["runId"])
        eventually("the lists of b", lambda: runs <= {run["execution"]["runId"] for run in listed(b, "shop")})


def for_every_release(kind: str) -> Callable[[type[unittest.TestCase]], type[unittest.TestCase]]:
    """Give a class the tests of all releases that had this kind of store."""

    def add_tests(case: type[unittest.TestCase]) -> type[unittest.TestCase]:
        for release in releases():
            if kind in kinds_of(release.name):
                ways = ["database"] if kind == "cassandra" else ["database", "backup"]
                if kind == "sqlite" and version(release.name) >= version("0.3"):
                    ways.append("recovery")
                for way in ways:
                    setattr(case, f"test_{way}_of_{release.name.replace('.', '_')}", test_of(release, way))
                setattr(case, f"test_import_of_{release.name.replace('.', '_')}", import_test_of(release))
        return case

    def test_of(release: Path, way: str) -> Callable[[unittest.TestCase], None]:
        return lambda test: Upgrade(test, release, kind, way).check()

    def import_test_of(release: Path) -> Callable[[unittest.TestCase], None]:
        return lambda test: check_import(test, release, kind)

    return add_tests
