"""Meridian's processes, and how they are called: commands, clusters, witnesses and workers."""

import base64
import copy
import json
import os
import subprocess
import sys
import time
import unittest
import uuid
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

from support import HERE

import harness
from harness import Json, Process, eventually

# isort: split
import grpc
from google.protobuf import json_format
from temporalio.api.operatorservice.v1 import request_response_pb2 as operator_service
from temporalio.api.workflowservice.v1 import request_response_pb2 as workflow_service

SERVICES = {
    "temporal.api.workflowservice.v1.WorkflowService": workflow_service,
    "temporal.api.operatorservice.v1.OperatorService": operator_service,
}
WRONG_COMMAND_LINE = 2
CHANNEL_OPTIONS = [
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 100),
]


def command(*arguments: object, folder: Path | None = None) -> subprocess.CompletedProcess[str]:
    """Run the binary under test, whatever its exit code."""
    return harness.capture(
        harness.meridian(), *arguments, cwd=folder, env={**os.environ, "USER": "operator"}, timeout=300
    )


def command_json(*arguments: object, exit_code: int = 0) -> Json:
    """The JSON output of a command that must end with this exit code."""
    done = command(*arguments, "-o", "json")
    said = f"meridian {' '.join(map(str, arguments))}: exit code {done.returncode}\n{done.stderr}{done.stdout}"
    if done.returncode == WRONG_COMMAND_LINE:
        # No assertion, because waiting does not help.
        raise ValueError(said)
    assert done.returncode == exit_code and done.stdout, said
    return json.loads(done.stdout)


def payload(value: object) -> Json:
    """A value as the SDKs encode it."""
    encoding, data = (base64.b64encode(text.encode()).decode() for text in ("json/plain", json.dumps(value)))
    return {"metadata": {"encoding": encoding}, "data": data}


def payloads(*values: object) -> Json:
    return {"payloads": [payload(value) for value in values]}


def decoded(encoded: Json) -> Any:
    """The value of a payload."""
    return json.loads(base64.b64decode(encoded["data"]))


def clock(at: float, *, frozen: bool) -> dict[str, str]:
    """The variables under which a process sees this time of day now. Its monotonic clock stays real."""
    setting = {"CLOCK_STOPPED_AT": str(int(at))} if frozen else {"CLOCK_SHIFTED_BY": str(round(at - time.time()))}
    return {"LD_PRELOAD": str(harness.clock_library()), **setting}


class CallError(AssertionError):
    """A gRPC call returned an error."""

    def __init__(self, method: str, error: grpc.RpcError) -> None:
        self.code: grpc.StatusCode = error.code()
        super().__init__(f"{method}: {self.code.name}: {error.details()}")


class Frontend:
    """Temporal's API, as a cluster of Meridian or of Temporal serves it."""

    name: str
    address: str
    channel: grpc.Channel
    # The tests compare clusters, so each must respond itself.
    headers: tuple[tuple[str, str], ...] = (("xdc-redirection", "false"),)

    def forwarding(self) -> Self:
        """The same cluster, for calls that it may forward to the active one."""
        twin = copy.copy(self)
        twin.headers = ()
        return twin

    def call(self, name: str, /, **request: object) -> Json:
        """Call Temporal's API with the SDK's messages, in their JSON form. Like an SDK, it retries UNAVAILABLE."""
        service, messages = next(pair for pair in SERVICES.items() if hasattr(pair[1], f"{name}Request"))
        message = getattr(messages, f"{name}Request")()
        if hasattr(message, "identity"):
            message.identity = "client"
        if hasattr(message, "request_id"):
            message.request_id = str(uuid.uuid4())
        json_format.ParseDict(request, message)
        send = self.channel.unary_unary(f"/{service}/{name}")
        deadline = time.monotonic() + 120
        while True:
            try:
                answer = send(message.SerializeToString(), timeout=120, metadata=self.headers)
                return json_format.MessageToDict(getattr(messages, f"{name}Response").FromString(answer))
            except grpc.RpcError as error:
                if error.code() != grpc.StatusCode.UNAVAILABLE or time.monotonic() > deadline:
                    raise CallError(name, error) from None
            time.sleep(0.1)


class Server:
    """A process of the binary under test, with its own folder and configuration file."""

    def __init__(self, owner: unittest.TestCase, folder: Path, port: int, config: Json, *arguments: str) -> None:
        self.owner, self.folder, self.port, self.config, self.arguments = owner, folder, port, config, arguments
        self.address = f"127.0.0.1:{port}"
        folder.mkdir(exist_ok=True)

    def start(self, variables: Mapping[str, str] | None = None) -> None:
        file = harness.write_config(self.folder / "config.yaml", self.config)
        program = ["env", *(f"{name}={value}" for name, value in (variables or {}).items()), harness.meridian()]
        self.process = harness.start_meridian(self.owner, file, *self.arguments, program=program)
        self.owner.addCleanup(self.process.stop)
        eventually(f"{self.folder.name} to start", lambda: self.process.poll() is not None or self.is_ready())
        assert self.process.poll() is None, f"{self.folder.name} does not start:\n{self.log()}"

    def stop(self) -> None:
        assert self.process.stop() == 0, f"{self.folder.name} did not stop cleanly:\n{self.log()}"

    def is_ready(self) -> bool:
        return harness.is_listening(self.port)

    def log(self) -> str:
        return (self.folder / "log").read_text()


class Witness(Server):
    """The witness `w`."""

    def __init__(self, owner: unittest.TestCase, folder: Path, port: int) -> None:
        super().__init__(
            owner, folder, port, harness.witness_config("w", port, f"127.0.0.1:{port}", "witness.db"), "witness"
        )


class Cluster(Server, Frontend):
    """The cluster `a` or `b`. Serves gRPC on its port and HTTP on the next. Visibility is in the last datastore."""

    def __init__(self, owner: unittest.TestCase, folder: Path, name: str, port: int, datastores: list[Json]) -> None:
        self.name, self.http, self.metrics = name, port + 1, harness.free_port(owner)
        config = harness.cluster_config(name, "ab".index(name) + 1, port, f"127.0.0.1:{port}", *datastores, shards=2)
        config["log"] = {"level": "warn", "format": "text"}
        config["global"] = {"metrics": {"prometheus": {"listenAddress": f"127.0.0.1:{self.metrics}"}}}
        config["services"]["frontend"]["rpc"]["httpPort"] = self.http
        super().__init__(owner, folder, port, config, "server")
        self.channel = owner.enterContext(grpc.insecure_channel(self.address, CHANNEL_OPTIONS))

    def set_dynamic(self, values: Json) -> None:
        """Give the cluster a dynamic configuration, before it starts."""
        harness.write_config(self.folder / "dynamic.yaml", harness.dynamic_config(values))
        self.config["dynamicConfigClient"] = {"filepath": "dynamic.yaml"}

    def is_ready(self) -> bool:
        return harness.is_ready(self.http)

    def meridian(self, *arguments: object) -> Json:
        """The JSON output of a command that asks this cluster."""
        return command_json(*arguments, "--address", self.address)


def start_worker(cluster: Cluster, *task_queues: str) -> Process:
    """Start worker.py on task queues that are named as NAMESPACE/QUEUE."""
    folder = cluster.folder.parent / "worker"
    folder.mkdir(exist_ok=True)
    return harness.start(cluster.owner, folder, sys.executable, HERE / "worker.py", cluster.address, *task_queues)
