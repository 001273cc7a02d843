"""A Nexus service, and a workflow that calls it. The other SDKs have the same under the same names."""

import asyncio

import nexusrpc
from nexusrpc.handler import StartOperationContext, service_handler, sync_operation
from temporalio import nexus, workflow
from temporalio.exceptions import CancelledError, NexusOperationError


@workflow.defn
class Transfer:
    @workflow.run
    async def run(self, amount: int) -> int:
        """Returns its amount after a short delay. Without an amount, waits until it is cancelled."""
        await workflow.sleep(0.2 if amount else 3600)
        return amount


@service_handler(name="bank")
class Bank:
    @sync_operation
    async def double(self, _: StartOperationContext, amount: int) -> int:
        if amount < 0:
            raise nexusrpc.HandlerError("negative", type=nexusrpc.HandlerErrorType.BAD_REQUEST)
        return 2 * amount

    @nexus.workflow_run_operation
    async def transfer(self, context: nexus.WorkflowRunOperationContext, amount: int) -> nexus.WorkflowHandle[int]:
        return await context.start_workflow(Transfer.run, amount, id=f"transfer-{context.request_id}")


@workflow.defn
class Customer:
    """Calls the bank repeatedly until it is asked to leave. One more operation runs throughout."""

    def __init__(self) -> None:
        self.results: list[int] = []
        self.leaves = False

    @workflow.run
    async def run(self) -> list[list[int] | bool]:
        bank = workflow.create_nexus_client(service="bank", endpoint="bank")
        standing = await bank.start_operation("transfer", 0)
        while not self.leaves:
            doubled = await bank.execute_operation("double", len(self.results) + 1)
            self.results.append(await bank.execute_operation("transfer", doubled))
        standing.cancel()
        stopped, refused = await asyncio.gather(standing, bank.execute_operation("double", -1), return_exceptions=True)
        return [
            self.results,
            isinstance(stopped, NexusOperationError) and isinstance(stopped.cause, CancelledError),
            isinstance(refused, NexusOperationError) and isinstance(refused.cause, nexusrpc.HandlerError),
        ]

    @workflow.signal
    def leave(self) -> None:
        self.leaves = True
