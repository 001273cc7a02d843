"""One workflow for each thing that an application can have in flight. Most wait for the signal `go`."""

from datetime import timedelta

import nexusrpc
from nexusrpc.handler import service_handler
from temporalio import activity, nexus, workflow
from temporalio.common import RetryPolicy, SearchAttributeKey, VersioningBehavior
from temporalio.exceptions import ApplicationError

CUSTOMER = SearchAttributeKey.for_keyword("Customer")
STAGE = SearchAttributeKey.for_int("Stage")
ENDPOINT = "shipping"
HOUR = timedelta(hours=1)

# Shared with the test, in whose process the workers run.
tokens = {}
gates = set()


@workflow.defn
class Waiter:
    def __init__(self):
        self.is_released = False

    @workflow.run
    async def run(self) -> str:
        workflow.upsert_search_attributes([STAGE.value_set(1)])
        await workflow.wait_condition(lambda: self.is_released, timeout=HOUR)
        await workflow.wait_condition(workflow.all_handlers_finished)
        workflow.upsert_search_attributes([STAGE.value_set(2)])
        return "released"

    @workflow.signal
    def go(self):
        self.is_released = True

    @workflow.update
    async def wait(self) -> str:
        await workflow.wait_condition(lambda: self.is_released)
        return "updated"


@workflow.defn
class Parent:
    @workflow.run
    async def run(self) -> str:
        return await workflow.execute_child_workflow(Waiter.run, id=f"{workflow.info().workflow_id}-child")


@activity.defn
async def resume() -> list[int]:
    """Fails until its gate opens. Returns its attempt, and the heartbeat details of the one before."""
    info = activity.info()
    if info.workflow_id in gates:
        return [info.attempt, *info.heartbeat_details]
    activity.heartbeat(info.attempt)
    raise ApplicationError("the gate is closed")


@workflow.defn
class Retrying:
    @workflow.run
    async def run(self) -> list[int]:
        retries = RetryPolicy(initial_interval=timedelta(seconds=2), backoff_coefficient=1.0)
        return await workflow.execute_activity(
            resume, start_to_close_timeout=timedelta(seconds=5), retry_policy=retries
        )


@activity.defn
async def hand_out_token() -> str:
    tokens[activity.info().workflow_id] = activity.info().task_token
    activity.raise_complete_async()


@workflow.defn
class CompletedByToken:
    @workflow.run
    async def run(self) -> str:
        return await workflow.execute_activity(hand_out_token, start_to_close_timeout=HOUR)


@nexusrpc.service
class Shipping:
    ship: nexusrpc.Operation[str, str]


@service_handler(service=Shipping)
class ShippingHandler:
    @nexus.workflow_run_operation
    async def ship(self, context: nexus.WorkflowRunOperationContext, id: str) -> nexus.WorkflowHandle[str]:
        return await context.start_workflow(Waiter.run, id=id)


@workflow.defn
class Caller:
    @workflow.run
    async def run(self) -> str:
        client = workflow.create_nexus_client(service=Shipping, endpoint=ENDPOINT)
        return await client.execute_operation(Shipping.ship, f"{workflow.info().workflow_id}-handler")


@workflow.defn(versioning_behavior=VersioningBehavior.PINNED)
class Pinned:
    """Returns the builds that run an activity before and after the signal."""

    def __init__(self):
        self.is_released = False

    @workflow.run
    async def run(self) -> list[str]:
        before = await workflow.execute_activity("build", start_to_close_timeout=timedelta(seconds=5))
        await workflow.wait_condition(lambda: self.is_released)
        return [before, await workflow.execute_activity("build", start_to_close_timeout=timedelta(seconds=5))]

    @workflow.signal
    def go(self):
        self.is_released = True


ALL = [Waiter, Parent, Retrying, CompletedByToken, Caller]
