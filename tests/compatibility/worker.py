"""The worker of the fixtures, on the published SDK: worker.py ADDRESS NAMESPACE/QUEUE...

It replays the histories of every recorded release. So add steps, and never change what an existing one does.
"""

import asyncio
import dataclasses
import sys
from datetime import timedelta

import nexusrpc.handler
from temporalio import activity, nexus, workflow
from temporalio.api.failure.v1 import Failure
from temporalio.client import Client
from temporalio.common import RetryPolicy, SearchAttributeKey, VersioningBehavior, WorkerDeploymentVersion
from temporalio.converter import DataConverter, DefaultFailureConverter, PayloadConverter
from temporalio.exceptions import ApplicationError
from temporalio.runtime import Runtime, TelemetryConfig
from temporalio.worker import UnsandboxedWorkflowRunner, Worker, WorkerDeploymentConfig

# Pending work in a fixture is due this long after the recording. Nothing times out before `LONG`.
DUE = timedelta(hours=12)
LONG = timedelta(days=10)


@activity.defn
async def echo(text: str) -> str:
    return text


@activity.defn
async def fail_once() -> str:
    if activity.info().attempt == 1:
        raise ApplicationError("the first attempt fails")
    return f"attempt {activity.info().attempt}"


@workflow.defn
class Steps:
    """Carries out the methods that its input names. Its result is what they, its signals and its updates have noted."""

    def __init__(self) -> None:
        self.notes: list[str] = []
        self.may_finish = False

    @workflow.run
    async def run(self, steps: list[str]) -> list[str]:
        for step in steps:
            if note := await getattr(self, step)():
                self.notes.append(note)
        await workflow.wait_condition(workflow.all_handlers_finished)
        return self.notes

    @workflow.signal
    def note(self, text: str) -> None:
        self.notes.append(text)

    @workflow.signal
    def finish(self) -> None:
        self.may_finish = True

    @workflow.update
    def add(self, text: str) -> str:
        self.notes.append(text)
        return text

    @workflow.update
    async def add_at_the_end(self, text: str) -> str:
        await self.wait()
        return self.add(text)

    async def wait(self) -> None:
        await workflow.wait_condition(lambda: self.may_finish)

    async def fail(self) -> None:
        raise ApplicationError("out of stock", type="OutOfStock")

    async def continue_as_new(self) -> None:
        workflow.continue_as_new(["wait"])

    async def patch(self) -> str:
        return f"patched {workflow.patched('second-version')}"

    async def upsert(self) -> None:
        workflow.upsert_search_attributes([SearchAttributeKey.for_int("Amount").value_set(42)])

    async def short_timer(self) -> None:
        await workflow.sleep(0.01)

    async def timer(self) -> str:
        await workflow.sleep(DUE)
        return "fired"

    async def activity(self) -> str:
        return await workflow.execute_activity(echo, "activity", start_to_close_timeout=LONG)

    async def local_activity(self) -> str:
        return await workflow.execute_local_activity(echo, "local activity", start_to_close_timeout=LONG)

    async def queued_activity(self) -> str:
        return await workflow.execute_activity(echo, "queued", task_queue="later", start_to_close_timeout=LONG)

    async def manual_activity(self) -> str:
        return await workflow.execute_activity(echo, "manual", task_queue="manual", start_to_close_timeout=LONG)

    async def retried_activity(self) -> str:
        retry = RetryPolicy(initial_interval=DUE)
        return await workflow.execute_activity(fail_once, start_to_close_timeout=LONG, retry_policy=retry)

    async def children(self) -> str:
        own = workflow.info().workflow_id
        first = await workflow.execute_child_workflow(Steps.run, ["activity"], id=f"{own}-closed-child")
        second = await workflow.execute_child_workflow(Steps.run, ["timer"], id=f"{own}-open-child")
        return f"children {first[0]} {second[0]}"

    async def nexus_operation(self) -> str:
        client = workflow.create_nexus_client(service=Payments, endpoint="payments")
        notes = await client.execute_operation(Payments.charge, "nexus-handler", schedule_to_close_timeout=LONG)
        return f"operation {notes[0]}"


@nexusrpc.handler.service_handler
class Payments:
    @nexus.workflow_run_operation
    async def charge(self, context: nexus.WorkflowRunOperationContext, name: str) -> nexus.WorkflowHandle[list[str]]:
        return await context.start_workflow(Steps.run, ["timer"], id=name)


class WithoutStackTraces(DefaultFailureConverter):
    """A stack trace would put paths of this machine into histories."""

    def to_failure(self, exception: BaseException, payload_converter: PayloadConverter, failure: Failure) -> None:
        super().to_failure(exception, payload_converter, failure)
        failure.stack_trace = ""


async def work(runtime: Runtime, address: str, namespace: str, queue: str) -> None:
    converter = dataclasses.replace(DataConverter.default, failure_converter_class=WithoutStackTraces)
    client = await Client.connect(
        address, namespace=namespace, identity="worker", data_converter=converter, runtime=runtime
    )
    version = WorkerDeploymentVersion("shop", "1")
    pinned = WorkerDeploymentConfig(version, True, VersioningBehavior.PINNED)
    await Worker(
        client,
        task_queue=queue,
        workflows=[Steps],
        activities=[echo, fail_once],
        nexus_service_handlers=[Payments()] if queue == "payments" else [],
        workflow_runner=UnsandboxedWorkflowRunner(),
        # No sticky queues, so every task replays the stored history. No deadlock detection, for busy machines.
        max_cached_workflows=0,
        debug_mode=True,
        **({"deployment_config": pinned} if queue == "versioned" else {"build_id": "worker"}),
    ).run()


async def main(address: str, *task_queues: str) -> None:
    # A worker's heartbeats have the name of its host.
    runtime = Runtime(telemetry=TelemetryConfig(), worker_heartbeat_interval=None)
    await asyncio.gather(*(work(runtime, address, *name.split("/")) for name in task_queues))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
