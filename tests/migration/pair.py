"""Temporal and Meridian, with a network between them that can be cut. Clients and workers connect directly."""

import json

from chaos.regions import Regions
from temporalio.api.workflowservice.v1 import DescribeNamespaceRequest

import harness
from harness import Network, expect, until

from . import temporal

TEMPORAL, MERIDIAN = temporal.NAME, "meridian"
SIDES = (TEMPORAL, MERIDIAN)
NAMESPACE = "default"
DYNAMIC_CONFIG = {"dynamicConfigClient": {"filepath": "dynamic.yaml"}}


def other(side):
    return MERIDIAN if side == TEMPORAL else TEMPORAL


def expect_equal(actual, expected, what):
    expect(actual == expected, f"{what}: {actual!r}, and should be {expected!r}")


class Pair:
    def __init__(self, folder, cleanup, options):
        self.folder, self.cleanup, self.options = folder, cleanup, options
        self.temporal = temporal.Temporal(folder, cleanup, options)
        self.port, self.proxy_port = harness.free_ports(cleanup, 2)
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
        await self.network.listen(self.cleanup, self.temporal.proxy_port, TEMPORAL, self.temporal.port)

    async def start_processes(self):
        """Starts Meridian as four processes on PostgreSQL."""
        regions = Regions("manual", self.folder, self.cleanup)
        regions.forwarding, regions.more_config, self.network = "noop", DYNAMIC_CONFIG, regions.network
        self.network.process_ids = lambda: {
            name: process.pid for name, process in {TEMPORAL: self.temporal.process, **regions.processes}.items()
        }
        harness.postgres_on_socket(self.cleanup, regions.socket)
        await regions.balance(self.port, lambda: MERIDIAN)
        await regions.start_cluster(MERIDIAN, version=2, shards=4)

    async def start_meridian(self):
        proxy, store = f"127.0.0.1:{self.proxy_port}", harness.sqlite_store("meridian.db")
        config = harness.cluster_config(MERIDIAN, 2, self.port, proxy, store, forwarding=self.forwarding)
        config |= {**DYNAMIC_CONFIG, "global": self.global_section}
        file = harness.write_config(self.folder / "meridian.yaml", config)
        self.process = harness.start_meridian(self.cleanup, file, "server", log="meridian.log")
        await self.network.listen(self.cleanup, self.proxy_port, MERIDIAN, self.port)

    def command_line(self, *words):
        return [harness.meridian(), *words, f"--address={self.address(MERIDIAN)}"]

    def spawn(self, *words):
        """Starts a `meridian` command."""
        return harness.start(self.cleanup, self.folder, *self.command_line(*words), log="command.log")

    async def meridian(self, *words, code=0):
        """Runs a `meridian` command that must exit with this code, and returns all that it prints."""
        done = await harness.capture_async(*self.command_line(*words))
        expect(done.returncode == code, harness.describe(done))
        return done.stdout if "-ojson" in words else done.stdout + done.stderr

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
