"""Which steps a set of changed files can have broken."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from .cargo import Package
from .steps import Step, output_of

# These can break anything.
FOUNDATIONS = (
    ".cargo/",
    "Cargo.toml",
    "Cargo.lock",
    "tests/run",
    "tests/runner/",
    "tests/provision.sh",
    "tests/requirements/",
    "tests/allowed-skips.txt",
    "tests/sets.toml",
    "tests/workspace_hack/",
)

# The names in all of these pages are checked, whatever else reads them.
MANUAL = ("README.md", "docs/")

# Files that are read by the tests of other packages than their own. The first prefix that matches names all readers.
READERS = {
    "docs/reference/http-api.md": ["tests api http_api"],
    "docs/reference/supported.md": ["config", "simulations"],
    "docs/guides/active-active.md": ["outages guides"],
    "docs/guides/backups.md": ["outages backups"],
    "docs/guides/disaster-recovery.md": ["outages guides", "outages runbook"],
    "docs/guides/drills.md": ["outages guides"],
    "docs/guides/failover.md": ["outages guides"],
    "docs/guides/maintenance.md": ["outages guides"],
    "docs/guides/tls.md": ["config", "outages second_day"],
    "docs/guides/topology.md": ["outages second_day"],
    "docs/guides/undo.md": ["outages undo_guide"],
    "docs/guides/zero-rpo.md": ["outages guides"],
    "docs/start/production.md": ["config", "outages setup", "outages runbook"],
    "tests/tests/api/request_fields.txt": ["tests"],
    "README.md": ["tests replication readme", "scenarios examples"],
    "docs/": ["config"],
    "deploy/cluster-": ["config", "cluster", "fuzz-targets", "tests", "compatibility"],
    "deploy/chart/values.schema.json": ["compatibility manual"],
    "deploy/tls/": ["config", "cluster", "tests", "compatibility"],
    "simulations/corpus/": ["simulate", "worlds"],
    "simulations/defects.txt": ["simulate"],
    "simulations/open-failures/": ["simulate", "worlds"],
    "deploy/scenarios/": ["scenarios"],
    "tests/scenarios/": ["scenarios"],
    "tests/outages/": ["outages"],
    "tests/chaos/": ["chaos", "migration"],
    "tests/compatibility/": ["compatibility"],
    "tests/fuzz/corpus/": ["fuzz-targets"],
    "tests/golden/": ["proto", "replicator-types", "frontend", "metadata", "fuzz-targets"],
    "tests/harness/": ["chaos", "compatibility", "migration", "outages", "packaging", "scenarios"],
    "tests/migration/": ["migration", "compatibility"],
    "tests/packaging/": ["packaging"],
    "tests/sdk/": ["tests", "compatibility", "chaos", "migration", "outages"],
    "tests/tests/house/": [],
}

# What runs a package's binary or library without linking it.
USERS = {
    "clock": ["tests", "compatibility"],
    "conversations": ["worlds"],
    "powercut": ["tests deployment crash"],
    "scratch-servers": ["compatibility"],
}
# The simulator's binary links the whole server. These run it, and only an edit of its own folders selects them.
SIMULATOR_USERS = {"simulations/cli/": ["worlds", "scenarios"], "simulations/": ["scenarios"]}

# An edit of the server can break any of these, unless `SERVER_PARTS` has its file.
PROCESS_SUITES = ["tests", "compatibility", "chaos", "migration", "outages", "scenarios"]

MIGRATIONS = [
    "migration",
    "compatibility migration",
    "compatibility manual",
    "tests api history_files",
    "compatibility sqlite",
    "tests deployment authorization",
    "tests replication import_backup",
    "tests replication restore",
]
LOCAL_CLUSTERS = ["scenarios", "tests replication demo", "compatibility manual"]

# The parts of the server that only some process tests reach. The first prefix that matches counts.
SERVER_PARTS = {
    "cluster/control_plane/procedures/src/migration/": MIGRATIONS,
    "cluster/control_plane/procedures/src/replacement/": ["tests replication", "outages", "chaos"],
    "cluster/services/http_api/": ["tests api", "tests replication console", "migration"],
    "cluster/storage/archive/": ["tests deployment stores", "tests replication", "compatibility"],
    "cluster/storage/store/src/cassandra/": ["tests deployment stores", "compatibility cassandra"],
    "cluster/storage/store/src/mysql/": ["tests deployment", "tests replication", "compatibility mariadb"],
    "cluster/storage/visibility/": ["tests deployment stores", "compatibility"],
    "cluster/tools/cli/src/migration/": MIGRATIONS,
    "cluster/tools/cli/": [
        "tests replication",
        "tests deployment authorization",
        "tests deployment hosts",
        "tests deployment tls",
        "outages",
        "scenarios",
        "compatibility manual",
        "compatibility sqlite",
        "migration holdups",
    ],
    "cluster/tools/console/": ["tests replication", "tests deployment authorization"],
    "cluster/tools/demo/": LOCAL_CLUSTERS,
    "cluster/tools/scenario/": LOCAL_CLUSTERS,
    "cluster/tools/scenario_runner/": LOCAL_CLUSTERS,
    "cluster/tools/local_testbed/": LOCAL_CLUSTERS,
}

# The subjects of lint.py.
LANGUAGES = {".rs": "rust", ".toml": "manifests", ".lock": "manifests", ".py": "python", "": "python", ".go": "go"}
LANGUAGES |= dict.fromkeys([".js", ".mjs", ".ts"], "javascript")


@dataclass
class Affected:
    """Subjects of steps, and the first words of their names. The house rules hold for every file."""

    names: set[str] = field(default_factory=lambda: {"tests house"})

    def has(self, step: Step) -> bool:
        return step.subject in self.names or any(f"{step.name} ".startswith(f"{name} ") for name in self.names)


def since(commit: str, packages: list[Package]) -> Affected | None:
    """What the working tree's differences from a commit affect; `None`: everything."""
    changed = output_of("git", "diff", "--name-only", "--no-renames", "-z", "--end-of-options", commit, "--")
    new = output_of("git", "ls-files", "--others", "--exclude-standard", "-z")
    return affected_by(filter(None, (changed + new).split("\0")), packages)


