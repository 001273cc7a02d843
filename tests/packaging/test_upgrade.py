"""The previous release is replaced under load. `MERIDIAN_EARLIER` names its binary."""

import json
import re
import sys
import unittest
from pathlib import Path

import yaml
from clusters import pair
from machine import tool

from harness import (
    earlier_meridian,
    free_port,
    free_ports,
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

    def test_the_files_of_the_production_page_are_accepted_or_refused_with_a_way_out(self):
        places = ["--region", "a=a.example:7233", "--region", "b=b.example:7233", "--witness", "w=w.example:7300"]
        stores = [f"--store={it}=postgres://meridian:secret@db.{it}.example/m?sslmode=verify-full" for it in "ab"]
        run(EARLIER, "init", ".", *places, "-n", "shop", "--protect", "--authorization", *stores, cwd=self.folder)
        for place, file in [("a", "cluster.yaml"), ("b", "cluster.yaml"), ("w", "witness.yaml")]:
            said = run(meridian(), "validate-config", file, cwd=self.folder / place)
            self.assertEqual(said.strip(), f"{file}: a server can start with it")

        file = self.folder / "a/cluster.yaml"
        config = yaml.safe_load(file.read_text())
        config["services"]["history"] = {"rpc": {"grpcPort": 7234, "membershipPort": 6934, "bindOnIP": "10.0.0.1"}}
        validate = ["validate-config", file.name, "--services", "history"]
        file.write_text(yaml.safe_dump(config))
        self.assertIn("global.allowOpenInternode: true", run(meridian(), *validate, cwd=file.parent, fails=True))
        config["global"] |= {"allowOpenInternode": True, "allowAnyAudience": True}
        file.write_text(yaml.safe_dump(config))
        for program in [EARLIER, meridian()]:
            run(program, *validate, cwd=file.parent)

    def test_a_deployment_of_init_keeps_its_policies_and_clusters_and_survives_a_region(self):
        places = {name: ",".join(map(str, free_ports(self, 3))) for name in "abw"}
        a, b, w = (f"{name}=127.0.0.1:{ports}" for name, ports in places.items())
        options = ["-n", "shop", "--protect", "--authorization", "--shards", "4"]
        run(EARLIER, "init", ".", "--region", a, "--region", b, "--witness", w, *options, cwd=self.folder)

        def serve(program, name):
            command = ["witness", "--config", "witness.yaml"] if name == "w" else ["server", "--config", "cluster.yaml"]
            return start(self, self.folder / name, program, *command)

        def call(program, *arguments, at="a", fails=False):
            profile = ["--config-file", "operator/temporal.toml", "--profile", at]
            return run(program, *arguments, *profile, cwd=self.folder, fails=fails)

        def is_healthy():
            return all("Nothing is down" in call(meridian(), "status", at=at, fails=None) for at in "ab")

        def settings():
            policies = json.loads(call(meridian(), "policy", "-o", "json"))["policies"]
            found = {it["namespace"]: [it["mode"], it["durability"], it["order"]] for it in policies}
            for name in ["shop", "bank", "alone"]:
                described = json.loads(call(temporal, "operator", "namespace", "describe", "-n", name, "-o", "json"))
                found[name] = [*found.get(name, []), described["replicationConfig"]["clusters"]]
            return found

        temporal, processes = tool("temporal"), {name: serve(EARLIER, name) for name in places}
        poll("the deployment", is_healthy)
        call(temporal, "operator", "namespace", "create", "-n", "alone")
        call(temporal, "operator", "namespace", "create", "-n", "bank", "--global", "--cluster", "a", "--cluster", "b")
        poll("a policy", lambda: "local" in call(EARLIER, "policy", "bank", "--mode", "automatic", fails=None))
        before = settings()
        for name in "wba":
            self.assertEqual(processes[name].stop(), 0)
            processes[name] = serve(meridian(), name)
            poll(f"the deployment with the new {name}", is_healthy)
        for name in "ab":
            call(meridian(), "upgrade", "finalize", at=name)
        print(before)
        self.assertEqual(settings(), before)

        def shop(at):
            return json.loads(call(meridian(), "policy", "shop", "-o", "json", at=at))["policies"][0]

        poll("a synchronous replica", lambda: shop("a")["confirmed_by"])
        lost, survivor = ("a", "b") if shop("a")["active"] == "a" else ("b", "a")
        order = ["-n", "shop", "--workflow-id", "order"]
        call(temporal, "workflow", "start", *order, "--type", "Order", "--task-queue", "nobody", at=lost)
        processes[lost].crash()
        signal = ["workflow", "signal", *order, "--name", "paid"]
        poll("a write", lambda: "succeeded" in call(temporal, *signal, at=survivor, fails=None))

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
