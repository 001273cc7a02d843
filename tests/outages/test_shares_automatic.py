"""A split namespace that the quorum governs."""

import asyncio
import contextlib
import itertools
import json
import shutil
from datetime import timedelta

from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.workflowservice.v1 import SignalWorkflowExecutionRequest
from temporalio.client import WorkflowExecutionStatus
from temporalio.common import WorkflowIDReusePolicy
from temporalio.exceptions import WorkflowAlreadyStartedError
from temporalio.service import RPCError

from harness import DEADLINE, expect

from .share_workflows import Buyer, Inbox, Ledger
from .split import QUEUE, Split

REJECT_DUPLICATE = WorkflowIDReusePolicy.REJECT_DUPLICATE
REGIONS = {"us": "a", "eu": "b"}
SPLIT, ALL_IN_A = ":0-99:a eu-:0-99:b", ":0-99:a eu-:0-99:a"


class Governed(Split):
    places = "wba"

    @contextlib.asynccontextmanager
    async def repeating(self, *actions):
        """Calls each action with a rising number, several times a second."""
        stop = asyncio.Event()

        async def repeat(action):
            for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                tasks.create_task(action(number))
                await asyncio.sleep(0.4)

        async with asyncio.TaskGroup() as tasks:
            for action in actions:
                tasks.create_task(repeat(action))
            yield
            stop.set()

    async def until_more(self, what, items, count=3):
        before = len(items)

        async def check():
            expect(before + count <= len(items), f"{len(items) - before} of {count}")

        await self.eventually(what, check)


