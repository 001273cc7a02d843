"""The processes and stores that a fixture is of, and the form in which a fixture is kept."""

import io
import json
import lzma
import shutil
import tarfile
import unittest
from pathlib import Path

from servers import Cluster, Json, Witness
from stores import Cassandra, Mariadb, OpenSearch, Postgresql, Sqlite, Store

from harness import RECORDED_PORTS, reserve_ports, temporary_folder

# A store holds the addresses of its peers, so each kind has fixed ports. Add new kinds at the end.
KINDS: dict[str, type[Store]] = {"sqlite": Sqlite, "postgresql": Postgresql, "mariadb": Mariadb, "cassandra": Cassandra}

# A namespace keeps the URI of its archive for ever. This one is in the server's folder, wherever that is.
ARCHIVE = "file:///proc/self/cwd/archive"


def version(release: str) -> tuple[int, ...]:
    """A release in the form in which releases are compared."""
    return tuple(int(part) for part in release.split("."))


def kinds_of(release: str) -> list[str]:
    """The kinds of store that a release had."""
    return [kind for kind in KINDS if kind != "cassandra" or version(release) >= version("0.2")]


class Deployment:
    """Cluster `a` on a store of some kind, cluster `b` on SQLite and, from release 0.2 on, a witness. All are stopped.

    From 0.2 on, `a` has an archive, and `b` keeps visibility in a second file. With Cassandra, `a` uses OpenSearch.
    """

    def __init__(self, owner: unittest.TestCase, release: str, kind: str) -> None:
        self.release, self.kind, self.folder = release, kind, temporary_folder(owner)
        port = RECORDED_PORTS + 6 * list(KINDS).index(kind)
        reserve_ports(owner, [port, port + 2, port + 4])
        self.stores: dict[str, Store] = {"a": KINDS[kind](), "b": Sqlite()}
        self.witness = None
        if kind == "cassandra":
            self.stores["a-visibility"] = OpenSearch()
        if self.since("0.2"):
            self.witness = Witness(owner, self.folder / "w", port + 4)
            self.stores["witness"] = Sqlite(self.witness.folder / "witness.db")
            self.stores["b-visibility"] = Sqlite()
        self.a = Cluster(owner, self.folder / "a", "a", port, self._datastores("a"))
        self.b = Cluster(owner, self.folder / "b", "b", port + 2, self._datastores("b"))
        if self.since("0.2"):
            archive = {"state": "enabled", "enableRead": True, "provider": {"filestore": {}}}
            default = {"state": "disabled", "URI": ARCHIVE}
            self.a.config["archival"] = {"history": archive, "visibility": archive}
            self.a.config["namespaceDefaults"] = {"archival": {"history": default, "visibility": default}}
            dynamic = {"frontend.workflowRulesAPIsEnabled": True, "frontend.workerVersioningRuleAPIs": True}
            # The tests damage a run to put its tasks in quarantine. A repair would release them.
            dynamic["history.repairDamagedRuns"] = False
            for cluster in (self.a, self.b):
                cluster.set_dynamic(dynamic)
        if self.since("0.4"):
            # A namespace can be split only with this policy.
            for cluster in (self.a, self.b):
                cluster.config["dcRedirectionPolicy"]["policy"] = "all-apis-forwarding"

    def since(self, release: str) -> bool:
        return version(self.release) >= version(release)

    def dump(self, folder: Path) -> None:
        for name, store in self.stores.items():
            store.dump(folder / f"{name}{store.suffix}")
        if self.since("0.2"):
            shutil.copytree(self.a.folder / "archive", folder / "archive")

    def load(self, folder: Path, *, but: str = "") -> None:
        """Bring back what `dump` wrote, as if it had never been anywhere else. The store `but` stays empty."""
        for name, store in self.stores.items():
            if name != but:
                store.load(folder / f"{name}{store.suffix}")
                store.forget_location()
        if self.since("0.2"):
            shutil.copytree(folder / "archive", self.a.folder / "archive")

    def _datastores(self, cluster: str) -> list[Json]:
        return [self.stores[name].datastore for name in (cluster, f"{cluster}-visibility") if name in self.stores]


def pack(folder: Path, fixture: Path) -> None:
    """Compress the files of a folder. The result depends on their names and contents alone."""
    with lzma.open(fixture, "wb", preset=9) as compressed, tarfile.open(fileobj=compressed, mode="w") as tar:
        for file in sorted(path for path in folder.rglob("*") if path.is_file()):
            entry = tarfile.TarInfo(str(file.relative_to(folder)))
            entry.size = file.stat().st_size
            tar.addfile(entry, io.BytesIO(file.read_bytes()))


def unpack(fixture: Path, folder: Path) -> Json:
    """The reverse of `pack`. Returns what the stores must contain."""
    with tarfile.open(fixture) as tar:
        for entry in tar:
            file = folder / entry.name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(tar.extractfile(entry).read())
    return json.loads((folder / "expected.json").read_text())
