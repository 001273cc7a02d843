"""An ordinary test, which knows nothing of regions: `meridian test --sweep -- python -m unittest`.

It fails there, and passes with FIXED=1.
"""

import os
import unittest

from refunds import Bank, Return, Returns
from temporalio.client import Client
from temporalio.worker import Worker


class Refunds(unittest.IsolatedAsyncioTestCase):
    async def test_the_customer_is_refunded_once(self) -> None:
        client = await Client.connect(os.environ["TEMPORAL_ADDRESS"], namespace=os.environ["TEMPORAL_NAMESPACE"])
        returns = Returns(Bank(), is_fixed=os.environ.get("FIXED") == "1")
        async with Worker(
            client, task_queue="returns", workflows=[Return], activities=[returns.assess, returns.refund]
        ):
            await client.execute_workflow(Return.run, "order-1", id="return-1", task_queue="returns")
        transfers = list(returns.bank.transfers.values())
        self.assertEqual(transfers, [4200], f"refunded {len(transfers)} times")
