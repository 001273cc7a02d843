"""Runs short workflows, a few at a time, until it is asked to stop. Then it prints how many were completed.

    python load.py NAMESPACE ADDRESS...

Each address has a worker. A call is repeated until it succeeds, as an application would do.
"""

import asyncio
import contextlib
import itertools
import os
import signal
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "sdk/python"))

from temporalio.client import Client  # noqa: E402
from temporalio.common import WorkflowIDReusePolicy  # noqa: E402
from temporalio.exceptions import WorkflowAlreadyStartedError  # noqa: E402
from temporalio.service import RPCError  # noqa: E402
from temporalio.worker import Worker  # noqa: E402

import activities  # noqa: E402
import workflows  # noqa: E402

QUEUE = "load"
AT_ONCE = 4


async def complete(clients, name):
    """Run one workflow to its end, whatever happens to the clusters meanwhile."""
    for client in itertools.cycle(clients):
        try:
            # A retry must not start a second run when the first has completed meanwhile.
            once = WorkflowIDReusePolicy.REJECT_DUPLICATE
            handle = await client.start_workflow("Greeting", "you", id=name, task_queue=QUEUE, id_reuse_policy=once)
        except WorkflowAlreadyStartedError:
            handle = client.get_workflow_handle(name)
        except RPCError:
            await asyncio.sleep(0.1)
            continue
        try:
            return await asyncio.wait_for(handle.result(), 5)
        except RPCError, TimeoutError:
            continue


async def main(namespace, *addresses):
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    clients = [await Client.connect(address, namespace=namespace) for address in addresses]
    known = {"workflows": [workflows.Greeting], "activities": [activities.greet]}
    workers = contextlib.AsyncExitStack()
    for client in clients:
        await workers.enter_async_context(Worker(client, task_queue=QUEUE, **known))
    names = (f"load-{number}" for number in itertools.count())

    async def run():
        completed = 0
        while not stop.is_set():
            answer = await complete(clients, next(names))
            assert answer == "Hello, you!", answer
            completed += 1
            await asyncio.sleep(0.05)
        return completed

    completed = sum(await asyncio.gather(*(run() for _ in range(AT_ONCE))))
    print(f"completed {completed}", flush=True)
    # Python may abort when it ends while threads of the SDK still run.
    os._exit(0)


asyncio.run(main(*sys.argv[1:]))
