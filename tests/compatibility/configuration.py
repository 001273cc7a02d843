"""The configuration keys that the binary supports: the keys of the samples that it reports nothing about.

Each sample is laid over a valid file. A release that refuses a sample understands none of its keys, so the keys of a
new release go into samples of their own. Never take a key out: a recorded list names it.
"""

import base64
import copy
import json
import re
import unittest
from pathlib import Path

from servers import Json, Witness, command

from harness import REPOSITORY, free_port, run, temporary_folder, tool

STORE = "persistence.datastores.default"
INDEX = "persistence.datastores.search.elasticsearch"
RPC = "services.frontend.rpc"
OWN = "clusterMetadata.clusterInformation.a"
AUTHORIZATION = "global.authorization"

BASE: Json = {
    "persistence.defaultStore": "default",
    "persistence.numHistoryShards": 4,
    f"{RPC}.grpcPort": 7233,
    "clusterMetadata.enableGlobalNamespace": True,
    "clusterMetadata.failoverVersionIncrement": 10,
    "clusterMetadata.masterClusterName": "a",
    "clusterMetadata.currentClusterName": "a",
    f"{OWN}.enabled": True,
    f"{OWN}.initialFailoverVersion": 1,
    f"{OWN}.rpcAddress": "a.example:7233",
    f"{OWN}.httpAddress": "a.example:7243",
}

# Keys whose values are enumerated. Their entries have the value, too.
ENUMERATED = re.compile(
    r"\.(level|format|pluginName|connectProtocol|mode|policy|scheme|state|calls|authorizer|claimMapper|consistency"
    r"|serialConsistency)$"
)

NUMBERS = """
    frontend.rps frontend.namespaceRPS frontend.namespaceRPS.visibility frontend.namespaceCount matching.rps
    matching.numTaskqueueReadPartitions matching.numTaskqueueWritePartitions history.hostLevelCacheMaxSizeBytes
    limit.maxIDLength limit.blobSize.error limit.blobSize.warn limit.memoSize.error limit.memoSize.warn
    limit.historySize.error limit.historySize.warn limit.historySize.suggestContinueAsNew
    limit.historyCount.error limit.historyCount.warn limit.historyCount.suggestContinueAsNew
    limit.numPendingActivities.error limit.numPendingChildExecutions.error limit.numPendingSignals.error
    limit.numPendingCancelRequests.error component.nexusoperations.limit.operation.concurrency
    system.maxCallbacksPerWorkflow frontend.globalRPS frontend.globalNamespaceRPS history.rps
    frontend.persistenceMaxQPS history.persistenceMaxQPS matching.persistenceMaxQPS history.hostLevelTaskWindowSize
    history.scanRunsPerSecond history.maximumSignalsPerExecution history.maxInFlightUpdates history.maxTotalUpdates
    history.scrubRunsPerSecond"""
SWITCHES = """
    system.enableCrossNamespaceCommands system.enableActivityEagerExecution frontend.enableCancelWorkerPollsOnShutdown
    frontend.workflowRulesAPIsEnabled frontend.workerVersioningRuleAPIs frontend.workerVersioningDataAPIs
    system.enableNamespaceNotActiveAutoForwarding history.repairDamagedRuns"""
DURATIONS = """
    matching.wv.VersionDrainageStatusVisibilityGracePeriod matching.wv.ReachabilityBuildIdVisibilityGracePeriod
    matching.longPollExpirationInterval frontend.keepAliveMaxConnectionAge frontend.shutdownDrainDuration
    history.defaultWorkflowTaskTimeout"""
RETRY_POLICY = {
    "InitialIntervalInSeconds": 1,
    "BackoffCoefficient": 2,
    "MaximumIntervalCoefficient": 100,
    "MaximumAttempts": 5,
}
DYNAMIC: Json = {
    **dict.fromkeys(NUMBERS.split(), 100),
    **dict.fromkeys(SWITCHES.split(), True),
    **dict.fromkeys(DURATIONS.split(), "1m"),
    "history.replicationBytesPerSecond": 1_000_000,
    "history.defaultActivityRetryPolicy": RETRY_POLICY,
    "history.defaultWorkflowRetryPolicy": RETRY_POLICY,
    "callback.allowedAddresses": [{"Pattern": "*.example", "AllowInsecure": True}],
    "component.callbacks.allowedAddresses": [{"Pattern": "*.example", "AllowInsecure": True}],
}
# These refuse a constraint, where others only have a notice about one that has no effect.
WITHOUT_CONSTRAINTS: Json = {
    "frontend.httpAllowedHosts": ["a.example"],
    "worker.protectedNamespaces": ["shop"],
    "system.namespaceMinRetentionGlobal": "1h",
    "system.namespaceMinRetentionLocal": "1h",
    "nexus.allowedPrivateAddresses": ["127.0.0.1:8080"],
    "component.nexusoperations.callback.endpoint.template": "https://a.example/nexus/callback",
}


