"""What operators are told in each outage of a deployment with a quorum and zero RPO."""

import resource

from .claims import Claims

MOVED = r"shop moved to b \d+ s ago; nothing lost\."


class Automatic(Claims):
    async def test_killed(self):
        await self.begin()
        self.kill("a")
        self.assertTrue(await self.write("b", seconds=60), "the standby holds the call")
        await self.check(b=f"a is down; {MOVED}")
        await self.follow_advice("b", "quorum status")
        self.start("a")
        await self.fail_back()

    async def test_frozen(self):
        await self.begin()
        self.freeze("a")
        self.assertTrue(await self.write("b", seconds=60), "the standby repeats the call")
        await self.check(b=f"a is down; {MOVED}")
        self.assertEqual((await self.status("default"))["cluster"], "b", "the first of several addresses is frozen")
        self.thaw("a")
        await self.fail_back()

    async def test_cut_off(self):
        await self.begin()
        self.cut_off("a")
        await self.check(
            a="a reaches nobody, and may be the one that is cut off; unknown: shop.", b=f"a is down; {MOVED}"
        )
        self.assertRegex(await self.follow_advice("a", "status --address"), MOVED)
        self.assertEqual((await self.status("default"))["cluster"], "b", "the first of several addresses is cut off")
        self.links.heal()
        await self.fail_back()

    async def test_one_link_cut(self):
        await self.begin()
        self.cut_off("a", others="b")
        await self.check(a="the link between a and b is cut.", b="the link between b and a is cut; unknown: shop.")
        self.assertIn("as seen by cluster a", await self.follow_advice("b", "status --address"))

    async def test_database_full(self):
        await self.begin()
        self.fill_disk("a")
        await self.check(a="a cannot write; shop moved to b, which a has not recorded.", b=f"a cannot write; {MOVED}")
        self.fill_disk("a", resource.RLIM_INFINITY)
        await self.fail_back()

    async def test_database_empty(self):
        await self.begin()
        await self.write_much()
        self.lose_database()
        await self.check(a="a has another database.", b=f"a has another database; {MOVED}")
        await self.follow_advice("b", "cluster replace a")
        await self.fail_back()
        await self.lose_the_region_again()

    async def test_replica_missing(self):
        await self.begin("--durability remote-or-wait")
        self.freeze("b")
        await self.check(a="b is down; not served: shop.")
        await self.follow_advice("a", "--durability remote")
        await self.check(a="b is down.")

    async def test_second_outage_before_the_failback(self):
        await self.begin()
        await self.output("meridian evacuate a", "a")
        self.freeze("b")
        await self.check(a="b is down; not served: shop.")
        await self.follow_advice("a", "failback a --force")
        await self.check(a="b is down; shop moved to a [^;]*;[^;]*")
