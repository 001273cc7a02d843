"""Reserves ports in pairs, an even one and the next, with the lock files of tests/scratch_servers/src/lib.rs."""

import contextlib
import fcntl
import socket
from collections.abc import Sequence

from .cleanup import Owner, defer
from .programs import PROVISIONED
from .waiting import eventually

# The ports from here to 30,999 are those that the compatibility fixtures have recorded.
RECORDED_PORTS = 30_960


def free_port(owner: Owner, offsets: Sequence[int] = (0,)) -> int:
    """Reserves a pair, or a pair at each of some offsets from the port that it returns."""
    for port in range(30_100, RECORDED_PORTS - max(offsets), 2):
        if _try_reserve(owner, [port + offset for offset in offsets]):
            return port
    raise AssertionError("no port is free")


def free_ports(owner: Owner, count: int) -> range:
    first = free_port(owner, range(0, count, 2))
    return range(first, first + count)


def reserve_ports(owner: Owner, ports: Sequence[int]) -> None:
    """Reserves the pairs that begin at these ports. Waits while another test has one of them."""
    eventually(f"the ports {ports}", lambda: _try_reserve(owner, ports), seconds=900)


def _try_reserve(owner: Owner, ports: Sequence[int]) -> bool:
    """Reserves all the pairs, or none."""
    PROVISIONED.mkdir(exist_ok=True)
    with contextlib.suppress(OSError), contextlib.ExitStack() as locks:
        for port in ports:
            fcntl.flock(locks.enter_context((PROVISIONED / f"port-{port}").open("w")), fcntl.LOCK_EX | fcntl.LOCK_NB)
            for one in (port, port + 1):
                socket.create_server(("127.0.0.1", one)).close()
        defer(owner, locks.pop_all().close)
        return True
    return False
