"""Runs a workflow in the SDK's test environment, with the program that is named as its dev server."""

import asyncio
import os
import sys

from temporalio import workflow
from temporalio.common import SearchAttributeKey, SearchAttributePair, TypedSearchAttributes
from temporalio.testing import WorkflowEnvironment
from temporalio.worker import Worker


@workflow.defn
class Greet:
    @workflow.run
    async def run(self, name: str) -> str:
        return f"Hello, {name}"


async def main(program: str) -> None:
    tier = SearchAttributeKey.for_keyword("Tier")
    started = WorkflowEnvironment.start_local(
        dev_server_existing_path=program, namespace="shop", search_attributes=[tier]
    )
    async with await started as environment, Worker(environment.client, task_queue="q", workflows=[Greet]):
        attributes = TypedSearchAttributes([SearchAttributePair(tier, "gold")])
        client = environment.client
        result = await client.execute_workflow(
            Greet.run, "Meridian", id="w", task_queue="q", search_attributes=attributes
        )
        counted = await client.count_workflows("Tier = 'gold'")
        print(f"{result}; {counted.count} in {client.namespace}", flush=True)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
    # The SDK's native threads can call into an interpreter that is finalizing, which crashes it.
    os._exit(0)
