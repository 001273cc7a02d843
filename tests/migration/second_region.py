"""The commands that concern all clusters, while one of them is Temporal."""

from harness import cluster_config, expect, free_port, sqlite_store, start_meridian, until, write_config

from . import temporal
from .pair import MERIDIAN, NAMESPACE, SIDES, TEMPORAL, expect_equal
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

    address = start_cluster(pair, "second")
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


def start_cluster(pair, name):
    port = free_port(pair.cleanup)
    address = f"127.0.0.1:{port}"
    config = cluster_config(name, 3, port, address, sqlite_store(f"{name}.db"))
    file = write_config(pair.folder / f"{name}.yaml", config)
    process = start_meridian(pair.cleanup, file, "server", log=f"{name}.log")
    others = pair.network.process_ids
    pair.network.process_ids = lambda: {**others(), name: process.pid}
    return address
