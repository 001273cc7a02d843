"""Ties a resource to its owner, a test case or an exit stack. An owner releases its resources in reverse order."""

import tempfile
import unittest
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

type Owner = unittest.TestCase | AsyncExitStack


def defer(owner: Owner, release: Callable[[], object]) -> None:
    if isinstance(owner, unittest.TestCase):
        owner.addCleanup(release)
    else:
        owner.callback(release)


def temporary_folder(owner: Owner) -> Path:
    """An empty folder that the users of database servers may enter."""
    folder = tempfile.TemporaryDirectory(prefix="meridian-")
    defer(owner, folder.cleanup)
    Path(folder.name).chmod(0o755)
    return Path(folder.name)
