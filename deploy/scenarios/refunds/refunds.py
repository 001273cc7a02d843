"""A returned order is refunded. The idempotency key is generated inside the activity, so each attempt has a new one."""

import uuid
from dataclasses import dataclass, field
from datetime import timedelta

from temporalio import activity, workflow

TIMEOUT = timedelta(seconds=5)


@dataclass
class Bank:
    """Stands for an outside service. It makes one transfer for each key."""

    transfers: dict[str, int] = field(default_factory=dict)

    def transfer(self, key: str, cents: int) -> None:
        self.transfers.setdefault(key, cents)


@dataclass
class Returns:
    bank: Bank
    is_fixed: bool

    @activity.defn
    async def assess(self, order: str) -> int:
        return 4200

    @activity.defn
    async def refund(self, cents: int) -> None:
        # The workflow ID is the same in every attempt, run and region. A key that an earlier activity had returned
        # would not be: a forced failover can lose that result too.
        key = f"{activity.info().workflow_id}/refund" if self.is_fixed else str(uuid.uuid4())
        self.bank.transfer(key, cents)


@workflow.defn
class Return:
    @workflow.run
    async def run(self, order: str) -> None:
        cents = await workflow.execute_activity_method(Returns.assess, order, start_to_close_timeout=TIMEOUT)
        await workflow.execute_activity_method(Returns.refund, cents, start_to_close_timeout=TIMEOUT)
