"""The Python SDK as a process: one JSON request per line in, one JSON response per line out, in any order.

A request is {"call", "do", ...arguments}; its response is {"call", "answer"} or {"call", "error"}. Operations are the
methods of `Driver`. The drivers of the other SDKs speak the same protocol. Ends when its input does.
"""

import asyncio
import json
import os
import sys
import traceback
import uuid
from datetime import timedelta
from pathlib import Path
from typing import Any

from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.workflowservice.v1 import ResetWorkflowExecutionRequest
from temporalio.client import (
    AsyncActivityHandle,
    Client,
    Schedule,
    ScheduleActionStartWorkflow,
    ScheduleIntervalSpec,
    ScheduleOverlapPolicy,
    SchedulePolicy,
    ScheduleSpec,
    WithStartWorkflowOperation,
    WorkflowFailureError,
    WorkflowHandle,
    WorkflowUpdateFailedError,
)
from temporalio.common import (
    SearchAttributeKey,
    SearchAttributePair,
    TypedSearchAttributes,
    WorkflowIDConflictPolicy,
    WorkflowIDReusePolicy,
)
from temporalio.exceptions import (
    ActivityError,
    ApplicationError,
    CancelledError,
    TerminatedError,
    TimeoutError,
    WorkflowAlreadyStartedError,
)
from temporalio.service import TLSConfig
from temporalio.worker import Replayer, UnsandboxedWorkflowRunner, Worker

import activities
import bank
import ledger
import orders
import rollout
import workflows


def tls() -> TLSConfig | bool:
    """What the environment says, in the variables of the published CLI."""

    def read(variable: str) -> bytes | None:
        path = os.environ.get(variable)
        return Path(path).read_bytes() if path else None

    authority = read("TEMPORAL_TLS_SERVER_CA_CERT_PATH")
    if authority is None:
        return False
    return TLSConfig(
        server_root_ca_cert=authority,
        client_cert=read("TEMPORAL_TLS_CLIENT_CERT_PATH"),
        client_private_key=read("TEMPORAL_TLS_CLIENT_KEY_PATH"),
        domain=os.environ.get("TEMPORAL_TLS_SERVER_NAME"),
    )


