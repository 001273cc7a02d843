"""Background processes. Each is killed when its owner cleans up, or when the test's own process dies."""

import asyncio
import contextlib
import signal
import subprocess
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import Any

from .cleanup import Owner, defer
from .programs import tool
from .waiting import PATIENCE


class Process(subprocess.Popen[bytes]):
    def stop(self) -> int:
        """Asks the process to exit, and returns its exit code. Kills it if it takes too long."""
        self.terminate()
        try:
            return self.wait(PATIENCE)
        except subprocess.TimeoutExpired:
            return self.crash()

    def crash(self) -> int:
        """Kills the process, and waits until it is gone."""
        self.kill()
        return self.wait()

    def freeze(self) -> None:
        self.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self.send_signal(signal.SIGCONT)


def start(owner: Owner, folder: Path, *command: object, log: str | Path = "log", **options: Any) -> Process:
    """Starts a process in a folder, and appends its output to the file `log` there. Takes the options of `Popen`."""
    with (folder / log).open("ab") as file:
        options = {"stdin": DEVNULL, "stdout": file, "stderr": subprocess.STDOUT, **options}
        process = Process(dying_with_parent(*command), cwd=folder, **options)
    defer(owner, process.crash)
    return process


async def start_piped(owner: contextlib.AsyncExitStack, *command: object, **options: Any) -> asyncio.subprocess.Process:
    """Starts a process whose standard input and output are streams of the event loop."""
    options = {"stdin": PIPE, "stdout": PIPE, **options}
    process = await asyncio.create_subprocess_exec(*dying_with_parent(*command), **options)
    owner.push_async_callback(kill_piped, process)
    return process


async def kill_piped(process: asyncio.subprocess.Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.kill()
    await process.wait()


def dying_with_parent(*command: object) -> list[str]:
    """Has the kernel kill a command when the thread that started it ends. More options of `setpriv` may come first."""
    return [tool("setpriv"), "--pdeathsig=KILL", *map(str, command)]
