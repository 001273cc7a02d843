"""An ordinary test, which knows nothing of regions: `meridian test ../payment.yaml -- python -m unittest`.

It fails there, and passes with IDEMPOTENT=1.
"""

import os
import unittest

from shop import Order, PaymentProvider, Shop
from temporalio.client import Client
from temporalio.worker import Worker


class Orders(unittest.IsolatedAsyncioTestCase):
    async def test_the_customer_pays_once(self) -> None:
        client = await Client.connect(os.environ["TEMPORAL_ADDRESS"], namespace=os.environ["TEMPORAL_NAMESPACE"])
        shop = Shop(PaymentProvider(), is_idempotent=os.environ.get("IDEMPOTENT") == "1")
        async with Worker(client, task_queue="shop", workflows=[Order], activities=[shop.charge, shop.ship]):
            result = await client.execute_workflow(Order.run, 4200, id="order-1", task_queue="shop")
        self.assertEqual(result, "shipped")
        self.assertEqual(shop.provider.payments, [4200], f"charged {len(shop.provider.payments)} times")