class Driver:
    """Clients and workers by address."""

    def __init__(self) -> None:
        self.clients: dict[str, Client] = {}
        self.workers: dict[str, tuple[Worker, asyncio.Task[None]]] = {}

    async def client(self, address: str) -> Client:
        if address not in self.clients:
            key = os.environ.get("TEMPORAL_API_KEY")
            self.clients[address] = await Client.connect(address, tls=tls(), api_key=key)
        return self.clients[address]

    async def renew(self, address: str, token: str) -> None:
        """Show another token from now on, without a new connection."""
        (await self.client(address)).api_key = token

    async def handle(self, address: str, id: str) -> WorkflowHandle[Any, Any]:
        return (await self.client(address)).get_workflow_handle(id)

    async def work(self, name: str, address: str, queue: str, cache: int = 100) -> None:
        """Start the worker `name` on a queue of the server at `address`."""
        worker = Worker(
            await self.client(address),
            task_queue=queue,
            workflows=[*workflows.ALL, bank.Customer],
            activities=activities.ALL,
            workflow_runner=UnsandboxedWorkflowRunner(),
            max_cached_workflows=cache,
        )
        self.workers[name] = (worker, asyncio.create_task(worker.run()))

    async def work_on_ledgers(self, name: str, address: str, queue: str) -> None:
        worker = ledger.worker(await self.client(address), queue)
        self.workers[name] = (worker, asyncio.create_task(worker.run()))

    async def work_in_shop(self, name: str, address: str, queue: str) -> None:
        worker = orders.worker(await self.client(address), queue)
        self.workers[name] = (worker, asyncio.create_task(worker.run()))

    async def executions_in_shop(self) -> dict[str, dict[int, int]]:
        return orders.executions()

    async def serve(self, name: str, address: str, queue: str) -> None:
        """Start a worker for the Nexus service `bank`, in the namespace `bank`."""
        worker = Worker(
            Client((await self.client(address)).service_client, namespace="bank"),
            task_queue=queue,
            workflows=[bank.Transfer],
            nexus_service_handlers=[bank.Bank()],
            workflow_runner=UnsandboxedWorkflowRunner(),
        )
        self.workers[name] = (worker, asyncio.create_task(worker.run()))

    async def deploy(self, name: str, address: str, queue: str, by_rules: bool = False) -> None:
        """Start a worker of the deployment `shop`, or of build-id rules, whose build is `name`."""
        worker = await rollout.worker(address, queue, name, by_rules)
        self.workers[name] = (worker, asyncio.create_task(worker.run()))

    async def stop(self, name: str) -> None:
        worker, running = self.workers.pop(name)
        await worker.shutdown()
        await running

    async def start(
        self,
        address: str,
        queue: str,
        id: str,
        workflow: str,
        args: list[Any],
        timeout: int | None = None,
        reuse: str | None = None,
        conflict: str | None = None,
        signal: str | None = None,
        cron: str = "",
        attributes: dict[str, Any] | None = None,
        eager: bool = False,
    ) -> str | None:
        """Start a workflow, with `signal` by signal-with-start; returns the run id. `eager`: our worker takes it."""
        handle = await (await self.client(address)).start_workflow(
            workflow,
            args=args,
            id=id,
            task_queue=queue,
            execution_timeout=timedelta(milliseconds=timeout) if timeout else None,
            id_reuse_policy=WorkflowIDReusePolicy[reuse or "ALLOW_DUPLICATE"],
            id_conflict_policy=WorkflowIDConflictPolicy[conflict or "UNSPECIFIED"],
            start_signal=signal,
            cron_schedule=cron,
            request_eager_start=eager,
            search_attributes=TypedSearchAttributes([pair(*item) for item in (attributes or {}).items()]),
        )
        return handle.first_execution_run_id

    async def execute_activity(self, address: str, queue: str, id: str, activity: str, args: list[Any]) -> Any:
        """Run an activity without a workflow."""
        there = await self.client(address)
        return await there.execute_activity(
            activity, args=args, id=id, task_queue=queue, start_to_close_timeout=timedelta(seconds=30)
        )

    async def schedule(self, address: str, queue: str, id: str, workflow: str, args: list[Any], every: int) -> None:
        """Start a workflow at a fixed interval, whether or not others still run."""
        schedule = Schedule(
            action=ScheduleActionStartWorkflow(workflow, args=args, id=id, task_queue=queue),
            spec=ScheduleSpec(intervals=[ScheduleIntervalSpec(every=timedelta(seconds=every))]),
            policy=SchedulePolicy(overlap=ScheduleOverlapPolicy.ALLOW_ALL),
        )
        await (await self.client(address)).create_schedule(id, schedule)

    async def unschedule(self, address: str, id: str) -> None:
        await (await self.client(address)).get_schedule_handle(id).delete()

    async def result(self, address: str, id: str) -> Any:
        """The result of a workflow, or {"failure": how it ended}."""
        try:
            return await (await self.handle(address, id)).result()
        except WorkflowFailureError as error:
            return {"failure": told(error.cause)}

    async def signal(self, address: str, id: str, name: str, args: list[Any]) -> None:
        await (await self.handle(address, id)).signal(name, args=args)

    async def update(self, address: str, id: str, name: str, args: list[Any], update: str | None = None) -> Any:
        """The result of an update, or {"failure": how it ended}. `update` is its id."""
        try:
            return await (await self.handle(address, id)).execute_update(name, args=args, id=update)
        except WorkflowUpdateFailedError as error:
            return {"failure": told(error.cause)}

    async def update_with_start(
        self, address: str, queue: str, id: str, workflow: str, name: str, args: list[Any]
    ) -> Any:
        """The result of an update that starts its workflow if it does not run."""
        start = WithStartWorkflowOperation(
            workflow, id=id, task_queue=queue, id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING
        )
        client = await self.client(address)
        return await client.execute_update_with_start_workflow(name, args=args, start_workflow_operation=start)

    async def query(self, address: str, id: str, name: str) -> Any:
        return await (await self.handle(address, id)).query(name)

    async def cancel(self, address: str, id: str) -> None:
        await (await self.handle(address, id)).cancel()

    async def terminate(self, address: str, id: str) -> None:
        await (await self.handle(address, id)).terminate("by the test")

    async def reset(self, address: str, id: str, event: int) -> str:
        """Reset the current run to an event; returns the new run."""
        request = ResetWorkflowExecutionRequest(
            namespace="default",
            workflow_execution=WorkflowExecution(workflow_id=id),
            reason="by the test",
            workflow_task_finish_event_id=event,
            request_id=str(uuid.uuid4()),
        )
        return (await (await self.client(address)).workflow_service.reset_workflow_execution(request)).run_id

    async def replay(self, address: str, id: str, run: str | None = None) -> None:
        """Replay the history that the server itself has; fails if the workflow would have done anything else."""
        handle = (await self.client(address)).get_workflow_handle(id, run_id=run)
        history = await handle.fetch_history(rpc_metadata={"xdc-redirection": "false"})
        known = [*workflows.ALL, ledger.Ledger]
        replayer = Replayer(workflows=known, workflow_runner=UnsandboxedWorkflowRunner(), debug_mode=True)
        await replayer.replay_workflow(history)

    async def status(self, address: str, id: str) -> str:
        description = await (await self.handle(address, id)).describe()
        return description.status.name if description.status else "NONE"

    async def pending(self, address: str, id: str) -> list[str]:
        """The ids of the pending activities that are with a worker."""
        description = await (await self.handle(address, id)).describe()
        pending = description.raw_description.pending_activities
        return [activity.activity_id for activity in pending if activity.HasField("last_started_time")]

    async def complete_activity(self, address: str, id: str, activity: str, result: Any) -> None:
        await (await self.activity(address, id, activity)).complete(result)

    async def activity(self, address: str, id: str, activity: str) -> AsyncActivityHandle:
        client = await self.client(address)
        return client.get_async_activity_handle(workflow_id=id, run_id=None, activity_id=activity)

    async def list(self, address: str, query: str) -> list[str]:
        return [execution.id async for execution in (await self.client(address)).list_workflows(query)]

    async def count(self, address: str, query: str) -> int:
        return (await (await self.client(address)).count_workflows(query)).count

    async def open_gate(self, gate: str) -> None:
        activities.gates[gate].set()


