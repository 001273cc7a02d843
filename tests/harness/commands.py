"""Runs a command to its end, in blocking code or on an event loop."""

import contextlib
import subprocess
from subprocess import DEVNULL, PIPE, STDOUT, CompletedProcess
from typing import Any

from .processes import start_piped
from .waiting import expect


def run(*command: object, fails: bool | None = False, **options: Any) -> str:
    """All that a command prints. It must succeed; or fail, if `fails` says so; or may do either, if that is `None`."""
    done = capture(*command, stderr=STDOUT, **options)
    if fails is not None and (done.returncode != 0) != fails:
        raise AssertionError(describe(done))
    return done.stdout


def capture(*command: object, **options: Any) -> CompletedProcess[str]:
    """The exit code, output and error output of a command. Takes the options of `subprocess.run`."""
    options = {"stdin": None if "input" in options else DEVNULL, "stdout": PIPE, "stderr": PIPE, **options}
    return subprocess.run([*map(str, command)], text=True, check=False, **options)


async def output(*command: object, **options: Any) -> str:
    """The standard output of a command that must succeed."""
    done = await capture_async(*command, **options)
    expect(done.returncode == 0, describe(done))
    return done.stdout


async def capture_async(*command: object, stdin: Any = DEVNULL, **options: Any) -> CompletedProcess[str]:
    """Like `capture`. Cancelling it kills the command."""
    async with contextlib.AsyncExitStack() as owner:
        process = await start_piped(owner, *command, stdin=stdin, stderr=PIPE, **options)
        out, err = await process.communicate()
    return CompletedProcess([*map(str, command)], await process.wait(), out.decode(), err.decode())


def describe(done: CompletedProcess[str]) -> str:
    return f"{' '.join(done.args)}: exit code {done.returncode}\n{done.stdout}{done.stderr or ''}"
