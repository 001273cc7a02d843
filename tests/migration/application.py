"""An application with open workflows of every kind, and the checks that they end well wherever they have moved."""

import asyncio
import itertools
import uuid
from datetime import datetime, timedelta

from chaos.workers import DRIVERS
from chaos.workers import Worker as DrivenWorker
from temporalio import activity
from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.enums.v1 import IndexedValueType, TaskQueueType
from temporalio.api.nexus.v1 import EndpointSpec, EndpointTarget
from temporalio.api.operatorservice.v1 import AddSearchAttributesRequest, CreateNexusEndpointRequest
from temporalio.api.taskqueue.v1 import BuildIdAssignmentRule, RateLimit, TaskQueue
from temporalio.api.workflowservice.v1 import (
    DescribeTaskQueueRequest,
    DescribeWorkerDeploymentRequest,
    GetWorkerVersioningRulesRequest,
    ResetWorkflowExecutionRequest,
    SetWorkerDeploymentCurrentVersionRequest,
    UpdateTaskQueueConfigRequest,
    UpdateWorkerVersioningRulesRequest,
)
from temporalio.client import (
    Schedule,
    ScheduleActionStartWorkflow,
    ScheduleIntervalSpec,
    ScheduleOverlapPolicy,
    SchedulePolicy,
    ScheduleSpec,
    WorkflowUpdateStage,
)
from temporalio.common import SearchAttributePair, TypedSearchAttributes, WorkerDeploymentVersion
from temporalio.worker import UnsandboxedWorkflowRunner, Worker, WorkerDeploymentConfig

from harness import DEADLINE, Failed, expect, kill_piped, until

from . import workflows
from .pair import NAMESPACE, TEMPORAL, expect_equal
from .workflows import CUSTOMER

QUEUE, VERSIONED_QUEUE, RULED_QUEUE = "kinds", "versioned", "ruled"
DEPLOYMENT, SCHEDULE = "shop", "every-second"
RATE_LIMIT = 77


