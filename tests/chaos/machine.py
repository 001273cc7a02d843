"""What the test takes from the machine: programs, ports and processes."""

import asyncio
import contextlib
import fcntl
import os
import socket
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Mapping
from pathlib import Path

from .waiting import Failed

TESTS = Path(__file__).resolve().parent.parent
PROVISIONED = TESTS / ".provision"

# A process that is started with this prefix ends with the test, however that ends.
END_WITH_PARENT = ("setpriv", "--pdeathsig=KILL")

# These would send commands to another server or database.
ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith("TEMPORAL_") and not name.endswith("_STORE")
}


def meridian() -> Path:
    """The binary under test: `MERIDIAN_BIN`, or the newest build."""
    if named := os.environ.get("MERIDIAN_BIN"):
        return Path(named).resolve()
    paths = [TESTS.parent / "target" / profile / "meridian" for profile in ("dist", "release", "debug")]
    if built := [path for path in paths if path.exists()]:
        return max(built, key=lambda path: path.stat().st_mtime)
    raise SystemExit("no meridian: `cargo build --bin meridian`, or name it in MERIDIAN_BIN")


def earlier_meridian() -> Path | None:
    """The binary of an earlier release, if `MERIDIAN_EARLIER` names one."""
    named = os.environ.get("MERIDIAN_EARLIER")
    return Path(named).resolve() if named else None


def reserve_ports(cleanup: contextlib.AsyncExitStack) -> tuple[int, int]:
    """Two ports, reserved with the lock files of tests/servers/src/lib.rs."""
    for port in range(30_100, 30_960, 2):
        with contextlib.suppress(OSError), contextlib.ExitStack() as attempt:
            lock = attempt.enter_context((PROVISIONED / f"port-{port}").open("w"))
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            for one in (port, port + 1):
                socket.create_server(("127.0.0.1", one)).close()
            cleanup.enter_context(attempt.pop_all())
            return port, port + 1
    raise SystemExit("no port is free")


async def kill(process: asyncio.subprocess.Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.kill()
    await process.wait()


async def run(*command: str, variables: Mapping[str, str] | None = None) -> str:
    """The output of a command that must succeed."""
    process = await asyncio.create_subprocess_exec(
        *command, cwd="/", env={**ENVIRONMENT, **(variables or {})}, stdin=DEVNULL, stdout=PIPE, stderr=PIPE
    )
    out, err = await process.communicate()
    if process.returncode:
        raise Failed(f"{' '.join(command)}: exit code {process.returncode}: {err.decode().strip()}")
    return out.decode()
