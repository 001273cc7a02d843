"""The steps of the default set and of the integration tests. tests/sets.toml moves single steps and tests."""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from . import cargo, libtest, lint, simulation, unittests
from .cargo import CLOCK, MERIDIAN, POWERCUT, SIMULATE, TEST_KINDS, Package
from .steps import PYTHON_TOOLS, ROOT, Finished, Kind, Outcome, Step, Target, TestSet, Word, by_exit_code

# Tests use the files of this build, even if other builds exist.
UNDER_TEST: Mapping[str, Word] = {"MERIDIAN_BIN": MERIDIAN, "TESTS_CLOCK_LIBRARY": CLOCK}

# The test programs of the package `tests` that start servers.
PROCESS_TESTS = ("api", "deployment", "replication")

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


def steps() -> list[Step]:
    found = [*simulation.fixed(), *compatibility(), *rust(cargo.packages()), short_chaos(), *short_migrations()]
    found += [*python_package("outages"), *python_package("scenarios"), unit_tests("runner"), unit_tests("chaos")]
    return sorted([*found, *lint.steps()], key=longest_first)


def longest_first(step: Step) -> tuple[int, str]:
    return next((rank for rank, name in enumerate(LONGEST) if step.name.startswith(name)), len(LONGEST)), step.name


def rust(packages: Iterable[Package]) -> Iterator[Step]:
    for package in packages:
        for target in (target for target in package.targets if target.kind in TEST_KINDS):
            label = {Kind.LIBRARY_TESTS: "lib", Kind.PROGRAM_TESTS: "bin"}.get(target.kind, target.name)
            folder = ROOT / package.folder
            variables = {"CARGO_MANIFEST_DIR": str(folder), **cargo.variables()}
            # `#[ignore]` keeps a test out of a plain `cargo test`. Here its set decides.
            command: list[Word] = [target, "--include-ignored"]
            step = Step(f"{package.name} {label}", command, libtest.read, package.name, folder, variables)
            if package.name == "tests" and label in PROCESS_TESTS:
                yield from modules(step, target)
            else:
                yield replace(step, test_prefix="")


def modules(program: Step, target: Target) -> Iterator[Step]:
    """Each module of the process tests runs in a process of its own, so that its servers end with it."""
    files = (ROOT / "tests/tests" / target.name).iterdir()
    for module in sorted({file.stem for file in files if file.is_dir() or file.suffix == ".rs"} - {"main"}):
        yield replace(
            program,
            name=f"{program.name} {module}",
            variables={**program.variables, **UNDER_TEST, "TESTS_POWERCUT_LIBRARY": POWERCUT},
            test_set=TestSet.INTEGRATION,
            needs_python_packages=True,
            test_prefix=f"{module}::",
        )


def compatibility() -> Iterator[Step]:
    for file in sorted((ROOT / "tests/compatibility").glob("test_*.py")):
        yield python(file, UNDER_TEST)


def python_package(package: str) -> Iterator[Step]:
    """A step for each file of tests in a Python package in `tests/`."""
    for file in sorted((ROOT / "tests" / package).glob("test_*.py")):
        step = python(file, UNDER_TEST, top=ROOT / "tests")
        # `meridian simulate` starts the simulator.
        yield replace(step, builds=[SIMULATE]) if package == "scenarios" else step


def chaos(name: str, *options: str) -> Step:
    return replace(scenario("chaos", *options), name=f"chaos {name}", needs=["go"])


def short_chaos() -> Step:
    """The seed has two forced failovers with writes on both sides, and a crash."""
    return chaos("short", "forced", "--seed=1", "--faults=3")


def migration(*words: str) -> Step:
    return replace(scenario("migration", *words), needs=[] if words[0] in PYTHON_ONLY_MIGRATIONS else ["go"])


def short_migrations() -> Iterator[Step]:
    return map(migration, ("move", "back", "import", "file", *PYTHON_ONLY_MIGRATIONS))


def scenario(package: str, *words: str) -> Step:
    """A Python package in `tests/` that is a program, and counts as one test."""
    return Step(
        " ".join([package, *words]),
        [PYTHON_TOOLS / "python", "-m", package, *words],
        subject=package,
        folder=ROOT / "tests",
        variables=UNDER_TEST,
        test_set=TestSet.INTEGRATION,
        needs_python_packages=True,
    )


def unit_tests(package: str) -> Step:
    """The tests of a Python package in `tests/` that start no server."""
    step = python(ROOT / "tests" / package / "test_*.py", {}, top=ROOT / "tests")
    return replace(step, name=package, test_set=TestSet.DEFAULT)


def python(file: Path, variables: Mapping[str, Word], top: Path | None = None) -> Step:
    """The tests in a file. Their imports begin in the folder `top`, by default that of the file."""
    subject = file.parent.name
    return Step(
        f"{subject} {file.stem.removeprefix('test_')}",
        [PYTHON_TOOLS / "python", unittests.__file__, file.parent, file.name],
        read_python,
        subject,
        top or file.parent,
        variables,
        test_set=TestSet.INTEGRATION,
        needs_python_packages=True,
        test_prefix="",
    )


def read_python(finished: Finished) -> Outcome:
    marked = [line for line in finished.output.splitlines() if line.startswith(unittests.MARK)]
    if finished.code or not marked:
        return by_exit_code(Finished(finished.code or 1, finished.output))
    return Outcome(*json.loads(marked[-1].removeprefix(unittests.MARK)))
