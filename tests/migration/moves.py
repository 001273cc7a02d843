"""Whole migrations of the application, by replication and by import."""

import json

from temporalio.api.workflowservice.v1 import SetWorkerDeploymentCurrentVersionRequest
from temporalio.service import RPCError

from harness import expect, output, until

from .application import Application, has_event, result
from .load import Load, check_determinism
from .pair import MERIDIAN, NAMESPACE, TEMPORAL, expect_equal
from .temporal import PROGRAMS

OTHER_RUN = "01a2d6cd-fa0b-73be-9c91-7a416b2e9cd5"


async def begin(pair):
    """The application, in a local namespace of Temporal and under load."""
    application, load = Application(pair), Load(pair)
    await application.configure()
    await application.open(TEMPORAL, "first")
    await application.set_current("2")
    await load.start_ledgers()
    load.start()
    await load.send_more(TEMPORAL)
    return application, load


async def migrate(pair):
    await pair.start()
    application, load = await begin(pair)
    expect_equal((await pair.migrate("check"))["problems"], [], "the problems")
    await pair.migrate("copy")
    await application.start_workers(MERIDIAN)
    await pair.migrate()
    await load.send_more(MERIDIAN)
    await application.check_settings(MERIDIAN)
    return application, load


async def move(pair):
    """To Meridian, where everything ends after Temporal was taken out."""
    application, load = await migrate(pair)
    await pair.migrate("verify")
    await pair.migrate("finish", "--yes")
    expect_equal([cluster["name"] for cluster in (await pair.json("status"))["clusters"]], [MERIDIAN], "the clusters")
    await load.stop()
    await end(pair, MERIDIAN, application, load)
    steps = (await pair.json("migrate", "report", "--all"))["namespaces"][0]["steps"]
    expect_equal(
        [step["name"] for step in steps], ["copy", "copy", "verify", "switch", "verify", "finish"], "the report"
    )


async def back(pair):
    """To Meridian, which starts more workflows, and back to Temporal, where everything ends."""
    application, load = await migrate(pair)
    await application.check_schedule(MERIDIAN)
    await application.open(MERIDIAN, "second")
    await expect_refusal(pair.clients[MERIDIAN])
    await pair.migrate("back")
    await load.send_more(TEMPORAL)
    await load.stop()
    await application.close(TEMPORAL, "second", "2")
    await end(pair, TEMPORAL, application, load)
    await pair.migrate("verify")


async def expect_refusal(client):
    """Meridian refuses by name what Temporal could not take back."""
    request = SetWorkerDeploymentCurrentVersionRequest(
        namespace=NAMESPACE, deployment_name="shop", build_id="1", identity="test"
    )
    try:
        await client.workflow_service.set_worker_deployment_current_version(request)
    except RPCError as error:
        expect("is Temporal" in error.message, error.message)
    else:
        expect(False, "a change of the current version was accepted")


async def end(pair, side, application, load, has_gap=False):
    await application.close(side, "first", "1")
    await load.check(side)
    await application.check_schedule(side, has_gap)
    await check_determinism(pair.clients[side])


async def import_namespace(pair):
    """Two passes through the public API, of a Temporal without global namespaces."""
    await pair.start(is_global=False)
    problems = (await pair.migrate("check", code=3))["problems"]
    expect("  enableGlobalNamespace: true" in problems[0]["configuration"], f"the check says {problems}")
    application, load = await begin(pair)
    first = await pair.json("import", *pair.source(f"{NAMESPACE}:read"))
    denied = ["the Nexus endpoints, if there are any: permission denied"] if pair.options.secured else []
    expect(
        first["copied_runs"] > 10 and not first["is_active"] and first["not_carried"] == denied,
        f"the first pass: {first}",
    )
    await load.send_more(TEMPORAL)
    await load.stop()
    await application.stop_workers()
    last = await pair.json("import", *pair.source(), "--activate", "--settle=1s")
    print(f"first pass: {first}\nlast pass: {last}", flush=True)
    expect(last["is_active"] and last["unchanged_runs"] > 5 and last["not_carried"] == [], f"the last pass: {last}")
    pair.temporal.stop()
    await application.start_workers(MERIDIAN)
    # No run names the task queue that has rules.
    await application.check_settings(MERIDIAN, with_rules=False)
    await end(pair, MERIDIAN, application, load, has_gap=True)


async def import_file(pair):
    """A history from `temporal workflow show` goes on in another namespace. A bad file leaves nothing behind."""
    await pair.start(is_global=False)
    application = Application(pair)
    await application.configure()
    await application.open(TEMPORAL, "first")
    temporal, meridian = str(PROGRAMS[pair.options.release]), pair.clients[MERIDIAN]
    text = await output(
        temporal, "workflow", "show", "-w", "first-reset", "-o", "json", f"--address={pair.temporal.address}"
    )
    there = f"--address={pair.address(MERIDIAN)}"
    await output(temporal, "operator", "namespace", "create", "-n", NAMESPACE, there)
    await output(temporal, "operator", "search-attribute", "create", "--name=Stage", "--type=Int", there)
    file, events = pair.folder / "history.json", json.loads(text)["events"]
    for content, error in [
        (text[: len(text) // 2], "the file is cut off"),
        ('{"name": "first-reset"}', "the file is not a history"),
        (json.dumps({"events": events[:2] + events[3:]}), "event 3 is missing"),
        (json.dumps({"events": [*events, {**events[-1], "eventId": len(events) + 1}]}), "cannot import"),
    ]:
        file.write_text(content)
        printed = await pair.meridian("import", f"--file={file}", code=1)
        expect(error in printed, printed)
        expect_equal((await meridian.count_workflows()).count, 0, "the runs after a bad file")
    file.write_text(text)
    loaded = await pair.json("import", f"--file={file}")
    source = await pair.clients[TEMPORAL].get_workflow_handle("first-reset").describe()
    expect_equal((loaded["run_id"], loaded["is_open"]), (source.run_id, True), "the imported run")
    expect("exists" in await pair.meridian("import", f"--file={file}", code=1), "a second import is refused")
    await application.start_workers(MERIDIAN)
    handle = meridian.get_workflow_handle("first-reset")
    await until("the signal", lambda: handle.signal("go"))
    expect(loaded["awaits_activation"], "the run is paused")
    await pair.json("import", f"--file={file}", "--activate")
    expect_equal(await result(handle), "released", "the result")
    # Temporal starts a child without a workflow task, and schedules one in a later transaction.
    start = events[0]["workflowExecutionStartedEventAttributes"]
    start |= {"workflowId": "unscheduled", "originalExecutionRunId": OTHER_RUN, "firstExecutionRunId": OTHER_RUN}
    file.write_text(json.dumps({"events": events[:1]}))
    await pair.json("import", f"--file={file}", "--activate")
    await has_event(meridian.get_workflow_handle("unscheduled"), "workflow_task_completed")
