"""Workflows that the scenarios of the tests run. The other SDKs have the same ones under the same names."""

import asyncio
from datetime import timedelta

from temporalio import workflow
from temporalio.common import RetryPolicy, SearchAttributeKey
from temporalio.exceptions import ApplicationError, CancelledError, ChildWorkflowError

with workflow.unsafe.imports_passed_through():
    import activities

MINUTE = timedelta(minutes=1)
QUICKLY = RetryPolicy(initial_interval=timedelta(milliseconds=10), backoff_coefficient=1.0)
ONCE = RetryPolicy(maximum_attempts=1)


@workflow.defn
class Greeting:
    @workflow.run
    async def run(self, name: str) -> str:
        return await workflow.execute_activity(activities.greet, name, start_to_close_timeout=MINUTE)


@workflow.defn
class Counter:
    """Adds what signals bring until one says that it is enough."""

    def __init__(self) -> None:
        self.sum = 0
        self.finished = False

    @workflow.run
    async def run(self) -> int:
        await workflow.wait_condition(lambda: self.finished)
        return self.sum

    @workflow.signal
    def add(self, number: int) -> None:
        self.sum += number

    @workflow.signal
    def finish(self) -> None:
        self.finished = True

    @workflow.query
    def total(self) -> int:
        return self.sum


@workflow.defn
class Sleeper:
    @workflow.run
    async def run(self, milliseconds: int) -> str:
        await asyncio.sleep(milliseconds / 1000)
        return "awake"


@workflow.defn
class Race:
    """A timer that is cancelled because another fires first."""

    @workflow.run
    async def run(self) -> str:
        slow = asyncio.create_task(asyncio.sleep(3600))
        await asyncio.sleep(0.01)
        slow.cancel()
        return "the short timer"


@workflow.defn
class Chain:
    """Continues as new until the number is zero; returns the number of runs."""

    @workflow.run
    async def run(self, left: int, runs: int) -> int:
        if left == 0:
            return runs + 1
        workflow.continue_as_new(args=[left - 1, runs + 1])


@workflow.defn
class Repeated:
    """Returns the number of runs of its schedule. The third run stays open."""

    def __init__(self) -> None:
        self._runs = 0

    @workflow.query
    def runs(self) -> int:
        return self._runs

    @workflow.run
    async def run(self) -> int:
        self._runs = (workflow.get_last_completion_result(int) or 0) + 1
        await workflow.wait_condition(lambda: self._runs < 3)
        return self._runs


@workflow.defn
class Retrying:
    @workflow.run
    async def run(self, attempt: int) -> int:
        return await workflow.execute_activity(
            activities.fail_until, attempt, start_to_close_timeout=MINUTE, retry_policy=QUICKLY
        )


@workflow.defn
class Hopeless:
    @workflow.run
    async def run(self) -> None:
        await workflow.execute_activity(activities.fail_for_good, start_to_close_timeout=MINUTE)


@workflow.defn
class Broken:
    @workflow.run
    async def run(self) -> None:
        raise ApplicationError("out of order", type="OutOfOrder")


@workflow.defn
class Remembering:
    @workflow.run
    async def run(self) -> list[str]:
        return await workflow.execute_activity(
            activities.remember, start_to_close_timeout=MINUTE, heartbeat_timeout=MINUTE, retry_policy=QUICKLY
        )


@workflow.defn
class Hanging:
    """One attempt of an activity that hangs (or that no worker polls), with the timeouts given in milliseconds."""

    @workflow.run
    async def run(self, timeouts: dict[str, int], queue: str) -> None:
        await workflow.execute_activity(
            activities.hang,
            task_queue=queue or None,
            retry_policy=ONCE,
            **{name: timedelta(milliseconds=value) for name, value in timeouts.items()},
        )


@workflow.defn
class Cancelling:
    """Cancels its own activity once notified that it is running, and returns the activity's result."""

    def __init__(self) -> None:
        self.told = False

    @workflow.signal
    def cancel_it(self) -> None:
        self.told = True

    @workflow.run
    async def run(self) -> str:
        handle = workflow.start_activity(
            activities.heartbeat_until_cancelled,
            start_to_close_timeout=MINUTE,
            heartbeat_timeout=timedelta(seconds=2),
            cancellation_type=workflow.ActivityCancellationType.WAIT_CANCELLATION_COMPLETED,
        )
        await workflow.wait_condition(lambda: self.told)
        handle.cancel()
        return await handle


@workflow.defn
class Stubborn:
    """Runs an activity of its own while it is being cancelled, then obeys."""

    @workflow.run
    async def run(self) -> None:
        try:
            await workflow.wait_condition(lambda: False)
        except asyncio.CancelledError:
            await workflow.execute_activity(activities.greet, "cleanup", start_to_close_timeout=MINUTE)
            raise


