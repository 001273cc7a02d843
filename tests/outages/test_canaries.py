"""Failovers in steps, which return unless the target's workers prove themselves."""

import json

from .share_workflows import BrokenOrder
from .split import Split


class Canaries(Split):
    async def canary(self, options=""):
        line = f"meridian failover shop --to b --steps 30,60,100 --min-tasks 4 --observe 2s -o json {options}"
        done = await self.command(line, "a")
        self.assertIn(done.returncode, (0, 3), done.stderr)
        canary = json.loads(done.stdout)
        self.assertEqual(done.returncode == 0, canary["state"] == "passed")
        return canary

    async def test_healthy_workers_take_everything(self):
        for at in "ab":
            await self.work(at)
        async with self.load():
            canary = await self.canary("--max-observe 80s")
        self.assertEqual((canary["state"], [step["percent"] for step in canary["steps"]]), ("passed", [30, 60]), canary)
        await self.until_shares(":0-99:b")

    async def test_failing_workers_touch_only_the_first_step(self):
        await self.work("a")
        async with self.load() as names, self.worker("b", [BrokenOrder]):
            canary = await self.canary("--max-observe 80s")
        self.assertEqual((canary["state"], [step["percent"] for step in canary["steps"]]), ("handed back", [30]))
        self.assertIn("of the target's tasks failed", canary["reason"])
        await self.until_shares(":0-29:a :30-99:a")
        touched = []
        for name in names:
            history = await self.clients["a"].get_workflow_handle(name).fetch_history()
            if any(event.version != 1 for event in history.events):
                touched.append((await self.placement("a", f"-w {name}"))["bucket"])
        self.assertLess(max(touched), 30)

    async def test_a_target_without_workers_does_not_pass(self):
        await self.work("a")
        async with self.load():
            canary = await self.canary("--max-observe 5s")
        self.assertEqual((canary["state"], canary["steps"][0]["target"]["completed"]), ("handed back", 0), canary)

    async def test_no_traffic_is_no_pass(self):
        canary = await self.canary("--max-observe 2s")
        self.assertEqual(canary["state"], "handed back")
        self.assertIn("0 of the 4 tasks", canary["reason"])
