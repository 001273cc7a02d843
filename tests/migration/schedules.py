"""Schedules that are created and changed on either side, across graceful and forced failovers."""

import asyncio
from datetime import timedelta

from chaos.workers import Worker
from temporalio.client import ScheduleUpdate

from harness import expect, until

from .application import check_actions, every_second
from .faults import force
from .pair import MERIDIAN, NAMESPACE, SIDES, TEMPORAL, expect_equal, other


async def schedules(pair):
    await pair.start()
    await Worker.start(pair, "go", TEMPORAL)
    await until("the schedule", lambda: pair.clients[TEMPORAL].create_schedule("theirs", every_second("theirs")))
    await pair.migrate()
    await Worker.start(pair, "go", MERIDIAN)
    client = pair.clients[MERIDIAN]
    await client.create_schedule("ours", every_second("ours"))
    paused = await client.create_schedule("paused", every_second("paused"))
    await paused.pause(note="for the move")
    await client.get_schedule_handle("theirs").update(lambda before: with_timeout(before.description.schedule))
    await go_on(pair, MERIDIAN)

    await pair.migrate("back")
    await go_on(pair, TEMPORAL)
    for loser in SIDES:
        winner = other(loser)
        pair.cut()
        await force(pair, winner)
        # Both sides start the same actions meanwhile.
        await asyncio.sleep(2)
        pair.network.heal()
        await pair.wait_until_active(winner)
        await go_on(pair, winner, may_repeat=True)
        await until("convergence", lambda: pair.meridian("replication", "verify", NAMESPACE))


def with_timeout(schedule):
    schedule.action.run_timeout = timedelta(hours=1)
    return ScheduleUpdate(schedule)


async def go_on(pair, side, may_repeat=False):
    """The schedules are on this side as they were left, and have started each of their times."""
    client = pair.clients[side]
    for name in "theirs", "ours":
        handle = client.get_schedule_handle(name)
        before = (await until("the schedule", handle.describe)).info.num_actions

        async def has_started(handle=handle, before=before):
            expect(
                (await handle.describe()).info.num_actions > before + 1,
                f"schedule {handle.id} starts nothing on {side}",
            )

        await until("the actions", has_started)
        count = await until("the actions", lambda name=name: check_actions(client, name, may_repeat=may_repeat))
        print(f"{side}: schedule {name} has started {count} actions", flush=True)
    theirs, paused = [(await client.get_schedule_handle(name).describe()).schedule for name in ("theirs", "paused")]
    expect_equal(theirs.action.run_timeout, timedelta(hours=1), "the updated timeout")
    expect_equal((paused.state.paused, paused.state.note), (True, "for the move"), "the paused schedule")