@workflow.defn
class Elsewhere:
    @workflow.run
    async def run(self) -> str:
        return await workflow.execute_activity(
            activities.complete_elsewhere, activity_id="elsewhere", start_to_close_timeout=MINUTE
        )


@workflow.defn
class Local:
    @workflow.run
    async def run(self, name: str) -> str:
        return await workflow.execute_local_activity(activities.greet, name, start_to_close_timeout=MINUTE)


@workflow.defn
class Gated:
    @workflow.run
    async def run(self, gate: str) -> str:
        return await workflow.execute_activity(
            activities.gated, gate, start_to_close_timeout=timedelta(seconds=10), retry_policy=QUICKLY
        )


@workflow.defn
class Journey:
    """What a failover interrupts: two activities, one of them retrying, a timer, a signal and a query."""

    def __init__(self) -> None:
        self.at = "leaving"
        self.ticket: str | None = None

    @workflow.signal
    def board(self, ticket: str) -> None:
        self.ticket = ticket

    @workflow.query
    def place(self) -> str:
        return self.at

    @workflow.run
    async def run(self, name: str) -> str:
        greeting = await workflow.execute_activity(activities.greet, name, start_to_close_timeout=MINUTE)
        self.at = "platform"
        await workflow.wait_condition(lambda: self.ticket is not None)
        self.at = "train"
        await asyncio.sleep(0.1)
        attempt = await workflow.execute_activity(
            activities.fail_until, 3, start_to_close_timeout=MINUTE, retry_policy=QUICKLY
        )
        self.at = "arrived"
        return f"{greeting} Ticket {self.ticket}, attempt {attempt}"


@workflow.defn
class Account:
    """A balance that updates change, until one closes the account."""

    def __init__(self) -> None:
        self.balance = 0
        self.closed = False

    @workflow.run
    async def run(self) -> int:
        await workflow.wait_condition(lambda: self.closed and workflow.all_handlers_finished())
        return self.balance

    @workflow.update
    def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance

    @deposit.validator
    def check_deposit(self, amount: int) -> None:
        if amount <= 0:
            raise ApplicationError("nothing to deposit", type="Nothing")

    @workflow.update
    async def transfer(self, amount: int) -> str:
        greeting = await workflow.execute_activity(activities.greet, "bank", start_to_close_timeout=MINUTE)
        self.balance += amount
        return f"{greeting} {self.balance}"

    @workflow.update
    async def overdraw(self) -> None:
        raise ApplicationError("no credit", type="Poor")

    @workflow.update
    def close(self) -> None:
        self.closed = True

    @workflow.query
    def funds(self) -> int:
        return self.balance


@workflow.defn
class Labelled:
    """Sets its search attribute `Stage` to what signals say, until one says that it is enough."""

    def __init__(self) -> None:
        self.finished = False

    @workflow.run
    async def run(self) -> None:
        await workflow.wait_condition(lambda: self.finished)

    @workflow.signal
    def enter(self, stage: str) -> None:
        workflow.upsert_search_attributes([SearchAttributeKey.for_keyword("Stage").value_set(stage)])

    @workflow.signal
    def finish(self) -> None:
        self.finished = True


@workflow.defn
class Part:
    """Ends with what a signal brings."""

    def __init__(self) -> None:
        self.brought: str | None = None

    @workflow.run
    async def run(self) -> str:
        await workflow.wait_condition(lambda: self.brought is not None)
        return f"part {self.brought}"

    @workflow.signal
    def bring(self, thing: str) -> None:
        self.brought = thing


@workflow.defn
class Family:
    """Starts children, signals them through both kinds of handle, and cancels the last one."""

    def __init__(self) -> None:
        self.may_go_on = False

    @workflow.run
    async def run(self, waits: bool) -> list[str]:
        id = workflow.info().workflow_id
        children = [await workflow.start_child_workflow(Part.run, id=f"{id}-{number}") for number in range(3)]
        if waits:
            await workflow.wait_condition(lambda: self.may_go_on)
        await children[0].signal(Part.bring, "one")
        await workflow.get_external_workflow_handle(f"{id}-1").signal(Part.bring, "two")
        children[2].cancel()
        results = [await children[0], await children[1]]
        try:
            results.append(await children[2])
        except ChildWorkflowError as error:
            results.append("cancelled" if isinstance(error.cause, CancelledError) else repr(error.cause))
        try:
            await workflow.get_external_workflow_handle(f"{id}-nobody").signal("bring", "nothing")
        except ApplicationError:
            results.append("nobody")
        return results

    @workflow.signal
    def go_on(self) -> None:
        self.may_go_on = True


ALL = [
    Greeting,
    Counter,
    Sleeper,
    Race,
    Chain,
    Repeated,
    Retrying,
    Hopeless,
    Broken,
    Remembering,
    Hanging,
    Cancelling,
    Stubborn,
    Elsewhere,
    Local,
    Gated,
    Journey,
    Account,
    Labelled,
    Part,
    Family,
]