def pair(name: str, value: Any) -> SearchAttributePair[Any]:
    """A search attribute: a text is a Keyword, a number an Int, a list a KeywordList."""
    key = {
        str: SearchAttributeKey.for_keyword,
        int: SearchAttributeKey.for_int,
        list: SearchAttributeKey.for_keyword_list,
    }[type(value)]
    return SearchAttributePair(key(name), value)


def told(failure: BaseException | None) -> str:
    """A failure and its causes in words that are the same for every SDK."""
    match failure:
        case ActivityError():
            return f"activity: {told(failure.cause)}"
        case ApplicationError():
            return f"application {failure.type}: {failure.message}"
        case TimeoutError():
            return f"timeout {failure.type.name if failure.type else None}"
        case CancelledError():
            return "canceled"
        case TerminatedError():
            return "terminated"
        case _:
            return repr(failure)


async def answer(driver: Driver, request: dict[str, Any]) -> dict[str, Any]:
    call, do = request.pop("call"), request.pop("do")
    try:
        return {"call": call, "answer": await getattr(driver, do)(**request)}
    except WorkflowAlreadyStartedError:
        return {"call": call, "error": "already started"}
    except Exception:
        return {"call": call, "error": traceback.format_exc()}


async def main() -> None:
    # The SDK's core logs to standard output from its own threads, which could split a response.
    responses = os.fdopen(os.dup(sys.stdout.fileno()), "w")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    driver = Driver()
    lines = asyncio.StreamReader(limit=1 << 24)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)

    async def serve(line: bytes) -> None:
        print(json.dumps(await answer(driver, json.loads(line))), file=responses, flush=True)

    serving = set()
    while line := await lines.readline():
        task = asyncio.create_task(serve(line))
        serving.add(task)
        task.add_done_callback(serving.discard)


if __name__ == "__main__":
    asyncio.run(main())