class Application:
    """Each generation of workflows has a name, which is part of their ids."""

    def __init__(self, pair):
        self.pair = pair
        self.drivers = []
        self.workers = []

    async def start_workers(self, side):
        for sdk in DRIVERS:
            self.drivers.append(await DrivenWorker.start(self.pair, sdk, side))
        handlers = [workflows.ShippingHandler()]
        activities = [workflows.resume, workflows.hand_out_token]
        self.run(side, QUEUE, workflows=workflows.ALL, activities=activities, nexus_service_handlers=handlers)
        for build in "1", "2":
            version = WorkerDeploymentVersion(DEPLOYMENT, build)
            config = WorkerDeploymentConfig(version=version, use_worker_versioning=True)
            self.run(
                side,
                VERSIONED_QUEUE,
                workflows=[workflows.Pinned],
                activities=[reporting(build)],
                deployment_config=config,
            )

    def run(self, side, queue, **options):
        worker = Worker(
            self.pair.clients[side],
            task_queue=queue,
            workflow_runner=UnsandboxedWorkflowRunner(),
            sticky_queue_schedule_to_start_timeout=timedelta(seconds=2),
            debug_mode=True,
            **options,
        )
        self.workers.append((worker, asyncio.create_task(worker.run())))

    async def stop_workers(self):
        await asyncio.gather(*(worker.shutdown() for worker, _ in self.workers))
        for driver in self.drivers:
            await kill_piped(driver.process)
        self.workers, self.drivers = [], []

    async def configure(self):
        """Makes the settings in Temporal."""
        client = self.pair.clients[TEMPORAL]
        service = client.workflow_service
        types = {
            "Customer": IndexedValueType.INDEXED_VALUE_TYPE_KEYWORD,
            "Stage": IndexedValueType.INDEXED_VALUE_TYPE_INT,
        }
        add = AddSearchAttributesRequest(namespace=NAMESPACE, search_attributes=types)
        await until("the search attributes", lambda: client.operator_service.add_search_attributes(add))
        target = EndpointTarget(worker=EndpointTarget.Worker(namespace=NAMESPACE, task_queue=QUEUE))
        await client.operator_service.create_nexus_endpoint(
            CreateNexusEndpointRequest(spec=EndpointSpec(name=workflows.ENDPOINT, target=target))
        )
        limit = UpdateTaskQueueConfigRequest.RateLimitUpdate(rate_limit=RateLimit(requests_per_second=RATE_LIMIT))
        config = UpdateTaskQueueConfigRequest(
            namespace=NAMESPACE,
            task_queue=QUEUE,
            task_queue_type=TaskQueueType.TASK_QUEUE_TYPE_ACTIVITY,
            update_queue_rate_limit=limit,
        )
        await until("the rate limit", lambda: service.update_task_queue_config(config))
        rules = await service.get_worker_versioning_rules(
            GetWorkerVersioningRulesRequest(namespace=NAMESPACE, task_queue=RULED_QUEUE)
        )
        insert = UpdateWorkerVersioningRulesRequest.InsertBuildIdAssignmentRule(
            rule=BuildIdAssignmentRule(target_build_id="old")
        )
        await service.update_worker_versioning_rules(
            UpdateWorkerVersioningRulesRequest(
                namespace=NAMESPACE,
                task_queue=RULED_QUEUE,
                conflict_token=rules.conflict_token,
                insert_assignment_rule=insert,
            )
        )
        await self.start_workers(TEMPORAL)
        await self.set_current("1")
        await client.create_schedule(SCHEDULE, every_second("tick"), memo={"owner": "shop"})

    async def set_current(self, build, side=TEMPORAL):
        request = SetWorkerDeploymentCurrentVersionRequest(
            namespace=NAMESPACE,
            deployment_name=DEPLOYMENT,
            build_id=build,
            identity="test",
            ignore_missing_task_queues=True,
        )
        await until(
            "the current version",
            lambda: self.pair.clients[side].workflow_service.set_worker_deployment_current_version(request),
        )

    async def open(self, side, name):
        """Starts a generation, and waits until each workflow is in its middle."""
        client = self.pair.clients[side]
        attributes = TypedSearchAttributes([SearchAttributePair(CUSTOMER, name)])

        def start(kind, id, queue=QUEUE):
            return until(
                id,
                lambda: client.start_workflow(
                    kind.run, id=f"{name}-{id}", task_queue=queue, search_attributes=attributes
                ),
            )

        handles = {id: await start(kind, id) for id, kind in KINDS.items()}
        pinned = await start(workflows.Pinned, "pinned", VERSIONED_QUEUE)
        await handles["closed"].signal("go")
        await result(handles["closed"])
        await handles["update"].start_update("wait", id="open", wait_for_stage=WorkflowUpdateStage.ACCEPTED)
        await has_event(handles["reset"], "timer_started")
        reset = ResetWorkflowExecutionRequest(
            namespace=NAMESPACE,
            workflow_execution=WorkflowExecution(workflow_id=handles["reset"].id),
            workflow_task_finish_event_id=4,
            reason="test",
            request_id=str(uuid.uuid4()),
        )
        await client.workflow_service.reset_workflow_execution(reset)
        await has_event(handles["parent"], "child_workflow_execution_started")
        await has_event(handles["caller"], "nexus_operation_started")
        await has_event(pinned, "activity_task_completed")

        async def are_in_flight():
            expect(f"{name}-token" in workflows.tokens, "no token was handed out")
            pending = (await handles["retrying"].describe()).raw_description.pending_activities
            expect(pending and pending[0].attempt > 1, "the activity was not retried")

        await until("the activities", are_in_flight)

    async def close(self, side, name, build):
        """Lets a generation end, and checks its results."""
        client = self.pair.clients[side]

        def handle(id):
            return client.get_workflow_handle(f"{name}-{id}")

        workflows.gates.add(f"{name}-retrying")
        await client.get_async_activity_handle(task_token=workflows.tokens[f"{name}-token"]).complete("by token")
        for id in "update", "reset", "parent-child", "caller-handler", "pinned":
            await handle(id).signal("go")
        expected = dict.fromkeys(["closed", "update", "reset", "parent", "caller"], "released")
        for id, value in {**expected, "token": "by token", "pinned": [build, build]}.items():
            expect_equal(await result(handle(id)), value, f"the result of {name}-{id}")
        expect_equal(await handle("update").get_update_handle("open").result(), "updated", "the open update")
        attempt, *details = await result(handle("retrying"))
        # An attempt that was running during a move may have ended without its heartbeat.
        expect(
            attempt > 1 and details in ([attempt - 1], [attempt - 2]), f"attempt {attempt} had the details {details}"
        )

        async def are_listed():
            found = {run.id async for run in client.list_workflows(f"Customer = '{name}' AND Stage = 2")}
            expect_equal(found, {f"{name}-{id}" for id in ("closed", "update", "reset")}, "the search by attributes")

        await until("the list", are_listed)

    async def check_settings(self, side, with_rules=True):
        service = self.pair.clients[side].workflow_service
        describe = DescribeTaskQueueRequest(
            namespace=NAMESPACE,
            task_queue=TaskQueue(name=QUEUE),
            task_queue_type=TaskQueueType.TASK_QUEUE_TYPE_ACTIVITY,
            report_config=True,
        )
        config = (await service.describe_task_queue(describe)).config
        expect_equal(config.queue_rate_limit.rate_limit.requests_per_second, RATE_LIMIT, "the rate limit")
        if with_rules:
            rules = await service.get_worker_versioning_rules(
                GetWorkerVersioningRulesRequest(namespace=NAMESPACE, task_queue=RULED_QUEUE)
            )
            expect_equal([it.rule.target_build_id for it in rules.assignment_rules], ["old"], "the assignment rules")
        deployment = await service.describe_worker_deployment(
            DescribeWorkerDeploymentRequest(namespace=NAMESPACE, deployment_name=DEPLOYMENT)
        )
        expect_equal(
            deployment.worker_deployment_info.routing_config.current_deployment_version.build_id,
            "2",
            "the current build",
        )

    async def check_schedule(self, side, has_gap=False):
        """The schedule runs on this side, and has started each of its times once."""
        client = self.pair.clients[side]
        schedule = client.get_schedule_handle(SCHEDULE)
        before = (await until("the schedule", schedule.describe)).info.num_actions

        async def goes_on():
            described = await schedule.describe()
            expect(described.info.num_actions > before + 1, "the schedule starts nothing")
            expect_equal(dict(await described.memo()), {"owner": "shop"}, "the memo of the schedule")
            expect_equal([it.id async for it in await client.list_schedules()], [SCHEDULE], "the schedules")

        await until("the schedule", goes_on)
        count = await until("the actions", lambda: check_actions(client, "tick", has_gap=has_gap))
        print(f"the schedule has started {count} actions, each once", flush=True)


