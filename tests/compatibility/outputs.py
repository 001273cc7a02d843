"""The fields of every command's JSON output, and the metrics, in clusters whose state makes optional parts appear."""

import json
import re
import socket
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import shares
from deployment import Deployment
from from_temporal import Temporal
from scenario import Scenario, quarantine, replace_state, wait_for_quarantine, wait_for_quorum
from servers import Cluster, Json, command, command_json, start_worker
from stores import Postgresql, Sqlite

from harness import REPOSITORY, eventually, free_port, meridian, page, run, start, temporary_folder, tool
from workflows import Workflow, connect, diverge, move, register

TYPES = {bool: "boolean", int: "number", float: "number", str: "string", type(None): "null"}


def fields(value: Any, path: str = "") -> Iterator[str]:
    """The path and the type of each field, in the notation of jq."""
    if isinstance(value, dict):
        if path:
            yield f"{path} object"
        for key, inner in value.items():
            yield from fields(inner, f"{path}.{key}")
    elif isinstance(value, list):
        yield f"{path} array"
        for inner in value:
            yield from fields(inner, f"{path}[]")
    else:
        yield f"{path} {TYPES[type(value)]}"


def logged_json(folder: Path) -> Json:
    """The JSON output of a process that was started in this folder."""
    return json.loads(eventually("JSON", lambda: re.search(r"(?ms)^\{$.*^\}$", (folder / "log").read_text()))[0])


