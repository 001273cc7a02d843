"""What operators are told in each outage of two clusters without a quorum."""

import resource

from .claims import Claims

SILENT = "a is down, or b is cut off"
MOVED = r"shop moved to b \d+ s ago; what a had not replicated is missing\."


class Manual(Claims):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        await self.begin(places="ab")

    async def test_frozen(self):
        self.freeze("a")
        await self.check(b=f"{SILENT}; unknown: shop.")
        await self.follow_advice("b", "evacuate a --force")
        await self.check(b=f"{SILENT}; {MOVED}")
        self.thaw("a")
        await self.fail_back()

    async def test_cut_off(self):
        self.cut_off("a")
        await self.check(a="b is down, or a is cut off.", b=f"{SILENT}; unknown: shop.")
        self.links.heal()
        await self.check(a="Nothing is down.*", b="Nothing is down.*")

    async def test_database_full(self):
        self.fill_disk("a")
        await self.check(a="a cannot write; not served: shop.", b="a cannot write; not served: shop.")
        await self.follow_advice("a", "evacuate a --force --address")
        await self.check(b=f"a cannot write; {MOVED}")
        self.fill_disk("a", resource.RLIM_INFINITY)
        await self.fail_back()

    async def test_database_empty(self):
        await self.write_much()
        self.lose_database()
        await self.check(a="a has another database.", b="a has another database; not served: shop.")
        await self.follow_advice("b", "evacuate a --force")
        await self.check(b=f"a has another database; {MOVED}")
        await self.follow_advice("b", "cluster replace a")
        await self.fail_back()
        await self.lose_the_region_again()

    async def test_second_outage_before_the_failback(self):
        await self.output("meridian evacuate a", "a")
        self.kill("b")
        await self.check(a="b is down, or a is cut off; unknown: shop.")
        await self.follow_advice("a", "failback a --force")
        self.assertTrue(await self.write("a"))

    async def test_silent_connections_are_replaced(self):
        self.assertTrue(await self.write("b"))
        self.links.forget_connections()
        await self.write("b", seconds=60)
        await self.check(a="Nothing is down.*", b="Nothing is down.*")
        self.assertIn("a peer answers again", (self.folder / "b.log").read_text().partition("no response")[2])
