"""What the tests of scenarios share."""

import json
import os
import unittest
from pathlib import Path

import harness

EXAMPLES = harness.REPOSITORY / "deploy/scenarios"
PROCEDURES = Path(__file__).with_name("procedures.yaml")


class Case(unittest.TestCase):
    def setUp(self):
        self.folder = harness.temporary_folder(self)
        (self.folder / "tmp").mkdir()
        self.environment = {**os.environ, "TMPDIR": str(self.folder / "tmp"), "PYTHONDONTWRITEBYTECODE": "1"}

    def meridian(self, *words, code=0):
        done = harness.capture(harness.meridian(), *words, cwd=self.folder, env=self.environment)
        self.assertEqual(done.returncode, code, harness.describe(done))
        return done

    def json(self, *words, code=0):
        return json.loads(self.meridian("-o", "json", *words, code=code).stdout)

    def write(self, text, encoding="utf-8"):
        (self.folder / "it.yaml").write_bytes(text.encode(encoding))
        return "it.yaml"

    def read(self, name):
        return (self.folder / name).read_text()

    def processes(self):
        """The states of the processes that this test has started, however indirectly: they work in its folder."""
        states = []
        for process in Path("/proc").glob("[0-9]*"):
            try:
                if (process / "cwd").readlink().is_relative_to(self.folder.resolve()):
                    states.append((process / "stat").read_text().rpartition(")")[2].split()[0])
            except OSError:
                continue
        return states

    def assert_nothing_is_left(self):
        harness.poll("the processes to end", lambda: not self.processes())
        self.assertEqual(list(self.folder.glob("tmp/meridian-*")), [])
