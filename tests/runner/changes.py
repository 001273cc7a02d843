"""Which steps a set of changed files can have broken."""

from collections.abc import Iterable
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
)

# Files that are read by the tests of other packages than their own. The first prefix that matches names all readers.
READERS = {
    "docs/reference/http-api.md": ["tests api http_api"],
    "docs/reference/supported.md": ["config", "simulations"],
    "docs/": ["config"],
    "deploy/cluster-": ["config", "cluster", "fuzz-targets", "tests", "compatibility"],
    "deploy/tls/": ["config", "cluster", "tests", "compatibility"],
    "simulations/corpus/": ["simulate"],
    "simulations/open-failures/": ["simulate"],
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
    "cluster": ["tests", "compatibility", "chaos", "migration", "outages", "scenarios"],
    "simulate": ["scenarios"],
    "powercut": ["tests deployment crash"],
    "scratch-servers": ["compatibility"],
}

# The subjects of lint.py.
LANGUAGES = {".rs": "rust", ".toml": "manifests", ".lock": "manifests", ".py": "python", "": "python", ".go": "go"}
LANGUAGES |= dict.fromkeys([".js", ".mjs", ".ts"], "javascript")


@dataclass
class Affected:
    """Subjects of steps, and names of steps. The house rules hold for every file."""

    names: set[str] = field(default_factory=lambda: {"tests house"})

    def has(self, step: Step) -> bool:
        return step.subject in self.names or step.name in self.names


def since(commit: str, packages: list[Package]) -> Affected | None:
    """What the working tree's differences from a commit affect; `None`: everything."""
    changed = output_of("git", "diff", "--name-only", "--no-renames", "-z", "--end-of-options", commit, "--")
    new = output_of("git", "ls-files", "--others", "--exclude-standard", "-z")
    return affected_by(filter(None, (changed + new).split("\0")), packages)


def affected_by(files: Iterable[str], packages: list[Package]) -> Affected | None:
    affected, rebuilt = Affected(), set()
    for name in files:
        if name.startswith(FOUNDATIONS):
            return None
        file = Path(name)
        affected.names.add(LANGUAGES.get(file.suffix, "tests house"))
        owners = [package for package in packages if file.is_relative_to(package.folder)]
        owner = max(owners, key=lambda package: len(package.folder.parts), default=None)
        if (readers := next((READERS[prefix] for prefix in READERS if name.startswith(prefix)), None)) is not None:
            affected.names.update(readers)
        elif owner is None or file.suffix == ".md":
            continue
        elif file.is_relative_to("tests/tests") and file.name != "main.rs":
            affected.names.add(f"tests {file.parts[2]} {Path(file.parts[3]).stem}")
        elif "tests" in file.relative_to(owner.folder).parts or file.name.endswith("tests.rs"):
            affected.names.add(owner.name)
        else:
            rebuilt.add(owner.name)
    while more := {package.name for package in packages if package.links & rebuilt} - rebuilt:
        rebuilt |= more
    affected.names |= rebuilt | {package.name for package in packages if package.tests_link & rebuilt}
    affected.names.update(user for name in rebuilt for user in USERS.get(name, []))
    return affected
