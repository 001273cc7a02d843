"""A namespace gets the name of a deleted one, and nothing else of it."""

import json

from harness import expect

from .deployment import Deployment


class ReusedName(Deployment):
    def init_line(self, witness=True):
        """Other tests run beside this one, so a pause must not count as an outage."""
        return super().init_line(witness).replace(" --detection fast", "")

    async def policies(self, at):
        return json.loads(await self.output("meridian policy shop -o json", at))["policies"]

    async def until_confirmed(self, by, at):
        async def check():
            found = [(it["mode"], it["durability"], it["confirmed_by"]) for it in await self.policies(at)]
            expect(found == [("automatic", "remote", by)], found)

        await self.eventually(f"one policy, with the replica {by}", check)

    async def until_done(self, line, at="default"):
        await self.eventually(line, lambda: self.output(line, at))

    async def test_it_has_its_own_policy_and_its_own_failovers(self):
        await self.deploy("--no-protect")
        for target in "ba":
            await self.until_done(f"meridian failover shop --to {target}")
        # The temporal CLI takes the operator's default profile.
        await self.until_done("temporal operator namespace delete -n shop --yes")
        await self.until_done("temporal operator namespace create -n shop --global --cluster a --cluster b")
        await self.output("meridian policy shop --mode manual", "a")

        # No command names a durability.
        await self.until_done("meridian policy shop --mode automatic", "a")
        await self.output("meridian policy shop --minimum-stay 10m", "a")
        await self.until_confirmed(by="b", at="a")
        self.assertTrue(await self.write("a"))

        self.kill("a")

        async def write():
            expect(await self.write("b"), "b takes no write")

        await self.eventually("the failover", write)
        for name in self.started:
            await (await self.client("b")).get_workflow_handle(name).describe()

        # The deleted namespace has come back to `a` under a higher version, which must not count for this one.
        self.start("a")
        await self.until_confirmed(by="a", at="b")
        await self.until_done("meridian failback a --plan", "b")
        await self.output("meridian failback a", "b")
        await self.until_confirmed(by="b", at="a")
