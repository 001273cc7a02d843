"""The application of the tests of split namespaces."""

from datetime import timedelta

import nexusrpc
from nexusrpc.handler import service_handler
from temporalio import activity, nexus, workflow
from temporalio.exceptions import ApplicationError


@activity.defn
async def echo(text: str) -> str:
    return text


async def echo_own_id() -> str:
    """An order can move after this step, so a variant of the order that skipped the step would fail its replay."""
    name = workflow.info().workflow_id
    return await workflow.execute_activity(echo, name, start_to_close_timeout=timedelta(seconds=30))


@workflow.defn(sandboxed=False)
class Order:
    @workflow.run
    async def run(self) -> str:
        return await echo_own_id()


@workflow.defn(sandboxed=False)
class Inbox:
    """Returns its first signal."""

    def __init__(self) -> None:
        self.items: list[str] = []

    @workflow.run
    async def run(self) -> str:
        await workflow.wait_condition(lambda: bool(self.items))
        return self.items[0]

    @workflow.signal
    def add(self, item: str) -> None:
        self.items.append(item)

    @workflow.query
    def count(self) -> int:
        return len(self.items)


@workflow.defn(sandboxed=False)
class Parent:
    @workflow.run
    async def run(self, child_id: str) -> str:
        child = await workflow.start_child_workflow(Inbox.run, id=child_id)
        await child.signal(Inbox.add, workflow.info().workflow_id)
        return await child


@workflow.defn(name="Order", sandboxed=False)
class BrokenOrder:
    """Fails every workflow task."""

    @workflow.run
    async def run(self) -> str:
        raise RuntimeError("this region is misconfigured")


@workflow.defn(name="Order", sandboxed=False)
class FailingOrder:
    """Completes its tasks, and fails the workflow."""

    @workflow.run
    async def run(self) -> str:
        await echo_own_id()
        raise ApplicationError("this region cannot reach its database")


@workflow.defn(name="Order", sandboxed=False)
class HangingOrder:
    """Completes its tasks, and waits until the workflow times out."""

    @workflow.run
    async def run(self) -> str:
        await echo_own_id()
        await workflow.wait_condition(lambda: False)
        return ""


@workflow.defn(sandboxed=False)
class Ledger:
    """Keeps its signals, until one is `end`."""

    def __init__(self) -> None:
        self.items: list[str] = []

    @workflow.run
    async def run(self) -> list[str]:
        await workflow.wait_condition(lambda: "end" in self.items)
        return self.items[:-1]

    @workflow.signal
    def add(self, item: str) -> None:
        self.items.append(item)


@workflow.defn(sandboxed=False)
class Ticket:
    """Returns something that it would not return again if its history were lost."""

    @workflow.run
    async def run(self) -> str:
        return workflow.info().run_id


@workflow.defn(sandboxed=False)
class Buyer:
    """Gets a ticket from a child in a region, and signals it to that region's ledger."""

    @workflow.run
    async def run(self, region: str) -> str:
        ticket = await workflow.execute_child_workflow(Ticket.run, id=f"{region}-for-{workflow.info().workflow_id}")
        await workflow.get_external_workflow_handle(f"{region}-ledger").signal("add", ticket)
        return ticket


@nexusrpc.service
class Shop:
    order: nexusrpc.Operation[str, str]


@service_handler(service=Shop)
class ShopHandler:
    @nexus.workflow_run_operation
    async def order(self, context: nexus.WorkflowRunOperationContext, name: str) -> nexus.WorkflowHandle[str]:
        return await context.start_workflow(Order.run, id=name)


@workflow.defn(sandboxed=False)
class Customer:
    """Has the endpoint `shop` run an order."""

    @workflow.run
    async def run(self, name: str) -> str:
        return await workflow.create_nexus_client(service=Shop, endpoint="shop").execute_operation(Shop.order, name)