def below(prefix: str, **values: object) -> Json:
    return {f"{prefix}.{key}": value for key, value in values.items()}


def samples(folder: Path) -> list[Json]:
    """The key `--services` stands for that option."""
    pem = {name: base64.b64encode((folder / name).read_bytes()).decode() for name in ("a.pem", "a.key", "ca.pem")}
    files, data = {"certFile": "a.pem", "keyFile": "a.key"}, {"certData": pem["a.pem"], "keyData": pem["a.key"]}
    secure = {"enabled": True, "enableHostVerification": True}
    login = {"databaseName": "meridian", "user": "meridian", "password": "secret", "connectAddr": "db.example:5432"}
    postgres = below(f"{STORE}.sql", pluginName="postgres12", **login)
    search = {"persistence.visibilityStore": "search", f"{INDEX}.indices.visibility": "runs"}
    search |= below(f"{INDEX}.url", scheme="https", host="search.example:9200")
    cassandra = search | below(f"{STORE}.cassandra", hosts="db1.example,db2.example", keyspace="meridian")
    roles = below(AUTHORIZATION, authorizer="default", claimMapper="default")
    roles |= below(f"{AUTHORIZATION}.jwtKeyProvider", keySourceURIs=["keys.json"], refreshInterval="1m")
    several = postgres | {f"{RPC}.membershipPort": 6933, "services.internal-frontend.rpc.grpcPort": 7236}
    several |= {"services.internal-frontend.rpc.bindOnLocalHost": True}
    several |= below("global.membership", broadcastAddress="127.0.0.1", maxJoinDuration="30s", failureDetection="2s")

    found = [
        *({"log.level": level, "log.stdout": True} for level in ("debug", "info", "warn", "error")),
        *({"log.format": form} for form in ("json", "text", "console")),
        *({"dcRedirectionPolicy.policy": one} for one in ("noop", "selected-apis-forwarding", "all-apis-forwarding")),
        *(
            below(f"{STORE}.sql", pluginName="sqlite", databaseName="a.db", connectAttributes={"mode": mode})
            for mode in ("rwc", "memory")
        ),
        {"persistence.visibilityStore": "default", "global.metrics.prometheus.listenAddress": ":9090"},
        below("persistence.replicationBacklog", maxTasks=1000, maxMegabytes=100, maxAge="24h"),
        below(RPC, bindOnIP="127.0.0.1", httpPort=7243),
        below(RPC, httpPort=7243, httpAdditionalForwardedHeaders=["x-team-*"], httpCorsOrigins=["https://ui.example"]),
        below("dynamicConfigClient", filepath="empty.yaml", pollInterval="10s"),
        *(
            postgres | below(f"{STORE}.sql", pluginName=name, connectProtocol="tcp", maxConns=5, maxConnLifetime="1h")
            for name in ("postgres12", "postgres12_pgx", "mysql8")
        ),
        postgres | below(f"{STORE}.sql", connectProtocol="unix", connectAddr="/run/postgresql"),
        postgres | below(f"{STORE}.sql.tls", **secure, **files, caFile="ca.pem"),
        search | below(INDEX, username="meridian", password="secret"),
        search | {f"{INDEX}.url.scheme": "http", "persistence.secondaryVisibilityStore": "default"},
        search | below(f"{INDEX}.tls", **secure, **files, caFile="ca.pem", serverName="search"),
        search | below(f"{INDEX}.tls", **secure, **data, caData=pem["ca.pem"]),
        cassandra | below(f"{STORE}.cassandra", port=9042, datacenter="east", user="meridian", password="secret"),
        cassandra | below(f"{STORE}.cassandra", maxConns=2, connectTimeout="5s", timeout="10s"),
        cassandra | below(f"{STORE}.cassandra.consistency.default", consistency="QUORUM", serialConsistency="SERIAL"),
        cassandra
        | below(f"{STORE}.cassandra.consistency.default", consistency="LOCAL_QUORUM", serialConsistency="LOCAL_SERIAL"),
        cassandra | below(f"{STORE}.cassandra.tls", **secure, **files, caFile="ca.pem"),
        cassandra | below(f"{STORE}.cassandra.tls", **secure, **data, caData=pem["ca.pem"]),
        roles | below(AUTHORIZATION, permissionsClaimName="rights", audience="meridian"),
        roles | below(AUTHORIZATION, permissionsRegex="(?P<namespace>.+)/(?P<role>.+)"),
        roles | below(AUTHORIZATION, authHeaderName="authorization", authExtraHeaderName="authorization-extras"),
        roles
        | {f"{AUTHORIZATION}.authorizer": "external"}
        | below(f"{AUTHORIZATION}.external", url="https://rules.example", timeout="1s", remember="5s"),
        *(below("global.audit", file="audit.json", calls=calls) for calls in ("changes", "all")),
        {"global.clusterTokens.b": "gossip.key"},
        {"global.notifications": [{"url": "https://hooks.example", "secretFile": "gossip.key"}, {"command": ["true"]}]},
        several | {"--services": "frontend"},
        roles | below(AUTHORIZATION, issuer="https://login.example"),
        {"global.temporalAPIKeys.temporal:7233": "gossip.key"},
        below(RPC, httpPort=7243, webUIURL="https://ui.example"),
        {key: value for key, value in postgres.items() if not key.endswith(".password")}
        | below(f"{STORE}.sql.passwordCommand", command="echo", args=["secret"], timeout="5s"),
        *deployments(),
    ]
    for service in ("history", "matching", "worker"):
        for bind in ({"bindOnLocalHost": True}, {"bindOnIP": "127.0.0.1"}):
            ports = {"grpcPort": 7234, "membershipPort": 6934, "httpPort": 7244}
            found.append(several | {"--services": service} | below(f"services.{service}.rpc", **ports, **bind))
    for own, callers, roots in (
        (files, {"clientCaFiles": ["ca.pem"]}, {"rootCaFiles": ["ca.pem"]}),
        (data, {"clientCaData": [pem["ca.pem"]]}, {"rootCaData": [pem["ca.pem"]]}),
    ):
        server = {**own, **callers, "requireClientAuth": True}
        client = {**roots, "serverName": "a", "disableHostVerification": True, "forceTLS": True}
        tls = below("global.tls.frontend.server", **server) | {"global.tls.refreshInterval": "10s"}
        tls |= below("global.tls.expirationChecks", warningWindow="336h", errorWindow="24h", checkInterval="1h")
        found += [
            tls | below("global.tls.frontend.hostOverrides.other", **server),
            tls
            | below("global.tls.remoteClusters.b.server", **own)
            | below("global.tls.remoteClusters.b.client", **client),
            tls | roles | {f"{AUTHORIZATION}.certificatePermissions.billing": ["orders:write"]},
            several
            | {"--services": "frontend", "global.membership.gossipKeyFile": "gossip.key"}
            | below("global.tls.internode.server", **server)
            | below("global.tls.internode.client", **client),
        ]
    s3 = {"region": "eu-west-1", "endpoint": "https://s3.example", "s3ForcePathStyle": True}
    for provider, keys, uri, state in (
        ("filestore", {}, "file:///archive", "enabled"),
        ("s3store", s3, "s3://bucket/archive", "disabled"),
        ("gstorage", {"credentialsPath": "keys.json"}, "gs://bucket/archive", "paused"),
    ):
        for kind in ("history", "visibility"):
            archive = below(f"archival.{kind}", state="enabled", enableRead=True, provider={provider: keys})
            found.append(archive | below(f"namespaceDefaults.archival.{kind}", state=state, URI=uri))
            found.append({f"archival.{kind}.state": "disabled" if state == "enabled" else state})
    return found


