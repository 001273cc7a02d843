"""A step is one command. This file runs it and measures it."""

import functools
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
# Where tests/provision.sh installs Python's tools.
PYTHON_TOOLS = ROOT / "tests/.provision/python/bin"


class Stop(Exception):
    """Nothing more can be run, for this reason."""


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


def by_exit_code(finished: Finished) -> Outcome:
    """The whole command counts as one test."""
    if finished.code:
        return Outcome(failed=[("", f"{finished.output}\nexit code {finished.code}")])
    return Outcome(passed=1)


@dataclass(frozen=True)
class Step:
    name: str
    command: Sequence[str | Path]
    read: Callable[[Finished], Outcome] = by_exit_code
    # The cargo package that it tests, or another subject that changes.py knows.
    subject: str = ""
    folder: Path = ROOT
    variables: Mapping[str, str] = field(default_factory=dict)
    # It gets only the processor time that others leave.
    is_background: bool = False
    # It is skipped without these tools of tests/requirements/check.
    needs: Sequence[str] = ()

    def run(self) -> Finished:
        command = [*(["nice", "-n", "19"] if self.is_background else []), *self.command]
        begun = time.monotonic()
        # A file and not a pipe, which a server that outlives its test would hold open.
        with tempfile.TemporaryFile() as output:
            try:
                variables = {**os.environ, **self.variables}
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
