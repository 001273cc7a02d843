"""Compares what each cluster claims with what a write and a comparison of the data show."""

import json
import re

from harness import expect

from .deployment import Deployment

EARLIER_WRITES, LATER_WRITES = 200, 20


class Claims(Deployment):
    async def begin(self, options="", places="wba"):
        await self.deploy(options, places, has_links=True)
        self.assertTrue(await self.write("a"))
        await self.output("meridian replication verify shop")

    async def check(self, **headlines):
        """Waits until each cluster that answers has noticed what has happened. From then on, every claim must hold."""

        async def noticed():
            for at, pattern in headlines.items():
                headline = (await self.status(at))["headline"]
                expect(re.fullmatch(pattern, headline), f"{at} says: {headline}")

        await self.eventually("the headlines", noticed)
        writes = {at: await self.write(at) for at in headlines}
        for at in headlines:
            await self.check_status(at, writes)
            await self.check_plans(at)

    async def check_status(self, at, writes):
        done = await self.command("meridian status --exit-code -o json", at)
        status, about = json.loads(done.stdout), f"at {at}, with the writes {writes}: {done.stdout}"
        availability = next((it["availability"] for it in status["namespaces"]), "unknown")
        self.assertEqual(availability == "served", writes[at], about)
        self.assertEqual(done.returncode != 4, writes[at], about)
        self.assertFalse(availability == "not-served" and any(writes.values()), about)
        self.assertEqual((await self.page(at, "/namespaces/shop/served"))[0] == 200, writes[at], about)
        is_up = any(it["name"] == at and it["state"] == "up" for it in status["clusters"])
        self.assertEqual((await self.page(at, "/routable"))[0] == 200, writes[at] and is_up, about)
        _, metrics = await self.page(at, "/metrics", is_metrics=True)
        self.assertEqual(not re.search(r'^health_findings.*level="critical"', metrics, re.M), writes[at], about)

    async def check_plans(self, at):
        plans = [f"{words} {name}" for name in "ab" for words in ("failover shop --to", "evacuate", "failback")]
        said = "".join([(await self.command(f"meridian {plan} --plan", at)).stdout for plan in plans])
        if re.search("failover: safe|lack nothing|have all data", said):
            verified = await self.command("meridian replication verify shop", at)
            self.assertEqual(verified.returncode, 0, f"at {at}: {said}{verified.stdout}{verified.stderr}")
        if "failover: safe" in said:
            self.assertTrue(await self.write(at), said)

    async def follow_advice(self, at, expected):
        """Runs the first command that `status` advises, and returns its output."""
        advised = next(it["command"] for it in (await self.status(at))["findings"] if it["command"])
        self.assertRegex(advised, expected)
        return await self.output(advised + " --yes" * bool(re.search("--force|replace", advised)), at)

    async def fail_back(self):
        await self.eventually("a to catch up", lambda: self.output("meridian failover shop --to a --plan", "b"))
        self.assertIn("1 of 1 namespace moved", await self.output("meridian failback a", "b"))
        await self.until_healthy()
        await self.check(a="Nothing is down.*", b="Nothing is down.*")

    async def lose_the_region_again(self):
        """After a replacement and a failback: what the new database acknowledges must outlive it."""
        for _ in range(LATER_WRITES):
            self.assertTrue(await self.write("a"))
        await self.output("meridian replication verify shop")
        self.kill("a")
        await self.output("meridian evacuate a --force --yes", "b")

        async def has_every_write():
            stored = {run.id async for run in (await self.client("b")).list_workflows()}
            expect(self.started <= stored, f"b lacks {len(self.started - stored)} of {len(self.started)} workflows")

        await self.eventually("every acknowledged start", has_every_write)

    async def write_much(self):
        """The old database gets further in its task IDs than the new one will."""
        for _ in range(EARLIER_WRITES):
            self.assertTrue(await self.write("a"))
        await self.output("meridian replication verify shop")

    def lose_database(self):
        self.kill("a")
        for file in (self.folder / "a").glob("meridian.db*"):
            file.unlink()
        self.start("a")
