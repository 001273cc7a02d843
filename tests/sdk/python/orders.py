"""The application of the tests of rewinds. Its workflows act on signals, and return what they have received."""

from collections import Counter, defaultdict
from datetime import timedelta

from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.common import WorkflowIDReusePolicy
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

# For each activity type, how often it has run for each workflow ID.
EXECUTIONS: defaultdict[str, Counter[str | None]] = defaultdict(Counter)


def record() -> None:
    EXECUTIONS[activity.info().activity_type][activity.info().workflow_id] += 1


@activity.defn
async def reserve() -> None:
    record()


@activity.defn
async def charge() -> None:
    record()


@activity.defn
async def label() -> None:
    record()


async def execute(name: str) -> None:
    # Long, so that a busy machine causes no second attempt.
    await workflow.execute_activity(name, start_to_close_timeout=timedelta(minutes=10))


class Inbox:
    def __init__(self) -> None:
        self.waiting: list[str] = []
        self.handled: list[str] = []

    @workflow.signal
    def send(self, item: str) -> None:
        self.waiting.append(item)

    @workflow.update
    def note(self, item: str) -> None:
        self.waiting.append(item)

    @workflow.query
    def items(self) -> list[str]:
        return self.handled

    async def take(self) -> str:
        await workflow.wait_condition(lambda: bool(self.waiting))
        return self.waiting.pop(0)


@workflow.defn
class Shipment(Inbox):
    @workflow.run
    async def run(self, handled: list[str], waiting: list[str]) -> list[str]:
        self.handled, self.waiting = handled, waiting + self.waiting
        while (item := await self.take()) != "close":
            if item == "pay":
                await execute("label")
            self.handled.append(item)
            if item == "renew":
                workflow.continue_as_new(args=[self.handled, self.waiting])
        return self.handled


@workflow.defn
class Order(Inbox):
    """Has the child `ID-shipment`, and starts the child `ID-gift` on request. Fails if a child does not complete."""

    @workflow.run
    async def run(self) -> list[list[str]]:
        children = [await self.start("shipment")]
        await execute("reserve")
        self.handled.append("reserved")
        while (item := await self.take()) != "close":
            if item == "pay":
                await execute("charge")
            elif item == "gift":
                children.append(await self.start("gift"))
            self.handled.append(item)
        return [self.handled] + [await child for child in children]

    async def start(self, name: str) -> workflow.ChildWorkflowHandle[Shipment, list[str]]:
        child = f"{workflow.info().workflow_id}-{name}"
        once = WorkflowIDReusePolicy.REJECT_DUPLICATE
        return await workflow.start_child_workflow(Shipment.run, args=[[], []], id=child, id_reuse_policy=once)


def worker(client: Client, queue: str) -> Worker:
    return Worker(
        client,
        task_queue=queue,
        workflows=[Order, Shipment],
        activities=[reserve, charge, label],
        workflow_runner=UnsandboxedWorkflowRunner(),
    )


def executions() -> dict[str, dict[int, int]]:
    """For each activity type and each number of executions, for how many workflow IDs it has run that often."""
    return {name: Counter(counts.values()) for name, counts in EXECUTIONS.items()}
