"""Workers of the published SDKs, behind the line protocol of their drivers (tests/sdk)."""

import asyncio
import json
from asyncio.subprocess import Process
from typing import Self

from harness import DEADLINE, PROVISIONED, TESTS, Failed, start_piped

from .deployment import Deployment

# Each SDK polls the task queue of its name.
DRIVERS = {
    "python": [PROVISIONED / "python/bin/python", TESTS / "sdk/python/driver.py"],
    "go": [PROVISIONED / "go/driver"],
}


class Worker:
    """A process with one worker, which stays connected to one cluster and keeps its cache through all faults."""

    def __init__(self, process: Process, address: str) -> None:
        self.process, self.address = process, address
        self.responses: asyncio.Queue[dict[str, str]] = asyncio.Queue()
        self.reading = asyncio.create_task(self.read())

    @classmethod
    async def start(cls, deployment: Deployment, sdk: str, cluster: str) -> Self:
        name = f"worker-{sdk}-{cluster}"
        with (deployment.folder / f"{name}.log").open("ab") as log:
            process = await start_piped(deployment.cleanup, *DRIVERS[sdk], stderr=log, limit=1 << 24)
        worker = cls(process, deployment.address(cluster))
        await worker.ask("work_on_ledgers", name=name, queue=sdk)
        return worker

    async def read(self) -> None:
        assert self.process.stdout
        async for line in self.process.stdout:
            # The SDK core prints warnings to standard output.
            if line.startswith(b'{"call"'):
                self.responses.put_nowait(json.loads(line))

    async def ask(self, operation: str, **arguments: str) -> None:
        """Has the driver perform an operation. One at a time."""
        assert self.process.stdin
        request = {"call": 0, "do": operation, "address": self.address, **arguments}
        self.process.stdin.write(f"{json.dumps(request)}\n".encode())
        try:
            response = await asyncio.wait_for(self.responses.get(), DEADLINE)
        except TimeoutError:
            raise Failed(f"the driver does not answer {request}") from None
        if "error" in response:
            raise Failed(response["error"])
