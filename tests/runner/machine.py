"""What the machine must have before anything is built."""

import os
import subprocess

from .steps import ROOT, Stop

# What every test needs, each with a command that succeeds if it is there.
NEEDED = {
    "Rust 1.100 or newer: https://rustup.rs": "cargo --version",
    "a C compiler named cc (Debian: apt-get install gcc libc6-dev)": "command -v cc",
}


def check() -> None:
    def fails(command: str) -> bool:
        return subprocess.run(command, shell=True, cwd=ROOT, capture_output=True, check=False).returncode != 0

    if missing := [f"needs {what}" for what, command in NEEDED.items() if fails(command)]:
        raise Stop("\n".join(missing))


def hide_other_tools() -> None:
    """Makes tests/requirements/check report every optional tool as missing.

    A test of the default set that needs one is then skipped on every machine, which fails in CI.
    """
    os.environ["TESTS_HIDE_TOOLS"] = "true"
