"""Starts a server or a witness from its configuration file, and probes whether it is up."""

import contextlib
import http.client
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from temporalio.client import Client

from .cleanup import Owner
from .processes import Process, start
from .programs import meridian
from .waiting import Failed


def start_meridian(owner: Owner, file: Path, *words: str, program: Sequence[object] = (), **options: Any) -> Process:
    """Starts `meridian WORDS --config FILE` in the file's folder. `program` replaces the binary under test."""
    return start(owner, file.parent, *(program or [meridian()]), *words, "--config", file.name, **options)


async def connect(address: str, **options: Any) -> Client:
    """A client of the Python SDK. Fails in a way that `until` retries."""
    try:
        return await Client.connect(address, **options)
    except RuntimeError as error:
        raise Failed(error) from error


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def is_ready(http_port: int, path: str = "/readyz") -> bool:
    return (page(http_port, path) or [0])[0] == 200


def page(port: int, path: str) -> tuple[int, str] | None:
    """The status and text of a local page, or `None` if no server responds."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    with contextlib.closing(connection), contextlib.suppress(OSError):
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    return None
