"""A release's interface lists: their entries in the binary under test, and which recorded entries it lacks."""

import functools
import unittest
from pathlib import Path

import api
import commands
import configuration
from outputs import Outputs
from support import RELEASES

LISTS = ["commands", "configuration", "json", "metrics", "grpc", "http"]


def recorded(file: Path) -> set[str]:
    return set(file.read_text().splitlines())


def missing(name: str, before: set[str], now: set[str]) -> list[str]:
    lacking = before - now
    if name == "json":
        # Whether a field is null depends on the moment. So null stands for any type, in either release.
        paths = {entry.rpartition(" ")[0] for entry in now}
        lacking = {
            entry
            for entry in lacking
            for path, _, kind in [entry.rpartition(" ")]
            if not (path in paths if kind == "null" else f"{path} null" in now)
        }
    return sorted(lacking)


class Interface:
    """The binary under test, used with the features of a release."""

    def __init__(self, owner: unittest.TestCase, release: str) -> None:
        self.owner, self.release = owner, release

    def entries(self, name: str) -> set[str]:
        known = {entry for file in RELEASES.glob(f"*/{name}.txt") for entry in recorded(file)}
        return {
            "commands": lambda: commands.entries(known),
            "configuration": lambda: configuration.entries(self.owner),
            "json": lambda: self.outputs.json,
            "metrics": lambda: self.outputs.metrics,
            "grpc": lambda: api.grpc_methods(self.owner),
            "http": lambda: api.http_routes(self.owner, known),
        }[name]()

    @functools.cached_property
    def outputs(self) -> Outputs:
        outputs = Outputs(self.owner, self.release)
        outputs.observe()
        return outputs
