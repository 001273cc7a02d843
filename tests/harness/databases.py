"""Private PostgreSQL and MariaDB servers. Each keeps its data and its log in the folder that it is given."""

import os
import unittest
from collections.abc import Sequence
from pathlib import Path

from .cleanup import Owner, defer
from .commands import run
from .processes import dying_with_parent, start
from .programs import POSTGRESQL, tool
from .waiting import poll


def postgres(
    owner: Owner, folder: Path, port: int, password: str, address: str = "127.0.0.1", within: Sequence[str] = ()
) -> None:
    """Starts PostgreSQL without fsync, prefixed by the command `within`. The user `postgres` has the password."""
    (folder / "password").write_text(password)
    server = _init_postgres(folder, "-A", "scram-sha-256", f"--pwfile={folder}/password", "-E", "UTF8")
    with (folder / "data/pg_hba.conf").open("a") as rules:
        rules.write("host all all samenet scram-sha-256\n")
    listen = ["-h", address, "-p", port, "-k", folder / "data", "-c", "fsync=off"]
    # A PostgreSQL that is killed leaves its shared memory behind.
    defer(owner, start(owner, folder, *within, *server, *listen).stop)


def postgres_on_socket(owner: Owner, folder: Path) -> None:
    """Starts PostgreSQL for 200 connections, on a Unix socket in the folder. The user `postgres` needs no password."""
    defer(owner, start(owner, folder, *_init_postgres(folder, "-A", "trust"), "-h", "", "-k", folder, "-N", 200).stop)


def postgres_programs() -> Path:
    """The folder of the newest PostgreSQL's programs. Without one the test is skipped."""
    # The client's package has such a folder too, without initdb.
    folders = [initdb.parent for initdb in Path("/usr/lib/postgresql").glob("*/bin/initdb")]
    programs = max((found for found in folders if float(found.parent.name) >= 15), default=None)
    if not programs:
        raise unittest.SkipTest(f"needs {POSTGRESQL}")
    return programs


def _init_postgres(folder: Path, *options: str) -> list[object]:
    """Creates the data directory, and returns the command that serves it."""
    programs = postgres_programs()
    user = []
    if not os.geteuid():
        run("chown", "-R", "postgres", folder)
        # A change of user clears the parent-death signal, so it is set again.
        user = dying_with_parent("--reuid=postgres", "--regid=postgres", "--clear-groups")
    run(*user, programs / "initdb", "-D", folder / "data", "-U", "postgres", "--no-sync", *options, cwd=folder)
    return [*user, programs / "postgres", "-D", folder / "data"]


def mariadb(owner: Owner, folder: Path, port: int, *statements: str) -> None:
    """Starts MariaDB, and waits until it has executed the statements."""
    (folder / "begin.sql").write_text("".join(f"{statement};\n" for statement in statements))
    own = ["--no-defaults", f"--datadir={folder}/data", *([] if os.geteuid() else ["--user=root"])]
    run(tool("mariadb-install-db"), *own, "--skip-test-db")
    listen = ["--bind-address=127.0.0.1", f"--port={port}", f"--socket={folder}/socket"]
    start(owner, folder, tool("mariadbd"), *own, *listen, f"--init-file={folder}/begin.sql")
    poll("MariaDB", lambda: "ready for connections" in (folder / "log").read_text())
