"""A namespace that is active in two regions."""

import asyncio
import json

from temporalio.exceptions import WorkflowAlreadyStartedError

from harness import DEADLINE, expect

from .share_workflows import Inbox, Order, Parent
from .split import QUEUE, Split


class Shares(Split):
    async def test_an_id_has_one_run_wherever_it_is_started(self):
        await self.split()
        self.links.latency = 0.05
        limit = asyncio.Semaphore(50)

        async def start(at, name):
            try:
                return (await self.clients[at].start_workflow(Order.run, id=name, task_queue="nobody")).result_run_id
            except WorkflowAlreadyStartedError:
                return None

        async def race(name):
            async with limit:
                return [run for run in await asyncio.gather(start("a", name), start("b", name)) if run]

        runs = await asyncio.gather(*(race(f"{['eu', 'us'][number % 2]}-{number}") for number in range(1000)))
        self.assertEqual([len(it) for it in runs], [1] * 1000)

        async def count():
            for client in self.clients.values():
                expect((found := (await client.count_workflows()).count) == 1000, found)

        await self.eventually("both regions to list each run", count)

    async def test_workers_of_one_region_serve_both_shares(self):
        await self.split()
        await self.work("a")
        await asyncio.gather(*(self.order(at, f"{prefix}-{at}") for at in "ab" for prefix in ("eu", "us")))
        for parent, child in [("eu-parent", "us-child"), ("us-parent", "eu-child")]:
            result = self.clients["a"].execute_workflow(Parent.run, child, id=parent, task_queue=QUEUE)
            self.assertEqual(await asyncio.wait_for(result, DEADLINE), parent)
            self.assertEqual(await self.clients["b"].get_workflow_handle(child).query(Inbox.count), 1)
        await self.output("meridian replication verify shop")

    async def lose_b(self, fault, repair):
        await self.split()
        for at in "ab":
            await self.work(at)
        inbox = await self.clients["a"].start_workflow(Inbox.run, id="eu-inbox", task_queue=QUEUE)
        await self.output("meridian replication verify shop")
        async with self.load():
            fault("b")
            await self.order("a", "us-during")

            async def noticed():
                expect("b is down" in (headline := (await self.status("a"))["headline"]), headline)

            await self.eventually("the outage", noticed)
            self.assertNotEqual((await self.status("a"))["namespaces"][0]["availability"], "served")
            pages = ("/namespaces/shop/served", "/namespaces/shop/active", "/routable")
            self.assertEqual([(await self.page("a", path))[0] for path in pages], [503, 200, 200])
            await self.output("meridian evacuate b --force --yes", "a")
            await self.until_shares(":0-99:a eu-:0-99:a", "a")
            await inbox.signal(Inbox.add, "moved")
            self.assertEqual(await asyncio.wait_for(inbox.result(), DEADLINE), "moved")
            repair("b")
            await self.eventually("b", lambda: self.output("meridian failover shop --prefix eu- --to b --plan", "a"))
            await self.output("meridian failback b", "a")
        await self.until_shares(":0-99:a eu-:0-99:b")
        # The surviving share has never moved.
        self.assertEqual((await self.placement("a", "-w us-during"))["failover_version"], 1)
        await self.order("b", "eu-after")
        await self.until_healthy()

    async def test_a_region_is_killed(self):
        await self.lose_b(self.kill, self.start)

    async def test_a_region_is_frozen(self):
        await self.lose_b(self.freeze, self.thaw)

    async def test_a_region_is_cut_off(self):
        await self.lose_b(self.cut_off, lambda _: self.links.heal())

    async def test_local_workflows_need_no_other_region(self):
        await self.split()
        for at in "ab":
            await self.work(at)
        self.cut_off("a")
        for at, prefix in [("a", "us"), ("b", "eu")]:
            await self.order(at, f"{prefix}-order")
            name = f"{prefix}-parent"
            result = self.clients[at].execute_workflow(Parent.run, f"{prefix}-child", id=name, task_queue=QUEUE)
            self.assertEqual(await asyncio.wait_for(result, DEADLINE), name)

    async def test_named_placements(self):
        policy = "policies: {shop: {mode: manual, placements: {europe: {prefix: eu-, order: [b, a]}}}}"
        (self.folder / "policy.yaml").write_text(policy)
        for expected in (", changed", ", unchanged"):
            self.assertIn(expected, await self.output("meridian apply -f policy.yaml", "a"))
        self.assertEqual(await self.shares("a"), ":0-99:a")
        refused = await self.command("meridian failover shop --placement asia --to b", "a")
        self.assertIn('has none named "asia"', refused.stderr)
        await self.output("meridian failover shop --placement europe --to b", "a")
        named = {"name": "europe", "ids": 'prefix "eu-"', "active": ["b"], "order": ["b", "a"]}
        self.assertEqual((await self.placement("a"))["named"], [named])
        self.assertIn('b has prefix "eu-"', await self.output("meridian status", "a"))
        self.assertIn("is split", (await self.command("meridian placement shop --coalesce")).stderr)
        await self.output("meridian failover shop --to b")
        await self.until_shares(":0-99:b")

    async def test_a_drill_moves_only_its_share(self):
        await self.work("a")
        for options in ("", "--forced"):
            line = f"meridian drill run shop --to b --percent 5 --stay 1s --workers {QUEUE} -o json {options}"
            (trial,) = json.loads(await self.output(line, "a"))["namespaces"]
            self.assertEqual((trial["percent"], trial["signals"]["lost"], trial["signals"]["doubled"]), (5, 0, 0))
            await self.until_shares(":0-4:a :5-99:a")
            self.assertEqual((await self.placement())["entries"][1]["failover_version"], 1)
        self.assertNotIn("split", await self.output("meridian status", "a"))
        await self.output("meridian placement shop --coalesce", "a")
        await self.until_shares(":0-99:a")
