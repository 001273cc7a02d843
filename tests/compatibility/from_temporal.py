"""A real Temporal cluster, and the fixture of a migration from it that is in progress."""

import asyncio
import types
import unittest
from pathlib import Path

from servers import CHANNEL_OPTIONS, Cluster, Frontend, Json
from stores import Sqlite

from harness import RECORDED_PORTS, eventually, meridian, reserve_ports, start, temporary_folder
from workflows import Workflow, listed, register

# isort: split
import grpc
from migration import temporal

# The last four of the recorded ports.
PORT = RECORDED_PORTS + 36
ORDERS = [f"order-{number}" for number in range(8)]


class Movable(temporal.Temporal):
    """Temporal names its visibility index after the path of its database, so this one gets a relative path."""

    def launch(self, command: list[object]) -> None:
        super().launch([str(word).replace(f"{self.folder}/", "") for word in command])


class Anonymous(Movable):
    """Temporal writes the name of its host into the histories of its own workflows, so this one sees another name."""

    def launch(self, command: list[object]) -> None:
        renamed = ["unshare", "--map-root-user", "--uts", "sh", "-c", 'hostname localhost && exec "$@"', "sh"]
        super().launch([*renamed, *command])


class Temporal(Frontend):
    """The server of the migration tests, on a given port. Its initial failover version is that of cluster `a`."""

    def __init__(self, owner: unittest.TestCase, port: int, kind: type[Movable] = Movable) -> None:
        self.name, self.address = temporal.NAME, f"127.0.0.1:{port}"
        folder = temporary_folder(owner)
        self.run = owner.enterContext(asyncio.Runner()).run
        self.server = kind(folder, owner, types.SimpleNamespace(release="1.32", shards=2, lanes=1))
        self.server.port, self.server.address = port, self.address
        self.store = Sqlite(self.server.database)
        self.channel = owner.enterContext(grpc.insecure_channel(self.address, CHANNEL_OPTIONS))

    def create(self) -> None:
        """Start on a new database."""
        self.run(self.server.create(is_global=True))

    def start(self) -> None:
        self.run(self.server.start())

    def stop(self) -> None:
        self.server.stop()


class Migration:
    """Temporal and cluster `b`, both stopped. `switched` is active in `b`, and the copy of `copying` was interrupted.

    A preloaded library cannot set the clock of a Go program, so both run on the real one. All runs are open and have
    no timers.
    """

    def __init__(self, owner: unittest.TestCase, *, anonymous: bool = False) -> None:
        reserve_ports(owner, [PORT, PORT + 2])
        self.owner, self.store = owner, Sqlite()
        self.temporal = Temporal(owner, PORT, Anonymous if anonymous else Movable)
        self.b = Cluster(owner, temporary_folder(owner) / "b", "b", PORT + 2, [self.store.datastore])

    def migrate(self, namespace: str, *words: str) -> Json:
        source = ["--from", self.temporal.address, "--max-pause", "60s"]
        return self.b.meridian("migrate", *words, "-n", namespace, *source)

    def record(self, folder: Path) -> Json:
        """Write both stores into a folder. Returns what that of `b` must contain."""
        source, b = self.temporal, self.b
        source.create()
        b.start()
        for namespace, names in (("switched", ORDERS[:1]), ("copying", ORDERS)):
            register(namespace, source, days=36_500)
            for workflow in (Workflow(source, namespace, name) for name in names):
                eventually("the namespace", lambda workflow=workflow: workflow.start("wait", "activity"))
                workflow.signal("note", "before")
        eventually("the lists of Temporal", lambda: len(listed(source, "copying")) == len(ORDERS))
        self.migrate("switched")
        line = ["migrate", "copy", "-n", "copying", "--rate", 1, "--from", source.address, "--address", b.address]
        copy = start(self.owner, b.folder.parent, meridian(), *line)
        eventually("the first runs", lambda: len(listed(b, "copying")) >= 2)
        copy.kill()
        source.stop()
        Workflow(b, "switched", ORDERS[0]).signal("note", "unsent")
        histories = {
            namespace: {
                name: Workflow(b, namespace, name).history()
                for name in (run["execution"]["workflowId"] for run in listed(b, namespace))
            }
            for namespace in ("switched", "copying")
        }
        assert len(histories["copying"]) < len(ORDERS), "the copy was not interrupted"
        expected = {"histories": histories, "report": b.meridian("migrate", "report", "--all")}
        b.stop()
        self.store.dump(folder / "b.db")
        with source.store.connect() as database:
            database.execute("VACUUM INTO ?", [str(folder / "temporal.db")])
        return expected

    def load(self, folder: Path) -> None:
        self.temporal.store.load(folder / "temporal.db")
        self.store.load(folder / "b.db")
        self.store.forget_location()
