"""Migrations in which something goes wrong."""

import asyncio
import json
import sqlite3
import time
from contextlib import closing
from datetime import timedelta

from chaos.workers import DRIVERS, Worker
from temporalio.api.history.v1 import History
from temporalio.api.replication.v1 import NamespaceReplicationConfig
from temporalio.api.workflowservice.v1 import UpdateNamespaceRequest
from temporalio.client import Client
from temporalio.service import RPCError

from harness import expect, until

from .application import result
from .load import LEDGERS, Load, check_determinism
from .pair import MERIDIAN, NAMESPACE, SIDES, TEMPORAL, expect_equal, other


async def blocked(pair):
    """A run that Meridian cannot apply holds up Temporal's own handover, until an operator skips its tasks."""
    await pair.start()
    client = pair.clients[TEMPORAL]
    run = await until("the start", lambda: client.start_workflow("Idle", id="damaged", task_queue="nobody"))
    await run.signal("first")
    pair.temporal.stop()
    damage_signal(pair.temporal.database)
    await pair.temporal.start()
    report = await pair.migrate("copy", code=1)
    expect("workflow damaged" in report["namespaces"][0]["steps"][0]["outcome"], "the copy does not name the run")
    await run.signal("second")

    async def is_named():
        printed = await pair.meridian("status")
        expect(f"workflow damaged, run {run.result_run_id}" in printed, printed)
        expect("behind it." in printed, printed)
        return printed

    print(await until("the status", is_named), flush=True)
    handover = await start_handover(client)
    # It takes a second or two if nothing holds it up.
    await asyncio.sleep(8)
    waiting = [
        activity.activity_type.name for activity in (await handover.describe()).raw_description.pending_activities
    ]
    expect(waiting in (["WaitReplication"], ["WaitHandover"]), f"Temporal's handover runs {waiting}")
    print(f"Temporal's handover is still in {waiting[0]}", flush=True)
    expect_equal(await pair.active(TEMPORAL), TEMPORAL, "the active cluster")
    printed = await pair.meridian("failover", NAMESPACE, f"--to={MERIDIAN}", code=1)
    expect("quarantined" in printed, printed)
    await pair.meridian(
        "replication", "quarantine", "skip", f"--namespace={NAMESPACE}", "--workflow-id=damaged", "--yes"
    )
    await result(handover)
    await pair.wait_until_active(MERIDIAN)


async def holdups(pair):
    """What cannot move is named, and holds the switch up until it has ended."""
    await pair.start()
    client = pair.clients[TEMPORAL]
    await until("the start", lambda: client.start_workflow("Idle", id="idle", task_queue="nobody"))
    activity = await client.start_activity(
        "idle", id="lonely", task_queue="nobody", start_to_close_timeout=timedelta(hours=1)
    )

    async def is_named():
        report = await pair.migrate("check", code=3)
        expect("standalone activities (lonely)" in report["namespaces"][0]["holdups"][0], f"the check says {report}")

    await until("the check", is_named)
    refusal = (await pair.migrate(code=1))["namespaces"][0]["steps"][-1]
    expect(refusal["name"] == "switch" and "(lonely)" in refusal["outcome"], f"the last step is {refusal}")
    imported = await pair.meridian("import", *pair.source(), code=1)
    expect("already has a namespace" in imported, imported)
    plan = await pair.meridian("failover", NAMESPACE, f"--to={MERIDIAN}", "--plan", code=3)
    expect("(lonely)" in plan, plan)
    split = await pair.meridian("failover", NAMESPACE, f"--to={MERIDIAN}", "--percent=5", code=1)
    expect("cannot be split" in split and "is Temporal" in split, split)
    await activity.terminate()
    await until("the switch", lambda: pair.migrate("switch"))
    await pair.wait_until_active(MERIDIAN)
    try:
        await pair.clients[MERIDIAN].start_activity(
            "idle", id="next", task_queue="nobody", start_to_close_timeout=timedelta(hours=1)
        )
    except RPCError as error:
        expect("is Temporal" in error.message, error.message)
    else:
        expect(False, "a standalone activity was accepted")


def damage_signal(file):
    """Turns the stored signal into the completion of an activity that was never scheduled."""
    with closing(sqlite3.connect(file)) as database, database:
        for row, data in database.execute("select rowid, data from history_node").fetchall():
            batch = History.FromString(data)
            for event in batch.events:
                if event.workflow_execution_signaled_event_attributes.signal_name == "first":
                    event.event_type = "EVENT_TYPE_ACTIVITY_TASK_COMPLETED"
                    event.activity_task_completed_event_attributes.scheduled_event_id = 99
                    database.execute(
                        "update history_node set data = ? where rowid = ?", [batch.SerializeToString(), row]
                    )


