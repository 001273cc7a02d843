"""What Temporal has outside the events that it replicates or lists: buffers, removals and the state of schedules."""

import asyncio
import sqlite3
from contextlib import closing

from temporalio.api.operatorservice.v1 import AddSearchAttributesRequest, RemoveSearchAttributesRequest

from harness import expect, until

from .pair import MERIDIAN, NAMESPACE, SIDES, expect_equal
from .raw import Raw, command, text

# A deletion waits for the next checkpoint of these queues.
PROMPT_DELETION = {f"history.{queue}ProcessorUpdateAckInterval": "1s" for queue in ("transfer", "visibility")}


async def begin(pair):
    """A schedule whose first workflow has a result and whose second is running, and a run that is to be deleted."""
    pair.temporal.more_settings = PROMPT_DELETION
    await pair.start()
    old, new = (Raw(pair.clients[side]) for side in SIDES)
    await until("the start", lambda: old.start("deleted"))
    await old.create_schedule("sync")
    await old.trigger("sync", 1)
    result = {"payloads": [text("cursor")]}
    await old.complete(await old.task("sync"), command("complete_workflow_execution", result=result))
    # Before 1.30, the id of a triggered workflow has the present second.
    await asyncio.sleep(1)
    await old.trigger("sync", 2)
    running = await old.task("sync")
    await old.complete(running)
    return old, new, running.workflow_execution.workflow_id


async def check_schedule(new, running):
    """Its next workflow waits for the one that is running, and gets the last result."""
    await new.trigger("sync", 3)
    info = (await new.call("describe_schedule", schedule_id="sync")).info
    state = [run.workflow_id for run in info.running_workflows], info.buffer_size, info.action_count
    expect_equal(state, ([running], 1, 2), "the schedule")
    await new.client.get_workflow_handle(running).terminate()
    started = (await new.task("sync")).history.events[0].workflow_execution_started_event_attributes
    expect_equal([it.data for it in started.last_completion_result.payloads], [b'"cursor"'], "the last result")


async def migrated(pair):
    old, new, running = await begin(pair)
    names = dict.fromkeys(("Before", "After"), 2)
    request = AddSearchAttributesRequest(namespace=NAMESPACE, search_attributes=names)
    await old.client.operator_service.add_search_attributes(request)
    attributes = {"indexed_fields": {name: text("x") for name in names}}
    await until("the attributes", lambda: old.start("tagged", search_attributes=attributes))
    await remove_attribute(old, "Before")
    await old.start("cleaned-up")
    await old.start("slow", workflow_task_timeout={"seconds": 120})
    activity = {"activity_id": "a", "activity_type": {"name": "A"}, "start_to_close_timeout": {"seconds": 3600}}
    activity = command("schedule_activity_task", task_queue={"name": "nobody"}, **activity)
    await old.complete(await old.task("slow"), activity)
    await pair.migrate("copy")

    await old.delete("deleted")
    await old.until_status("deleted", None)
    await old.signal("slow", "wake")
    await old.task("slow")
    await pair.migrate("verify")
    await old.signal("slow", "buffered")
    await old.call("respond_activity_task_completed_by_id", workflow_id="slow", activity_id="a")
    await pair.migrate("switch")
    expect_equal(await new.status("deleted"), None, "the deleted run")
    await delete_in_standby(pair, old, new)
    await until("the end", lambda: pair.migrate("finish", "--yes"))

    async def is_reapplied():
        signals = [event.signal_name for event in await new.events("slow", "workflow_execution_signaled")]
        results = len(await new.events("slow", "activity_task_completed"))
        expect_equal((signals, results), (["wake", "buffered"], 1), "the signals and results")

    await until("the buffered events", is_reapplied)
    await check_schedule(new, running)
    task = await new.task("tagged")
    given = task.history.events[0].workflow_execution_started_event_attributes.search_attributes
    expect_equal(list(given.indexed_fields), ["After"], "the attributes that the worker gets")
    await remove_attribute(new, "After")
    kinds = "upsert_workflow_search_attributes", "continue_as_new_workflow_execution"
    await new.complete(task, *(command(kind, search_attributes=given) for kind in kinds))


async def delete_in_standby(pair, old, new):
    """After the switch Temporal deletes only its own copy, and the comparison says so."""
    await old.delete("cleaned-up")
    await old.until_status("cleaned-up", None)
    printed = await pair.meridian(*pair.migration("verify"), code=1)
    expect("deletes only Temporal's copy" in printed, printed)
    expect_equal(await new.status("cleaned-up"), "RUNNING", "the run that the standby has deleted")
    await new.delete("cleaned-up")
    await new.until_status("cleaned-up", None)


async def remove_attribute(side, name):
    request = RemoveSearchAttributesRequest(namespace=NAMESPACE, search_attributes=[name])
    await side.client.operator_service.remove_search_attributes(request)


async def imported(pair):
    old, new, running = await begin(pair)
    command_line = ["import", *pair.source(), "--settle=1s"]
    first = await old.start("known")
    await old.start("late")
    await set_listed(pair, "late", False)
    await set_listed(pair, "known", True)
    await pair.json(*command_line)
    expect_equal(await new.status("deleted"), "RUNNING", "the run before its deletion")
    await old.delete("deleted")
    await old.until_status("deleted", None)

    await set_listed(pair, "known", False)
    refused = await pair.json(*command_line, "--activate", "--patience=1s", code=1)
    expect("list lags: it lacks workflow known" in refused["not_carried"][0], refused)
    expect_equal((refused["removed_runs"], await new.status("deleted")), (1, None), "the deleted run")
    await set_listed(pair, "known", True)
    activated = await pair.json(*command_line, "--activate")
    expect(activated["is_active"] and "cannot prove" in activated["caveat"], activated)
    expect_equal((await new.start("known")).run_id, first.run_id, "the run of a retried start")
    await check_schedule(new, running)

    await pair.clients[MERIDIAN].get_workflow_handle("known").terminate()
    await old.start("stray")
    for id in "late", "stray":
        await set_listed(pair, id, True)
    later = await pair.json(*command_line)
    expect_equal(
        later["not_carried"], ["workflow stray was started in Temporal after the activation"], "the later pass"
    )
    statuses = [await new.status(id) for id in ("known", "late", "stray")]
    expect_equal((statuses, later["schedules"]), (["TERMINATED", "RUNNING", None], 0), "the runs and new schedules")
    await new.task("late")


async def set_listed(pair, id, is_listed):
    """Plays a list that lags, by moving a run's row to another namespace or back."""
    change = "ltrim(namespace_id, '-')" if is_listed else "'-' || namespace_id"

    async def move():
        with closing(sqlite3.connect(pair.temporal.database, timeout=60)) as database, database:
            moved = database.execute(
                f"update executions_visibility set namespace_id = {change} where workflow_id = ?", [id]
            )
            expect(moved.rowcount, f"{id} has no row")

    await until("Temporal's list", move)
