"""An earlier release is replaced under load. `MERIDIAN_EARLIER` names its binary."""

import itertools
import json
import re
import sqlite3
import sys
import unittest
from contextlib import closing
from pathlib import Path

from clusters import pair
from machine import tool

from harness import (
    earlier_meridian,
    eventually,
    free_port,
    mariadb,
    meridian,
    poll,
    postgres,
    release_of,
    run,
    start,
    temporary_folder,
)

EARLIER = earlier_meridian()
ASK_ONLY_THIS_CLUSTER = ["--grpc-meta", "xdc-redirection=false"]


def is_0_3_or_later():
    """Release 0.3 prints the version of 0.2, so its commands tell them apart."""
    return bool(re.search(r"^  upgrade ", run(EARLIER, "--help"), re.MULTILINE))


def format_of_file(cluster):
    with closing(sqlite3.connect(cluster.folder / f"cluster-{cluster.name}.db")) as database:
        return database.execute("PRAGMA user_version").fetchone()


@unittest.skipUnless(EARLIER, "MERIDIAN_EARLIER names no program of an earlier release")
class Upgrade(unittest.TestCase):
    def setUp(self):
        self.folder = temporary_folder(self)

    def test_clusters_with_files(self):
        self.upgraded(pair(self, self.folder, [EARLIER]), lambda cluster: None, format_of_file)

    def test_clusters_with_postgresql(self):
        port = free_port(self)
        server = self.folder / "postgres"
        server.mkdir()
        postgres(self, server, port, "secret")
        # Each has the database of its name.
        stores = {name: f"postgres://postgres:secret@127.0.0.1:{port}/{name}" for name in ["template1", "a", "b"]}
        sql = {"pluginName": "postgres12", "connectAddr": f"127.0.0.1:{port}", "user": "postgres", "password": "secret"}
        psql = [tool("psql"), stores["template1"], "-c"]
        poll("PostgreSQL", lambda: "CREATE" in run(*psql, "CREATE DATABASE a", fails=None))
        run(*psql, "CREATE DATABASE b")
        self.upgraded_on(stores, sql)

    def test_clusters_with_mariadb(self):
        port = free_port(self)
        server = self.folder / "mariadb"
        server.mkdir()
        user = "GRANT ALL ON *.* TO meridian IDENTIFIED BY 'secret'"
        mariadb(self, server, port, "CREATE DATABASE a", "CREATE DATABASE b", user)
        stores = {name: f"mysql://meridian:secret@127.0.0.1:{port}/{name}" for name in "ab"}
        sql = {"pluginName": "mysql8", "connectAddr": f"127.0.0.1:{port}", "user": "meridian", "password": "secret"}
        self.upgraded_on(stores, sql)

    def test_a_conflict_with_an_earlier_release(self):
        a, b = pair(self, self.folder, [EARLIER])
        order = ["-n", "shop", "--workflow-id", "order"]
        a.temporal("workflow", "start", *order, "--type", "Order", "--task-queue", "nobody")
        poll("the run in b", lambda: "Order" in b.temporal("workflow", "describe", *order, fails=None))
        self.assertEqual(b.stop(), 0)
        a.temporal("workflow", "signal", *order, "--name", "lost")
        a.kill()
        b.command = [meridian()]
        b.start()
        b.meridian("failover", "shop", "--to", "b", "--force", "--yes")
        b.temporal("workflow", "signal", *order, "--name", "won")
        a.start()

        def signals(cluster):
            return re.findall(r'"signalName": "(\w+)"', cluster.temporal("workflow", "show", *order, "-o", "json"))

        def has_older_peer():
            report = json.loads(b.meridian("replication", "report", "shop", "-o", "json"))
            self.assertEqual([run["workflow_id"] for run in report["runs"]], ["order"])
            return any(caveat["kind"] == "older-peer" for caveat in report["caveats"])

        poll("both signals, once each", lambda: signals(a) == signals(b) == ["won", "lost"])
        if is_0_3_or_later():
            poll("the announcement of the earlier release", lambda: not has_older_peer())
        else:
            self.assertTrue(has_older_peer())
        self.upgrade(a, lambda cluster: None)
        poll("the announcement of a", lambda: not has_older_peer())
        self.assertEqual(signals(b), ["won", "lost"])
        b.meridian("replication", "verify", "shop", "--to", "a")

    def test_a_namespace_is_split_only_when_every_member_supports_it(self):
        a, b = pair(self, self.folder, [EARLIER])
        split = ["failover", "shop", "--prefix", "eu-", "--to", "b"]
        self.upgrade(a, lambda cluster: None)
        a.meridian("upgrade", "finalize")
        if release_of(EARLIER) < (0, 4):
            for options in [[], ["--force", "--yes"]]:
                self.assertIn("cannot be split: cluster b ", a.meridian(*split, *options, fails=True))
            self.upgrade(b, lambda cluster: None)
            b.meridian("upgrade", "finalize")

        def is_split():
            a.meridian(*split, fails=None)
            return "eu-" in b.meridian("placement", "shop")

        poll("the split", is_split)

    def test_the_writes_of_a_replaced_cluster_reach_its_peer(self):
        """Release 0.4 confirms them without storing them. Once upgraded, `b` stores new ones and gets the others."""
        a, b = pair(self, self.folder, [EARLIER])
        if "replace" not in run(EARLIER, "cluster", "--help"):
            return
        names = (f"order-{number}" for number in itertools.count())

        def start_workflows(count):
            for name in itertools.islice(names, count):
                a.temporal("workflow", "start", "-n", "shop", "--type=T", "--task-queue=q", "-w", name)

        def stored(cluster):
            return int(cluster.temporal("workflow", "count", "-n", "shop", *ASK_ONLY_THIS_CLUSTER).split()[-1])

        start_workflows(100)
        poll("the first workflows in b", lambda: stored(b) == 100)
        a.kill()
        for file in a.folder.glob("cluster-a.db*"):
            file.unlink()
        a.start()
        b.meridian("evacuate", "a", "--force", "--yes")
        b.meridian("cluster", "replace", "a", "--yes")
        self.move(a)
        start_workflows(10)
        poll("b to confirm them", lambda: "safe" in a.meridian("failover", "shop", "--to", "b", "--plan", fails=None))
        if release_of(EARLIER) == (0, 4):
            self.assertLess(stored(b), 110, "the earlier release has dropped nothing, so this test shows nothing")

        for cluster in (b, a):
            self.upgrade(cluster, lambda cluster: None)
        start_workflows(10)
        eventually("every workflow in both", lambda: stored(a) == stored(b) == 120, seconds=180)
        b.meridian("replication", "verify", "shop", "--to", "a")
        start_workflows(10)
        poll("b to confirm them", lambda: "safe" in a.meridian("failover", "shop", "--to", "b", "--plan", fails=None))
        a.kill()
        poll("the last workflows in b", lambda: stored(b) == 130)

    def upgraded_on(self, stores, sql):
        for name in "ab":
            run(EARLIER, "schema", "setup", "--store", stores[name])
        clusters = pair(self, self.folder, [EARLIER], [{**sql, "databaseName": name} for name in "ab"])

        def schema(command, **options):
            return lambda cluster: run(meridian(), "schema", command, "--store", stores[cluster.name], **options)

        self.upgraded(clusters, schema("update"), schema("version", fails=None))

    def upgraded(self, clusters, prepare, format_of):
        """One cluster is upgraded after the other, while workflows run in both."""
        a, b = clusters
        earlier_format = format_of(b)
        here = Path(__file__).resolve().parent
        load = start(self, self.folder, sys.executable, here / "load.py", "shop", a.address, b.address)
        steps = [(self.upgrade, b, prepare), (self.move, b), (self.upgrade, a, prepare), (self.move, a)]
        if is_0_3_or_later():
            steps += [(self.roll_back, b), (self.move, b), (self.move, a), (self.upgrade, b, prepare)]
        for step, *arguments in steps:
            before = self.counted(a)
            poll("load to go on", lambda before=before: self.counted(a) > before + 5)
            step(*arguments)
        self.assertEqual(load.stop(), 0, (self.folder / "log").read_text())
        completed = int(re.search(r"^completed (\d+)$", (self.folder / "log").read_text(), re.MULTILINE)[1])
        for cluster in [a, b]:
            poll("every run to be over", lambda cluster=cluster: self.counted(cluster) >= completed)
            self.assertEqual(self.counted(cluster), completed, "a workflow ran twice")
        a.meridian("replication", "verify", "shop", "--to", "b")
        if is_0_3_or_later():
            # Such a release runs on newer tables too, until a new data format is finalized.
            before, after = (json.loads(b.meridian("upgrade", verb, "-o", "json")) for verb in ["status", "finalize"])
            self.assertEqual(after["state"], "finalized")
            b.stop()
            has_way_back, refusal = before["format"] == after["format"], "cannot read its format"
        else:
            b.stop()
            has_way_back, refusal = format_of(b) == earlier_format, "version"
        if has_way_back:
            b.command = [EARLIER]
            b.start()
            self.assertEqual(self.counted(b), completed)
        else:
            self.assertIn(refusal, run(EARLIER, "server", "--config", "cluster.yaml", cwd=b.folder, fails=True))

    def upgrade(self, cluster, prepare):
        self.assertEqual(cluster.stop(), 0)
        prepare(cluster)
        cluster.command = [meridian()]
        cluster.start()

    def roll_back(self, cluster):
        self.assertEqual(cluster.stop(), 0)
        cluster.command = [EARLIER]
        cluster.start()

    def move(self, cluster):
        """Fail over as an operator does: first check that it is safe."""
        to = ["failover", "shop", "--to", cluster.name]
        poll("a safe moment", lambda: '"safe": true' in cluster.meridian(*to, "--plan", "-o", "json", fails=None))
        cluster.meridian(*to)

    def counted(self, cluster):
        query = "ExecutionStatus = 'Completed'"
        return int(cluster.temporal("workflow", "count", "-n", "shop", "--query", query).split()[-1])


if __name__ == "__main__":
    unittest.main()