def every_second(id):
    action = ScheduleActionStartWorkflow("Tick", id=id, task_queue="go")
    spec = ScheduleSpec(intervals=[ScheduleIntervalSpec(every=timedelta(seconds=1))])
    return Schedule(action=action, spec=spec, policy=SchedulePolicy(overlap=ScheduleOverlapPolicy.ALLOW_ALL))


async def check_actions(client, id, has_gap=False, may_repeat=False):
    """Each second has one run. Returns their number."""
    runs = [run async for run in client.list_workflows(f"WorkflowId STARTS_WITH '{id}-'")]
    times = sorted(datetime.fromisoformat(run.id.removeprefix(f"{id}-")) for run in runs)
    steps = [(str(earlier), (later - earlier).total_seconds()) for earlier, later in itertools.pairwise(times)]
    gaps, repeats = [step for step in steps if step[1] > 1], [step for step in steps if step[1] == 0]
    expect(
        len(gaps) <= has_gap and (may_repeat or not repeats), f"the actions {id} have gaps {gaps}, repeats {repeats}"
    )
    return len(runs)


KINDS = {
    "closed": workflows.Waiter,
    "update": workflows.Waiter,
    "reset": workflows.Waiter,
    "parent": workflows.Parent,
    "retrying": workflows.Retrying,
    "token": workflows.CompletedByToken,
    "caller": workflows.Caller,
}


def reporting(build):
    @activity.defn(name="build")
    async def report() -> str:
        return build

    return report


async def result(handle):
    try:
        return await asyncio.wait_for(handle.result(), DEADLINE)
    except TimeoutError:
        raise Failed(f"workflow {handle.id} does not end") from None


async def has_event(handle, kind):
    async def check():
        events = (await handle.fetch_history()).events
        expect(any(event.HasField(f"{kind}_event_attributes") for event in events), f"{handle.id} has no event {kind}")

    await until(f"an event of {handle.id}", check)
