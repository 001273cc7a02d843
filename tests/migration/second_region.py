"""The commands that concern all clusters, while one of them is Temporal."""

import asyncio

from chaos import machine
from chaos.deployment import CLUSTER_CONFIG
from chaos.waiting import until

from . import temporal
from .pair import MERIDIAN, NAMESPACE, SIDES, TEMPORAL, expect, expect_equal
from .raw import Raw


async def second_region(pair):
    await pair.start()
    old, first = (Raw(pair.clients[side]) for side in SIDES)
    await until("the start", lambda: old.start("order"))
    # The link that can be cut admits no command.
    direct = [*pair.source(), f"--namespace={NAMESPACE}", f"--advertise={pair.address(MERIDIAN)}"]
    await pair.meridian("migrate", *direct)
    for line, code in (
        (f"evacuate {MERIDIAN} --plan", 3),
        (f"quorum add {TEMPORAL}", 1),
        (f"cluster retire {TEMPORAL}", 1),
    ):
        printed = await pair.meridian(*line.split(), code=code)
        expect(f"cluster {TEMPORAL} is Temporal" in printed, printed)

    address = await start_cluster(pair, "second")
    second = Raw(await until("the cluster", lambda: temporal.connect(address)))
    await pair.meridian("cluster", "add", address)
    await pair.meridian("drill", "run", NAMESPACE, "--to=second")
    await pair.meridian("failover", NAMESPACE, "--to=second")
    await second.signal("order", "paid")

    async def have_it():
        for side in old, first:
            expect_equal(len(await side.events("order", "workflow_execution_signaled")), 1, "the signals")

    await until("all clusters", have_it)
    await pair.meridian("cluster", "move", "second", f"--to={MERIDIAN}")
    await pair.wait_until_active(MERIDIAN)
    await pair.meridian("cluster", "retire", "second", "--yes")
    await pair.meridian("migrate", "back", *direct)


async def start_cluster(pair, name):
    port, _ = machine.reserve_ports(pair.cleanup)
    address = f"127.0.0.1:{port}"
    config = CLUSTER_CONFIG.format(name=name, port=port, proxy=address, version=3, increment=10, forwarding="noop")
    (pair.folder / f"{name}.yaml").write_text(config)
    command = [*machine.END_WITH_PARENT, machine.meridian(), "server", f"--config={name}.yaml"]
    with (pair.folder / f"{name}.log").open("ab") as log:
        process = await asyncio.create_subprocess_exec(
            *command, cwd=pair.folder, env=machine.ENVIRONMENT, stdout=log, stderr=log
        )
    pair.cleanup.push_async_callback(machine.kill, process)
    others = pair.network.process_ids
    pair.network.process_ids = lambda: {**others(), name: process.pid}
    return address
