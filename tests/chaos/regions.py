"""A deployment as in production: clusters of four processes on PostgreSQL, each behind a load balancer."""

import asyncio
import contextlib
import functools
import itertools
import os
import shutil
import signal
import tempfile
from asyncio.subprocess import DEVNULL
from collections.abc import Callable
from pathlib import Path

from . import machine
from .deployment import CLUSTERS, VERSION_INCREMENT, WITNESS, WITNESS_CONFIG, Deployment
from .network import Network
from .waiting import Failed, until

PROCESSES = 4

PROCESS_CONFIG = """\
log: {{stdout: true, level: info}}
persistence:
  defaultStore: default
  numHistoryShards: {shards}
  datastores:
    default:
      sql: {{pluginName: postgres12, databaseName: {database}, connectProtocol: unix, connectAddr: "{socket}",
            user: postgres, maxConns: 6}}
services:
  frontend: {{rpc: {{grpcPort: {port}, bindOnLocalHost: true}}}}
  history: {{rpc: {{grpcPort: {internal}, membershipPort: {gossip}, bindOnLocalHost: true}}}}
clusterMetadata:
  enableGlobalNamespace: true
  failoverVersionIncrement: {increment}
  masterClusterName: {name}
  currentClusterName: {name}
  clusterInformation:
    {name}: {{enabled: true, initialFailoverVersion: {version}, rpcAddress: "{proxy}"}}
dcRedirectionPolicy: {{policy: {forwarding}}}
"""


def processes_of(cluster: str) -> list[str]:
    return [f"{cluster}-{number}" for number in range(PROCESSES)]


class RegionNetwork(Network):
    def client_of(self, connection: asyncio.StreamWriter) -> str | None:
        """Links are between clusters. Commands also reach clusters at the addresses that their peers use."""
        return (super().client_of(connection) or "operator").split("-")[0]


