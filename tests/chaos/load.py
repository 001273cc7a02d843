"""Clients that send signals and updates to either cluster, retry them, and record every response."""

import asyncio
import itertools
import time
from collections.abc import Mapping
from datetime import timedelta
from functools import partial
from random import Random

from temporalio.api.common.v1 import Payloads, WorkflowExecution
from temporalio.api.enums.v1 import UpdateWorkflowExecutionLifecycleStage as Stage
from temporalio.api.update import v1 as update
from temporalio.api.workflowservice.v1 import SignalWorkflowExecutionRequest, UpdateWorkflowExecutionRequest
from temporalio.converter import DataConverter
from temporalio.service import RPCError, RPCStatusCode

from harness import Failed, until

from .application import LEDGERS
from .deployment import CLUSTERS, NAMESPACE, NO_FORWARDING, Deployment, other
from .evidence import Attempt, Input

MAX_IN_FLIGHT = 40
MAX_ATTEMPTS = 12
TIMEOUT = timedelta(seconds=4)

# The responses of a call, other than errors.
OK, REJECTED = "ok", "rejected by the validator"

# The errors that tell a caller that its call had no effect.
REFUSALS = (
    RPCStatusCode.FAILED_PRECONDITION,
    RPCStatusCode.INVALID_ARGUMENT,
    RPCStatusCode.NOT_FOUND,
    RPCStatusCode.RESOURCE_EXHAUSTED,
)


class Load:
    def __init__(self, deployment: Deployment, seed: int) -> None:
        self.deployment, self.seed = deployment, seed
        self.inputs: list[Input] = []
        self.is_stopped = False

    async def run(self, rate: float) -> None:
        """Sends `rate` inputs a second until `is_stopped` is set, and then waits for those in flight."""
        random, slots = Random(f"load {self.seed}"), asyncio.Semaphore(MAX_IN_FLIGHT)
        async with asyncio.TaskGroup() as group:
            for number in itertools.count():
                await asyncio.sleep(random.expovariate(rate))
                await slots.acquire()
                if self.is_stopped:
                    return
                (kind,) = random.choices(["signal", "update", "invalid"], [65, 32, 3])
                one = Input(f"{kind}-{number}", random.choice(list(LEDGERS)), is_signal=kind == "signal")
                self.inputs.append(one)
                group.create_task(self.send(one)).add_done_callback(lambda _: slots.release())

    async def send(self, one: Input) -> None:
        random = Random(f"{one.name} {self.seed}")
        cluster = random.choice(CLUSTERS)
        if random.random() < 0.1:
            await self.attempt(one, cluster, NO_FORWARDING)
            return
        # Some signals are repeated after a success, as if the response had been lost. Many then reach the next run.
        successes = 2 if one.is_signal and random.random() < 0.2 else 1
        for _ in range(MAX_ATTEMPTS):
            is_success = await self.attempt(one, cluster, {})
            successes -= is_success
            if one.is_refused or not successes:
                return
            await asyncio.sleep(random.uniform(0.2, 3 if is_success else 0.8))
            if random.random() < 0.6:
                cluster = other(cluster)

    async def attempt(self, one: Input, cluster: str, headers: Mapping[str, str]) -> bool:
        try:
            if one.is_signal:
                response = await self.signal(one, cluster, headers, request_id=one.name)
            else:
                response = await self.update(one, cluster, headers)
            one.is_refused = response == REJECTED
        except RPCError as error:
            response = f"{error.status.name}: {error.message}"
            one.is_refused = error.status in REFUSALS and not one.attempts
        one.attempts.append(Attempt(cluster, time.time(), response))
        if response == OK and one.acknowledged is None:
            one.acknowledged = time.time()
        return response == OK

    async def signal(self, one: Input, cluster: str, headers: Mapping[str, str], request_id: str) -> str:
        request = SignalWorkflowExecutionRequest(
            namespace=NAMESPACE,
            workflow_execution=WorkflowExecution(workflow_id=one.ledger),
            signal_name="post",
            input=argument(one),
            request_id=request_id,
        )
        service = self.deployment.clients[cluster].workflow_service
        await service.signal_workflow_execution(request, retry=False, metadata=headers, timeout=TIMEOUT)
        return OK

    async def update(self, one: Input, cluster: str, headers: Mapping[str, str]) -> str:
        request = UpdateWorkflowExecutionRequest(
            namespace=NAMESPACE,
            workflow_execution=WorkflowExecution(workflow_id=one.ledger),
            wait_policy=update.WaitPolicy(lifecycle_stage=Stage.UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_COMPLETED),
            request=update.Request(
                meta=update.Meta(update_id=one.name), input=update.Input(name="charge", args=argument(one))
            ),
        )
        service = self.deployment.clients[cluster].workflow_service
        response = await service.update_workflow_execution(request, retry=False, metadata=headers, timeout=TIMEOUT)
        if response.outcome.HasField("failure"):
            message = response.outcome.failure.message
            return REJECTED if message == "invalid entry" else f"failed: {message}"
        return OK if response.stage >= Stage.UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_ACCEPTED else "not accepted yet"

    async def progress(self) -> None:
        """Waits until one more input is acknowledged."""
        since = time.time()

        async def attempt() -> None:
            if not any(one.acknowledged and one.acknowledged > since for one in self.inputs):
                raise Failed([one.attempts[-1].response for one in self.inputs[-10:] if one.attempts])

        await until("an input to be acknowledged", attempt)

    async def plant(self) -> tuple[Input, Input]:
        """Records two signals as acknowledged once. The first is never sent, the second under two request IDs."""
        ledger = Random(f"plant {self.seed}").choice(list(LEDGERS))
        dropped, doubled = (Input(name, ledger, is_signal=True) for name in ("planted-drop", "planted-double"))
        for request_id in ("planted-1", "planted-2"):
            await until("a planted signal", partial(self.signal, doubled, "a", {}, request_id))
        for one in (dropped, doubled):
            one.acknowledged = time.time()
            one.attempts.append(Attempt("a", one.acknowledged, OK))
            self.inputs.append(one)
        return dropped, doubled


def argument(one: Input) -> Payloads:
    return Payloads(payloads=DataConverter.default.payload_converter.to_payloads([one.name]))
