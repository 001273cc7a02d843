"""Starts deployments for the Python suites. It has no scenarios, and makes no claims about the product.

A suite finds the binary with `programs`, reserves `ports`, starts `databases`, builds a `configuration` and starts
`servers`, which are `processes`. It calls them with `commands`, waits for them with `waiting`, and breaks the links
between them with `network`. Whatever is started or reserved has an owner, which releases it: see `cleanup`.

Importing the package removes the environment variables that would send a command to another server or database.
"""

import os

from .cleanup import temporary_folder
from .commands import capture, capture_async, describe, output, run
from .configuration import (
    VERSION_INCREMENT,
    Json,
    cluster_config,
    dynamic_config,
    example_config,
    sqlite_store,
    witness_config,
    write_config,
)
from .databases import mariadb, postgres, postgres_on_socket
from .network import Network
from .ports import RECORDED_PORTS, free_port, free_ports, reserve_ports
from .processes import Process, kill_piped, start, start_piped
from .programs import PROVISIONED, REPOSITORY, TESTS, clock_library, earlier_meridian, meridian, tool
from .servers import connect, is_listening, is_ready, page, start_meridian
from .waiting import DEADLINE, PATIENCE, Failed, eventually, expect, poll, until

__all__ = [
    "DEADLINE", "Failed", "Json", "Network", "PATIENCE", "PROVISIONED", "Process", "RECORDED_PORTS", "REPOSITORY",
    "TESTS", "VERSION_INCREMENT", "capture", "capture_async", "clock_library", "cluster_config", "connect", "describe",
    "dynamic_config", "earlier_meridian", "eventually", "example_config", "expect", "free_port", "free_ports",
    "is_listening", "is_ready", "kill_piped", "mariadb", "meridian", "output", "page", "poll", "postgres",
    "postgres_on_socket", "reserve_ports", "run", "sqlite_store", "start", "start_meridian",
    "start_piped", "temporary_folder", "tool", "until", "witness_config", "write_config",
]  # fmt: skip

for _name in [name for name in os.environ if name.startswith("TEMPORAL_") or name.endswith("_STORE")]:
    del os.environ[_name]
