"""One test from start to end: set up, inject faults under load, let the clusters settle, and check."""

import asyncio
import contextlib
from dataclasses import dataclass
from pathlib import Path

from harness import Failed, earlier_meridian, until

from . import application, checks, histories
from .application import LEDGERS
from .collect import Collector
from .deployment import CLUSTERS, Deployment
from .evidence import Evidence, Input, Promise, Violation
from .faults import Faults
from .load import Load
from .operations import OPERATIONS, PROCESSES_IN_AN_UPGRADE, Operations
from .regions import PROCESSES, Regions
from .workers import DRIVERS, Worker


@dataclass
class Options:
    mode: str
    seed: int
    faults: int
    rate: float


async def run(options: Options, folder: Path) -> list[Violation]:
    async with contextlib.AsyncExitStack() as cleanup:
        size = PROCESSES_IN_AN_UPGRADE if options.mode == "upgrade" else PROCESSES
        regions = Regions(OPERATIONS[options.mode], folder, cleanup, size) if options.mode in OPERATIONS else None
        deployment = regions or Deployment(options.mode, folder, cleanup)
        if options.mode == "upgrade":
            deployment.program = earlier_meridian() or deployment.program
        await deployment.start("all-apis-forwarding" if options.seed % 2 else "selected-apis-forwarding")
        places = [(sdk, cluster) for sdk in DRIVERS for cluster in CLUSTERS]
        started = await asyncio.gather(*(Worker.start(deployment, *place) for place in places))
        workers = dict(zip(places, started, strict=True))
        first_runs = await application.start(deployment)
        load = Load(deployment, options.seed)
        planted = await load.plant()
        await deployment.converge()

        seed = options.seed
        faults = (
            Operations(regions, load, seed, options.mode, options.rate) if regions else Faults(deployment, load, seed)
        )
        sending = asyncio.create_task(load.run(options.rate))
        try:
            await faults.run(options.faults)
        finally:
            load.is_stopped = True
            await sending
        found = await settle(deployment)
        faults.log("settled")

        active, _ = await deployment.agreement()
        collector = Collector(deployment, active, await histories.conflict_report(deployment))
        await collector.read()
        collector.check_logs()
        ledgers = {name: ledger for name in LEDGERS if (ledger := await collector.ledger(name, first_runs[name]))}
        for name, run_id in collector.surviving:
            try:
                await workers[LEDGERS[name], active].ask("replay", id=name, run=run_id)
            except Failed as error:
                collector.add("a history does not replay", (name, run_id), str(error)[-500:])

    evidence = Evidence(
        promise(deployment.mode, was_forced=bool(faults.forced_versions)),
        load.inputs,
        ledgers,
        collector.schedules(),
        collector.report.runs,
        list(collector.task_failures()),
        faults.forced_versions,
    )
    faults.log(summary(evidence, len(collector.histories)))
    found += collector.violations
    found += without_planted(list(checks.violations(evidence, application.SCHEDULE_SECONDS)), *planted)
    if found:
        collector.write()
    return found


async def settle(deployment: Deployment) -> list[Violation]:
    """Lets the clusters resolve their conflicts, and then ends the application. Nothing may stay pending or open."""

    async def nothing_is_pending() -> None:
        outcomes = (await histories.conflict_report(deployment)).outcomes
        if pending := [event for event, outcome in outcomes.items() if outcome == "pending"]:
            raise Failed(pending)

    async def nothing_is_open() -> None:
        for cluster in CLUSTERS:
            runs = await histories.runs(deployment, cluster)
            if running := [run for run, status in runs.items() if status == "RUNNING"]:
                raise Failed(f"{running} in {cluster}")

    found = []
    for step in (
        deployment.converge,
        lambda: until("all inputs to be reapplied", nothing_is_pending),
        lambda: application.stop(deployment),
        lambda: until("all runs to close", nothing_is_open),
        deployment.converge,
    ):
        try:
            await step()
        except Failed as error:
            found.append(Violation("something is stuck", "the namespace", str(error)))
    return found


def promise(mode: str, was_forced: bool) -> Promise:
    if mode == "graceful":
        return "kept" if was_forced else "replicated"
    return "replicated" if mode == "remote" else "reported"


def without_planted(found: list[Violation], dropped: Input, doubled: Input) -> list[Violation]:
    """The checks must find both planted violations."""
    planted = {(checks.LOST, dropped.name), (checks.DOUBLED, doubled.name)}
    missed = planted - {(one.kind, one.subject) for one in found}
    real = [one for one in found if (one.kind, one.subject) not in planted]
    return real + [Violation("a planted violation was not found", name) for _, name in missed]


def summary(evidence: Evidence, runs: int) -> str:
    acknowledged = sum(one.acknowledged is not None for one in evidence.inputs)
    reapplied = sum(event.reapplied is not None for ledger in evidence.ledgers.values() for event in ledger.surviving)
    failed = sum(len(ledger.failed_children) for ledger in evidence.ledgers.values())
    stale = sum(failure.cause in checks.WORKER_CAUSES for failure in evidence.task_failures)
    return (
        f"{len(evidence.inputs)} inputs, {acknowledged} acknowledged, {reapplied} reapplied; "
        f"{runs} runs, {len(evidence.reported)} in the conflict report; "
        f"{failed} children failed; workers failed {stale} workflow tasks"
    )
