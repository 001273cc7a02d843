"""The steps that run tests."""

import json
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path

from . import cargo, libtest, unittests
from .cargo import Build, TestProgram
from .steps import PYTHON_TOOLS, ROOT, Finished, Outcome, Step, by_exit_code, output_of

# A plain `cargo test` ignores the tests of these programs, because they need more than Rust.
IGNORED_BY_CARGO = ("simulations browser",)

# The other scenarios also have workers of the Go SDK.
PYTHON_ONLY_MIGRATIONS = ("blocked", "holdups", "activities", "imported-activities", "leftovers", "imported-state")

# The steps that take longest start first, so that none of them runs alone in the end.
LONGEST = (
    "tests deployment",
    "compatibility",
    "outages",
    "scenarios",
    "tests api",
    "tests replication",
    "chaos",
    "migration",
    "visibility",
    "store",
    "membership",
)


def longest_first(step: Step) -> tuple[int, str]:
    return next((rank for rank, name in enumerate(LONGEST) if step.name.startswith(name)), len(LONGEST)), step.name


def rust(build: Build) -> Iterator[Step]:
    for program in build.tests:
        folder = ROOT / program.package.folder
        variables = {"CARGO_MANIFEST_DIR": str(folder), **cargo.variables(), **under_test(build)}
        for name, filters in parts(program).items():
            command: list[str | Path] = [program.path, *filters]
            yield Step(name, command, libtest.read, program.package.name, folder, variables)


def parts(program: TestProgram) -> dict[str, list[str]]:
    """The processes of a test binary, by name. Each module of the package `tests` gets one; its servers end with it."""
    name = f"{program.package.name} {program.target}"
    if program.package.name != "tests" or program.target in ("lib", "house"):
        return {name: ["--include-ignored"] if name in IGNORED_BY_CARGO else []}
    modules: dict[str, list[str]] = defaultdict(lambda: ["--exact"])
    for line in output_of(program.path, "--list", "--format=terse").splitlines():
        modules[f"{name} {line.split(':')[0]}"].append(line.removesuffix(": test"))
    return modules


def under_test(build: Build) -> dict[str, str]:
    """Tests use the binary of this build, even if an older one exists."""
    return {"MERIDIAN_BIN": str(build.programs["meridian"])}


def compatibility(build: Build) -> Iterator[Step]:
    for file in sorted((ROOT / "tests/compatibility").glob("test_*.py")):
        yield python(file, under_test(build))


def python_package(build: Build, package: str) -> Iterator[Step]:
    """A step for each file of tests in a Python package in `tests/`."""
    for file in sorted((ROOT / "tests" / package).glob("test_*.py")):
        command: list[str | Path] = [PYTHON_TOOLS / "python", unittests.__file__, package, file.name]
        name = f"{package} {file.stem.removeprefix('test_')}"
        yield Step(name, command, read_python, package, ROOT / "tests", under_test(build))


def chaos(build: Build, name: str, *options: str) -> Step:
    command: list[str | Path] = [PYTHON_TOOLS / "python", "-m", "chaos", *options]
    return Step(
        f"chaos {name}", command, subject="chaos", folder=ROOT / "tests", variables=under_test(build), needs=["go"]
    )


def short_chaos(build: Build) -> Step:
    """The seed has two forced failovers with writes on both sides, and a crash."""
    return chaos(build, "short", "forced", "--seed=1", "--faults=3")


def migration(build: Build, *words: str) -> Step:
    command: list[str | Path] = [PYTHON_TOOLS / "python", "-m", "migration", *words]
    name = " ".join(["migration", *words])
    needs = [] if words[0] in PYTHON_ONLY_MIGRATIONS else ["go"]
    return Step(name, command, subject="migration", folder=ROOT / "tests", variables=under_test(build), needs=needs)


def short_migrations(build: Build) -> Iterator[Step]:
    scenarios = ("move", "back", "import", "file", *PYTHON_ONLY_MIGRATIONS)
    return (migration(build, scenario) for scenario in scenarios)


def unit_tests(package: str) -> Step:
    """The tests of a Python package in `tests/`."""
    command: list[str | Path] = [PYTHON_TOOLS / "python", unittests.__file__, package, "test_*.py"]
    return Step(package, command, read_python, package, ROOT / "tests")


def python(file: Path, variables: Mapping[str, str], name: str = "") -> Step:
    """The tests in a file."""
    subject = file.parent.name
    command: list[str | Path] = [PYTHON_TOOLS / "python", unittests.__file__, ".", file.name]
    name = name or f"{subject} {file.stem.removeprefix('test_')}"
    return Step(name, command, read_python, subject, file.parent, variables)


def read_python(finished: Finished) -> Outcome:
    marked = [line for line in finished.output.splitlines() if line.startswith(unittests.MARK)]
    if finished.code or not marked:
        return by_exit_code(Finished(finished.code or 1, finished.output))
    return Outcome(*json.loads(marked[-1].removeprefix(unittests.MARK)))
