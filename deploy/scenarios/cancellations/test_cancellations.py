"""An ordinary test, which knows nothing of regions: `meridian test --sweep -- python -m unittest`.

It fails there, and passes with FIXED=1.
"""

import os
import unittest

from cancellations import Delivery, Warehouse, cancel_order
from temporalio.client import Client
from temporalio.worker import Worker


class Cancellations(unittest.IsolatedAsyncioTestCase):
    async def test_the_reply_is_true(self) -> None:
        client = await Client.connect(os.environ["TEMPORAL_ADDRESS"], namespace=os.environ["TEMPORAL_NAMESPACE"])
        warehouse = Warehouse()
        async with Worker(client, task_queue="deliveries", workflows=[Delivery], activities=[warehouse.ship]):
            delivery = await client.start_workflow(Delivery.run, "order-1", id="order-1", task_queue="deliveries")
            # The customer looks at the order first. The query returns once the workflow is waiting.
            self.assertEqual(await delivery.query(Delivery.status), "ordered")
            reply = await cancel_order(client, "order-1", is_fixed=os.environ.get("FIXED") == "1")
            await delivery.result()
        happened = "shipped" if warehouse.shipped else "cancelled"
        self.assertEqual(reply, happened, f"the customer was told {reply}, but the order was {happened}")
