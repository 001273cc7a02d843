"""A migration from Temporal that an earlier release has begun continues to its end."""

import unittest
from pathlib import Path

from deployment import unpack, version
from from_temporal import ORDERS, Migration
from servers import start_worker
from support import releases
from upgrade import differences

from harness import temporary_folder
from workflows import Workflow, listed


class InProgress(unittest.TestCase):
    def check(self, release: Path) -> None:
        files, migration = temporary_folder(self), Migration(self)
        temporal, b = migration.temporal, migration.b
        expected = unpack(release / "migration.tar.xz", files)
        migration.load(files)

        # Temporal is down, so `b` responds from its own store.
        b.start()
        self.assertEqual(list(differences(expected["report"], b.meridian("migrate", "report", "--all"), set())), [])
        for namespace, histories in expected["histories"].items():
            self.assertCountEqual([run["execution"]["workflowId"] for run in listed(b, namespace)], histories)
            for name, events in histories.items():
                self.assertEqual(list(differences(events, Workflow(b, namespace, name).history(), set())), [])

        # The streams resume in both directions.
        temporal.start()
        Workflow(temporal, "switched", ORDERS[0]).wait_for("WORKFLOW_EXECUTION_SIGNALED", 2)
        copied = list(expected["histories"]["copying"])
        Workflow(temporal, "copying", copied[0]).signal("note", "after")
        Workflow(b, "copying", copied[0]).wait_for("WORKFLOW_EXECUTION_SIGNALED", 2)

        steps = migration.migrate("copying")["namespaces"][0]["steps"]
        self.assertEqual([step["name"] for step in steps], ["copy", "verify", "switch"])
        # Only the copy of release 0.3 had stored any progress when it was interrupted. The others begin again.
        progress = f"{len(copied)} of them before" if release.name == "0.3" else f"{len(ORDERS)} runs were copied"
        self.assertIn(progress, steps[0]["outcome"])
        migration.migrate("copying", "finish", "-n", "switched", "--yes")
        self.assertEqual([cluster["name"] for cluster in b.meridian("status")["clusters"]], ["b"])
        temporal.stop()

        notes = {("copying", name): [] for name in ORDERS}
        notes |= {("copying", copied[0]): ["after"], ("switched", ORDERS[0]): ["unsent"]}
        for run in notes:
            Workflow(b, *run).signal("finish")
        start_worker(b, "copying/main", "switched/main")
        for run, noted in notes.items():
            self.assertEqual(Workflow(b, *run).result(), ["before", *noted, "activity"], run)


for _release in releases():
    if version(_release.name) >= version("0.3"):
        _name = f"test_migration_of_{_release.name.replace('.', '_')}"
        setattr(InProgress, _name, lambda test, release=_release: test.check(release))

if __name__ == "__main__":
    unittest.main()