def deployments() -> list[Json]:
    """The section `deployment`, with every key of a policy."""
    a, b, w = ({"name": name, "address": f"{name}.example:7233"} for name in "abw")
    base = below("deployment", clusters=[a, b], witnesses=[w], retention="72h", createSchema=True)
    base |= {"deployment.policyFile": "policies.yaml", "deployment.protectNamespaces": True}
    automatic = {"mode": "automatic", "order": ["a", "b"], "detection": "fast", "minimumStay": "10m", "returns": True}
    placements = {"europe": {"prefix": "eu-", "order": ["b", "a"]}, "sample": {"percent": 5}}
    policies = [
        automatic | {"durability": "remote", "replicaTimeout": "3s", "allowDataLoss": True},
        automatic | {"maxLag": "30s", "retryActivities": True},
        {"mode": "manual", "borrowWorkers": False, "placements": placements},
        {"mode": "recommend"},
    ]
    return [base | {"deployment.policies.shop": policy} for policy in policies]


def entries(owner: unittest.TestCase) -> set[str]:
    folder = temporary_folder(owner)
    tool("openssl")
    run(REPOSITORY / "deploy/tls/certificates.sh", folder)
    (folder / "keys.json").write_text('{"keys": []}')
    (folder / "empty.yaml").write_text("{}")
    (folder / "policies.yaml").write_text("policies: {bank: {mode: manual}}")
    return static_keys(folder) | dynamic_keys(folder) | witness_keys(owner, folder)


