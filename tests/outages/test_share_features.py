"""Temporal's features, and the operator's tools, across the shares of a namespace."""

import asyncio
import re
from datetime import timedelta

from temporalio.api.enums.v1 import TaskQueueType
from temporalio.api.workflowservice.v1 import (
    DescribeBatchOperationRequest,
    DescribeTaskQueueRequest,
    StartBatchOperationRequest,
    UpdateTaskQueueConfigRequest,
)
from temporalio.client import Schedule, ScheduleActionStartWorkflow, ScheduleIntervalSpec, ScheduleSpec

from harness import DEADLINE, expect

from .share_workflows import Customer, Order, Parent
from .split import QUEUE, Split


class Features(Split):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        await self.split()

    async def until_count(self, query, count, at="a"):
        async def check():
            expect(count <= (found := (await self.clients[at].count_workflows(query)).count), found)

        await self.eventually(f"{count} runs with {query}", check)

    async def calls_served_by(self, at):
        """By method, without polls, which the workers of that region make all the time."""
        _, metrics = await self.page(at, "/metrics", is_metrics=True)
        lines = re.findall(r'^service_requests\{(.*namespace="shop".*)\} (\d+)$', metrics, re.MULTILINE)
        return {labels: count for labels, count in lines if re.search(r'operation="(?!Poll)\w*(Workflow|Task)', labels)}

    async def until_both_regions_poll(self):
        """Until then, a region would borrow the workers of the other."""

        async def check():
            for kind in (TaskQueueType.TASK_QUEUE_TYPE_WORKFLOW, TaskQueueType.TASK_QUEUE_TYPE_ACTIVITY):
                request = DescribeTaskQueueRequest(namespace="shop", task_queue={"name": QUEUE}, task_queue_type=kind)
                pollers = (await self.clients["a"].workflow_service.describe_task_queue(request)).pollers
                expect({it.identity for it in pollers} == {"a", "b"}, pollers)

        await self.eventually("the workers of both regions", check)

    async def check_locality(self, at, other, prefix):
        self.links.latency = 0.05
        for region in "ab":
            await self.work(region)
        await self.until_both_regions_poll()
        before = await self.calls_served_by(other)
        await asyncio.gather(*(self.order(at, f"{prefix}-{number}") for number in range(20)))
        await self.clients[at].execute_workflow(Parent.run, f"{prefix}-child", id=f"{prefix}-up", task_queue=QUEUE)
        self.assertIn("RespondActivityTaskCompleted", str(await self.calls_served_by(at)))
        self.assertEqual(await self.calls_served_by(other), before)

    async def test_workflows_with_the_local_prefix_make_no_call_to_home(self):
        await self.check_locality("b", "a", "eu")

    async def test_workflows_at_home_make_no_call_to_the_other_region(self):
        await self.check_locality("a", "b", "us")

    async def test_schedules_and_nexus_operations_start_workflows_in_the_other_share(self):
        for at in "ab":
            await self.work(at)
        line = (
            f"temporal operator nexus endpoint create --name shop --target-namespace shop --target-task-queue {QUEUE}"
        )
        await self.output(line, "a")
        for here, there in [("eu", "us"), ("us", "eu")]:
            action = ScheduleActionStartWorkflow(Order.run, id=f"{there}-tick", task_queue=QUEUE)
            spec = ScheduleSpec(intervals=[ScheduleIntervalSpec(timedelta(seconds=1))])
            schedule = await self.clients["a"].create_schedule(f"{here}-schedule", Schedule(action, spec))
            # The second action shows that the schedule has learned of the first one's end.
            await self.until_count(f"WorkflowId STARTS_WITH '{there}-tick' AND ExecutionStatus = 'Completed'", 2)
            await schedule.delete()
            name = f"{there}-ordered"
            result = self.clients["a"].execute_workflow(Customer.run, name, id=f"{here}-customer", task_queue=QUEUE)
            self.assertEqual(await asyncio.wait_for(result, DEADLINE), name)

    async def test_a_batch_job_waits_for_the_runs_of_the_other_share(self):
        await self.clients["a"].start_workflow(Order.run, id="us-1", task_queue="nobody")
        self.cut_off("b")
        await self.clients["b"].start_workflow(Order.run, id="eu-1", task_queue="nobody")
        service, job = self.clients["a"].workflow_service, {"namespace": "shop", "job_id": "end"}
        await service.start_batch_operation(
            StartBatchOperationRequest(
                visibility_query="WorkflowType = 'Order'", reason="x", termination_operation={}, **job
            )
        )

        async def noticed():
            expect("b is down" in (headline := (await self.status("a"))["headline"]), headline)

        await self.eventually("the outage", noticed)
        self.links.heal()

        async def done():
            described = await service.describe_batch_operation(DescribeBatchOperationRequest(**job))
            expect(described.HasField("close_time"), described)
            return described.complete_operation_count

        self.assertEqual(await self.eventually("the end of the job", done), 2)
        await self.until_count("ExecutionStatus = 'Terminated'", 2, "b")

    async def test_the_rate_limit_of_a_task_queue_is_shared(self):
        queue = {"namespace": "shop", "task_queue_type": TaskQueueType.TASK_QUEUE_TYPE_ACTIVITY}
        limit = {"rate_limit": {"requests_per_second": 0}}
        update = UpdateTaskQueueConfigRequest(task_queue=QUEUE, update_queue_rate_limit=limit, **queue)
        await self.clients["b"].workflow_service.update_task_queue_config(update)
        await self.eventually("b", lambda: self.output("meridian replication verify shop"))
        for at in "ab":
            await self.work(at)
        orders = asyncio.gather(self.order("a", "us-1"), self.order("a", "eu-1"))

        async def backlog():
            request = DescribeTaskQueueRequest(task_queue={"name": QUEUE}, report_stats=True, **queue)
            described = await self.clients["a"].workflow_service.describe_task_queue(request)
            expect(described.stats.approximate_backlog_count == 2, described.stats)

        await self.eventually("an activity to wait in each share", backlog)
        update.update_queue_rate_limit.rate_limit.requests_per_second = 10
        await self.clients["b"].workflow_service.update_task_queue_config(update)
        await orders

    async def test_a_policy_can_forbid_borrowing_workers(self):
        (self.folder / "policy.yaml").write_text("policies: {shop: {mode: manual, borrowWorkers: false}}")
        await self.output("meridian apply -f policy.yaml", "a")
        await self.work("a")
        waiting = await self.clients["a"].start_workflow(Order.run, id="eu-1", task_queue=QUEUE)

        async def reported():
            expect("task_queue_without_workers{" in (await self.page("b", "/metrics", is_metrics=True))[1], "nothing")

        await self.eventually("b to report that it has no workers", reported)
        self.assertEqual(len((await waiting.fetch_history()).events), 2)
        await self.work("b")
        self.assertEqual(await asyncio.wait_for(waiting.result(), DEADLINE), "eu-1")

    async def test_metrics_and_groups_know_the_split(self):
        _, metrics = await self.page("b", "/metrics", is_metrics=True)
        shares = re.findall(r'^namespace_share_percent\{active_cluster="(.)".*prefix="(.*?)".* (\d+)$', metrics, re.M)
        self.assertEqual(sorted(shares), [("a", "", "100"), ("b", "eu-", "100")])
        self.assertIn("is split", (await self.command("meridian group set all shop", "a")).stderr)

    async def test_a_scheduled_drill_moves_only_its_share(self):
        await self.output("meridian failover shop --to a")
        await self.output("meridian placement shop --coalesce", "a")
        version = (await self.placement())["entries"][0]["failover_version"]
        await self.output("meridian drill schedule sample shop --to b --percent 5 --stay 1s --every 1h", "a")
        await self.until_shares(":0-4:a :5-99:a")
        self.assertEqual((await self.placement())["entries"][1]["failover_version"], version)