async def start_handover(client):
    system = Client(client.service_client, namespace="temporal-system")
    terms = {"Namespace": NAMESPACE, "RemoteCluster": MERIDIAN, "HandoverTimeoutSeconds": 30}
    return await system.start_workflow("namespace-handover", terms, id="handover", task_queue="default-worker-tq")


async def partition(pair):
    """The link is cut, the standby takes over by force, both sides write, and the link heals. In both directions."""
    await pair.start()
    load = Load(pair)
    await until("the ledgers", lambda: load.start_ledgers(inputs_per_run=pair.options.inputs_per_run))
    await pair.migrate("copy")
    for side in SIDES:
        for sdk in DRIVERS:
            await Worker.start(pair, sdk, side)
    for loser in SIDES:
        winner = other(loser)
        await write(load, loser)
        await until("agreement", lambda: pair.meridian("replication", "verify", NAMESPACE))
        pair.cut()
        await force(pair, winner)
        await asyncio.gather(write(load, loser), write(load, winner))
        pair.network.heal()
        await pair.wait_until_active(winner)
        await write(load, winner)
        await until("Temporal's acknowledgements", lambda: expect_no_lag(pair))
        print(await until("convergence", lambda: pair.meridian("replication", "verify", NAMESPACE)), end="", flush=True)
        await until("equal histories", lambda: compare_histories(pair))
    report = await pair.json("replication", "report", NAMESPACE)
    await load.check(TEMPORAL, listed=json.dumps(report))
    # Temporal lets a worker go on from a losing branch that it has cached.
    await check_determinism(pair.clients[TEMPORAL], writers=[2])


async def write(load, side):
    for _ in range(3):
        for ledger in LEDGERS:
            for send in load.signal, load.update:

                async def attempt(send=send, ledger=ledger):
                    expect(await load.send(send, side, ledger), f"{side} takes no input")

                await until("an input", attempt)


async def force(pair, side):
    if side == MERIDIAN:
        await pair.meridian("failover", NAMESPACE, f"--to={MERIDIAN}", "--force", "--yes")
    else:
        config = NamespaceReplicationConfig(active_cluster_name=TEMPORAL)
        request = UpdateNamespaceRequest(namespace=NAMESPACE, replication_config=config)
        await pair.clients[TEMPORAL].workflow_service.update_namespace(request)


async def expect_no_lag(pair):
    """The current branches can agree before Temporal has reconnected and received the losing one."""
    (peer,) = (it for it in (await pair.json("status"))["clusters"] if it["name"] == TEMPORAL)
    expect(peer["link"] == "connected" and peer["lag"]["events"] == 0, f"Temporal is behind: {peer}")


async def compare_histories(pair):
    for ledger in LEDGERS:
        histories = [await pair.clients[side].get_workflow_handle(ledger).fetch_history() for side in SIDES]
        theirs, ours = (
            [(event.event_id, event.version, event.event_type, event.event_time) for event in it.events]
            for it in histories
        )
        expect(ours == theirs, f"the current histories of {ledger} differ")


async def bulk(pair):
    """Many runs are copied, although the command is killed on the way."""
    await pair.start()
    client, count, numbers = pair.clients[TEMPORAL], pair.options.runs, iter(range(pair.options.runs))

    async def start_some():
        for number in numbers:
            run = await until(
                "a start", lambda number=number: client.start_workflow("Idle", id=f"run-{number}", task_queue="nobody")
            )
            if number % 2:
                await run.terminate()

    await asyncio.gather(*(start_some() for _ in range(8)))

    async def has_listed(side, least):
        listed = (await pair.clients[side].count_workflows()).count
        expect(listed >= least, f"{side} lists {listed} runs")
        return listed

    await until("Temporal's list", lambda: has_listed(TEMPORAL, count))

    async def has_trimmed():
        with closing(sqlite3.connect(pair.temporal.database, timeout=60)) as database:
            expect_equal(database.execute("select count(*) from visibility_tasks").fetchone(), (0,), "its tasks")

    # Only the copy of the list resumes, and runs with a visibility task are copied before it.
    await until("Temporal's visibility queues", has_trimmed)
    first = pair.spawn(*pair.migration(f"--rate={max(count // 30, 10)}"))
    copied = await until("a part of the copy", lambda: has_listed(MERIDIAN, count // 5))
    first.crash()
    expect(copied < count, "the copy was complete before it was killed")
    started = time.monotonic()
    report = await pair.migrate("--rate=100000")
    print(f"killed after {copied} runs; the rest took {time.monotonic() - started:.1f} s", flush=True)
    expect("of them before" in report["namespaces"][0]["steps"][0]["outcome"], "the copy has not resumed")
    expect_equal(await has_listed(MERIDIAN, count), count, "the runs")
    await pair.wait_until_active(MERIDIAN)
