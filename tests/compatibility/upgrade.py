"""Tests a fixture: it opens, responds as its release did, and its workflows and replication continue."""

import functools
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from deployment import Deployment, kinds_of, unpack
from scenario import wait_for_quorum
from servers import Cluster, Json, clock, command_json, decoded, payloads, start_worker
from stores import Sqlite, Store
from support import PROCESS, eventually, free_port, releases, temporary_folder

from workflows import Workflow, listed, move

# Fields that are not stored: they depend on the clock, or on which peers are currently in contact.
NOT_STORED = {"last_heard_seconds", "lease_seconds", "leader", "spare", "findings", "trouble"}
# A restored cluster continues under a new failover version, and joins its quorum again. Until then, the quorum may
# fail its namespace over.
CHANGED_BY_A_RESTORE = {"failoverVersion", "failoverHistory", "members", "deeds", "active", "activeClusterName"}


def differences(recorded: Any, found: Any, ignored: set[str], path: str = "") -> Iterator[str]:
    """Where a response lacks part of the recorded one, or differs from it. Additional fields are allowed."""
    if isinstance(recorded, dict) and isinstance(found, dict):
        for key in sorted(recorded.keys() - ignored):
            if key in found:
                yield from differences(recorded[key], found[key], ignored, f"{path}.{key}")
            else:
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
    """One fixture, loaded into new stores. With `restored`, cluster `a` comes from a backup."""

    def __init__(self, test: unittest.TestCase, release: Path, kind: str, restored: bool) -> None:
        self.test, self.restored = test, restored
        files = temporary_folder(test)
        self.expected = unpack(release / f"{kind}.tar.xz", files)
        self.deployment = Deployment(test, release.name, kind)
        self.a, self.b, self.witness = self.deployment.a, self.deployment.b, self.deployment.witness
        self.deployment.load(files, but="a" if restored else "")
        if restored:
            self.restore(files)
        for store in self.deployment.stores.values():
            store.migrate()

    def restore(self, files: Path) -> None:
        store, backup = self.deployment.stores["a"], files / "backup.db"
        if not backup.exists():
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
        for server in first:
            server.start(clock(self.expected["stopped"], frozen=not self.restored))
        self.compare_answers()
        self.find_by_search_attribute()
        if self.restored:
            self.check_new_failover_version()
        elif self.witness:
            # Without `b`, a majority needs the vote of the witness, and so its file.
            eventually("a leader of the quorum", lambda: self.a.meridian("quorum", "status")["leader"])
        for server in reversed(first):
            server.stop()
        self.compare_schemas()
        if self.restored and self.deployment.kind != "sqlite":
            # The database test continues from the same data. The SQLite test covers how a restored cluster continues.
            return

        later = clock(self.expected["stopped"] + self.expected["due"] + 3600, frozen=False)
        for server in servers:
            server.start(later)
        self.finish_workflows()
        if self.deployment.since("0.2"):
            self.continue_since_0_2()
        self.compare_standby()

    def recorded(self, method: str) -> list[Json]:
        return [call for call in self.expected["calls"] if call["method"] == method]

    def compare_answers(self) -> None:
        ignored = NOT_STORED | (CHANGED_BY_A_RESTORE if self.restored else set())
        found = []
        for call in self.expected["calls"]:
            if self.restored and call["request"].get("execution", {}).get("workflowId") == "buffered":
                continue  # Its workflow task may have timed out.
            answer = self.a.call(call["method"], **call["request"])
            found += differences(call["answer"], answer, ignored, f"{call['method']} {call['request']}: ")
        if found:
            self.test.fail("\n".join(["answers differ from the recorded ones:", *found]))
        # A quorum member may know its policies and its journal only after contact with the other members.
        for line in self.expected["commands"]:
            eventually("the recorded answer", functools.partial(self.compare_command, line, ignored))

    def compare_command(self, line: Json, ignored: set[str]) -> bool:
        answer = self.a.meridian(*line["arguments"])
        found = list(differences(line["answer"], answer, ignored, f"meridian {' '.join(line['arguments'])}: "))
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
        a.call("RespondActivityTaskCompleted", namespace="shop", taskToken=token, result=payloads("by its token"))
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
                ways = {"database": False} if kind == "cassandra" else {"database": False, "backup": True}
                for way, restored in ways.items():
                    setattr(case, f"test_{way}_of_{release.name.replace('.', '_')}", test_of(release, restored))
        return case

    def test_of(release: Path, restored: bool) -> Callable[[unittest.TestCase], None]:
        return lambda test: Upgrade(test, release, kind, restored).check()

    return add_tests
