"""One table of one cluster is emptied, or goes back to an older copy. Then the active region writes on, and is lost.

There is a test for each table, harm, cluster and database, such as `test_sqlite_shard_old_in_a`.
"""

import asyncio
import contextlib
import itertools
import sqlite3
import time
import uuid
from datetime import datetime, timedelta

from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.workflowservice.v1 import GetWorkflowExecutionHistoryRequest
from temporalio.service import RPCError

import harness
from harness import expect, until
from harness.databases import postgres_programs

from .deployment import Deployment

COMMON = [
    "shard",
    "name",
    "run",
    "start",
    "item",
    "node",
    "dropped",
    "task",
    "visibility",
    "attribute",
    "namespace",
    "message",
    "message_ack",
    "cluster",
    "counter",
    "member",
    "document",
]
TABLES = {"sqlite": [*COMMON, "node_at"], "postgres": [*COMMON, "identity", "meridian_schema"]}


class Sqlite:
    option = ""

    def __init__(self, test, cluster):
        self.file, self.copy = test.folder / cluster / "meridian.db", test.folder / "copy.db"

    async def tables(self):
        with contextlib.closing(sqlite3.connect(self.file)) as database:
            names = database.execute("SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite%'")
            return [name for (name,) in names]

    async def save(self, _table):
        with contextlib.closing(sqlite3.connect(self.file)) as database:
            database.execute("VACUUM INTO ?", [str(self.copy)])

    async def harm(self, table, how):
        with contextlib.closing(sqlite3.connect(self.file)) as database, database:
            database.execute("ATTACH ? AS saved", [str(self.copy)])
            database.execute(f"DELETE FROM main.{table}")
            if how == "old":
                database.execute(f"INSERT INTO main.{table} SELECT * FROM saved.{table}")


class Postgres:
    def __init__(self, test, cluster):
        port = harness.free_port(test.cleanup)
        harness.postgres(test.cleanup, harness.temporary_folder(test.cleanup), port, "secret")
        self.test, self.url = test, f"postgres://postgres:secret@127.0.0.1:{port}/postgres?sslmode=disable"
        self.option = f"--store {cluster}={self.url}"

    async def sql(self, statements):
        line = f'{postgres_programs()}/psql {self.url} -v ON_ERROR_STOP=1 -Atc "{statements}"'
        return await until("PostgreSQL", lambda: self.test.output(line))

    async def tables(self):
        return (await self.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'public'")).split()

    async def save(self, table):
        await self.sql(f"CREATE SCHEMA saved; CREATE TABLE saved.rows AS TABLE {table}")

    async def harm(self, table, how):
        await self.sql(f"DELETE FROM {table}" + f"; INSERT INTO {table} TABLE saved.rows" * (how == "old"))


class Tables(Deployment):
    async def check(self, engine, table, how, cluster):
        database = {"sqlite": Sqlite, "postgres": Postgres}[engine](self, cluster)
        if engine == "postgres":
            await database.sql("SELECT 1")
            await self.output(f"meridian schema setup --store {database.url}")
        await self.deploy(database.option)
        self.assertCountEqual(await database.tables(), TABLES[engine])
        self.signals = set()
        await self.write_some()
        await database.save(table)
        # A restart moves the ranges of the shards on.
        self.processes[cluster].stop()
        self.start(cluster)
        await self.until_healthy()
        await self.write_some()

        self.kill(cluster)
        await database.harm(table, how)
        self.start(cluster)
        restarted = time.time()
        # A cluster may refuse writes, or refuse to start. It may not acknowledge what a failover would lose.
        for _ in range(20):
            if await self.write("a", seconds=1):
                break
            await asyncio.sleep(0.5)
        await self.write_some(must_succeed=False)
        if cluster == "b":
            await self.eventually("a pass of the scrubber, and a comparison", lambda: self.has_checked_b(restarted))

        self.kill("a")
        print(f"{self.id()}: {await self.eventually('every write, or the reason', self.outcome)}")

    async def write_some(self, must_succeed=True):
        """Signals the workflows that exist, and starts two more."""
        for name in sorted(self.started)[:4]:
            signal = str(uuid.uuid4())
            try:
                await (
                    (await self.client("a")).get_workflow_handle(name).signal(signal, rpc_timeout=timedelta(seconds=5))
                )
                self.signals.add(signal)
            except RPCError, RuntimeError:
                if must_succeed:
                    raise
        for _ in range(2):
            self.assertTrue(await self.write("a") or not must_succeed)

    async def has_checked_b(self, since):
        if self.processes["b"].poll() is not None:
            return
        status, age = await self.status("b"), time.time() - since
        (own,) = (it for it in status["clusters"] if it["name"] == "b")
        is_scrubbed = own["last_scrub_seconds"] is not None and own["last_scrub_seconds"] < age
        verified = [datetime.fromisoformat(it["verified_at"]) for it in status["namespaces"] if it["verified_at"]]
        is_checked = is_scrubbed and any(since < it.timestamp() for it in verified)
        # A comparison that finds differences is reported, but is no verification.
        expect(is_checked or (age > 45 and status["findings"]), status)

    async def outcome(self):
        if self.processes["b"].poll() is not None:
            return "b does not start: " + (self.folder / "b.log").read_text().splitlines()[-1]
        headline = (status := await self.status("b"))["headline"]
        reasons = [it["text"] for it in status["findings"] if "cannot fail over" in it["text"]]
        if reasons and not await self.write("b", seconds=1):
            return f"the failover waits: {reasons[0]}"
        expect(await self.write("b", seconds=2), f"b takes no write: {status}")
        headline = (await self.status("b"))["headline"]
        if missing := await self.missing_in_b():
            expect("nothing lost" not in headline and "damage" in headline, f"b lacks {missing}: {headline}")
            return f"b lacks {len(missing)} writes: {headline}"
        return f"b has all {len(self.started) + len(self.signals)} writes"

    async def missing_in_b(self):
        service, found = (await self.client("b")).workflow_service, set()
        for name in self.started:
            request = GetWorkflowExecutionHistoryRequest(
                namespace="shop", execution=WorkflowExecution(workflow_id=name)
            )
            with contextlib.suppress(RPCError):
                events = (await service.get_workflow_execution_history(request)).history.events
                found |= {name, *(it.workflow_execution_signaled_event_attributes.signal_name for it in events)}
        return (self.started | self.signals) - found


def add_test(*case):
    async def test(self):
        await self.check(*case)

    setattr(Tables, "test_{}_{}_{}_in_{}".format(*case), test)


for engine, tables in TABLES.items():
    for case in itertools.product([engine], tables, ["old", "emptied"], "ab"):
        add_test(*case)
