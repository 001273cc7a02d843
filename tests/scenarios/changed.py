"""An application whose workflow takes another path when it is replayed. It exits when the server has recorded that."""

import asyncio
import os
from datetime import timedelta

from temporalio import workflow
from temporalio.client import Client
from temporalio.worker import UnsandboxedWorkflowRunner, Worker


@workflow.defn
class Changed:
    @workflow.run
    async def run(self):
        if workflow.unsafe.is_replaying():
            await workflow.execute_activity("other", start_to_close_timeout=timedelta(minutes=1))
        await workflow.sleep(0.1)


async def main():
    client = await Client.connect(os.environ["TEMPORAL_ADDRESS_A"])
    options = {"workflow_runner": UnsandboxedWorkflowRunner(), "max_cached_workflows": 0, "debug_mode": True}
    async with Worker(client, task_queue="q", workflows=[Changed], **options):
        handle = await client.start_workflow(Changed.run, id="one", task_queue="q")
        async for event in handle.fetch_history_events(wait_new_event=True):
            if event.HasField("workflow_task_failed_event_attributes"):
                os._exit(0)


asyncio.run(main())
