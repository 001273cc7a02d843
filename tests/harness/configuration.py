"""The configuration of a cluster and of a witness, as dictionaries that a suite may extend, or as an example's text."""

import json
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from .programs import REPOSITORY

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


def example_config(name: str, ports: Sequence[int], sql: Json | None = None) -> str:
    """The example of cluster `a` or `b` from `deploy`, on these ports for gRPC, HTTP and metrics.

    `sql` replaces the example's SQLite file.
    """
    text = (REPOSITORY / f"deploy/cluster-{name}.yaml").read_text()
    first = {"a": 7233, "b": 8233}[name]
    for port, own in zip([first, first + 10, first + 20], ports, strict=True):
        assert str(port) in text, f"the example of {name} has another port than {port}"
        text = text.replace(str(port), str(own))
    return re.sub(r"sql: .*", lambda _: f"sql: {json.dumps(sql)}", text) if sql else text


def witness_config(name: str, port: int, address: str, file: str) -> Json:
    return {"witness": {"name": name, "rpcAddress": address, "grpcPort": port, "bindOnLocalHost": True, "file": file}}


def dynamic_config(settings: Json) -> Json:
    """A dynamic configuration in which each setting has one value, without constraints."""
    return {key: [{"value": value}] for key, value in settings.items()}


def sqlite_store(file: str) -> Json:
    return {"sql": {"pluginName": "sqlite", "databaseName": file, "connectAttributes": {"mode": "rwc"}}}


def write_config(file: Path, config: Json | str) -> Path:
    """Writes a text as it is, and a dictionary as JSON, which is valid YAML. Returns the file."""
    file.write_text(config if isinstance(config, str) else json.dumps(config, indent=1))
    return file
