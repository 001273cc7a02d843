"""The clusters `a` and `b` with one namespace, and the witness `w` if the mode needs a quorum."""

import asyncio
import contextlib
import json
import signal
from asyncio.subprocess import DEVNULL, PIPE, Process
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

from google.protobuf.duration_pb2 import Duration
from temporalio.api.operatorservice.v1 import AddOrUpdateRemoteClusterRequest
from temporalio.api.replication.v1 import ClusterReplicationConfig
from temporalio.api.workflowservice.v1 import (
    DescribeNamespaceRequest,
    DescribeNamespaceResponse,
    RegisterNamespaceRequest,
)
from temporalio.client import Client

from . import machine
from .network import Network
from .waiting import DEADLINE, Failed, until

CLUSTERS = ("a", "b")
WITNESS = "w"
NAMESPACE = "default"
VERSION_INCREMENT = 10

# The cluster that gets a call with this header serves it itself.
NO_FORWARDING = {"xdc-redirection": "false"}
CALL_TIMEOUT = timedelta(seconds=20)

CLUSTER_CONFIG = """\
log: {{stdout: true, level: info}}
persistence:
  defaultStore: default
  numHistoryShards: 4
  datastores:
    default:
      sql: {{pluginName: sqlite, databaseName: {name}.db, connectAttributes: {{mode: rwc}}}}
services:
  frontend:
    rpc: {{grpcPort: {port}, bindOnLocalHost: true}}
clusterMetadata:
  enableGlobalNamespace: true
  failoverVersionIncrement: {increment}
  masterClusterName: {name}
  currentClusterName: {name}
  clusterInformation:
    {name}: {{enabled: true, initialFailoverVersion: {version}, rpcAddress: "{proxy}"}}
dcRedirectionPolicy: {{policy: {forwarding}}}
"""
WITNESS_CONFIG = """\
witness: {{name: {name}, rpcAddress: "{proxy}", grpcPort: {port}, bindOnIP: 127.0.0.1, file: {name}.db}}
"""


def other(cluster: str) -> str:
    return "b" if cluster == "a" else "a"


