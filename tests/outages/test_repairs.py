"""An operator gives up a damaged run in the synchronous replica."""

import contextlib
import sqlite3

from harness import expect

from .test_guides import Guide

REPLICATION_TASKS = 3


class Sacrifice(Guide):
    async def test_the_replica_leaves_the_in_sync_set_before_it_discards_a_run(self):
        await self.deploy()
        await self.write_and_replicate()
        (name,) = self.started
        run = (await (await self.client("a")).get_workflow_handle(name).describe()).run_id
        await self.eventually("an empty replication queue", self.expect_nothing_to_resend)
        # Without a majority nothing moves.
        for member in "wab":
            self.processes[member].stop()
        for cluster in "ab":
            with contextlib.closing(sqlite3.connect(self.folder / cluster / "meridian.db")) as database, database:
                database.execute("UPDATE run SET state = substr(state, 1, length(state) - 1)")
        for member in "wab":
            self.start(member)
        await self.until_protected()

        discard = f"meridian replication repair shop --workflow-id {name} --run-id {run} --discard --yes"
        await self.eventually("the remedy", lambda: self.output(discard, "b"))
        await self.until_printed("cluster b gives up writes of a damaged run", "meridian quorum journal")

        # No copy is better, so b becomes the replica again. After a failover, nobody is told that nothing is lost.
        await self.until_protected()
        self.kill("a")

        async def check():
            headline = (await self.status("b"))["headline"]
            self.assertNotIn("nothing lost", headline)
            expect("damage in b may have cost writes" in headline, headline)

        await self.eventually("the failover", check)

    async def expect_nothing_to_resend(self):
        with contextlib.closing(sqlite3.connect(self.folder / "a/meridian.db")) as database:
            tasks = database.execute("SELECT category FROM task WHERE category = ?", [REPLICATION_TASKS]).fetchall()
        expect(not tasks, "a still has replication tasks")