class Outputs:
    """Runs all commands that a release has. `json` and `metrics` are the entries of the two lists."""

    def __init__(self, owner: unittest.TestCase, release: str) -> None:
        self.owner, self.json, self.metrics = owner, set[str](), set[str]()
        self.deployment = Deployment(owner, release, "sqlite", any_ports=True)
        self.a, self.b = self.deployment.a, self.deployment.b
        self.has_0_2 = self.deployment.since("0.2")
        self.has_0_3 = self.deployment.since("0.3")
        self.has_0_4 = self.deployment.since("0.4")

    def observe(self) -> None:
        a, b = self.a, self.b
        # First, because it skips the test on a machine without PostgreSQL.
        self.several_processes()
        a.start()
        b.start()
        connect(a, b)
        register("shop", a, b)
        self.conflict()
        if self.has_0_3:
            self.lost_run()
        self.quarantine()
        self.outage()
        self.failovers()
        if self.has_0_2:
            self.maintenance()
            self.drills()
            if self.has_0_4:
                self.shares()
                self.diagnosis()
            self.quorum()
        if self.has_0_3:
            self.evacuation()
            self.migration()
            self.replacement()
            self.scrape_until(a, "task_queue_without_workers")
        self.scrape(a, b)
        self.restore()
        self.without_a_server()
        if self.has_0_3:
            self.demo()
        if self.has_0_4:
            self.set_up()
            self.scenarios()

    def run(self, name: str, *arguments: object, at: Cluster | None = None, exit_code: int = 0) -> Json:
        """Run a command until it ends as expected, and note its fields. The name has the flags that choose a form."""
        line = [*name.split(), *arguments, *(["--address", at.address] if at else [])]
        return self.note(name, eventually(f"meridian {name}", lambda: command_json(*line, exit_code=exit_code)))

    def note(self, name: str, output: Json) -> Json:
        self.json.update(f"meridian {name}: {field}" for field in fields(output))
        return output

    def scrape(self, *clusters: Cluster) -> None:
        for cluster in clusters:
            _, text = eventually("the metrics", lambda cluster=cluster: page(cluster.metrics, "/metrics"))
            self.metrics.update(f"{name}: type {kind}" for name, kind in re.findall(r"(?m)^# TYPE (\S+) (\w+)", text))
            for name, labels in re.findall(r"(?m)^(\w+)\{(.*)\} ", text):
                self.metrics.update(
                    f"{name}: label {label}" for label in re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', labels)
                )

    def scrape_until(self, cluster: Cluster, metric: str) -> None:
        eventually(f"the metric {metric}", lambda: self.scrape(cluster) or f"{metric}: label cluster" in self.metrics)

    def conflict(self) -> None:
        a, b = self.a, self.b
        diverge(Workflow(a, "shop", "diverged").start(), b)
        self.scrape(a, b)
        move("shop", a)
        self.run("workflow tree", "-n", "shop", "-w", "diverged", at=a)
        for cluster in (a, b):
            self.run("workflow divergence", "-n", "shop", "-w", "diverged", at=cluster)
            self.run("replication report", "shop", at=cluster)
        self.scrape(a, b)

    def lost_run(self) -> None:
        """Both clusters start the same workflow. The run that loses has executed an activity."""
        a, b = self.a, self.b
        b.stop()
        worker = start_worker(a, "shop/losing")
        lost = Workflow(a, "shop", "twice").start("activity", "wait", queue="losing")
        execution = lost.wait_for("WORKFLOW_TASK_COMPLETED", 2).describe()["workflowExecutionInfo"]["execution"]
        worker.stop()
        a.stop()
        b.start()
        b.meridian("failover", "shop", "--to", "b", "--force", "--yes")
        lost.at(b).start()
        a.start()
        move("shop", a)
        run = ["-n", "shop", "-w", "twice", "-r", execution["runId"]]
        eventually("the lost run", lambda: self.run("workflow divergence", *run, at=a)["totals"]["lost_runs"])
        self.run("workflow tree", *run, at=a)
        self.run("replication report", "shop", at=a)

    def quarantine(self) -> None:
        """In a namespace of its own, which stays different in the two clusters."""
        a, b, store = self.a, self.b, self.deployment.stores["b"]
        register("damaged", a, b)
        damaged = Workflow(a, "damaged", "damaged").start()
        sound = quarantine(damaged, b, store)
        damaged.signal("note", "behind")
        tasks = wait_for_quarantine(b, signals=2)
        self.run("replication quarantine list", at=b)
        self.run("replication quarantine show", *tasks, at=b)
        self.run("replication quarantine retry", *tasks, at=b)
        self.run("failover --plan", "damaged", "--to", "b", at=a, exit_code=3)
        self.scrape(a, b)
        self.run("replication quarantine skip", *tasks, at=b)

        def is_acknowledged() -> bool:
            """From release 0.5 on, the damaged run itself still blocks the failover."""
            plan = command("failover", "damaged", "--to", "b", "--plan", "-o", "json", "--address", a.address)
            return bool(plan.stdout) and all("damaged run" in it for it in json.loads(plan.stdout)["blockers"])

        # The sender must not repeat the skipped tasks after the restart.
        eventually("acknowledgements", is_acknowledged)
        b.stop()
        replace_state(store, damaged, sound)
        b.start()

        def has_a_difference() -> bool:
            found = self.run("replication verify", "damaged", "--patience", 1, at=a, exit_code=1)
            return any(difference["aspects"] for difference in found["differences"])

        eventually("the skipped events to be missed", has_a_difference)

        def is_intact() -> bool:
            findings = a.meridian("status").get("findings", [])
            return not any(it["check"] == "damage" and it["severity"] == "critical" for it in findings)

        eventually("the run to be found intact", is_intact)

    def outage(self) -> None:
        a, b = self.a, self.b
        self.run("status", at=a)
        register("twin", b)
        b.stop()
        Workflow(a, "shop", "unsent").start()
        if self.has_0_4:
            Workflow(a, "shop", "hidden").start().call("DeleteWorkflowExecution")
            self.scrape_until(a, "erasure_waiting_runs")
        if self.has_0_2:
            both = {"clusters": [{"clusterName": "a"}, {"clusterName": "b"}], "activeClusterName": "a"}
            register("twin", a, isGlobalNamespace=True, **both)
        self.run("status", at=a)
        self.run("failover --plan", "shop", "--to", "b", at=a, exit_code=3)
        if self.has_0_3:
            self.run("doctor", at=a, exit_code=3)
            self.run("evacuate --plan", "a", at=a, exit_code=3)
            self.run("replication report", "shop", at=a)
        self.scrape(a)
        b.start()
        if self.has_0_2:
            eventually("a collision", lambda: self.run("status", at=b)["collisions"])

    def failovers(self) -> None:
        a, b = self.a, self.b
        self.note("failover", move("shop", b))
        self.run("failover --force", "shop", "--to", "a", "--yes", at=a)
        self.run("replication verify", "shop", at=a)
        self.run("failover --plan", "shop", "--to", "b", at=a)

    def maintenance(self) -> None:
        a = self.a
        eventually("a stalled run", lambda: self.run("replication returned", "shop", "--gap", "1ms", at=a)["runs"])
        self.run("replication returned --close", "shop", "--gap", "1ms", "-w", "unsent", "--yes", at=a)
        self.run("visibility rebuild", at=self.b)
        register("local", a, **Scenario.archival())
        Workflow(a, "local", "archived").start().call("TerminateWorkflowExecution")
        eventually("the archive", lambda: len(list(a.folder.glob("archive/**/*.json"))) == 2)
        # A file stands where the archive of this namespace belongs.
        (a.folder / "archive" / "blocked").touch()
        register("blocked", a, **Scenario.archival())
        Workflow(a, "blocked", "archived").start().call("TerminateWorkflowExecution")
        self.scrape_until(a, "archival_backlog")
        self.scrape(self.b)

    def drills(self) -> None:
        a = self.a
        register("reports", a, self.b)
        workers = [start_worker(cluster, "reports/main") for cluster in (a, self.b)]
        queue = {"namespace": "reports", "taskQueue": {"name": "main"}}
        for cluster in (a, self.b):
            eventually("a worker", lambda cluster=cluster: cluster.call("DescribeTaskQueue", **queue).get("pollers"))
        options = ["--to", "b", "--stay", "100ms", "--max-pause", "60s", "--workers", "main"]
        drill = self.run("drill run", "reports", *options, at=a)
        for worker in workers:
            worker.stop()
        self.run("drill show", drill["id"], at=a)
        self.run("drill run", "reports", "--to", "b", "--workers", "nobody", at=a, exit_code=1)
        endless = ["drill", "run", "reports", "--to", "b", "--stay", "1h", "--address", a.address]
        process = start(self.owner, self.deployment.folder, meridian(), *endless)

        def running() -> list[str]:
            return [one["id"] for one in self.run("drill list", at=a)["drills"] if one["state"] == "running"]

        # Like `failover --abort`, this prints no JSON.
        run(meridian(), "drill", "abort", *eventually("a running drill", running), "--address", a.address)
        process.wait(300)

    def shares(self) -> None:
        a, prefix = self.a, ["split", "--prefix", "eu-", "--to"]
        register("split", a, self.b)
        self.run("drill run --percent", 5, "split", "--to", "b", "--stay", "100ms", "--max-pause", "60s", at=a)
        self.run("placement --coalesce", "split", at=a)
        self.note("failover --steps", shares.hand_back_a_canary("split", a))
        self.run("failover --plan", *prefix, "b", at=a)
        self.run("failover", *prefix, "b", "--max-pause", "60s", at=a)
        self.run("placement", "split", at=a)
        self.run("placement --workflow-id", "eu-1", "split", at=a)
        self.run("status", at=a)
        self.scrape_until(a, "namespace_share_percent")
        self.run("failover --force", *prefix, "a", "--yes", at=a)
        self.run("placement --coalesce", "split", at=a)

    def diagnosis(self) -> None:
        worker = start_worker(self.a, "reports/main")
        Workflow(self.a, "reports", "pending").start("queued_activity").wait_for("ACTIVITY_TASK_SCHEDULED")
        worker.stop()
        self.run("workflow pending", "-n", "reports", "-w", "pending", at=self.a)
        self.run("workflow top", at=self.a)

    def set_up(self) -> None:
        places = ["--region", "a=a.example:7233", "--region", "b=b.example:7233", "--witness", "w=w.example:7300"]
        self.run("init", temporary_folder(self.owner) / "prod", *places, "--namespace", "shop")

    def scenarios(self) -> None:
        folder, examples = temporary_folder(self.owner), REPOSITORY / "deploy/scenarios"
        self.run("scenario validate", examples / "region-lost.yaml")
        self.run("simulate", examples / "failing/bad-afternoon.yaml", "--seed=1", "--no-shrink", exit_code=1)
        (folder / "local.yaml").write_text("clusters: [a]\nload: [{rate: 5/s, steps: [activity]}]\nduration: 2s\n")
        self.run("test", folder / "local.yaml")
        port = free_port(self.owner, [0, 10, 20, 30, 40, 50, 100, 110, 120])
        options = ["--faults", "--port", port, "--log-level", "never", "-o", "json"]
        process = start(self.owner, folder, meridian(), "dev", *options)
        running = self.note("dev --faults", logged_json(folder))
        self.run("fault", "freeze", "b", "--endpoint", running["fault_endpoint"])
        process.stop()

    def quorum(self) -> None:
        a, witness = self.a, self.deployment.witness
        witness.start()
        self.run("quorum add", "b", at=a)
        self.run("quorum add", "--witness", witness.address, at=a)
        wait_for_quorum(a)
        self.run("quorum status", at=a)
        self.run("policy", "shop", "--mode", "recommend", at=a)
        # A key that is not known refuses this file.
        policy = {"mode": "recommend", "order": ["a", "b"], "detection": "fast", "minimumStay": "10m"}
        policy |= {"returns": True, "durability": "local"}
        file = self.deployment.folder / "policies.yaml"
        file.write_text(json.dumps({"policies": {"reports": policy}}))
        self.run("apply", "-f", file, at=a)
        self.run("policy", at=a)
        move("shop", self.b)
        self.run("quorum pause", "--reason", "maintenance", at=a)
        self.run("quorum resume", at=a)
        self.run("quorum journal", at=a)
        self.run("status", at=a)
        self.scrape(a)
        self.run("quorum remove", "w", at=a)

    def evacuation(self) -> None:
        a, only = self.a, ["-n", "bank", "--max-pause", "60s"]
        register("bank", a, self.b)
        self.run("group set", "money", "bank", at=a)
        self.run("group list", at=a)
        for name in ("evacuate", "failback"):
            self.run(f"{name} --plan", "a", *only, at=a)
            self.run(name, "a", *only, at=a)
            self.run(f"{name} --watch", "a", at=a)
        self.run("group delete", "money", at=a)
        drill = ["--evacuate", "a", *only, "--stay", "100ms"]
        self.run("drill schedule", "weekly", *drill, "--every", "7d", at=a)
        last = eventually(
            "the drill", lambda: [one for one in self.run("drill schedules", at=a)["schedules"] if one["ended"]]
        )
        self.run("drill show", last[0]["last_drill"], at=a)
        self.run("drill unschedule", "weekly", at=a)
        self.run("evacuate --force", "a", "-n", "bank", "--yes", at=a)
        self.run("upgrade status", at=a)
        self.run("upgrade finalize", at=a)

    def new_cluster(self, name: str) -> Cluster:
        cluster = Cluster(self.owner, temporary_folder(self.owner), name, free_port(self.owner), [Sqlite().datastore])
        cluster.start()
        return cluster

    def migration(self) -> None:
        """All steps of `migrate` print the same report."""
        temporal, b = Temporal(self.owner, free_port(self.owner)), self.new_cluster("b")
        temporal.create()
        source = ["--from", temporal.address]
        for namespace in ("migrated", "imported"):
            register(namespace, temporal)
            workflow = eventually("the namespace", Workflow(temporal, namespace, "open").start)
        # Cluster `a` has the same initial failover version as Temporal.
        self.run("migrate check", "-n", "migrated", *source, at=self.a, exit_code=3)
        self.run("migrate copy", "-n", "migrated", *source, at=b)
        self.run("migrate report", "--all", at=b)
        self.run("status", at=b)
        self.run("import", "--namespace", "imported", *source, at=b)
        file = b.folder / "history.json"
        file.write_text(json.dumps({"events": workflow.history()}))
        register("loaded", b)
        self.run("import --file", file, "--namespace", "loaded", at=b)
        self.scrape(b)
        b.stop()
        temporal.stop()

    def replacement(self) -> None:
        old, new = self.new_cluster("a"), self.new_cluster("b")
        register("shop", old, isGlobalNamespace=True)
        register("local", old)
        self.run("cluster add", new.address, at=old)
        if self.has_0_4:
            new.stop()
            new.config["persistence"]["datastores"]["default"] = Sqlite().datastore
            new.start()
            self.run("cluster replace", "b", "--yes", at=old)
        self.run("cluster move", "a", "--to", "b", "--max-pause", "60s", at=old)
        self.run("cluster retire", "a", "--yes", at=new)
        old.stop()
        new.stop()

    def demo(self) -> None:
        folder, port = temporary_folder(self.owner), free_port(self.owner, [0, 10, 20, 100, 110, 120, 200, 210])
        process = start(self.owner, folder, meridian(), "demo", "--port", port, "-o", "json")
        eventually("meridian demo", lambda: "/console" in (folder / "log").read_text())
        process.stop()
        self.note("demo", logged_json(folder))

    def restore(self) -> None:
        """Afterwards `a` is up, and waits for `b`."""
        a, store = self.a, self.deployment.stores["a"]
        if self.has_0_2:
            self.run("store backup", "--from", store.url, "--to", Sqlite().url)
        self.b.stop()
        a.stop()
        self.run("schema restored", "--store", store.url)
        a.start()
        self.run("status", at=a)
        if self.has_0_2:
            self.run("failover --plan", "shop", "--to", "a", at=a, exit_code=3)
        # The restored cluster returns UNAVAILABLE.
        command("workflow", "tree", "-n", "damaged", "-w", "damaged", "--address", a.address)
        self.scrape(a)

    def without_a_server(self) -> None:
        folder = temporary_folder(self.owner)
        file = folder / "config.yaml"
        file.write_text(json.dumps(self.a.config | {"services": {}, "dynamicConfigClient": {}}, indent=1))
        self.run("validate-config", file, exit_code=1)
        example = (REPOSITORY / "deploy/cluster-a.yaml").read_text()
        file.write_text(example + "publicClient: {hostPort: 'a:7233'}\n")
        self.run("validate-config", file)

        port = free_port(self.owner, [0, 10, 20])
        options = ["--clusters", 1, "--port", port, "--db-dir", ".", "--log-level", "error", "-o", "json"]
        process = start(self.owner, folder, meridian(), "dev", *options)
        self.note("dev", logged_json(folder))
        process.stop()
        if self.has_0_3:
            folder, options = temporary_folder(self.owner), ["--port", port, "--log-level", "error", "-o", "json"]
            process = start(self.owner, folder, meridian(), "server", "start-dev", *options)
            self.note("server start-dev", logged_json(folder))
            process.stop()

    def several_processes(self) -> None:
        """Two processes on PostgreSQL that call each other by TLS."""
        tool("openssl")
        store, folder = Postgresql(), temporary_folder(self.owner)
        for name in ("version", "setup", "update", "version"):
            self.run(f"schema {name}", "--store", store.url)
        run(REPOSITORY / "deploy/tls/certificates.sh", folder)
        server = {
            "certFile": "../a.pem",
            "keyFile": "../a.key",
            "clientCaFiles": ["../ca.pem"],
            "requireClientAuth": True,
        }
        processes = []
        for name in ("first", "second"):
            process = Cluster(self.owner, folder / name, "a", free_port(self.owner), [store.datastore])
            internal = free_port(self.owner)
            rpc = {"grpcPort": internal, "membershipPort": internal + 1, "bindOnLocalHost": True}
            # Enough for each process to have some.
            process.config["persistence"]["numHistoryShards"] = 24
            process.config["services"]["history"] = {"rpc": rpc}
            process.config["global"]["tls"] = {
                "internode": {"server": server, "client": {"rootCaFiles": ["../ca.pem"]}}
            }
            process.config["global"]["membership"] = {"gossipKeyFile": "../gossip.key", "failureDetection": "1m"}
            process.arguments += ("--services", "frontend,history,matching,worker")
            process.start()
            processes.append(process)
        first = processes[0]
        eventually("both processes", lambda: len(self.run("cluster members", at=first)["members"]) == 2)
        self.run("cluster shards", at=first)
        self.run("cluster drain", f"127.0.0.1:{internal}", at=first)
        eventually("shards to return", lambda: self.run("cluster resume", f"127.0.0.1:{internal}", at=first)["shards"])
        with socket.create_connection(("127.0.0.1", internal)) as without_tls:
            without_tls.sendall(b"no handshake\n")
            self.scrape_until(processes[-1], "tls_handshakes_refused")
        self.scrape(*processes)
        for process in processes:
            process.stop()
        if self.has_0_2:
            self.run("store copy", "--from", store.url, "--to", Sqlite().url)
        if self.has_0_3:
            self.run("store copy --shards", 48, "--from", store.url, "--to", Sqlite().url)
