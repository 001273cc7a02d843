"""The application of the chaos test (tests/chaos). The Go SDK has the same under the same names."""

import asyncio
import contextlib
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.common import RetryPolicy
from temporalio.exceptions import ApplicationError, ChildWorkflowError, WorkflowAlreadyStartedError
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

# Short, so that a task that a fault has lost is soon retried.
TIMEOUT = timedelta(seconds=3)


@activity.defn
async def step(failures: int) -> None:
    if activity.info().attempt <= failures:
        raise ApplicationError("not yet")


async def run_step(failures: int) -> None:
    retries = RetryPolicy(initial_interval=timedelta(milliseconds=200), backoff_coefficient=1.0)
    await workflow.execute_activity(step, failures, start_to_close_timeout=TIMEOUT, retry_policy=retries)


@workflow.defn
class Audit:
    @workflow.run
    async def run(self, number: int) -> None:
        await workflow.sleep(0.3)
        await run_step(number % 2)


@workflow.defn
class Tick:
    @workflow.run
    async def run(self) -> None:
        await workflow.sleep(0.1)


@dataclass
class State:
    """What a ledger passes to its next run, and returns in the end."""

    inputs_per_run: int
    entries: list[str]
    audits: int
    failed_audits: list[str]


@workflow.defn
class Ledger:
    """Records every input without deduplication, so its result shows what the server delivered.

    Each run waits for one child, and continues as new when it has enough inputs.
    """

    @workflow.init
    def __init__(self, state: State) -> None:
        self.state = state
        self.inherited = len(state.entries)
        self.is_closing = False

    @workflow.run
    async def run(self, state: State) -> State:
        await workflow.wait_condition(lambda: self.has(state.inputs_per_run // 3))
        child = f"audit-{workflow.info().workflow_id}-{state.audits}"
        try:
            await workflow.execute_child_workflow(Audit.run, state.audits, id=child, task_timeout=TIMEOUT)
        except ChildWorkflowError, WorkflowAlreadyStartedError:
            state.failed_audits.append(child)
        state.audits += 1
        while not self.has(state.inputs_per_run):
            with contextlib.suppress(asyncio.TimeoutError):
                await workflow.wait_condition(lambda: self.has(state.inputs_per_run), timeout=5)
        await workflow.wait_condition(workflow.all_handlers_finished)
        if self.is_closing:
            return state
        workflow.continue_as_new(state)

    def has(self, inputs: int) -> bool:
        return self.is_closing or len(self.state.entries) - self.inherited >= inputs

    @workflow.signal
    def post(self, entry: str) -> None:
        self.state.entries.append(entry)

    @workflow.update
    async def charge(self, entry: str) -> None:
        self.state.entries.append(entry)
        # Some updates stay open for several workflow tasks.
        if entry.endswith("3"):
            await run_step(1)

    @charge.validator
    def validate(self, entry: str) -> None:
        if entry.startswith("invalid"):
            raise ValueError("invalid entry")

    @workflow.signal
    def close(self) -> None:
        self.is_closing = True


ALL: list[Any] = [Ledger, Audit, Tick]


def worker(client: Client, queue: str) -> Worker:
    return Worker(
        client,
        task_queue=queue,
        workflows=ALL,
        activities=[step],
        workflow_runner=UnsandboxedWorkflowRunner(),
        sticky_queue_schedule_to_start_timeout=timedelta(seconds=2),
        # Turns off deadlock detection, which a busy machine triggers.
        debug_mode=True,
    )
