"""The configuration of a cluster and of a witness, as dictionaries that a suite may extend."""

import json
from pathlib import Path
from typing import Any

Json = dict[str, Any]

VERSION_INCREMENT = 10


def cluster_config(
    name: str, version: int, port: int, address: str, *stores: Json, shards: int = 4, forwarding: str = "noop"
) -> Json:
    """A cluster that listens on `port`, and that its peers reach at `address`. A second store is for visibility."""
    datastores = dict(zip(["default", "lists"], stores, strict=False))
    return {
        "log": {"stdout": True, "level": "info"},
        "persistence": {
            "defaultStore": "default",
            "visibilityStore": list(datastores)[-1],
            "numHistoryShards": shards,
            "datastores": datastores,
        },
        "services": {"frontend": {"rpc": {"grpcPort": port, "bindOnLocalHost": True}}},
        "clusterMetadata": {
            "enableGlobalNamespace": True,
            "failoverVersionIncrement": VERSION_INCREMENT,
            "masterClusterName": name,
            "currentClusterName": name,
            "clusterInformation": {name: {"enabled": True, "initialFailoverVersion": version, "rpcAddress": address}},
        },
        "dcRedirectionPolicy": {"policy": forwarding},
    }


def witness_config(name: str, port: int, address: str, file: str) -> Json:
    return {"witness": {"name": name, "rpcAddress": address, "grpcPort": port, "bindOnLocalHost": True, "file": file}}


def sqlite_store(file: str) -> Json:
    return {"sql": {"pluginName": "sqlite", "databaseName": file, "connectAttributes": {"mode": "rwc"}}}


def write_config(file: Path, config: Json) -> Path:
    """Writes JSON, which is valid YAML. Returns the file."""
    file.write_text(json.dumps(config, indent=1))
    return file
