"""Two regions and a witness, started from the folders that `meridian init` writes."""

import asyncio
import contextlib
import json
import os
import resource
import shlex
import subprocess
import unittest
import uuid
from datetime import timedelta

from temporalio.api.workflowservice.v1 import StartWorkflowExecutionRequest
from temporalio.client import Client
from temporalio.envconfig import ClientConfig
from temporalio.service import RPCError

import harness
from harness import PROVISIONED, TESTS, Failed, Network, expect, until

PATH = f"{harness.meridian().parent}:{PROVISIONED}/python/bin:{os.environ['PATH']}:/usr/sbin"


def require(*tools):
    checked = harness.capture(TESTS / "requirements/check", *tools)
    if checked.returncode:
        raise unittest.SkipTest(checked.stdout.strip())


class Links(Network):
    """Applications and operators reach every place, whatever is cut between the places."""

    def forget_connections(self):
        """As a firewall does: the open ones fall silent, and new ones work."""
        for end in self.connections:
            end.transport.pause_reading()

    def client_of(self, connection):
        return super().client_of(connection) or "outside"


class Deployment(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.cleanup = await self.enterAsyncContext(contextlib.AsyncExitStack())
        self.folder = harness.temporary_folder(self.cleanup)
        # For gRPC, HTTP, metrics, and gRPC behind the links.
        self.ports = {name: harness.free_ports(self.cleanup, 4) for name in "abw"}
        self.proxy = f"127.0.0.1:{harness.free_port(self.cleanup)}"
        self.processes = {}
        # The workflows whose start `write` has seen acknowledged.
        self.started = set()
        self.links = Links(lambda: {name: process.pid for name, process in self.processes.items()})
        self.variables = {**os.environ, "PATH": PATH}

    def place(self, name):
        return f"{name}=127.0.0.1:{','.join(map(str, self.ports[name][:3]))}"

    def init_line(self, witness=True):
        line = f"meridian init . --region {self.place('a')} --region {self.place('b')} -n shop --listen {self.proxy}"
        return line + f" --shards 4 --witness {self.place('w')} --detection fast" * witness

    async def deploy(self, options="", places="wba", has_links=False):
        await self.output(f"{self.init_line('w' in places)} {options}")
        self.variables["TEMPORAL_CONFIG_FILE"] = str(self.folder / "operator/temporal.toml")
        for name in places:
            if has_links:
                (file,), (port, *_, own_port) = (self.folder / name).glob("[cw]*.yaml"), self.ports[name]
                file.write_text(file.read_text().replace(f"grpcPort: {port}", f"grpcPort: {own_port}"))
                await self.links.listen(self.cleanup, port, name, own_port)
            self.start(name)
        await self.until_healthy()

    def start(self, name):
        self.spawn(
            name, "meridian " + ("witness --config witness.yaml" if name == "w" else "server --config cluster.yaml")
        )

    def spawn(self, name, line, folder=None):
        # The log goes through a pipe, and SIGXFSZ stays ignored, so that a full disk hits only the database.
        log = self.folder / f"{name}.log"
        logger = harness.start(self.cleanup, self.folder, "cat", log=log, stdin=subprocess.PIPE)
        pipe = self.cleanup.enter_context(logger).stdin
        options = {"log": log, "stdout": pipe, "env": self.variables, "restore_signals": False}
        self.processes[name] = harness.start(self.cleanup, folder or self.folder / name, *shlex.split(line), **options)

    def kill(self, name):
        self.processes[name].crash()

    def freeze(self, name):
        self.processes[name].freeze()

    def thaw(self, name):
        self.processes[name].thaw()

    def cut_off(self, name, others="abw"):
        self.links.stall(pair for other in others for pair in [(name, other), (other, name)])

    def fill_disk(self, name, room=0):
        resource.prlimit(self.processes[name].pid, resource.RLIMIT_FSIZE, (room, resource.RLIM_INFINITY))

    async def command(self, line, at="default", folder=None, stdin=subprocess.DEVNULL):
        options = {"cwd": folder or self.folder, "env": {**self.variables, "TEMPORAL_PROFILE": at}}
        return await harness.capture_async(*shlex.split(line), stdin=stdin, **options)

    async def output(self, line, at="default", folder=None):
        done = await self.command(line, at, folder)
        expect(done.returncode == 0, f"{line}, at {at}: exit code {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    async def status(self, at):
        return json.loads(await self.output("meridian status -o json", at))

    async def eventually(self, what, attempt):
        try:
            return await until(what, attempt)
        except Failed as error:
            for log in sorted(self.folder.glob("*.log")):
                error.add_note(f"{log.name}:\n{log.read_text()[-2500:]}")
            raise

    async def until_healthy(self):
        async def check():
            for at in "ab":
                expect("shop" in await self.output("meridian status --exit-code", at), f"{at} lacks the namespace")

        await self.eventually("a healthy deployment", check)

    async def page(self, at, path, is_metrics=False):
        reader, writer = await asyncio.open_connection("127.0.0.1", self.ports[at][1 + is_metrics])
        with contextlib.closing(writer):
            writer.write(f"GET {path} HTTP/1.0\r\n\r\n".encode())
            head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
        return int(head.split()[1]), body

    async def client(self, at):
        file = str(self.folder / "operator/temporal.toml")
        return await Client.connect(**ClientConfig.load_client_connect_config(at, config_file=file, disable_env=True))

    async def write(self, at, seconds=5):
        """Whether one attempt to start a workflow succeeds."""
        name, queue = str(uuid.uuid4()), {"name": "nobody"}
        request = StartWorkflowExecutionRequest(
            namespace="shop", workflow_id=name, request_id=name, workflow_type=queue, task_queue=queue
        )
        try:
            service = (await self.client(at)).workflow_service
            await service.start_workflow_execution(request, timeout=timedelta(seconds=seconds))
        # The SDK reports a refused connection as a RuntimeError.
        except RPCError, RuntimeError:
            return False
        self.started.add(name)
        return True