class Deployment:
    """Clients and workers connect to the servers directly. Servers reach each other through the network."""

    def __init__(self, mode: str, folder: Path, cleanup: contextlib.AsyncExitStack) -> None:
        self.mode, self.folder, self.cleanup = mode, folder, cleanup
        self.program = machine.meridian()
        self.servers = [*CLUSTERS, WITNESS] if mode in ("automatic", "remote") else [*CLUSTERS]
        self.ports: dict[str, int] = {}
        self.proxy_ports: dict[str, int] = {}
        for name in self.servers:
            self.ports[name], self.proxy_ports[name] = machine.reserve_ports(cleanup)
        self.processes: dict[str, Process] = {}
        self.clients: dict[str, Client] = {}
        self.network = Network(lambda: {name: process.pid for name, process in self.processes.items()})

    def address(self, server: str) -> str:
        return f"127.0.0.1:{self.ports[server]}"

    def proxy(self, server: str) -> str:
        return f"127.0.0.1:{self.proxy_ports[server]}"

    async def start(self, forwarding: str) -> None:
        await self.start_servers(forwarding)
        for name in CLUSTERS:
            self.clients[name] = await until(f"cluster {name}", partial(self.connect, name))
        await self.join()
        if WITNESS in self.servers:
            await self.form_quorum()

    async def start_servers(self, forwarding: str) -> None:
        for version, name in enumerate(self.servers, 1):
            config = (WITNESS_CONFIG if name == WITNESS else CLUSTER_CONFIG).format(
                name=name,
                port=self.ports[name],
                proxy=self.proxy(name),
                version=version,
                increment=VERSION_INCREMENT,
                forwarding=forwarding,
            )
            (self.folder / f"{name}.yaml").write_text(config)
            proxy = await self.network.listen(self.proxy_ports[name], name, self.ports[name])
            self.cleanup.callback(proxy.close)
            await self.start_server(name)

    async def connect(self, cluster: str) -> Client:
        try:
            return await Client.connect(self.address(cluster), namespace=NAMESPACE)
        except RuntimeError as error:
            raise Failed(error) from error

    async def join(self) -> None:
        for name, client in self.clients.items():
            peer = AddOrUpdateRemoteClusterRequest(
                frontend_address=self.proxy(other(name)), enable_remote_cluster_connection=True, enable_replication=True
            )
            add = partial(client.operator_service.add_or_update_remote_cluster, peer, timeout=CALL_TIMEOUT)
            await until(f"the peer of {name}", add)
        namespace = RegisterNamespaceRequest(
            namespace=NAMESPACE,
            is_global_namespace=True,
            active_cluster_name="a",
            clusters=[ClusterReplicationConfig(cluster_name=name) for name in CLUSTERS],
            workflow_execution_retention_period=Duration(seconds=86_400),
        )
        await until("the namespace", partial(self.clients["a"].workflow_service.register_namespace, namespace))
        await self.agreement()

    async def form_quorum(self) -> None:
        durability = "remote" if self.mode == "remote" else "local"
        for command in (
            "quorum add b",
            f"quorum add --witness {self.proxy(WITNESS)}",
            f"policy {NAMESPACE} --mode automatic --durability {durability}",
        ):
            await until(command, partial(self.json, "a", command))

    async def start_server(self, name: str) -> None:
        await self.launch(name, ["witness" if name == WITNESS else "server", "--config", f"{name}.yaml"], {})

    async def launch(self, name: str, arguments: list[str], variables: dict[str, str]) -> None:
        with (self.folder / f"{name}.log").open("ab") as log:
            self.processes[name] = await asyncio.create_subprocess_exec(
                *machine.END_WITH_PARENT,
                self.program,
                *arguments,
                cwd=self.folder,
                env={**machine.ENVIRONMENT, **variables},
                stdin=DEVNULL,
                stdout=log,
                stderr=log,
            )
        self.cleanup.push_async_callback(machine.kill, self.processes[name])

    async def kill(self, name: str) -> None:
        await machine.kill(self.processes.pop(name))

    def freeze(self, name: str) -> None:
        self.processes[name].send_signal(signal.SIGSTOP)

    async def heal(self) -> None:
        """Ends all faults."""
        self.network.heal()
        for name in self.servers:
            if name not in self.processes:
                await self.start_server(name)
            elif self.processes[name].returncode is None:
                self.processes[name].send_signal(signal.SIGCONT)
            else:
                raise Failed(f"server {name} has exited with code {self.processes[name].returncode}")

    async def command(self, cluster: str, words: str) -> tuple[int | None, str, str]:
        """The exit code, output and error output of a command of `meridian`."""
        command = [str(self.program), *words.split(), "--address", self.address(cluster)]
        process = await asyncio.create_subprocess_exec(
            *machine.END_WITH_PARENT, *command, env=machine.ENVIRONMENT, stdin=DEVNULL, stdout=PIPE, stderr=PIPE
        )
        try:
            out, err = await asyncio.wait_for(process.communicate(), DEADLINE)
        except TimeoutError:
            raise Failed(f"meridian {words} does not end") from None
        finally:
            await machine.kill(process)
        return process.returncode, out.decode(), err.decode()

    async def json(self, cluster: str, words: str) -> Any:
        """The output of a command that must succeed."""
        code, out, err = await self.command(cluster, f"{words} -o json")
        if code:
            raise Failed(f"meridian {words}: exit code {code}: {err.strip()} {' '.join(out.split())[:2000]}")
        return json.loads(out)

    async def namespace(self, cluster: str) -> DescribeNamespaceResponse:
        describe = self.clients[cluster].workflow_service.describe_namespace
        request = DescribeNamespaceRequest(namespace=NAMESPACE)
        return await describe(request, metadata=NO_FORWARDING, timeout=CALL_TIMEOUT)

    async def agreement(self) -> tuple[str, int]:
        """The active cluster and the failover version, as soon as both clusters name the same."""

        async def attempt() -> tuple[str, int]:
            described = [await self.namespace(cluster) for cluster in CLUSTERS]
            views = {(one.replication_config.active_cluster_name, one.failover_version) for one in described}
            if len(views) > 1:
                raise Failed(views)
            return views.pop()

        return await until("the clusters to agree on the active one", attempt)

    async def converge(self) -> None:
        """Waits until `meridian replication verify` finds no difference."""
        active, _ = await self.agreement()
        await until("the clusters to converge", partial(self.json, active, f"replication verify {NAMESPACE}"))

    async def has_synchronous_replica(self) -> None:
        if not (await self.json("a", f"policy {NAMESPACE}"))["policies"][0]["confirmed_by"]:
            raise Failed("replication is asynchronous")
