"""What happens to multi-process clusters in production: losses, an upgrade, and a change of the number of shards."""

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from datetime import timedelta
from functools import partial
from pathlib import Path

from temporalio.service import RPCError

from harness import Failed, earlier_meridian, meridian, until

from .application import LEDGERS
from .deployment import CLUSTERS, NAMESPACE, NO_FORWARDING, WITNESS, other
from .evidence import Input
from .faults import Faults
from .load import Load
from .regions import Regions

# The mode of the deployment in which each operation runs. With synchronous replication, a cluster that is cut off could
# acknowledge nothing whether or not it had a lease.
OPERATIONS = {
    "region-loss": "remote",
    "process-loss": "remote",
    "partition": "automatic",
    "upgrade": "remote",
    "reshard": "remote",
    "replace": "remote",
}

# An upgrade has the smallest clusters that can be upgraded without a stop: one process serves while the other restarts.
PROCESSES_IN_AN_UPGRADE = 2

ROUNDS = 5
FREEZE_SECONDS = 20
# For this many inputs of the load, one workflow is started with the SDK's retries.
INPUTS_PER_CALL = 3
NEXT_RELEASE = {"MERIDIAN_TEST_NEXT_RELEASE": "1"}

# A binary, and the variables with which it runs.
Release = tuple[Path, dict[str, str]]