def affected_by(files: Iterable[str], packages: list[Package]) -> Affected | None:
    affected = Affected()
    for name in files:
        if name.startswith(FOUNDATIONS):
            return None
        affected.names.add(LANGUAGES.get(Path(name).suffix, "tests house"))
        affected.names.update(affected_by_file(name, packages))
        if name.startswith(MANUAL):
            affected.names.add("compatibility manual")
    return affected


def affected_by_file(name: str, packages: list[Package]) -> Iterable[str]:
    file = Path(name)
    owners = [package for package in packages if file.is_relative_to(package.folder)]
    owner = max(owners, key=lambda package: len(package.folder.parts), default=None)
    if (readers := first_match(READERS, name)) is not None:
        return readers
    if owner is None or file.suffix == ".md":
        return []
    if file.is_relative_to("tests/tests"):
        program, module = file.parts[2], Path(file.parts[3]).stem
        return [f"tests {program}" if module == "main" else f"tests {program} {module}"]
    if "tests" in file.relative_to(owner.folder).parts or file.name.endswith("tests.rs"):
        return [owner.name]
    rebuilt = with_dependents(owner.name, packages)
    names = rebuilt | {package.name for package in packages if package.tests_link & rebuilt}
    names.update(user for package in rebuilt for user in USERS.get(package, []))
    names.update(first_match(SIMULATOR_USERS, name) or [])
    if "cluster" in rebuilt:
        names.update(first_match(SERVER_PARTS, name) or PROCESS_SUITES)
    return names


def with_dependents(name: str, packages: list[Package]) -> set[str]:
    """A package, and all that link it directly or indirectly."""
    found = {name}
    while more := {package.name for package in packages if package.links & found} - found:
        found |= more
    return found


def first_match(table: Mapping[str, list[str]], file: str) -> list[str] | None:
    return next((names for prefix, names in table.items() if file.startswith(prefix)), None)
