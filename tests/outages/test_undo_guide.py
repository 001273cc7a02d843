"""Brings about each incident of "Undo a mistake", and follows that guide. The last step is the loss of a region."""

import json
from collections import Counter
from datetime import UTC, datetime, timedelta

from temporalio import activity, workflow
from temporalio.worker import Worker

from harness import expect

from .test_guides import Guide

CHARGES: Counter[str | None] = Counter()


@activity.defn
async def charge() -> None:
    CHARGES[activity.info().workflow_id] += 1


@workflow.defn(sandboxed=False)
class Stages:
    """Waits for signals, each of which ends a stage."""

    def __init__(self) -> None:
        self.allowed: set[str] = set()
        self.stage = "new"

    @workflow.signal
    def allow(self, name: str) -> None:
        self.allowed.add(name)

    @workflow.query
    def current_stage(self) -> str:
        return self.stage

    async def wait_for(self, name: str) -> None:
        self.stage = name
        await workflow.wait_condition(lambda: name in self.allowed)

    @workflow.run
    async def run(self) -> None:
        await self.wait_for("close")


@workflow.defn(sandboxed=False)
class Order(Stages):
    @workflow.run
    async def run(self) -> None:
        shipment = await workflow.start_child_workflow(Stages.run, id=f"{workflow.info().workflow_id}-shipment")
        await self.wait_for("pay")
        await workflow.execute_activity(charge, start_to_close_timeout=timedelta(minutes=5))
        await self.wait_for("close")
        await shipment.signal(Stages.allow, "close")
        await shipment


@workflow.defn(sandboxed=False)
class Unserved:
    """Its activity waits in a task queue that has no worker."""

    @workflow.run
    async def run(self) -> None:
        await workflow.execute_activity(
            "Charge", task_queue="payments", schedule_to_close_timeout=timedelta(minutes=20)
        )


class Undo(Guide):
    async def run_line(self, line, at):
        return await super().run_line(line.replace("--to 14:05", f"--to {self.moment}"), at)

    def note_the_moment(self):
        """The present stands for the guide's 14:05."""
        self.moment = datetime.now(UTC).isoformat()

    async def shop_workers(self, at):
        workflows = [Order, Stages, Unserved]
        return Worker(await self.client(at), task_queue="orders", workflows=workflows, activities=[charge])

    async def until_stage(self, workflow_id, stage):
        async def check():
            handle = (await self.client("a")).get_workflow_handle(workflow_id)
            expect(await handle.query(Stages.current_stage) == stage, f"{workflow_id} has not reached {stage}")

        await self.eventually(stage, check)

    async def until_count(self, count, query):
        async def check():
            counted = json.loads(await self.output(f'temporal workflow count -n shop -q "{query}" -o json', "a"))
            expect(int(counted.get("count", 0)) == count, f"{query}: {counted}")

        await self.eventually(query, check)

    async def order(self, name):
        await (await self.client("a")).start_workflow(Order.run, id=name, task_queue="orders")
        await self.until_stage(name, "pay")
        await self.until_stage(f"{name}-shipment", "close")

    async def allow(self, name, stage, at="a"):
        await (await self.client(at)).get_workflow_handle(name).signal(Stages.allow, stage)

    async def test_the_guide(self):
        await self.deploy(places="ab")
        self.note_the_moment()
        self.open("undo.md")
        await self.follow("Protect a namespace", "a")
        await self.output("meridian unprotect shop", "a")
        await self.follow("Soft deletion", "a")
        orders = ["order-1", "order-2", "order-3"]

        async with await self.shop_workers("a"):
            await self.hold_unserved_activities()
            for name in orders:
                await self.order(name)
        await self.output("meridian store backup --from meridian.db --to backup.db", "a", self.folder / "a")
        await self.output("temporal operator namespace delete -n shop --yes", "a")
        await self.output("meridian namespace purge shop --yes", "a")
        await self.follow("An erased namespace", "a")
        await self.follow("A lowered retention", "a")

        async with await self.shop_workers("a"):
            self.note_the_moment()
            await self.output("temporal workflow terminate -n shop -q 'WorkflowType = \"Order\"' --yes", "a")
            await self.until_count(6, "ExecutionStatus = 'Terminated' AND WorkflowType != 'Unserved'")
            await self.follow("A wrong batch job", "a")

            for name in orders:
                await self.until_stage(name, "pay")
                await self.until_stage(f"{name}-shipment", "close")
            self.note_the_moment()
            for name in orders:
                await self.allow(name, "pay")
                await self.until_stage(name, "close")
            await self.order("order-4")
            await self.follow("A bad deployment", "a")
            for name in orders:
                await self.until_stage(name, "close")
            await self.until_stage("order-4", "pay")
        self.expect_end_of_page()

        await self.eventually("the replication", lambda: self.output("meridian replication verify shop", "b"))
        self.kill("a")
        await self.output("meridian failover shop --to b --force --yes", "b")
        async with await self.shop_workers("b"):
            await self.allow("order-4", "pay", "b")
            for name in [*orders, "order-4"]:
                await self.allow(name, "close", "b")
                await (await self.client("b")).get_workflow_handle(name).result(rpc_timeout=timedelta(seconds=90))
        self.assertEqual(CHARGES, {"order-1": 2, "order-2": 2, "order-3": 2, "order-4": 1})

    async def hold_unserved_activities(self):
        client, names = await self.client("a"), ["order-1041", "order-1042"]
        for name in names:
            await client.start_workflow(Unserved.run, id=name, task_queue="orders")
            await self.until_described("Pending Activities: 1", name)
        await self.follow("Hold the tasks", "a")
        for name in names:
            await client.get_workflow_handle(name).terminate()

    async def until_described(self, text, workflow_id):
        await self.until_printed(text, f"temporal workflow describe -n shop -w {workflow_id}")