class Remote(Governed):
    async def signal(self, at, region, item):
        """Whether one attempt is acknowledged."""
        request = SignalWorkflowExecutionRequest(
            namespace="shop",
            workflow_execution=WorkflowExecution(workflow_id=f"{region}-ledger"),
            signal_name="add",
            input={"payloads": self.clients[at].data_converter.payload_converter.to_payloads([item])},
            request_id=item,
        )
        try:
            await self.clients[at].workflow_service.signal_workflow_execution(request, timeout=timedelta(seconds=5))
        except RPCError:
            return False
        return True

    async def lose_b(self, fault, repair):
        await self.output("meridian policy shop --durability remote")
        await self.split()
        await self.until_healthy()
        self.links.latency, a = 0.05, self.clients["a"]
        for at in "ab":
            await self.work(at)
        ledgers = {it: await a.start_workflow(Ledger.run, id=f"{it}-ledger", task_queue=QUEUE) for it in REGIONS}
        signals, tickets = {it: [] for it in REGIONS}, {it: {} for it in REGIONS}

        async def send(number):
            for region, at in REGIONS.items():
                if await self.signal(at, region, item := f"signal {number}"):
                    signals[region].append(item)

        async def buy(number):
            here, there = ("us", "eu") if number % 2 else ("eu", "us")
            name = f"{here}-buyer-{number}"
            buyer = await self.eventually(name, lambda: start(name, there))
            tickets[there][name] = await self.eventually(f"the result of {name}", buyer.result)

        async def start(name, region):
            with contextlib.suppress(WorkflowAlreadyStartedError):
                await a.start_workflow(Buyer.run, region, id=name, task_queue=QUEUE, id_reuse_policy=REJECT_DUPLICATE)
            return a.get_workflow_handle(name)

        # All of this is checked while `b` is away, so that it cannot deliver what was missing.
        async with self.repeating(send, buy):
            await self.until_more("tickets", tickets["eu"])
            fault("b")
            await self.until_shares(ALL_IN_A, "a")
            await self.until_more("tickets after the takeover", tickets["eu"])
        for region, ledger in ledgers.items():
            await ledger.signal(Ledger.add, "end")
            items = await asyncio.wait_for(ledger.result(), DEADLINE)
            self.assertEqual(len(items), len(set(items)))
            self.assertLessEqual({*signals[region], *tickets[region].values()}, set(items))
            for buyer, ticket in tickets[region].items():
                self.assertEqual(await a.get_workflow_handle(f"{region}-for-{buyer}").result(), ticket)
        self.assertTrue(signals["eu"])

        repair("b")
        await self.eventually("b", lambda: self.output("meridian failover shop --prefix eu- --to b --plan", "a"))
        await self.output("meridian failback b", "a")
        await self.until_shares(SPLIT)
        await self.order("b", "eu-after")
        await self.until_healthy()
        (policy,) = json.loads(await self.output("meridian policy shop -o json", "a"))["policies"]
        self.assertEqual([(it["active"], it["confirmed_by"]) for it in policy["shares"]], [("a", "b"), ("b", "a")])
        self.assertRegex(
            await self.output("meridian policy shop", "a"), r'\nshop +prefix "eu-" +b +remote \(replica: a\)'
        )
        self.assertEqual((await self.placement("a", "-w us-ledger"))["failover_version"], 1)

    async def test_a_region_is_killed(self):
        await self.lose_b(self.kill, self.start)

    async def test_a_region_is_frozen(self):
        await self.lose_b(self.freeze, self.thaw)

    async def test_a_region_is_cut_off(self):
        await self.lose_b(self.cut_off, lambda _: self.links.heal())

    async def until_replicas(self, expected):
        async def check():
            (policy,) = json.loads(await self.output("meridian policy shop -o json", "a"))["policies"]
            found = {it["active"]: it["confirmed_by"] for it in policy["shares"]}
            expect(found == expected, f"the replicas are {found}")

        await self.eventually(f"the replicas {expected}", check)

    async def test_a_restored_region_takes_over_while_its_own_share_waits_for_an_operator(self):
        await self.output("meridian policy shop --durability remote")
        await self.split()
        await self.until_replicas({"a": "b", "b": "a"})
        await self.output("meridian store backup --from b/meridian.db --to backup.db")
        for name in "us-inbox", "eu-inbox":
            await self.clients["a"].start_workflow(Inbox.run, id=name, task_queue=QUEUE)

        # Each region drops its replica, and b is restored before it has one again.
        self.cut_off("b", others="a")
        for region, at in REGIONS.items():
            await self.clients[at].start_workflow(Inbox.run, id=f"{region}-alone", task_queue=QUEUE)
        await self.until_replicas({"a": None, "b": None})
        self.kill("b")
        for file in (self.folder / "b").glob("meridian.db*"):
            file.unlink()
        shutil.copy(self.folder / "backup.db", self.folder / "b/meridian.db")
        self.links.heal()
        self.start("b")
        await self.until_replicas({"a": "b", "b": None})
        await self.clients["a"].get_workflow_handle("us-inbox").signal(Inbox.add, "confirmed")

        self.kill("a")
        await self.until_shares(":0-99:b eu-:0-99:b", "b")
        await self.work("b")
        us, eu = (self.clients["b"].get_workflow_handle(it) for it in ("us-inbox", "eu-inbox"))
        self.assertEqual(await asyncio.wait_for(us.result(), DEADLINE), "confirmed")
        await self.order("b", "us-after")
        self.assertFalse(await self.signal("b", "eu", "refused"))
        refused = await self.command("meridian placement shop --coalesce", "b")
        self.assertIn("wait for an operator", refused.stderr)
        suspended = await eu.describe()
        self.assertEqual((suspended.status, suspended.history_length), (WorkflowExecutionStatus.RUNNING, 2))
        pages = [await self.page("b", f"/namespaces/shop/{it}") for it in ("served", "routable")]
        self.assertEqual([status for status, _ in pages], [503, 200], pages)
        self.assertIn("meridian quorum pause -n shop", (await self.command("meridian doctor", "b")).stdout)

        await self.output("meridian quorum pause -n shop", "b")
        await self.eventually("a signal", lambda: eu.signal(Inbox.add, "accepted"))
        self.assertEqual(await asyncio.wait_for(eu.result(), DEADLINE), "accepted")


class Local(Governed):
    async def test_the_surviving_share_has_no_failed_call_and_the_split_returns_by_itself(self):
        await self.output("meridian policy shop --durability local --returns --minimum-stay 2s")
        outcomes = []

        async def write(_):
            outcomes.append(await self.write("a"))

        async with self.repeating(write):
            await self.split()
            await self.until_healthy()
            self.kill("b")
            await self.until_shares(ALL_IN_A, "a")
            await self.until_more("writes after the takeover", outcomes)
            self.start("b")
            await self.until_shares(SPLIT)
        self.assertEqual(set(outcomes), {True})
        self.assertIn('shop (prefix "eu-")', await self.output("meridian quorum journal", "a"))

    async def test_a_drill_on_a_share_leaves_automatic_failover_in_force(self):
        await self.output("meridian policy shop --durability remote")
        await self.output("meridian drill run shop --to b --percent 5 --stay 1s", "a")
        await self.until_shares(":0-4:a :5-99:a")
        await self.until_healthy()
        self.kill("a")
        await self.until_shares(":0-99:b", "b")
        await self.work("b")
        await self.order("b", "after")
