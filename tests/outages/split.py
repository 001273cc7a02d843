"""Two regions that share the namespace `shop`, with workers of the Python SDK."""

import asyncio
import contextlib
import itertools
import json
import logging

from temporalio.worker import Worker

from harness import DEADLINE, expect

from .deployment import Deployment
from .share_workflows import Buyer, Customer, Inbox, Ledger, Order, Parent, ShopHandler, Ticket, echo

QUEUE = "orders"


class Split(Deployment):
    places = "ab"

    async def asyncSetUp(self):
        await super().asyncSetUp()
        logging.getLogger("temporalio").setLevel(logging.ERROR)
        await self.deploy(places=self.places, has_links=True)
        self.clients = {at: await self.client(at) for at in "ab"}

    def worker(self, at, workflows=(Order, Inbox, Parent, Ledger, Ticket, Buyer, Customer)):
        handlers = {"activities": [echo], "nexus_service_handlers": [ShopHandler()]}
        return Worker(self.clients[at], task_queue=QUEUE, workflows=workflows, identity=at, **handlers)

    async def work(self, at):
        await self.cleanup.enter_async_context(self.worker(at))

    async def order(self, at, name):
        result = self.clients[at].execute_workflow(Order.run, id=name, task_queue=QUEUE)
        self.assertEqual(await asyncio.wait_for(result, DEADLINE), name)

    async def placement(self, at="a", options=""):
        return json.loads(await self.output(f"meridian placement shop -o json {options}", at))

    async def shares(self, at):
        """Such as `:0-99:a eu-:0-99:b`."""
        entries = (await self.placement(at))["entries"]
        return " ".join(f"{it['prefix']}:{it['first_bucket']}-{it['last_bucket']}:{it['active']}" for it in entries)

    async def until_shares(self, expected, places="ab"):
        async def check():
            for at in places:
                expect((found := await self.shares(at)) == expected, f"{at} has {found}")

        await self.eventually(f"the shares {expected}", check)

    async def split(self):
        await self.output("meridian failover shop --prefix eu- --to b")
        await self.until_shares(":0-99:a eu-:0-99:b")

    @contextlib.asynccontextmanager
    async def load(self):
        """Orders through `a`, which must all complete. Yields their IDs."""
        names, stop = [], asyncio.Event()

        async def submit():
            for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                names.append(f"order-{number}")
                tasks.create_task(self.order("a", names[-1]))
                await asyncio.sleep(0.2)

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(submit())
            yield names
            stop.set()
