"""What operators have done to pending activities is carried, or refused."""

from datetime import timedelta

from google.protobuf.field_mask_pb2 import FieldMask
from temporalio.api.activity.v1 import ActivityOptions
from temporalio.api.common.v1 import RetryPolicy, WorkflowExecution
from temporalio.api.workflowservice import v1 as api
from temporalio.service import RPCError
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from harness import expect, until

from .pair import MERIDIAN, NAMESPACE, TEMPORAL, expect_equal
from .workflows import Retrying, resume

TARGET = {"namespace": NAMESPACE, "execution": WorkflowExecution(workflow_id="steered"), "id": "1"}


async def pending(pair, side):
    described = await pair.clients[side].get_workflow_handle("steered").describe()
    expect(described.raw_description.pending_activities, f"no activity is pending in {side}")
    return described.raw_description.pending_activities[0]


async def steer(pair):
    """Leaves an activity in Temporal that has failed a few times, and then was changed and paused."""
    client = pair.clients[TEMPORAL]
    await until("the start", lambda: client.start_workflow(Retrying.run, id="steered", task_queue="steered"))
    runner = UnsandboxedWorkflowRunner()

    async def has_failed():
        expect((await pending(pair, TEMPORAL)).attempt >= 2, "the first attempt has not failed")

    async with Worker(client, task_queue="steered", workflows=[Retrying], activities=[resume], workflow_runner=runner):
        await until("the second attempt", has_failed)
    options = ActivityOptions(
        start_to_close_timeout=timedelta(minutes=7), retry_policy=RetryPolicy(maximum_attempts=77)
    )
    mask = FieldMask(paths=["start_to_close_timeout", "retry_policy.maximum_attempts"])
    await client.workflow_service.update_activity_options(
        api.UpdateActivityOptionsRequest(**TARGET, activity_options=options, update_mask=mask)
    )
    await client.workflow_service.pause_activity(api.PauseActivityRequest(**TARGET, reason="an incident"))


async def agree(pair):
    """Waits until both sides describe the activity alike, and returns the description."""

    def summary(it):
        timeout = it.activity_options.start_to_close_timeout.seconds
        return it.paused, it.attempt, it.maximum_attempts, timeout

    async def same():
        ours, theirs = summary(await pending(pair, MERIDIAN)), summary(await pending(pair, TEMPORAL))
        expect_equal(ours, theirs, "the pause, attempt, limit and timeout of the activity")
        return ours

    return await until("the activity", same)


async def activities(pair):
    await pair.start()
    await steer(pair)
    await pair.migrate("copy")
    paused, attempt, limit, timeout = await agree(pair)
    expect_equal((paused, attempt > 1, limit, timeout), (True, True, 77, 420), "the copied activity")
    expect_equal((await pending(pair, MERIDIAN)).pause_info.manual.reason, "an incident", "the reason of the pause")
    await pair.clients[TEMPORAL].workflow_service.reset_activity(api.ResetActivityRequest(**TARGET))
    expect_equal(await agree(pair), (False, 1, 77, 420), "the activity after a reset")

    await pair.migrate("switch")
    await pair.wait_until_active(MERIDIAN)
    service = pair.clients[MERIDIAN].workflow_service
    await service.pause_activity(api.PauseActivityRequest(**TARGET))
    expect_equal(await agree(pair), (True, 1, 77, 420), "the activity after a pause in Meridian")
    try:
        await service.reset_activity(api.ResetActivityRequest(**TARGET))
    except RPCError as error:
        expect("is Temporal" in error.message, error.message)
    else:
        expect(False, "the reset of an activity was accepted")

    await pair.migrate("back")
    # Temporal's services learn of the failover one after another.
    unpause = pair.clients[TEMPORAL].workflow_service.unpause_activity
    await until("Temporal to take a write", lambda: unpause(api.UnpauseActivityRequest(**TARGET)))
    expect_equal(await agree(pair), (False, 1, 77, 420), "the activity after Temporal has taken it back")


async def imported_activities(pair):
    await pair.start(is_global=False)
    await steer(pair)
    await pair.json("import", f"--from={pair.temporal.address}")
    expect_equal((await agree(pair))[::2], (True, 77), "the imported activity")
    await pair.clients[TEMPORAL].workflow_service.reset_activity(api.ResetActivityRequest(**TARGET))
    await pair.json("import", f"--from={pair.temporal.address}")
    expect_equal(await agree(pair), (False, 1, 77, 420), "the activity after a reset")
