"""An order that is paid for and shipped. Without an idempotency key, a failover can charge the customer twice."""

from dataclasses import dataclass, field
from datetime import timedelta

from temporalio import activity, workflow

TIMEOUT = timedelta(seconds=5)


@dataclass
class PaymentProvider:
    """Stands for an outside service. It books a payment unless it has seen its key."""

    payments: list[int] = field(default_factory=list)
    keys: set[str] = field(default_factory=set)

    def charge(self, cents: int, key: str | None) -> None:
        if key not in self.keys:
            self.payments.append(cents)
        if key is not None:
            self.keys.add(key)


@dataclass
class Shop:
    provider: PaymentProvider
    is_idempotent: bool

    @activity.defn
    async def charge(self, cents: int) -> None:
        # The workflow ID is the same in every attempt, run and region.
        key = f"{activity.info().workflow_id}/charge" if self.is_idempotent else None
        self.provider.charge(cents, key)

    @activity.defn
    async def ship(self) -> str:
        return "shipped"


@workflow.defn
class Order:
    @workflow.run
    async def run(self, cents: int) -> str:
        await workflow.execute_activity_method(Shop.charge, cents, start_to_close_timeout=TIMEOUT)
        return await workflow.execute_activity_method(Shop.ship, start_to_close_timeout=TIMEOUT)