def static_keys(folder: Path) -> set[str]:
    found = set()
    for sample in samples(folder):
        keys, remarks = validate(folder, sample)
        found |= understood(keys, remarks)
    _, remarks = validate(folder, {"log.noSuchKey": 1})
    assert "log.noSuchKey" in remarks, "validate-config does not name unknown keys"
    return found


def dynamic_keys(folder: Path) -> set[str]:
    found = set()
    for constraints, suffix in (({}, ""), ({"namespace": "shop"}, " by namespace")):
        values = {**DYNAMIC, **({} if constraints else WITHOUT_CONSTRAINTS), "no.such.key": 1}
        file = {key: [{"value": value, "constraints": constraints}] for key, value in values.items()}
        (folder / "dynamic.yaml").write_text(json.dumps(file, indent=1))
        _, remarks = validate(folder, {"dynamicConfigClient.filepath": "dynamic.yaml"})
        named = {remark.partition("[")[0].lower() for remark in remarks}
        # Silence counts only if an unknown key is named. Release 0.1 did not validate this file.
        if "no.such.key" in named:
            found |= {f"dynamic: {key}{suffix}" for key in values if key.lower() not in named}
    return found


def witness_keys(owner: unittest.TestCase, folder: Path) -> set[str]:
    """No command validates the file of a witness, so one is started."""
    if command("witness", "--help").returncode != 0:
        return set()
    found = set()
    for bind in ({"bindOnLocalHost": True}, {"bindOnIP": "127.0.0.1"}):
        witness = Witness(owner, temporary_folder(owner), free_port(owner))
        del witness.config["witness"]["bindOnLocalHost"]
        keys = leaves(witness.config) | below("witness", **bind) | {"log.level": "warn"}
        keys |= below("global.tls.frontend.server", certFile=str(folder / "a.pem"), keyFile=str(folder / "a.key"))
        keys |= {"global.clusterTokens.a": str(folder / "gossip.key")}
        witness.config = nested(keys)
        witness.start()
        witness.process.kill()
        remarks = re.findall(r"([\w.]+): (?:is not a known key|has no effect)", witness.log())
        found |= {f"witness: {entry}" for entry in understood(keys, remarks)}
    return found


def validate(folder: Path, sample: Json) -> tuple[Json, list[str]]:
    """All keys of the file with this sample, and those that the binary reports. An empty key means a rejection."""
    keys = BASE | sample
    services = ["--services", keys.pop("--services")] if "--services" in keys else []
    if not any(key.startswith(STORE) for key in keys):
        keys |= below(f"{STORE}.sql", pluginName="sqlite", databaseName="a.db")
    if f"{RPC}.bindOnIP" not in keys:
        keys[f"{RPC}.bindOnLocalHost"] = True
    config = nested(keys)
    (folder / "config.yaml").write_text(json.dumps(config, indent=1))
    done = command("validate-config", "config.yaml", *services, "-o", "json", folder=folder)
    assert done.stdout, done.stderr
    findings = json.loads(done.stdout)
    return leaves(config), [notice["path"] for notice in findings["notices"]] if findings["valid"] else [""]


def understood(keys: Json, remarks: list[str]) -> set[str]:
    """The entries of the keys that are not named, and are in no section that is."""
    if "" in remarks:
        return set()
    return {
        f"{key} = {value}" if ENUMERATED.search(key) else key
        for key, value in keys.items()
        if not any(key == remark or key.startswith((f"{remark}.", f"{remark}[")) for remark in remarks)
    }


def nested(keys: Json) -> Json:
    config: Json = {}
    for key, value in keys.items():
        *sections, last = key.split(".")
        section = config
        for name in sections:
            section = section.setdefault(name, {})
        section[last] = copy.deepcopy(value)
    return config


def leaves(value: object, path: str = "") -> Json:
    """The reverse of `nested`, which also goes into lists of sections."""
    if isinstance(value, dict) and value:
        parts = {f"{path}.{key}".lstrip("."): inner for key, inner in value.items()}
    elif isinstance(value, list) and isinstance(value[0], dict):
        parts = {f"{path}[{index}]": inner for index, inner in enumerate(value)}
    else:
        return {path: value}
    return {key: leaf for inner_path, inner in parts.items() for key, leaf in leaves(inner, inner_path).items()}
