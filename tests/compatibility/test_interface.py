"""The binary has everything in the interface lists of earlier releases. It may have more."""

import unittest

from deployment import version
from interface import Interface, missing, recorded
from support import releases


class Lists(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        owner = unittest.TestCase()
        cls.addClassCleanup(owner.doCleanups)
        cls.interface = Interface(owner, max((release.name for release in releases()), key=version))

    def check(self, name: str) -> None:
        now = self.interface.entries(name)
        lines = []
        for release in releases():
            before = recorded(release / f"{name}.txt")
            self.assertTrue(before, f"{name}.txt of {release.name} is empty")
            lines += [f"{release.name}: {entry}" for entry in missing(name, before, now)]
        if lines:
            self.fail("\n".join([f"the program lacks these entries of {name}.txt:", *lines]))

    def test_commands_and_flags(self) -> None:
        self.check("commands")

    def test_configuration_keys(self) -> None:
        self.check("configuration")

    def test_json_fields(self) -> None:
        self.check("json")

    def test_metrics(self) -> None:
        self.check("metrics")

    def test_grpc_methods(self) -> None:
        self.check("grpc")

    def test_http_routes(self) -> None:
        self.check("http")


if __name__ == "__main__":
    unittest.main()
