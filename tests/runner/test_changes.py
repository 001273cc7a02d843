"""`--changed` selects what an edit can have broken, and the type checkers find what is added to the product."""

import re
import unittest
from pathlib import Path

from . import cargo, lint, suites
from .changes import READERS, SERVER_PARTS, Affected, affected_by
from .steps import ROOT

PACKAGES = cargo.packages()
STEPS = suites.steps()


def affected(file):
    return affected_by([file], PACKAGES).names - {"tests house"}


def steps_after(file):
    return {step.name for step in STEPS if affected_by([file], PACKAGES).has(step)}


class Changes(unittest.TestCase):
    def test_an_edit_of_the_engine_reaches_its_users_and_no_store(self):
        names = affected("replicator/src/shard/workflows/turn.rs")
        self.assertLessEqual({"replicator", "history", "cluster", "worlds", "tests", "compatibility", "rust"}, names)
        self.assertFalse({"store", "metadata", "matching", "cli", "console", "replicator-types"} & names)

    def test_an_edit_of_a_command_reaches_no_database_migration_or_simulated_world(self):
        steps = steps_after("cluster/tools/cli/src/status.rs")
        self.assertLessEqual({"cli lib", "tests replication readme", "compatibility manual"}, steps)
        others = {"compatibility cassandra", "tests deployment stores", "migration move", "tests api sdk", "simulation"}
        self.assertEqual(others & steps, set())
        self.assertIn("migration move", steps_after("cluster/tools/cli/src/migration/migrate.rs"))

    def test_an_edit_of_a_service_reaches_every_process_test(self):
        steps = steps_after("cluster/services/frontend/src/pipeline.rs")
        self.assertLessEqual({step.name for step in STEPS if cargo.MERIDIAN in step.targets()}, steps)

    def test_the_tables_name_files_and_steps_that_exist(self):
        for prefix, names in {**READERS, **SERVER_PARTS}.items():
            self.assertTrue(list(ROOT.glob(prefix.removesuffix("/") + "*")), prefix)
            for name in set(names) - {"packaging"}:
                self.assertTrue(any(Affected({name}).has(step) for step in STEPS), f"{prefix}: {name}")

    def test_no_document_is_compiled_into_a_program(self):
        for source in (file for file in lint.files(ROOT) if file.suffix == ".rs"):
            self.assertNotRegex((ROOT / source).read_text(), r'include_str!\([^)]*\.md"', source)

    def test_an_edit_of_a_test_reaches_no_other_package(self):
        self.assertEqual(affected("replicator/src/shard/tests/world.rs"), {"replicator", "rust"})
        self.assertEqual(affected("tests/tests/api/differential/start.rs"), {"tests api differential", "rust"})
        self.assertEqual(affected("tests/tests/deployment/tls.rs"), {"tests deployment tls", "rust"})

    def test_the_chaos_test_follows_the_server_and_the_sdk_workers(self):
        for file in ("replicator/src/shard/workflows/turn.rs", "tests/sdk/go/ledger.go"):
            self.assertIn("chaos", affected(file))
        self.assertEqual(affected("tests/chaos/checks.py"), {"chaos", "migration", "python"})

    def test_a_python_package_affects_the_suites_that_import_it(self):
        for file in ROOT.glob("tests/*/*.py"):
            for package in re.findall(r"^from (harness|chaos|migration|outages)\b", file.read_text(), re.MULTILINE):
                self.assertIn(file.parent.name, affected(f"tests/{package}/__init__.py"), file)

    def test_a_document_is_checked_by_the_house_rules(self):
        self.assertEqual(affected_by(["CONTRIBUTING.md", "tests/fuzz/README.md"], PACKAGES).names, {"tests house"})

    def test_the_lock_file_affects_everything(self):
        self.assertIsNone(affected_by(["README.md", "Cargo.lock"], PACKAGES))

    def test_a_file_affects_every_package_that_includes_it(self):
        for source in (file for file in lint.files(ROOT) if file.suffix == ".rs"):
            owners = [package for package in PACKAGES if source.is_relative_to(package.folder)]
            owner = max(owners, key=lambda package: len(package.folder.parts))
            for path in re.findall(r'include_(?:str|bytes)!\(\s*"([^"]+)"', (ROOT / source).read_text()):
                included = (ROOT / source.parent / path).resolve().relative_to(ROOT)
                if affected_by([str(included)], PACKAGES) is not None:
                    self.assertIn(owner.name, affected(str(included)), f"add {included} to READERS")


class Types(unittest.TestCase):
    def test_new_python_of_the_product_is_checked(self):
        files = ["deploy/new.py", "cluster/tool", "deploy/package", "tests/packaging/load.py"]
        self.assertEqual([lint.needs_types(Path(file)) for file in files], [True, True, False, False])

    def test_a_script_is_known_by_its_first_line(self):
        self.assertEqual([lint.is_python(ROOT / file) for file in ["deploy/package", "tests/run"]], [True, False])
