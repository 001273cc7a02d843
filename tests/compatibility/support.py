"""What all modules here share: the helpers of the packaging tests, temporary folders, ports, and waiting."""

import atexit
import fcntl
import os
import socket
import sys
import tempfile
import time
import unittest
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar

HERE = Path(__file__).resolve().parent
RELEASES = HERE / "releases"

sys.path.extend([str(HERE.parent / "packaging"), str(HERE.parent)])
import machine  # noqa: E402

# Processes are started while gRPC has threads. The children run other programs, so they need no fork handlers.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
os.environ["GRPC_VERBOSITY"] = "NONE"
# These would send commands to another server or database.
for _name in [name for name in os.environ if name.startswith("TEMPORAL_") or name.endswith("_STORE")]:
    del os.environ[_name]

# Whatever is started has an owner, whose cleanups end it. This one lasts as long as the process.
PROCESS = unittest.TestCase()
atexit.register(PROCESS.doCleanups)

# The ports from here to 30,999 are those that fixtures have recorded.
RECORDED_PORTS = 30_960

T = TypeVar("T")


def program() -> Path:
    """The binary under test, as a path that is valid from any folder."""
    return machine.meridian().resolve()


def releases() -> list[Path]:
    """The folders of all recorded releases."""
    found = sorted(path for path in RELEASES.iterdir() if path.is_dir())
    assert found, f"{RELEASES} has no release"
    return found


def temporary_folder(owner: unittest.TestCase) -> Path:
    """An empty folder that the users of database servers may enter."""
    folder = Path(owner.enterContext(tempfile.TemporaryDirectory(prefix="meridian-")))
    folder.chmod(0o755)
    return folder


def eventually(what: str, look: Callable[[], T], seconds: float = 120) -> T:
    """The first true result of `look`. A failed assertion counts as "not yet", and is shown if the time runs out."""
    deadline, pause = time.monotonic() + seconds, 0.1
    while True:
        failure = None
        try:
            if result := look():
                return result
        except AssertionError as error:
            failure = error
        if time.monotonic() > deadline:
            raise AssertionError(f"waited in vain for {what}: {failure or 'no answer'}")
        time.sleep(pause)
        pause = min(pause * 1.5, 2)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def free_port(owner: unittest.TestCase, offsets: Sequence[int] = (0,)) -> int:
    """Reserve an even port and the next one, or such a pair at each of some offsets from it."""
    for port in range(30_100, RECORDED_PORTS - max(offsets), 2):
        if _reserve(owner, [port + offset for offset in offsets]):
            return port
    raise AssertionError("no port is free")


def reserve_ports(owner: unittest.TestCase, ports: Sequence[int]) -> None:
    """Reserve these even ports and the next of each. Waits while another test has one of them."""
    eventually(f"the ports {ports}", lambda: _reserve(owner, ports), seconds=900)


def _reserve(owner: unittest.TestCase, ports: Sequence[int]) -> bool:
    """Take the lock files of tests/servers/src/lib.rs for all the ports, or for none."""
    machine.PROVISIONED.mkdir(exist_ok=True)
    locks = [(machine.PROVISIONED / f"port-{port}").open("w") for port in ports]
    try:
        for port, lock in zip(ports, locks, strict=True):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            for one in (port, port + 1):
                socket.create_server(("127.0.0.1", one)).close()
    except OSError:
        for lock in locks:
            lock.close()
        return False
    for lock in locks:
        owner.addCleanup(lock.close)
    return True
