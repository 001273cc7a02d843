"""Signals and updates to ledgers of both SDKs, sent to whichever side accepts them."""

import asyncio
import itertools
import uuid
from collections import Counter
from datetime import timedelta

from chaos.workers import DRIVERS
from temporalio.api.common.v1 import Payloads, WorkflowExecution
from temporalio.api.enums.v1 import WorkflowTaskFailedCause
from temporalio.api.workflowservice.v1 import SignalWorkflowExecutionRequest
from temporalio.client import WorkflowUpdateFailedError, WorkflowUpdateRPCTimeoutOrCancelledError
from temporalio.converter import default
from temporalio.service import RPCError

from harness import expect, until

from .application import result
from .pair import NAMESPACE, TEMPORAL, other

CALL_TIMEOUT = timedelta(seconds=5)
LEDGERS = [f"ledger-{sdk}" for sdk in DRIVERS]


class Load:
    def __init__(self, pair):
        self.pair = pair
        self.side = TEMPORAL
        self.acknowledged = {ledger: [] for ledger in LEDGERS}
        # Inputs that may or may not have been applied.
        self.unknown = {ledger: set() for ledger in LEDGERS}
        self.numbers = itertools.count()
        self.senders = []
        self.is_sending = False

    async def start_ledgers(self, inputs_per_run=30):
        state = {"inputs_per_run": inputs_per_run, "entries": [], "audits": 0, "failed_audits": []}
        for sdk in DRIVERS:
            await self.pair.clients[TEMPORAL].start_workflow(
                "Ledger", state, id=f"ledger-{sdk}", task_queue=sdk, task_timeout=timedelta(seconds=3)
            )

    def start(self):
        self.is_sending = True
        self.senders = [
            asyncio.create_task(self.keep_sending(ledger, send))
            for ledger in LEDGERS
            for send in (self.signal, self.update)
        ]

    async def stop(self):
        self.is_sending = False
        await asyncio.gather(*self.senders)

    async def keep_sending(self, ledger, send):
        """An input that fails is not retried, because only its first attempt is certain to count at most once."""
        while self.is_sending:
            side = self.side
            if not await self.send(send, side, ledger):
                self.side = other(side)
            await asyncio.sleep(0.15)

    async def send(self, send, side, ledger):
        entry = f"{send.__name__}-{next(self.numbers)}"
        try:
            # The SDK waits for the outcome of an update without a limit, also on a side that has become a standby.
            await asyncio.wait_for(send(self.pair.clients[side], ledger, entry), 2 * CALL_TIMEOUT.seconds)
        except TimeoutError, RPCError, WorkflowUpdateFailedError, WorkflowUpdateRPCTimeoutOrCancelledError:
            self.unknown[ledger].add(entry)
            return None
        self.acknowledged[ledger].append(entry)
        return entry

    @staticmethod
    async def signal(client, ledger, entry):
        request = SignalWorkflowExecutionRequest(
            namespace=NAMESPACE,
            workflow_execution=WorkflowExecution(workflow_id=ledger),
            signal_name="post",
            input=Payloads(payloads=default().payload_converter.to_payloads([entry])),
            request_id=str(uuid.uuid4()),
        )
        await client.workflow_service.signal_workflow_execution(request, timeout=CALL_TIMEOUT)

    @staticmethod
    async def update(client, ledger, entry):
        await client.get_workflow_handle(ledger).execute_update("charge", entry, id=entry, rpc_timeout=CALL_TIMEOUT)

    async def send_more(self, side, count=20):
        """Waits until this many more inputs were acknowledged while the load goes to one side."""
        before = sum(map(len, self.acknowledged.values()))

        async def has_sent():
            expect(
                self.side == side and sum(map(len, self.acknowledged.values())) >= before + count,
                f"{side} takes no inputs",
            )

        await until("the load", has_sent)

    async def check(self, side, listed=""):
        """Closes the ledgers. Each has every acknowledged input once, unless the text `listed` names it."""
        client = self.pair.clients[side]
        for ledger, acknowledged in self.acknowledged.items():
            handle = client.get_workflow_handle(ledger)
            await handle.signal("close")
            state = await result(handle)
            counts = Counter(state["entries"])
            lost = [entry for entry in acknowledged if entry not in counts and entry not in listed]
            repeated = await repeated_by_temporal(client, ledger)
            doubled = [entry for entry, count in counts.items() if count > 1 + repeated[entry]]
            invented = set(counts) - set(acknowledged) - self.unknown[ledger]
            expect(not (lost or doubled or invented), f"{ledger}: lost {lost}, doubled {doubled}, invented {invented}")
            print(f"{ledger}: {len(acknowledged)} inputs acknowledged, none lost or doubled", flush=True)
            if repeated:
                print(f"{ledger}: Temporal gave these updates to two runs: {list(repeated)}", flush=True)


async def repeated_by_temporal(client, ledger):
    """An update ID belongs to one run, and Temporal can repeat an update in the next when it promotes a namespace."""
    accepted = Counter()
    async for history in client.list_workflows(f"WorkflowId = '{ledger}'").map_histories():
        updates = [
            event.workflow_execution_update_accepted_event_attributes
            for event in history.events
            if event.version % 10 != 2
        ]
        # A reapplied update has no request in this event.
        accepted.update({update.protocol_instance_id for update in updates if update.HasField("accepted_request")})
    return accepted - Counter(accepted.keys())


async def check_determinism(client, writers=(0, 1, 2)):
    """`writers`: the initial failover versions of the clusters whose workflow tasks count."""
    cause = WorkflowTaskFailedCause.WORKFLOW_TASK_FAILED_CAUSE_NON_DETERMINISTIC_ERROR
    async for history in client.list_workflows("WorkflowType != 'Tick'").map_histories():
        failures = [
            event.workflow_task_failed_event_attributes for event in history.events if event.version % 10 in writers
        ]
        expect(
            all(failure.cause != cause for failure in failures),
            f"a worker found {history.workflow_id} non-deterministic",
        )
