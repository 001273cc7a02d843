"""A deployment as in production: clusters of several processes on PostgreSQL, each behind a load balancer."""

import asyncio
import contextlib
import functools
import itertools
import os
from collections.abc import Callable
from pathlib import Path

import harness
from harness import Failed, Json, Network, until

from .deployment import CLUSTERS, Deployment

PROCESSES = 4


class RegionNetwork(Network):
    def client_of(self, connection: asyncio.StreamWriter) -> str | None:
        """Links are between clusters. Commands also reach clusters at the addresses that their peers use."""
        return (super().client_of(connection) or "operator").split("-")[0]


class Regions(Deployment):
    """The load balancers choose among the processes that run. They leave open connections alone."""

    def __init__(self, mode: str, folder: Path, cleanup: contextlib.AsyncExitStack, size: int = PROCESSES) -> None:
        super().__init__(mode, folder, cleanup)
        # The number of processes in each cluster.
        self.size = size
        self.network = RegionNetwork(self.network.process_ids)
        self.forwarding = ""
        self.socket = harness.temporary_folder(cleanup)
        # The client port, the internal port and the gossip port of each process.
        self.process_ports: dict[str, range] = {}
        # Sections that are added to the configuration of each process.
        self.more_config: Json = {}
        self.frozen: set[str] = set()
        # Variables that are added to the environment of processes that start.
        self.variables: dict[str, str] = {}
        # The cluster behind the address that clients know as that of `a` or `b`.
        self.behind = {name: name for name in CLUSTERS}
        self.turns = itertools.count()

    def processes_of(self, cluster: str) -> list[str]:
        return [f"{cluster}-{number}" for number in range(self.size)]

    async def start_servers(self, forwarding: str) -> None:
        self.forwarding = forwarding
        harness.postgres_on_socket(self.cleanup, self.socket)
        for version, name in enumerate(CLUSTERS, 1):
            await self.balance(self.ports[name], functools.partial(self.behind.__getitem__, name))
            await self.start_cluster(name, version, shards=4)
        await self.add_witness()

    async def start_cluster(self, name: str, version: int, shards: int) -> None:
        port, self.proxy_ports[name] = harness.free_ports(self.cleanup, 2)
        await self.balance(port, lambda: name)
        await self.network.listen(self.cleanup, self.proxy_ports[name], name, port)
        for process in self.processes_of(name):
            self.process_ports[process] = harness.free_ports(self.cleanup, 3)
        await self.create_database(name)
        self.configure(name, version, shards, database=name)
        for process in self.processes_of(name):
            await self.start_process(process)

    def configure(self, name: str, version: int, shards: int, database: str) -> None:
        login = {"connectProtocol": "unix", "connectAddr": str(self.socket), "user": "postgres", "maxConns": 6}
        store, address = {"sql": {"pluginName": "postgres12", "databaseName": database, **login}}, self.proxy(name)
        for process in self.processes_of(name):
            port, internal, gossip = self.process_ports[process]
            config = harness.cluster_config(
                name, version, port, address, store, shards=shards, forwarding=self.forwarding
            )
            rpc = {"grpcPort": internal, "membershipPort": gossip, "bindOnLocalHost": True}
            config["services"]["history"] = {"rpc": rpc}
            harness.write_config(self.folder / f"{process}.yaml", config | self.more_config)

    async def start_process(self, process: str) -> None:
        """Returns when the process responds."""
        self.launch_process(process)
        await until(process, functools.partial(self.run, "status", "--address", self.address_of(process)))

    def launch_process(self, process: str) -> None:
        self.launch(process, ["server", "--services", "history,matching,frontend"], self.variables)

    def address_of(self, process: str) -> str:
        return f"127.0.0.1:{self.process_ports[process][0]}"

    async def stop_process(self, process: str) -> None:
        stopping = self.processes.pop(process)
        stopping.terminate()
        if code := await asyncio.to_thread(stopping.wait):
            raise Failed(f"{process} has stopped with code {code}")

    def freeze(self, name: str) -> None:
        self.frozen.add(name)
        super().freeze(name)

    def thaw(self, process: str) -> None:
        self.frozen.remove(process)
        self.processes[process].thaw()

    async def agreement(self) -> tuple[str, int]:
        """Names the active cluster as its clients know it."""
        active, version = await super().agreement()
        return next((known for known, name in self.behind.items() if name == active), active), version

    async def balance(self, port: int, cluster: Callable[[], str]) -> None:
        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            running = [it for it in self.processes_of(cluster()) if it in self.processes and it not in self.frozen]
            with contextlib.closing(writer), contextlib.suppress(asyncio.CancelledError):
                turn = next(self.turns) % max(len(running), 1)
                for process in running[turn:] + running[:turn]:
                    with contextlib.suppress(OSError):
                        theirs, to_them = await asyncio.open_connection("127.0.0.1", self.process_ports[process][0])
                        forward = functools.partial(self.network.forward, direction=("balancer", process))
                        await asyncio.gather(forward(reader, to_them), forward(theirs, writer))
                        return

        self.cleanup.callback((await asyncio.start_server(accept, "127.0.0.1", port)).close)

    async def create_database(self, name: str) -> None:
        create = [harness.tool("createdb"), "-h", str(self.socket), "-U", "postgres", name]
        await until(f"the database {name}", functools.partial(harness.output, *create))
        await self.run("schema", "setup", "--store", self.url(name))

    def url(self, database: str) -> str:
        return f"postgres://postgres@localhost/{database}?host={self.socket}"

    async def run(self, *words: str) -> str:
        """The output of a command of `meridian` that must succeed."""
        return await harness.output(self.program, *words, cwd="/", env=os.environ | self.variables)
