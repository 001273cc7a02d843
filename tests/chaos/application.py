"""Starts and ends the application (tests/sdk/python/ledger.py): for each SDK, some ledgers and a schedule."""

from datetime import timedelta
from functools import partial

from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.schedule.v1 import SchedulePatch
from temporalio.api.workflowservice.v1 import PatchScheduleRequest, SignalWorkflowExecutionRequest
from temporalio.client import (
    Schedule,
    ScheduleActionStartWorkflow,
    ScheduleIntervalSpec,
    ScheduleOverlapPolicy,
    SchedulePolicy,
    ScheduleSpec,
)

from harness import until

from .deployment import CALL_TIMEOUT, NAMESPACE, Deployment
from .workers import DRIVERS

# Workflow IDs and schedule IDs, each with the SDK that serves it.
LEDGERS = {f"ledger-{sdk}-{number}": sdk for sdk in DRIVERS for number in (1, 2)}
SCHEDULES = {f"tick-{sdk}": sdk for sdk in DRIVERS}

INPUTS_PER_RUN = 9
SCHEDULE_SECONDS = 2
TASK_TIMEOUT = timedelta(seconds=3)


async def start(deployment: Deployment) -> dict[str, str]:
    """Returns the ID of each ledger's first run."""
    active, _ = await deployment.agreement()
    client = deployment.clients[active]
    state = {"inputs_per_run": INPUTS_PER_RUN, "entries": [], "audits": 0, "failed_audits": []}
    first_runs = {}
    for ledger, sdk in LEDGERS.items():
        handle = await client.start_workflow("Ledger", state, id=ledger, task_queue=sdk, task_timeout=TASK_TIMEOUT)
        first_runs[ledger] = handle.first_execution_run_id or ""
    for name, sdk in SCHEDULES.items():
        schedule = Schedule(
            ScheduleActionStartWorkflow("Tick", id=name, task_queue=sdk, task_timeout=TASK_TIMEOUT),
            ScheduleSpec(intervals=[ScheduleIntervalSpec(timedelta(seconds=SCHEDULE_SECONDS))]),
            SchedulePolicy(overlap=ScheduleOverlapPolicy.ALLOW_ALL),
        )
        await until(f"the schedule {name}", partial(client.create_schedule, name, schedule))
    return first_runs


async def stop(deployment: Deployment) -> None:
    """Pauses the schedules, and asks the ledgers to return their results."""

    async def pause(schedule: str) -> None:
        active, _ = await deployment.agreement()
        patch = SchedulePatch(pause="the test is over")
        request = PatchScheduleRequest(namespace=NAMESPACE, schedule_id=schedule, patch=patch, request_id="pause")
        await deployment.clients[active].workflow_service.patch_schedule(request, timeout=CALL_TIMEOUT)

    async def close(ledger: str) -> None:
        active, _ = await deployment.agreement()
        request = SignalWorkflowExecutionRequest(
            namespace=NAMESPACE,
            workflow_execution=WorkflowExecution(workflow_id=ledger),
            signal_name="close",
            request_id="close",
        )
        await deployment.clients[active].workflow_service.signal_workflow_execution(request, timeout=CALL_TIMEOUT)

    for schedule in SCHEDULES:
        await until(f"{schedule} to pause", partial(pause, schedule))
    for ledger in LEDGERS:
        await until(f"{ledger} to take a signal", partial(close, ledger))