class Operations(Faults):
    def __init__(self, regions: Regions, load: Load, seed: int, operation: str, rate: float) -> None:
        super().__init__(regions, load, seed)
        self.regions, self.operation, self.numbers = regions, operation, itertools.count()
        self.rate = rate

    async def run(self, count: int) -> None:
        """Performs the operation. It has its own number of faults."""
        await self.settle()
        await getattr(self, self.operation.replace("-", "_"))()

    async def settle(self) -> None:
        """Waits until inputs are acknowledged, and the namespace could fail over."""
        await self.load.progress()
        active, _ = await self.regions.agreement()
        plan = f"failover {NAMESPACE} --to {self.regions.behind[other(active)]} --plan"
        await until("the standby to be ready", partial(self.regions.json, active, plan))
        if self.regions.mode == "remote":
            await until("a synchronous replica", self.regions.has_synchronous_replica)

    async def region_loss(self) -> None:
        for _ in range(ROUNDS):
            active, _ = await self.regions.agreement()
            killed = time.time()
            await asyncio.gather(*map(self.regions.kill, self.regions.processes_of(active)))
            # Only a worker can complete an update.
            async with self.probes(other(active), is_signal=False) as updates:
                first = await until("an update in the other cluster", partial(first_acknowledgement, updates))
            self.log(
                f"killed all of {active}: a worker of {other(active)} completed an update after {first - killed:.1f} s"
            )
            for process in self.regions.processes_of(active):
                await self.regions.start_process(process)
            self.forced_versions.add((await self.regions.agreement())[1])
            await self.settle()

    async def process_loss(self) -> None:
        regions, before = self.regions, await self.regions.agreement()

        async def kill(process: str) -> None:
            await regions.kill(process)
            await asyncio.sleep(FREEZE_SECONDS / 2)
            await regions.start_process(process)

        async def freeze(process: str) -> None:
            regions.freeze(process)
            await asyncio.sleep(FREEZE_SECONDS)
            regions.thaw(process)

        faults: dict[str, Callable[[str], Awaitable[None]]] = {
            "killed": kill,
            "frozen": freeze,
            "restarted": self.restart,
        }
        for (done, fault), cluster in itertools.product(faults.items(), CLUSTERS):
            for process in self.regions.processes_of(cluster):
                await fault(process)
                await self.settle()
                if (now := await regions.agreement()) != before:
                    raise Failed(f"the namespace has moved to {now} after {process} was {done}")
                self.log(f"{process} was {done}, and the namespace has not moved")

    async def partition(self) -> None:
        for _ in range(ROUNDS):
            old, _ = await self.regions.agreement()
            others = (other(old), WITNESS)
            async with self.probes(old, is_signal=True) as by_old, self.probes(other(old), is_signal=True) as by_new:
                await until("a write in the active cluster", partial(first_acknowledgement, by_old))
                cut = time.time()
                self.regions.network.stall([*itertools.product([old], others), *itertools.product(others, [old])])
                first = await until("a write in the other cluster", partial(first_acknowledgement, by_new))
                await asyncio.sleep(3)
            last = max(one.acknowledged or 0 for one in by_old)
            self.log(f"cut {old} off: its last write was acknowledged after {last - cut:.1f} s")
            self.log(f"the first write in {other(old)} was acknowledged after {first - cut:.1f} s")
            if first <= last:
                raise Failed("both clusters have acknowledged writes")
            self.regions.network.heal()
            self.forced_versions.add((await self.regions.agreement())[1])
            await self.settle()

    async def upgrade(self) -> None:
        """From `MERIDIAN_EARLIER` to the binary under test, or else from that to the next release of a test build."""
        regions = self.regions
        earlier: Release = (regions.program, {})
        later: Release = (meridian(), {} if earlier_meridian() else NEXT_RELEASE)
        async with self.calls_with_retries():
            for regions.program, regions.variables in (later, earlier, later):
                await self.restart_witness()
            for cluster in CLUSTERS:
                await self.upgrade_cluster(cluster, earlier, later)
                # After the first cluster, these failovers are between the two releases.
                for to in reversed(CLUSTERS):
                    await until(f"a failover to {to}", partial(regions.json, to, f"failover {NAMESPACE} --to {to}"))
                    await self.settle()
                    self.log(f"failed over to {to}")
                await until("zero RPO to be in force", partial(self.expect_zero_rpo, cluster))

    async def expect_zero_rpo(self, cluster: str) -> None:
        findings = str((await self.regions.json(cluster, "status"))["findings"])
        if "Zero RPO is not in force" in findings:
            raise Failed(findings)
        self.log(f"{cluster} says that zero RPO is in force")

    async def restart_witness(self) -> None:
        async def has_spare(members: int) -> None:
            if (status := await self.regions.json("a", "quorum status"))["spare"] != members:
                raise Failed(status)

        await self.regions.stop_process(WITNESS)
        await until("the quorum to miss the witness", partial(has_spare, 0))
        self.regions.start_server(WITNESS)
        await until("the witness to be back in the quorum", partial(has_spare, 1))
        await self.settle()
        self.log(f"the witness runs {(await self.regions.run('--version')).strip()}")

    async def upgrade_cluster(self, cluster: str, earlier: Release, later: Release) -> None:
        """Upgrades, rolls back, upgrades again and finalizes. The namespace must stay where it is."""
        regions, before = self.regions, await self.regions.agreement()
        seen = [await until("all processes to run one release", partial(self.release_and_format, cluster))]
        regions.program, regions.variables = later
        self.log((await regions.run("schema", "update", "--store", regions.url(cluster))).strip())
        for regions.program, regions.variables in (later, earlier, later):
            for process in self.regions.processes_of(cluster):
                await self.restart(process)
                await self.settle()
            seen.append(await until("all processes to run one release", partial(self.release_and_format, cluster)))
        (old, old_format), (new, _) = seen[:2]
        if old == new or seen != [(release, old_format) for release in (old, new, old, new)]:
            raise Failed(f"the releases and formats of {cluster} were {seen}")

        status = await regions.json(cluster, "upgrade finalize")
        if status["state"] != "finalized":
            raise Failed(f"the upgrade of {cluster} is not finalized: {status}")
        self.log(f"finalized {cluster}: format {status['format']}")
        if status["format"] <= old_format:
            raise Failed(f"{cluster} still writes format {status['format']}")
        await self.expect_refusal(self.regions.processes_of(cluster)[0], earlier, later)
        if (now := await regions.agreement()) != before:
            raise Failed(f"the namespace has moved to {now} during the upgrade of {cluster}")

    async def release_and_format(self, cluster: str) -> tuple[str, int]:
        """The release that all processes run, and the format that they write."""
        status = await self.regions.json(cluster, "upgrade status")
        releases = [process["release"] for process in status["processes"]]
        if len(releases) != self.regions.size or len(set(releases)) != 1:
            raise Failed(status)
        self.log(f"{cluster} runs {releases[0]}: {status['state']}, format {status['format']}")
        return releases[0], status["format"]

    async def expect_refusal(self, process: str, earlier: Release, later: Release) -> None:
        """The earlier release does not start once a new format is finalized."""
        regions = self.regions

        async def is_refused() -> None:
            code, log = regions.processes[process].poll(), (regions.folder / f"{process}.log").read_text()
            if not code or "cannot read its format" not in log:
                raise Failed(f"exit code {code}")

        await regions.stop_process(process)
        regions.program, regions.variables = earlier
        regions.launch_process(process)
        await until("the earlier release to refuse the new format", is_refused)
        self.log(f"the earlier release no longer starts as {process}")
        regions.program, regions.variables = later
        await regions.start_process(process)
        await self.settle()

    async def reshard(self) -> None:
        regions = self.regions
        await asyncio.sleep(10)
        await regions.json("a", "quorum pause --reason reshard")
        await asyncio.gather(*map(regions.stop_process, self.regions.processes_of("a")))
        await regions.create_database("a64")
        copy = ["store", "copy", "--from", regions.url("a"), "--to", regions.url("a64"), "--shards", "64"]
        self.log((await regions.run(*copy)).strip())
        regions.configure("a", version=1, shards=64, database="a64")
        for process in self.regions.processes_of("a"):
            await regions.start_process(process)
        await until("the quorum to resume", partial(regions.json, "a", "quorum resume"))
        await self.settle()
        await asyncio.sleep(10)

    async def replace(self) -> None:
        regions = self.regions
        await regions.start_cluster("c", version=3, shards=64)
        async with self.calls_with_retries():
            for step in (f"cluster add {regions.proxy('c')}", "cluster move a --to c"):
                self.log(f"{step}: {await regions.json('b', step)}")
            # The clients of `a` go to `c`.
            regions.behind["a"] = "c"
            for process in self.regions.processes_of("a"):
                await self.restart(process)
            self.log(f"cluster retire a: {await regions.json('b', 'cluster retire a --yes')}")
            await asyncio.gather(*map(regions.stop_process, self.regions.processes_of("a")))
            await self.settle()

    async def restart(self, process: str) -> None:
        await self.regions.stop_process(process)
        await self.regions.start_process(process)

    def new_input(self, is_signal: bool) -> Input:
        number = next(self.numbers)
        one = Input(f"probe-{number}", list(LEDGERS)[number % len(LEDGERS)], is_signal)
        self.load.inputs.append(one)
        return one

    @contextlib.asynccontextmanager
    async def probes(self, cluster: str, is_signal: bool) -> AsyncIterator[list[Input]]:
        """Keeps sending inputs that one cluster must serve itself."""
        sent: list[Input] = []

        async def send() -> None:
            sent.append(self.new_input(is_signal))
            await self.load.attempt(sent[-1], cluster, NO_FORWARDING)

        async with repeatedly(send, seconds=0.1):
            yield sent

    @contextlib.asynccontextmanager
    async def calls_with_retries(self) -> AsyncIterator[None]:
        """Keeps starting and describing workflows with the SDK's default retry policy. No call may fail."""
        errors: list[RPCError | None] = []

        async def call() -> None:
            number = next(self.numbers)
            client = self.regions.clients[CLUSTERS[number % len(CLUSTERS)]]
            try:
                started = await client.start_workflow(
                    "Tick", id=f"call-{number}", task_queue="python", task_timeout=timedelta(seconds=3)
                )
                await started.describe()
                errors.append(None)
            except RPCError as error:
                self.log(f"call-{number} failed: {error}")
                errors.append(error)

        async with repeatedly(call, seconds=INPUTS_PER_CALL / self.rate):
            yield
        failed = [error for error in errors if error]
        self.log(
            f"{len(errors)} workflows were started and described with the SDK's retries; {len(failed)} calls failed"
        )
        if failed:
            raise Failed(failed[:5])


@contextlib.asynccontextmanager
async def repeatedly(step: Callable[[], Coroutine[None, None, None]], seconds: float) -> AsyncIterator[None]:
    """Begins a step at each interval, and in the end waits for those that have begun."""
    steps: list[asyncio.Task[None]] = []

    async def begin() -> None:
        while True:
            steps.append(asyncio.create_task(step()))
            await asyncio.sleep(seconds)

    beginning = asyncio.create_task(begin())
    try:
        yield
    finally:
        beginning.cancel()
        await asyncio.gather(*steps)


async def first_acknowledgement(inputs: list[Input]) -> float:
    if times := [one.acknowledged for one in inputs if one.acknowledged]:
        return min(times)
    raise Failed([one.attempts[-1].response for one in inputs if one.attempts][-3:])
