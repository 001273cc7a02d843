"""What all modules here share: the recorded releases, and the set-up of the process. Import it before `harness`."""

import atexit
import os
import sys
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
RELEASES = HERE / "releases"

sys.path.append(str(HERE.parent))

# Processes are started while gRPC has threads. The children run other programs, so they need no fork handlers.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
os.environ["GRPC_VERBOSITY"] = "NONE"

# Whatever is started has an owner, whose cleanups end it. This one lasts as long as the process.
PROCESS = unittest.TestCase()
atexit.register(PROCESS.doCleanups)


def releases() -> list[Path]:
    """The folders of all recorded releases."""
    found = sorted(path for path in RELEASES.iterdir() if path.is_dir())
    assert found, f"{RELEASES} has no release"
    return found
