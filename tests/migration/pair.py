"""Temporal and Meridian, with a network between them that can be cut. Clients and workers connect directly."""

import asyncio
import json
from asyncio.subprocess import DEVNULL, PIPE

from chaos import machine
from chaos.deployment import CLUSTER_CONFIG
from chaos.network import Network
from chaos.regions import Regions, processes_of
from chaos.waiting import Failed, until
from temporalio.api.workflowservice.v1 import DescribeNamespaceRequest

from . import temporal

TEMPORAL, MERIDIAN = temporal.NAME, "meridian"
SIDES = (TEMPORAL, MERIDIAN)
NAMESPACE = "default"
DYNAMIC_CONFIG = "dynamicConfigClient: {filepath: dynamic.yaml}\n"


def other(side):
    return MERIDIAN if side == TEMPORAL else TEMPORAL


def expect(condition, what):
    if not condition:
        raise Failed(what)


def expect_equal(actual, expected, what):
    expect(actual == expected, f"{what}: {actual!r}, and should be {expected!r}")


class Processes(Regions):
    """Meridian as four processes on PostgreSQL."""

    def configure(self, name, version, shards, database):
        super().configure(name, version, shards, database)
        for process in processes_of(name):
            with (self.folder / f"{process}.yaml").open("a") as config:
                config.write(DYNAMIC_CONFIG)


class Pair:
    def __init__(self, folder, cleanup, options):
        self.folder, self.cleanup, self.options = folder, cleanup, options
        self.temporal = temporal.Temporal(folder, cleanup, options)
        self.port, self.proxy_port = machine.reserve_ports(cleanup)
        self.process = None
        self.clients, self.client_options = {}, {}
        self.forwarding, self.global_section = "noop", {}
        self.network = Network(lambda: {TEMPORAL: self.temporal.process.pid, MERIDIAN: self.process.pid})

    def address(self, side):
        return self.temporal.address if side == TEMPORAL else f"127.0.0.1:{self.port}"

    async def start(self, is_global=True):
        (self.folder / "dynamic.yaml").write_text("frontend.workerVersioningRuleAPIs: [{value: true}]\n")
        self.clients[TEMPORAL] = await self.temporal.create(is_global)
        await (self.start_processes() if self.options.several_processes else self.start_meridian())
        self.clients[MERIDIAN] = await until(
            "Meridian", lambda: temporal.connect(self.address(MERIDIAN), **self.client_options)
        )
        proxy = await self.network.listen(self.temporal.proxy_port, TEMPORAL, self.temporal.port)
        self.cleanup.callback(proxy.close)

    async def start_processes(self):
        regions = Processes("manual", self.folder, self.cleanup)
        regions.forwarding, self.network = "noop", regions.network
        self.network.process_ids = lambda: {
            name: process.pid for name, process in {TEMPORAL: self.temporal.process, **regions.processes}.items()
        }
        await regions.start_postgres()
        await regions.balance(self.port, lambda: MERIDIAN)
        await regions.start_cluster(MERIDIAN, version=2, shards=4)

    async def start_meridian(self):
        config = CLUSTER_CONFIG.format(
            name=MERIDIAN,
            port=self.port,
            proxy=f"127.0.0.1:{self.proxy_port}",
            version=2,
            increment=10,
            forwarding=self.forwarding,
        )
        config += f"global: {json.dumps(self.global_section)}\n"
        (self.folder / "meridian.yaml").write_text(config + DYNAMIC_CONFIG)
        with (self.folder / "meridian.log").open("ab") as log:
            self.process = await asyncio.create_subprocess_exec(
                *machine.END_WITH_PARENT,
                machine.meridian(),
                "server",
                "--config=meridian.yaml",
                cwd=self.folder,
                env=machine.ENVIRONMENT,
                stdin=DEVNULL,
                stdout=log,
                stderr=log,
            )
        self.cleanup.push_async_callback(machine.kill, self.process)
        self.cleanup.callback((await self.network.listen(self.proxy_port, MERIDIAN, self.port)).close)

    async def spawn(self, *words):
        """Starts a `meridian` command."""
        command = [machine.meridian(), *words, f"--address={self.address(MERIDIAN)}"]
        process = await asyncio.create_subprocess_exec(
            *command, env=machine.ENVIRONMENT, stdin=DEVNULL, stdout=PIPE, stderr=PIPE
        )
        self.cleanup.push_async_callback(machine.kill, process)
        return process

    async def meridian(self, *words, code=0):
        """Runs a `meridian` command that must exit with this code, and returns all that it prints."""
        process = await self.spawn(*words)
        out, err = (text.decode() for text in await process.communicate())
        expect(process.returncode == code, f"meridian {' '.join(words)}: exit code {process.returncode}:\n{out}{err}")
        return out if "-ojson" in words else out + err

    async def json(self, *words, code=0):
        return json.loads(await self.meridian(*words, "-ojson", code=code))

    def source(self, permission=None):
        """The options with which a command calls Temporal. The permission matters only to an authorizer."""
        return [f"--from={self.temporal.address}"]

    def migration(self, *words):
        source = [*self.source(), f"--from-advertise=127.0.0.1:{self.temporal.proxy_port}"]
        return ["migrate", *words, f"--namespace={NAMESPACE}", *source]

    async def migrate(self, *words, code=0):
        """Runs `meridian migrate`, prints its steps, and returns its report."""
        report = await self.json(*self.migration(*words), code=code)
        for step in (step for namespace in report["namespaces"] for step in namespace["steps"]):
            print(f"{step['name']} ({step['seconds']:.1f} s): {step['outcome']}", flush=True)
        return report

    async def active(self, side):
        """The active cluster, according to one side."""
        described = await self.clients[side].workflow_service.describe_namespace(
            DescribeNamespaceRequest(namespace=NAMESPACE)
        )
        return described.replication_config.active_cluster_name

    async def wait_until_active(self, active, sides=SIDES):
        async def agree():
            for side in sides:
                expect_equal(await self.active(side), active, f"the active cluster according to {side}")

        await until("the failover", agree)

    def cut(self):
        self.network.cut([(TEMPORAL, MERIDIAN), (MERIDIAN, TEMPORAL)])
