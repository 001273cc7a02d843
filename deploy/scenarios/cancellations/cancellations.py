"""An order is shipped unless it is cancelled in time. The shop replies before the workflow has recorded that."""

from dataclasses import dataclass, field
from datetime import timedelta

from temporalio import activity, workflow
from temporalio.client import Client, WorkflowHandle
from temporalio.service import RPCError, RPCStatusCode

TIMEOUT = timedelta(seconds=5)
TIME_TO_CANCEL = timedelta(seconds=5)


@dataclass
class Warehouse:
    """Stands for an outside service. It ships an order once."""

    shipped: set[str] = field(default_factory=set)

    @activity.defn
    async def ship(self, order: str) -> None:
        self.shipped.add(order)


@workflow.defn
class Delivery:
    def __init__(self) -> None:
        self.is_cancelled = False

    @workflow.run
    async def run(self, order: str) -> str:
        try:
            await workflow.wait_condition(lambda: self.is_cancelled, timeout=TIME_TO_CANCEL)
        except TimeoutError:
            await workflow.execute_activity_method(Warehouse.ship, order, start_to_close_timeout=TIMEOUT)
            return "shipped"
        return "cancelled"

    @workflow.query
    def status(self) -> str:
        return "cancelled" if self.is_cancelled else "ordered"

    @workflow.signal
    def cancel(self) -> None:
        self.is_cancelled = True


async def cancel_order(client: Client, order: str, is_fixed: bool) -> str:
    """The handler of the shop's API. Returns the reply to the customer."""
    delivery: WorkflowHandle[Delivery, str] = client.get_workflow_handle(order, result_type=str)
    try:
        await delivery.signal(Delivery.cancel)
    except RPCError as error:
        if error.status != RPCStatusCode.NOT_FOUND:
            raise
        return await delivery.result()
    # An acknowledged signal is only in the active region, and the workflow has not acted on it yet. The fix replies
    # with what the workflow has decided. Only `durability: remote` also protects that decision from a region's loss.
    return await delivery.result() if is_fixed else "cancelled"
