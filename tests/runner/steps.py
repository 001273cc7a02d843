"""A step is one command. This file runs it and measures it."""

import functools
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
# Where tests/provision.sh installs Python's tools.
PYTHON_TOOLS = ROOT / "tests/.provision/python/bin"


class Stop(Exception):
    """Nothing more can be run, for this reason."""


class TestSet(Enum):
    """The three sets of tests. The values are the sections of tests/sets.toml."""

    DEFAULT = "default"
    INTEGRATION = "integration"
    LONG = "long"


class Kind(Enum):
    """What cargo makes of a target."""

    LIBRARY_TESTS = "the unit tests of a library"
    PROGRAM_TESTS = "the unit tests of a program"
    TESTS = "a test program in the folder `tests` of a package"
    PROGRAM = "a program"
    EXAMPLE = "a program in the folder `examples` of a package"
    PRELOADED = "a dynamic library that tests preload into a server"


@dataclass(frozen=True)
class Target:
    """A file that cargo builds. In a step it stands for its path, which is known only after the build."""

    package: str
    kind: Kind
    name: str


Word = str | Path | Target


@dataclass(frozen=True)
class Outcome:
    """What came of the tests of a step. A failure and a skip are a test's name and a text."""

    passed: int = 0
    failed: Sequence[tuple[str, str]] = ()
    skipped: Sequence[tuple[str, str]] = ()
    # Printed below the step's line.
    remark: str = ""
    # Printed in the summary: what the reader should act on, although nothing has failed.
    notices: Sequence[str] = ()


@dataclass(frozen=True)
class Finished:
    """A command that has ended."""

    code: int
    output: str
    seconds: float = 0
    processor_seconds: float = 0

    def followed_by(self, other: Finished) -> Finished:
        seconds, processor_seconds = self.seconds + other.seconds, self.processor_seconds + other.processor_seconds
        return Finished(other.code, self.output + other.output, seconds, processor_seconds)


def by_exit_code(finished: Finished) -> Outcome:
    """The whole command counts as one test."""
    if finished.code:
        return Outcome(failed=[("", f"{finished.output}\nexit code {finished.code}")])
    return Outcome(passed=1)


@dataclass(frozen=True)
class Step:
    name: str
    command: Sequence[Word]
    read: Callable[[Finished], Outcome] = by_exit_code
    # The cargo package that it tests, or another subject that changes.py knows.
    subject: str = ""
    folder: Path = ROOT
    variables: Mapping[str, Word] = field(default_factory=dict)
    # It gets only the processor time that others leave.
    is_background: bool = False
    # It is skipped without these tools of tests/requirements/check.
    needs: Sequence[str] = ()
    # tests/sets.toml may put the step, or some of its tests, into another set.
    test_set: TestSet = TestSet.DEFAULT
    # No other step runs meanwhile, and its own tests run one after another.
    is_alone: bool = False
    # What it needs built, besides the targets in its command and its variables.
    builds: Sequence[Target] = ()
    # Whether it needs the Python packages of tests/provision.sh, which include Temporal's CLI and server.
    needs_python_packages: bool = False
    # Set if the command has named tests and takes the options of a Rust test binary. Only tests whose names begin with
    # this text belong to the step.
    test_prefix: str | None = None

    def targets(self) -> set[Target]:
        words = [*self.command, *self.variables.values(), *self.builds]
        return {word for word in words if isinstance(word, Target)}

    def with_paths(self, paths: Mapping[Target, Path]) -> Step:
        """The step with each target replaced by the file that cargo has built."""

        def resolved(word: Word) -> Word:
            return paths[word] if isinstance(word, Target) else word

        variables = {name: resolved(value) for name, value in self.variables.items()}
        return replace(self, command=[*map(resolved, self.command)], variables=variables, builds=())

    def run(self) -> Finished:
        assert not self.targets(), f"{self.name} has not been built"
        command = [*(["nice", "-n", "19"] if self.is_background else []), *map(str, self.command)]
        begun = time.monotonic()
        # A file and not a pipe, which a server that outlives its test would hold open.
        with tempfile.TemporaryFile() as output:
            try:
                variables = {**os.environ, **{name: str(value) for name, value in self.variables.items()}}
                process = subprocess.Popen(command, cwd=self.folder, env=variables, stdout=output, stderr=output)
            except OSError as error:
                return Finished(127, f"cannot start {command[0]}: {error.strerror}")
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
            output.seek(0)
            text = output.read().decode(errors="replace")
        return Finished(process.returncode, text, time.monotonic() - begun, usage.ru_utime + usage.ru_stime)


@functools.cache
def missing(*tools: str) -> str:
    """Names the packages of those tools that are not installed. Empty if all are."""
    done = subprocess.run([ROOT / "tests/requirements/check", *tools], capture_output=True, text=True, check=False)
    if done.returncode not in (0, 1):
        raise Stop(f"tests/requirements/check does not know one of {', '.join(tools)}")
    return "; ".join(done.stdout.splitlines())


def output_of(*command: str | Path) -> str:
    """What a quick command printed."""
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Stop(f"{' '.join(map(str, command))}: {done.stderr.strip()}")
    return done.stdout
