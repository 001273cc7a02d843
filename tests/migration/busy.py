"""Migrations from a Temporal in use: load, a retention of seconds, deletions, slow workflow tasks, a list that lags,
a rate limit, GOAWAY every two seconds, and a proxy in front."""

import asyncio
import contextlib
import itertools
from collections import Counter

from temporalio.service import RPCError

from harness import TESTS, expect, free_port, start, until

from . import temporal
from .leftovers import PROMPT_DELETION
from .pair import MERIDIAN, NAMESPACE, SIDES, TEMPORAL, expect_equal, other
from .raw import SHORT_RETENTION, Raw, command

SETTINGS = {
    **SHORT_RETENTION,
    **PROMPT_DELETION,
    "history.retentionTimerJitterDuration": "10s",
    "system.visibilityPersistenceMaxWriteQPS": 8,
    "frontend.namespaceRPS": 50,
    "frontend.keepAliveMaxConnectionAge": "2s",
    "frontend.keepAliveMaxConnectionAgeGrace": "10s",
}
ACCOUNTS = [f"account-{number}" for number in range(3)]
IDLE = [f"idle-{number}" for number in range(60)]
TASK_TIMEOUT = {"workflow_task_timeout": {"seconds": 4}}


class Shop:
    """Orders that finish at once, accounts with slow workflow tasks, and drafts that are deleted."""

    def __init__(self, pair):
        self.sides = {side: Raw(pair.clients[side]) for side in SIDES}
        self.side, self.numbers = TEMPORAL, itertools.count()
        # What was acknowledged.
        self.orders, self.finished, self.deleted, self.signals = set(), set(), set(), set()
        self.worked_on, self.repeated = set(), set()
        self.clients, self.workers = [], []

    def start_clients(self):
        self.clients = [
            asyncio.create_task(self.keep_sending(*it)) for it in ((self.order, 1), (self.draft, 3), (self.signal, 0.2))
        ]

    def start_workers(self, side):
        self.workers += [asyncio.create_task(self.work(self.sides[side])) for _ in range(len(ACCOUNTS) + 1)]

    async def keep_sending(self, send, pause):
        while True:
            side = self.side
            try:
                await send(self.sides[side], next(self.numbers))
            except RPCError:
                self.side = other(side)
            await asyncio.sleep(pause)

    async def order(self, side, number):
        await side.start(f"order-{number}", "shop", **TASK_TIMEOUT)
        self.orders.add(f"order-{number}")

    async def draft(self, side, number):
        await side.start(f"draft-{number}", "nobody")
        await asyncio.sleep(1)
        # As a standby, Temporal would delete only its own copy. It refuses a signal then, so the client moves on.
        await side.signal(f"draft-{number}", "discard")
        await side.delete(f"draft-{number}")
        self.deleted.add(f"draft-{number}")

    async def signal(self, side, number):
        await side.signal(ACCOUNTS[number % len(ACCOUNTS)], f"signal-{number}")
        self.signals.add(f"signal-{number}")

    async def work(self, side):
        while True:
            await asyncio.sleep(0.2)
            with contextlib.suppress(RPCError):
                task = await side.call("poll_workflow_task_queue", task_queue={"name": "shop"})
                if (id := task.workflow_execution.workflow_id) in ACCOUNTS:
                    await asyncio.sleep(1.5)
                    await side.complete(task)
                elif id:
                    self.repeated |= {id} & self.finished
                    self.worked_on.add(id)
                    await side.complete(task, command("complete_workflow_execution"))
                    self.finished.add(id)

    async def go_on(self):
        """Until earlier orders are past their retention."""
        before = len(self.finished)

        async def has_gone_on():
            expect(len(self.finished) >= before + 8, "no orders finish")

        await until("the load", has_gone_on)

    async def check(self, name):
        side = self.sides[name]

        async def has_everything():
            events = [event for id in ACCOUNTS for event in await side.events(id, "workflow_execution_signaled")]
            counts = Counter(event.signal_name for event in events)
            expect_equal({it: counts[it] for it in self.signals if counts[it] != 1}, {}, "the lost or doubled signals")
            expect_equal(self.orders - self.worked_on, set(), "the lost orders")

        await until("all inputs", has_everything)
        for ids, statuses in (
            (IDLE, ["RUNNING"]),
            (self.orders, ["COMPLETED", None]),
            (self.deleted, ["TERMINATED", None]),
        ):
            for id in ids:
                await side.until_status(id, *statuses)
        expect_equal(self.repeated, set(), "the finished orders that ran again")
        print(f"{len(self.signals)} signals, {len(self.orders)} orders, {len(self.deleted)} deletions: all intact")


async def stop(tasks):
    for task in tasks:
        expect(task.cancel(), f"{task} has ended")
    await asyncio.wait(tasks)


async def begin(pair):
    """Returns the application, and the options that name Temporal behind its proxy."""
    pair.temporal.more_settings = SETTINGS
    await pair.start()
    port = free_port(pair.cleanup)
    words = [TESTS / "scratch_servers/proxy", pair.options.proxy, port, pair.temporal.address, pair.folder / "proxy"]
    start(pair.cleanup, pair.folder, *words, log="proxy.log")
    await until("the proxy", lambda: temporal.connect(f"127.0.0.1:{port}"))
    shop = Shop(pair)
    old = shop.sides[TEMPORAL]
    await old.call("update_namespace", config={"workflow_execution_retention_ttl": {"seconds": 3}})
    for id in ACCOUNTS:
        await until("a start", lambda id=id: old.start(id, "shop", **TASK_TIMEOUT))
    shop.start_clients()
    shop.start_workers(TEMPORAL)
    await shop.go_on()
    return shop, [f"--from=127.0.0.1:{port}", f"--namespace={NAMESPACE}"]


async def make_the_list_lag(shop):
    old = shop.sides[TEMPORAL]
    for id in IDLE:
        await until("a start", lambda id=id: old.start(id, "nobody"))
    listed = await old.client.count_workflows("WorkflowId STARTS_WITH 'idle'")
    print(f"Temporal lists {listed.count} of {len(IDLE)} new runs", flush=True)


async def there_and_back(pair):
    shop, source = await begin(pair)
    await make_the_list_lag(shop)
    shop.start_workers(MERIDIAN)
    print(await pair.meridian("migrate", *source), flush=True)
    expect_equal([id for id in IDLE if not await shop.sides[MERIDIAN].status(id)], [], "the runs that were left behind")
    await shop.go_on()
    print(await pair.meridian("migrate", "back", *source), flush=True)
    await shop.go_on()
    await stop(shop.clients)
    await shop.check(TEMPORAL)


async def imported(pair):
    shop, source = await begin(pair)
    print(await pair.meridian("import", *source), flush=True)
    await shop.go_on()
    await make_the_list_lag(shop)
    await stop(shop.clients + shop.workers)
    print(await pair.meridian("import", *source, "--activate"), flush=True)
    shop.start_workers(MERIDIAN)
    await shop.check(MERIDIAN)
