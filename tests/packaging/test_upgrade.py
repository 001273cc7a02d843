"""The previous release is replaced under load. `MERIDIAN_EARLIER` names its binary."""

import json
import re
import sys
import unittest
from pathlib import Path

from clusters import pair
from machine import tool

from harness import (
    earlier_meridian,
    free_port,
    mariadb,
    meridian,
    poll,
    postgres,
    run,
    start,
    temporary_folder,
)

EARLIER = earlier_meridian()


@unittest.skipUnless(EARLIER, "MERIDIAN_EARLIER names no program of an earlier release")
class Upgrade(unittest.TestCase):
    def setUp(self):
        self.folder = temporary_folder(self)

    def test_clusters_with_files(self):
        self.upgraded(pair(self, self.folder, [EARLIER]), lambda cluster: None)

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

        poll("both signals, once each", lambda: signals(a) == signals(b) == ["won", "lost"])
        report = json.loads(b.meridian("replication", "report", "shop", "-o", "json"))
        self.assertEqual([run["workflow_id"] for run in report["runs"]], ["order"])
        self.upgrade(a, lambda cluster: None)
        self.assertEqual(signals(b), ["won", "lost"])
        b.meridian("replication", "verify", "shop", "--to", "a")

    def test_a_namespace_is_split_between_the_two_releases(self):
        a, b = pair(self, self.folder, [EARLIER])
        split = ["failover", "shop", "--prefix", "eu-", "--to", "b"]
        self.upgrade(a, lambda cluster: None)
        a.meridian("upgrade", "finalize")

        def is_split():
            a.meridian(*split, fails=None)
            return "eu-" in b.meridian("placement", "shop")

        poll("the split", is_split)

    def upgraded_on(self, stores, sql):
        for name in "ab":
            run(EARLIER, "schema", "setup", "--store", stores[name])
        clusters = pair(self, self.folder, [EARLIER], [{**sql, "databaseName": name} for name in "ab"])
        self.upgraded(clusters, lambda cluster: run(meridian(), "schema", "update", "--store", stores[cluster.name]))

    def upgraded(self, clusters, prepare):
        """One cluster is upgraded after the other, while workflows run in both."""
        a, b = clusters
        here = Path(__file__).resolve().parent
        load = start(self, self.folder, sys.executable, here / "load.py", "shop", a.address, b.address)
        steps = [(self.upgrade, b, prepare), (self.move, b), (self.upgrade, a, prepare), (self.move, a)]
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
        self.assertEqual(json.loads(b.meridian("upgrade", "finalize", "-o", "json"))["state"], "finalized")
        b.stop()
        refusal = run(EARLIER, "server", "--config", "cluster.yaml", cwd=b.folder, fails=True)
        self.assertIn("cannot read its format", refusal)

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
