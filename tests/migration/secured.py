"""Both servers require a client certificate and a token.

Temporal's development server can do neither, so this runs its production server, built from the Go module.
"""

import os

from google.protobuf.duration_pb2 import Duration
from temporalio.api.workflowservice.v1 import RegisterNamespaceRequest
from temporalio.service import RPCError, RPCStatusCode

from harness import (
    PROVISIONED,
    cluster_config,
    dynamic_config,
    expect,
    free_port,
    free_ports,
    output,
    until,
    write_config,
)

from . import temporal
from .credentials import Credentials
from .pair import MERIDIAN, NAMESPACE, TEMPORAL, Pair, expect_equal

VERSION = "1.32.0"
PROGRAM = PROVISIONED / f"temporal-{VERSION}/server"
# Temporal's own workers have no token, and call the internal frontend.
SERVICES = ("frontend", "internal-frontend", "history", "matching", "worker")


class SecuredTemporal(temporal.Temporal):
    def __init__(self, folder, cleanup, options, credentials):
        super().__init__(folder, cleanup, options)
        self.credentials = credentials
        self.forwarding = "noop"

    async def create(self, is_global):
        if not PROGRAM.exists():
            variables = os.environ | {"GOBIN": str(PROGRAM.parent), "CGO_ENABLED": "0"}
            await output("go", "install", f"go.temporal.io/server/cmd/server@v{VERSION}", cwd="/", env=variables)
        write_config(self.folder / "temporal-dynamic.yaml", dynamic_config(self.settings()))
        write_config(self.folder / "temporal.yaml", self.configuration(is_global))
        self.launch([PROGRAM, "--config-file=temporal.yaml", "start", *(f"--service={it}" for it in SERVICES)])
        client = await until("Temporal", lambda: temporal.connect(self.address, **self.credentials.for_sdk()))
        request = RegisterNamespaceRequest(
            namespace=NAMESPACE, workflow_execution_retention_period=Duration(seconds=86400)
        )
        await client.workflow_service.register_namespace(request)
        await until("the namespace", client.count_workflows)
        return client

    def configuration(self, is_global):
        services = {}
        for service in SERVICES:
            grpc, membership = free_ports(self.cleanup, 2)
            services[service] = {"rpc": {"grpcPort": grpc, "membershipPort": membership, "bindOnLocalHost": True}}
        services["frontend"]["rpc"] |= {"grpcPort": self.port, "httpPort": self.http_port}
        services["internal-frontend"]["rpc"]["httpPort"] = free_port(self.cleanup)
        attributes = {"setup": "true", "cache": "private", "journal_mode": "wal", "synchronous": "0"}
        sql = {"pluginName": "sqlite", "databaseName": self.database.name, "connectAttributes": attributes}
        sql |= {"connectAddr": "localhost", "connectProtocol": "tcp", "maxConns": 1, "maxIdleConns": 1}
        security = self.credentials.server(TEMPORAL)
        mutual = {**security["tls"]["frontend"], "client": {"rootCaFiles": ["ca.pem"], "serverName": TEMPORAL}}
        security["tls"]["internode"] = mutual
        # Without this, Temporal presents no client certificate.
        security["tls"]["remoteClusters"]["127.0.0.1"]["server"]["requireClientAuth"] = True
        config = cluster_config(
            TEMPORAL, 1, self.port, self.address, {"sql": sql}, shards=self.options.shards, forwarding=self.forwarding
        )
        config["clusterMetadata"]["enableGlobalNamespace"] = is_global
        config["clusterMetadata"]["clusterInformation"][TEMPORAL]["httpAddress"] = f"127.0.0.1:{self.http_port}"
        return config | {
            "log": {"stdout": True, "level": "warn"},
            "global": {**security, "membership": {"broadcastAddress": "127.0.0.1"}},
            "services": services,
            "dynamicConfigClient": {"filepath": "temporal-dynamic.yaml", "pollInterval": "10s"},
        }


class SecuredPair(Pair):
    def __init__(self, folder, cleanup, options):
        super().__init__(folder, cleanup, options)
        self.credentials = Credentials(folder)
        self.temporal = SecuredTemporal(folder, cleanup, options, self.credentials)
        self.client_options = self.credentials.for_sdk()
        self.key_file = folder / "temporal.api-key"
        self.key_file.write_text(self.credentials.admin)
        keys = {f"127.0.0.1:{self.temporal.proxy_port}": self.key_file.name}
        self.global_section = {**self.credentials.server(MERIDIAN), "temporalAPIKeys": keys}
        os.environ.update(self.credentials.variables())

    def source(self, permission="temporal-system:admin"):
        return super().source() + self.credentials.source_options(self.credentials.token(permission))


async def credentials(pair):
    """`check` names each credential that is missing, until the migration works. Forwarded calls gain no rights."""
    pair.forwarding = pair.temporal.forwarding = "all-apis-forwarding"
    # Temporal forwards a call without its caller's token.
    pair.global_section["authorization"]["certificatePermissions"] = {TEMPORAL: [f"{NAMESPACE}:write"]}
    await pair.start()
    check = ["migrate", "check", "--all"]
    for source, error in [
        (pair.source()[:1], "requires TLS; use --from-tls"),
        (pair.source()[:2], "use --from-tls-cert-path"),
        (pair.source()[:-1], "a migration needs a system administrator's rights"),
        (pair.source("temporal-system:write"), "a migration needs a system administrator's rights"),
    ]:
        printed = await pair.meridian(*check, *source, code=1)
        expect(error in printed, printed)

    # Meridian has no TLS settings for the first address, and no key for the second.
    for host, line in [("localhost", "    remoteClusters:"), ("127.0.0.1", "  temporalAPIKeys:")]:
        report = await pair.json(*check, *pair.source(), f"--from-advertise={host}:{pair.temporal.port}", code=3)
        (problem,) = report["problems"]
        print(problem["text"], *problem["configuration"], sep="\n", flush=True)
        expect(line in problem["configuration"], problem)
        expect(any(f"certificate for the name {TEMPORAL}" in note for note in report["notes"]), report)

    pair.key_file.write_text(pair.credentials.token("temporal-system:write"))
    await until("a key with too few rights", lambda: pair.migrate("check", code=3))
    pair.key_file.write_text(pair.credentials.admin)
    await until("the next key", lambda: pair.migrate("check"))
    await pair.migrate("copy")
    await expect_forwarding(pair, MERIDIAN, "forwarded-to-temporal")
    await pair.migrate()
    expect_equal(await pair.active(MERIDIAN), MERIDIAN, "the active cluster")
    await pair.wait_until_active(MERIDIAN)
    await expect_forwarding(pair, TEMPORAL, "forwarded-to-meridian")


async def expect_forwarding(pair, side, workflow):
    """The standby forwards the start of a writer, and not that of a reader."""
    options = {**pair.client_options, "api_key": pair.credentials.token("temporal-system:read")}
    reader = await temporal.connect(pair.address(side), **options)
    try:
        await reader.start_workflow("Ledger", id=workflow, task_queue="none")
    except RPCError as error:
        expect_equal(error.status, RPCStatusCode.PERMISSION_DENIED, "the status")
    else:
        expect(False, f"{side} has let a reader start a workflow")
    await pair.clients[side].start_workflow("Ledger", id=workflow, task_queue="none")
