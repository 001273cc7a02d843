"""The application of the tests of split namespaces."""

from datetime import timedelta

from temporalio import activity, workflow


@activity.defn
async def echo(text: str) -> str:
    return text


@workflow.defn(sandboxed=False)
class Order:
    @workflow.run
    async def run(self) -> str:
        name = workflow.info().workflow_id
        return await workflow.execute_activity(echo, name, start_to_close_timeout=timedelta(seconds=30))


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
