"""The clusters `a` and `b` with one namespace, and the witness `w` if the mode needs a quorum."""

import asyncio
import contextlib
import json
import os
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

import harness
from harness import DEADLINE, Failed, Json, Network, Process, until

CLUSTERS = ("a", "b")
WITNESS = "w"
NAMESPACE = "default"

# The cluster that gets a call with this header serves it itself.
NO_FORWARDING = {"xdc-redirection": "false"}
CALL_TIMEOUT = timedelta(seconds=20)


def other(cluster: str) -> str:
    return "b" if cluster == "a" else "a"


class Deployment:
    """Clients and workers connect to the servers directly. Servers reach each other through the network."""

    def __init__(self, mode: str, folder: Path, cleanup: contextlib.AsyncExitStack) -> None:
        self.mode, self.folder, self.cleanup = mode, folder, cleanup
        self.program = harness.meridian()
        self.servers = [*CLUSTERS, WITNESS] if mode in ("automatic", "remote") else [*CLUSTERS]
        self.ports: dict[str, int] = {}
        self.proxy_ports: dict[str, int] = {}
        for name in self.servers:
            self.ports[name], self.proxy_ports[name] = harness.free_ports(cleanup, 2)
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
        for version, name in enumerate(CLUSTERS, 1):
            port, store = self.ports[name], harness.sqlite_store(f"{name}.db")
            config = harness.cluster_config(name, version, port, self.proxy(name), store, forwarding=forwarding)
            await self.add_server(name, config)
        if WITNESS in self.servers:
            await self.add_witness()

    async def add_witness(self) -> None:
        config = harness.witness_config(WITNESS, self.ports[WITNESS], self.proxy(WITNESS), "w.db")
        await self.add_server(WITNESS, config)

    async def add_server(self, name: str, config: Json) -> None:
        harness.write_config(self.folder / f"{name}.yaml", config)
        await self.network.listen(self.cleanup, self.proxy_ports[name], name, self.ports[name])
        self.start_server(name)

    async def connect(self, cluster: str) -> Client:
        return await harness.connect(self.address(cluster), namespace=NAMESPACE)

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

    def start_server(self, name: str) -> None:
        self.launch(name, ["witness" if name == WITNESS else "server"], {})

    def launch(self, name: str, words: list[str], variables: dict[str, str]) -> None:
        file, environment = self.folder / f"{name}.yaml", os.environ | variables
        self.processes[name] = harness.start_meridian(
            self.cleanup, file, *words, program=[self.program], log=f"{name}.log", env=environment
        )

    async def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        await asyncio.to_thread(process.wait)

    def freeze(self, name: str) -> None:
        self.processes[name].freeze()

    async def heal(self) -> None:
        """Ends all faults."""
        self.network.heal()
        for name in self.servers:
            if name not in self.processes:
                self.start_server(name)
            elif self.processes[name].poll() is None:
                self.processes[name].thaw()
            else:
                raise Failed(f"server {name} has exited with code {self.processes[name].returncode}")

    async def command(self, cluster: str, words: str) -> tuple[int | None, str, str]:
        """The exit code, output and error output of a command of `meridian`."""
        try:
            async with asyncio.timeout(DEADLINE):
                done = await harness.capture_async(self.program, *words.split(), "--address", self.address(cluster))
        except TimeoutError:
            raise Failed(f"meridian {words} does not end") from None
        return done.returncode, done.stdout, done.stderr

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
