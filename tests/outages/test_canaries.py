"""Failovers in steps, which return unless the target's workers prove themselves."""

import asyncio
import contextlib
import itertools
import json
from datetime import timedelta

from .share_workflows import BrokenOrder, FailingOrder, HangingOrder, Order
from .split import QUEUE, Split


def percentages(canary):
    return [step["percent"] for step in canary["steps"]]


class Canaries(Split):
    async def canary(self, options="", observe="2s"):
        line = f"meridian failover shop --to b --steps 30,60,100 --min-tasks 4 --observe {observe} -o json {options}"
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
        self.assertEqual((canary["state"], percentages(canary)), ("passed", [30, 60, 100]), canary)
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

    @contextlib.asynccontextmanager
    async def starts(self, **options):
        """Orders through `a`, whatever becomes of them."""

        async def submit():
            for number in itertools.count():
                await self.clients["a"].start_workflow(Order.run, id=f"order-{number}", task_queue=QUEUE, **options)
                await asyncio.sleep(0.1)

        task = asyncio.create_task(submit())
        yield
        task.cancel()

    async def hands_back_from(self, order, **options):
        await self.work("a")
        async with self.starts(**options), self.worker("b", [order]):
            canary = await self.canary("--max-observe 80s", observe="8s")
        self.assertEqual((canary["state"], percentages(canary)), ("handed back", [30]), canary)
        self.assertIn("of the target's runs failed or timed out", canary["reason"])
        self.assertEqual(canary["steps"][0]["target"]["failed"], 0, "no task has failed")
        await self.until_shares(":0-29:a :30-99:a")

    async def test_a_target_that_fails_workflows_does_not_pass(self):
        await self.hands_back_from(FailingOrder)

    async def test_a_target_whose_workflows_time_out_does_not_pass(self):
        await self.hands_back_from(HangingOrder, run_timeout=timedelta(seconds=3))

    async def test_a_target_that_fails_only_with_all_the_load_does_not_pass(self):
        await self.work("a")
        async with self.starts():
            async with self.worker("b"):
                running = asyncio.create_task(self.canary("--max-observe 80s", observe="8s"))
                await self.until_shares(":0-99:b", places="b")
            async with self.worker("b", [FailingOrder]):
                canary = await running
        self.assertEqual((canary["state"], percentages(canary)), ("handed back", [30, 60, 100]), canary)
        self.assertIn("of the target's runs failed or timed out", canary["reason"])
        await self.until_shares(":0-99:a")
        self.kill("b")
        await self.order("a", "after")

    async def test_a_target_without_workers_does_not_pass(self):
        await self.work("a")
        async with self.load():
            canary = await self.canary("--max-observe 5s")
        self.assertEqual((canary["state"], canary["steps"][0]["target"]["completed"]), ("handed back", 0), canary)

    async def test_no_traffic_is_no_pass(self):
        canary = await self.canary("--max-observe 2s")
        self.assertEqual(canary["state"], "handed back")
        self.assertIn("0 of the 4 tasks", canary["reason"])
