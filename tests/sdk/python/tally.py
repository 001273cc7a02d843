"""A client and a worker with one address, the SDK's defaults, and the certificates of `meridian init`.

Run it in the folder `application`. It reads lines of `TAG COMMAND WORKFLOW [ITEM]`, works on them concurrently, and
prints `TAG ok RESULT` or `TAG failed ERROR`. The Go and Java programs of this name do the same.
"""

import asyncio
import sys
from datetime import timedelta

from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.envconfig import ClientConfig
from temporalio.exceptions import TemporalError
from temporalio.worker import UnsandboxedWorkflowRunner, Worker


@activity.defn
async def echo(text):
    return text


@workflow.defn
class Tally:
    """Returns the items of its signals, after one that is `close`, or at once."""

    def __init__(self):
        self.items = []

    @workflow.run
    async def run(self, waits):
        await workflow.wait_condition(lambda: not waits or "close" in self.items)
        return await workflow.execute_activity(echo, ",".join(self.items), start_to_close_timeout=timedelta(seconds=10))

    @workflow.signal
    def add(self, item):
        self.items.append(item)


async def serve(client, tag, command, name, item=None):
    result = ""
    try:
        if command in ("open", "start"):
            await client.start_workflow(Tally.run, command == "open", id=name, task_queue="python")
        elif command == "signal":
            await client.get_workflow_handle(name).signal(Tally.add, item)
        else:
            result = await client.get_workflow_handle(name).result()
        print(tag, "ok", result, flush=True)
    except TemporalError as error:
        print(tag, "failed", repr(error), flush=True)


async def main():
    client = await Client.connect(**ClientConfig.load_client_connect_config(config_file="temporal.toml"))
    runner = UnsandboxedWorkflowRunner()
    worker = Worker(client, task_queue="python", workflows=[Tally], activities=[echo], workflow_runner=runner)
    async with worker, asyncio.TaskGroup() as calls:
        while line := await asyncio.to_thread(sys.stdin.readline):
            calls.create_task(serve(client, *line.split()))


asyncio.run(main())
