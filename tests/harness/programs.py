"""Finds the binary under test and the system's tools."""

import os
import shutil
import unittest
from pathlib import Path

TESTS = Path(__file__).resolve().parent.parent
REPOSITORY = TESTS.parent
PROVISIONED = TESTS / ".provision"

# What the system must provide, as the reason of a skip names it.
POSTGRESQL = "PostgreSQL 15 or newer (Debian: postgresql)"
MARIADB = "MariaDB 10.11 or newer (Debian: mariadb-server)"
SYSTEM_TOOLS = {
    **dict.fromkeys(["psql", "pg_dump", "createdb"], POSTGRESQL),
    **dict.fromkeys(["mariadb", "mariadbd", "mariadb-dump", "mariadb-install-db"], MARIADB),
    "openssl": "OpenSSL (Debian: openssl)",
    "setpriv": "setpriv (Debian: util-linux)",
}


def meridian() -> Path:
    """The binary under test: `MERIDIAN_BIN`, or the newest build."""
    if named := os.environ.get("MERIDIAN_BIN"):
        return Path(named).resolve()
    paths = [REPOSITORY / "target" / profile / "meridian" for profile in ("dist", "release", "debug")]
    if built := [path for path in paths if path.exists()]:
        return max(built, key=lambda path: path.stat().st_mtime)
    raise SystemExit("no meridian: `tests/run --build meridian`, or name it in MERIDIAN_BIN")


def clock_library() -> Path:
    """The library that changes the time of day of a process: tests/clock."""
    library = Path(os.environ.get("TESTS_CLOCK_LIBRARY") or REPOSITORY / "target/debug/libclock.so")
    if not library.exists():
        raise SystemExit(f"no {library}: `tests/run --build clock`, or name it in TESTS_CLOCK_LIBRARY")
    return library


def earlier_meridian() -> Path | None:
    """The binary of an earlier release, if `MERIDIAN_EARLIER` names one."""
    named = os.environ.get("MERIDIAN_EARLIER")
    return Path(named).resolve() if named else None


def tool(name: str, *folders: Path, advice: str = "add it to PATH") -> str:
    """A program in one of the folders, or else the system's. Without it the test is skipped."""
    if os.environ.get("TESTS_HIDE_TOOLS") == "true" and name != "setpriv":
        raise unittest.SkipTest(f"needs {name}, so it belongs to the integration tests (tests/sets.toml)")
    # Debian has servers in /usr/sbin, which is not on the path of an ordinary user.
    if found := shutil.which(name, path=os.pathsep.join([*map(str, folders), os.environ["PATH"], "/usr/sbin"])):
        return found
    package = SYSTEM_TOOLS.get(name)
    raise unittest.SkipTest(f"needs {package}" if package else f"{name} is not installed: {advice}")
