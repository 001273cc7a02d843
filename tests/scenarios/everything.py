"""An application with a signal, an update, a child and a timer, which survives the loss of each."""

import asyncio
import os
from datetime import timedelta

from temporalio import workflow
from temporalio.client import Client
from temporalio.worker import Worker


@workflow.defn(sandboxed=False)
class Child:
    @workflow.run
    async def run(self):
        pass


@workflow.defn(sandboxed=False)
class Parent:
    def __init__(self):
        self.inputs = set()

    @workflow.run
    async def run(self):
        await workflow.wait_condition(lambda: len(self.inputs) == 2)
        await workflow.execute_child_workflow(Child.run)
        await workflow.sleep(timedelta(milliseconds=100))

    @workflow.signal
    def approve(self):
        self.inputs.add("approve")

    @workflow.update
    def amend(self):
        self.inputs.add("amend")


async def main():
    client = await Client.connect(os.environ["TEMPORAL_ADDRESS"], namespace=os.environ["TEMPORAL_NAMESPACE"])
    async with Worker(client, task_queue="all", workflows=[Parent, Child]):
        parent = await client.start_workflow(Parent.run, id="parent", task_queue="all")
        await parent.execute_update(Parent.amend)
        await parent.signal(Parent.approve)
        await parent.result()
    # During the interpreter's shutdown, a thread of the SDK can abort Python.
    os._exit(0)


if __name__ == "__main__":
    asyncio.run(main())