class Regions(Deployment):
    """The load balancers choose among the processes that run. They leave open connections alone."""

    def __init__(self, mode: str, folder: Path, cleanup: contextlib.AsyncExitStack) -> None:
        super().__init__(mode, folder, cleanup)
        self.network = RegionNetwork(self.network.process_ids)
        self.forwarding = ""
        self.socket = Path(tempfile.mkdtemp(prefix="meridian-postgres-"))
        cleanup.callback(shutil.rmtree, self.socket, ignore_errors=True)
        # The client port, the internal port and the gossip port of each process.
        self.process_ports: dict[str, tuple[int, ...]] = {}
        self.frozen: set[str] = set()
        # Variables that are added to the environment of processes that start.
        self.variables: dict[str, str] = {}
        # The cluster behind the address that clients know as that of `a` or `b`.
        self.behind = {name: name for name in CLUSTERS}
        self.turns = itertools.count()

    async def start_servers(self, forwarding: str) -> None:
        self.forwarding = forwarding
        await self.start_postgres()
        for version, name in enumerate(CLUSTERS, 1):
            await self.balance(self.ports[name], functools.partial(self.behind.__getitem__, name))
            await self.start_cluster(name, version, shards=4)
        config = WITNESS_CONFIG.format(name=WITNESS, proxy=self.proxy(WITNESS), port=self.ports[WITNESS])
        (self.folder / f"{WITNESS}.yaml").write_text(config)
        self.cleanup.callback(
            (await self.network.listen(self.proxy_ports[WITNESS], WITNESS, self.ports[WITNESS])).close
        )
        await self.start_server(WITNESS)

    async def start_cluster(self, name: str, version: int, shards: int) -> None:
        port, self.proxy_ports[name] = machine.reserve_ports(self.cleanup)
        await self.balance(port, lambda: name)
        self.cleanup.callback((await self.network.listen(self.proxy_ports[name], name, port)).close)
        for process in processes_of(name):
            self.process_ports[process] = (*machine.reserve_ports(self.cleanup), *machine.reserve_ports(self.cleanup))
        await self.create_database(name)
        self.configure(name, version, shards, database=name)
        for process in processes_of(name):
            await self.start_process(process)

    def configure(self, name: str, version: int, shards: int, database: str) -> None:
        for process in processes_of(name):
            port, internal, gossip, _ = self.process_ports[process]
            config = PROCESS_CONFIG.format(
                name=name,
                version=version,
                shards=shards,
                database=database,
                socket=self.socket,
                port=port,
                internal=internal,
                gossip=gossip,
                increment=VERSION_INCREMENT,
                proxy=self.proxy(name),
                forwarding=self.forwarding,
            )
            (self.folder / f"{process}.yaml").write_text(config)

    async def start_process(self, process: str) -> None:
        """Returns when the process responds."""
        await self.launch_process(process)
        await until(process, functools.partial(self.run, "status", "--address", self.address_of(process)))

    async def launch_process(self, process: str) -> None:
        command = ["server", "--config", f"{process}.yaml", "--services", "history,matching,frontend"]
        await self.launch(process, command, self.variables)

    def address_of(self, process: str) -> str:
        return f"127.0.0.1:{self.process_ports[process][0]}"

    async def stop_process(self, process: str) -> None:
        stopping = self.processes.pop(process)
        stopping.terminate()
        if code := await stopping.wait():
            raise Failed(f"{process} has stopped with code {code}")

    def freeze(self, name: str) -> None:
        self.frozen.add(name)
        super().freeze(name)

    def thaw(self, process: str) -> None:
        self.frozen.remove(process)
        self.processes[process].send_signal(signal.SIGCONT)

    async def agreement(self) -> tuple[str, int]:
        """Names the active cluster as its clients know it."""
        active, version = await super().agreement()
        return next((known for known, name in self.behind.items() if name == active), active), version

    async def balance(self, port: int, cluster: Callable[[], str]) -> None:
        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            running = [it for it in processes_of(cluster()) if it in self.processes and it not in self.frozen]
            with contextlib.closing(writer), contextlib.suppress(asyncio.CancelledError):
                turn = next(self.turns) % max(len(running), 1)
                for process in running[turn:] + running[:turn]:
                    with contextlib.suppress(OSError):
                        theirs, to_them = await asyncio.open_connection("127.0.0.1", self.process_ports[process][0])
                        forward = functools.partial(self.network.forward, direction=("balancer", process))
                        await asyncio.gather(forward(reader, to_them), forward(theirs, writer))
                        return

        self.cleanup.callback((await asyncio.start_server(accept, "127.0.0.1", port)).close)

    async def start_postgres(self) -> None:
        programs = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
        if not programs:
            raise SystemExit("PostgreSQL is not installed")
        user = list(machine.END_WITH_PARENT)
        if not os.geteuid():
            shutil.chown(self.socket, "postgres")
            user += ["--reuid=postgres", "--regid=postgres", "--clear-groups"]
        self.postgres, data = programs, str(self.socket / "data")
        await machine.run(*user, str(programs / "initdb"), "-D", data, "-A", "trust", "-U", "postgres", "--no-sync")
        listen = ["-h", "", "-k", str(self.socket), "-N", "200"]
        server = await asyncio.create_subprocess_exec(
            *user, programs / "postgres", "-D", data, *listen, cwd=self.socket, stdout=DEVNULL, stderr=DEVNULL
        )
        self.cleanup.push_async_callback(machine.kill, server)

    async def create_database(self, name: str) -> None:
        create = [str(self.postgres / "createdb"), "-h", str(self.socket), "-U", "postgres", name]
        await until(f"the database {name}", functools.partial(machine.run, *create))
        await self.run("schema", "setup", "--store", self.url(name))

    def url(self, database: str) -> str:
        return f"postgres://postgres@localhost/{database}?host={self.socket}"

    async def run(self, *words: str) -> str:
        """The output of a command of `meridian` that must succeed."""
        return await machine.run(str(self.program), *words, variables=self.variables)
