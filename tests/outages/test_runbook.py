"""Follows the page on the production set-up, and then the runbook: a region is lost, and comes back from a backup."""

import asyncio
import shlex

from harness import expect

from .test_guides import Guide
from .test_setup import Production, on_one_machine


class Runbook(Production, Guide):
    """Each block of the runbook runs once. The test waits for the states for which an operator would wait."""

    async def once(self, heading, count=None):
        steps = [step for step in self.steps if step.heading == heading][:count]
        self.assertTrue(steps, f"the section {heading!r} has no commands")
        for step in steps:
            self.steps.remove(step)
            await self.take(step, "b")

    async def take(self, step, at):
        """The lines of a block share variables, so they run as one script on the machine of `a`."""
        script = "\n".join(step.commands)
        match script.split():
            case ["systemctl", "stop", "meridian"]:
                await self.stop("a")
            case ["systemctl", "start", "meridian"]:
                await self.systemctl("a", ["meridian"])
            case _:
                script = self.with_own_databases(on_one_machine(script)).replace("20270105T030000Z.db", self.backup)
                done = await self.command(f"sh -ec {shlex.quote(script)}", at, self.folder / "machine-a/copied")
                output = done.stderr + done.stdout
                is_expected = done.returncode == 0 or f"exit code {done.returncode}" in script
                expect(is_expected, f"{script}: exit code {done.returncode}\n{output}")
                expect(not (missing := step.lines_missing_in(output)), f"the runbook shows {missing}, not:\n{output}")

    async def stop(self, name):
        await asyncio.to_thread(self.processes[name].stop)

    async def open_workflow(self, namespace, name, at):
        await self.output(f"temporal workflow start -n {namespace} --type T --task-queue q -w {name}", at)
        self.opened.append((namespace, name))

    async def until_consistent(self):
        for namespace in "bank", "billing", "shop":
            await self.until_printed("The clusters are consistent.", f"meridian replication verify {namespace}")

    async def add_the_examples(self):
        """`bank` and `billing` are the runbook's namespaces without automatic failover."""
        for namespace in "bank", "billing":
            await self.output(f"temporal operator namespace create -n {namespace}")
            await self.output(f"meridian policy {namespace} --mode manual")
        await self.output("meridian group set payments bank billing")

    async def test_a_region_is_lost_and_restored_on_postgresql(self):
        operator, backup = await self.follow_the_page()
        # `psql` without options is the superuser on the database's machine.
        self.variables |= {
            "TEMPORAL_CONFIG_FILE": str(operator / "temporal.toml"),
            "PGHOST": "127.0.0.1",
            "PGPORT": str(self.database_ports["a"]),
            "PGUSER": "postgres",
            "PGPASSWORD": "secret",
        }
        self.opened = []
        await self.until_healthy()
        await self.add_the_examples()
        for namespace in "bank", "shop":
            await self.open_workflow(namespace, "before-the-backup", "a")
        await self.follow_on("a", backup)
        (self.backup,) = (file.name for file in (self.folder / "machine-a/backups").iterdir())
        for namespace in "bank", "shop":
            await self.open_workflow(namespace, "after-the-backup", "a")
        await self.until_consistent()
        await self.until_protected()
        await self.until_healthy()

        # Only the synchronous replica is sure to have this workflow.
        await self.open_workflow("shop", "just-before-the-outage", "a")
        self.kill("a")
        await self.output("psql -d meridian -c 'DROP TABLE node'")
        self.open("disaster-recovery.md")
        await self.until_printed("a is down; shop moved to b", "meridian status")
        await self.once("A region is down")
        for namespace in "bank", "shop":
            await self.open_workflow(namespace, "during-the-outage", "b")

        await self.once("A restored database")
        self.assertEqual([*(self.folder / "machine-a/copied").glob("restore*")], [], "a copy of the backup is left")

        async def has_recovered():
            expect("restore" not in [it["check"] for it in (await self.status("a"))["findings"]], "a still recovers")

        await self.eventually("the end of the restore", has_recovered)
        await self.until_consistent()
        await self.until_ready("meridian failback a")
        await self.once("A region is back")

        await self.until_protected()
        await self.until_healthy()
        active = {it["name"]: it["active"] for it in (await self.status("a"))["namespaces"]}
        self.assertEqual(active, {"bank": "a", "billing": "a", "shop": "a"})
        # Without `b`, every answer comes from the restored database.
        await self.stop("b")
        for namespace, name in self.opened:
            await self.output(f"temporal workflow describe -n {namespace} -w {name}", "a")
        print(f"a serves {len(active)} namespaces again; its restored database has all {len(self.opened)} workflows")
