"""A region that is up, but whose workers fail every activity."""

import asyncio
import json
import time

from temporalio import activity
from temporalio.exceptions import ApplicationError
from temporalio.worker import Worker

from harness import DEADLINE, expect

from .share_workflows import Order
from .split import QUEUE, Split


class SickRegion(Split):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        # When each attempt began in `a`.
        self.attempts, self.is_sick = [], True

        @activity.defn(name="echo")
        async def echo_in_a(text: str) -> str:
            self.attempts.append(time.monotonic())
            if self.is_sick:
                raise ApplicationError("the database of region a is down")
            return text

        for queue in QUEUE, "only-in-a":
            options = {"workflows": [Order], "activities": [echo_in_a], "identity": "1@a"}
            await self.cleanup.enter_async_context(Worker(self.clients["a"], task_queue=queue, **options))
        await self.work("b")

    async def orders(self, prefix, count=10):
        await asyncio.gather(*(self.order("b", f"{prefix}-{number}") for number in range(count)))

    async def finding(self, check):
        found = [it for it in (await self.status("b"))["findings"] if it["check"] == check]
        expect(found, f"no finding {check}")
        return found[0]

    async def test_its_workers_are_evacuated_and_return(self):
        async with self.load():
            finding = await self.eventually("the finding", lambda: self.finding("failing-workers"))
            self.assertIn("The workers in a fail 100 % of the tasks of activity echo", json.dumps(finding))
            plan = await self.command(f"{finding['command']} --plan", "b")
            self.assertEqual(plan.returncode, 3, plan.stdout)
            self.assertIn("Task queue only-in-a of shop has no other worker.", plan.stdout)
            self.assertNotIn(f"Task queue {QUEUE} ", plan.stdout)
            began = time.monotonic()
            await self.output(finding["command"], "b")
        print(f"the last attempt in a began {self.attempts[-1] - began:+.2f} s after the command")
        before = len(self.attempts)
        await self.orders("evacuated")
        self.assertEqual(len(self.attempts), before)
        self.assertEqual((await self.finding("excluded-workers"))["command"], "meridian failback a")

        self.is_sick = False
        await self.output("meridian failback a", "b")
        self.kill("b")
        result = self.clients["a"].execute_workflow(Order.run, id="without-b", task_queue=QUEUE)
        self.assertEqual(await asyncio.wait_for(result, DEADLINE), "without-b")

    async def test_workers_are_selected_by_identity_or_by_the_active_cluster(self):
        await self.output("meridian failover shop --to b")
        for number, options in enumerate(["--exclude a --identity *@a", "--include a --from active"]):
            await self.output(f"meridian workers shop {options}")
            await self.orders(str(number))
            self.assertEqual(self.attempts, [], options)
