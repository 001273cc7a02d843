"""Clients and workers of three SDKs have one address, and the active region is lost. The times are only printed."""

import asyncio
import itertools
import json
import random
import sys
import time

from harness import DEADLINE, PROVISIONED, TESTS, expect, start_piped

from .deployment import Deployment, require


class Application:
    """A process that tests/sdk/python/tally.py describes, under a steady load."""

    def __init__(self, sdk, process):
        self.sdk, self.process, self.tags, self.pending = sdk, process, itertools.count(), {}
        self.failures, self.acknowledged, self.completions = [], {}, []
        self.reader = asyncio.create_task(self.read())

    async def read(self):
        async for line in self.process.stdout:
            tag, _, reply = line.decode().rstrip("\n").partition(" ")
            if tag in self.pending:
                self.pending.pop(tag).set_result(reply.partition(" ")[::2])

    async def call(self, line):
        """The result, or `None` if the call has failed after the SDK's retries."""
        tag = str(next(self.tags))
        self.pending[tag] = asyncio.get_running_loop().create_future()
        self.process.stdin.write(f"{tag} {line}\n".encode())
        outcome, text = await asyncio.wait_for(self.pending[tag], DEADLINE)
        if outcome != "ok":
            self.failures.append(f"{line}: {text}")
        return text if outcome == "ok" else None

    async def work(self, stop):
        names = [f"{self.sdk}-open-{number}" for number in range(3)]
        for name in names:
            expect(await self.call(f"open {name}") is not None, self.failures)
            self.acknowledged[name] = []
        async with asyncio.TaskGroup() as calls:
            for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                calls.create_task(self.signal(names[number % 3], str(number)))
                calls.create_task(self.complete(f"{self.sdk}-{number}"))
                await asyncio.sleep(0.5)
        for name in names:
            await self.signal(name, "close")

    async def signal(self, name, item):
        if await self.call(f"signal {name} {item}") is not None:
            self.acknowledged[name].append(item)

    async def complete(self, name):
        began = time.monotonic()
        if await self.call(f"start {name}") is not None:
            self.acknowledged[name] = []
            if await self.call(f"result {name}") is not None:
                self.completions.append((began, time.monotonic()))

    def completed_since(self, moment):
        return [ended - moment for began, ended in self.completions if began > moment]


class Applications(Deployment):
    async def launch(self, sdk, *command):
        with (self.folder / f"{sdk}.log").open("w") as log:
            process = await start_piped(self.cleanup, *command, cwd=self.folder / "application", stderr=log)
        return Application(sdk, process)

    async def survive(self, *faults):
        """Each fault hits the active region. Before the next fault, the namespace fails back as soon as it can."""
        require("haproxy", "go", "java")
        await self.deploy(has_links=self.cut_off in faults)
        self.spawn("application", "haproxy -f haproxy-a.cfg")
        await self.eventually("the proxy", lambda: self.output(f"meridian status --address {self.proxy}"))
        java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{PROVISIONED}/java:{PROVISIONED}/java/*"]
        applications = [
            await self.launch("python", sys.executable, TESTS / "sdk/python/tally.py"),
            await self.launch("go", PROVISIONED / "go/driver", "tally", self.proxy),
            await self.launch("java", *java, "Tally", self.proxy),
        ]
        stop, moment = asyncio.Event(), 0
        load = asyncio.gather(*(application.work(stop) for application in applications))

        async def progress():
            for one in applications:
                expect(len(one.completed_since(moment)) >= 5, f"{one.sdk} completes nothing: {one.failures[-3:]}")

        await self.eventually("workflows before the fault", progress)
        await self.until_healthy()
        for number, fault in enumerate(faults):
            if number:
                await self.fail_back(faults[number - 1])
            fault("a")
            moment = time.monotonic()
            await self.eventually("workflows after the fault", progress)
            print(fault.__name__, *(f"{one.sdk} {min(one.completed_since(moment)):.1f} s" for one in applications))
        stop.set()
        await load

        for one in applications:
            print(f"{one.sdk}: {len(one.failures)} failed calls", *one.failures[:3])
            for name, acknowledged in one.acknowledged.items():
                result = await one.call(f"result {name}")
                self.assertIsNotNone(result, one.failures)
                self.assertCountEqual([item for item in result.split(",") if item in acknowledged], acknowledged, name)

    async def fail_back(self, fault):
        if fault == self.kill:
            self.start("a")
        self.thaw("a")
        self.links.heal()
        await self.eventually("the plan", lambda: self.output("meridian failover shop --to a --plan", "b"))
        await self.output("meridian failback a", "b")

        async def is_protected():
            expect(
                json.loads(await self.output("meridian policy shop -o json", "a"))["policies"][0]["confirmed_by"],
                "none",
            )

        await self.eventually("a synchronous replica", is_protected)

    async def test_ten_outages_in_a_row(self):
        await self.survive(*random.Random(1).sample([self.kill, self.freeze, self.cut_off] * 4, 10))

    async def test_the_region_is_killed(self):
        await self.survive(self.kill)

    async def test_the_region_is_frozen(self):
        await self.survive(self.freeze)

    async def test_the_region_is_cut_off(self):
        await self.survive(self.cut_off)
