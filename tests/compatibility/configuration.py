"""Whether the binary under test knows a configuration key. It reports an unknown key even if that has no value."""

import copy
import functools
import json
import operator
from collections.abc import Iterator, Sequence
from pathlib import Path

from servers import Json, command
from support import PROCESS

import harness

# Where this key is not reported, the binary has not looked for unknown keys, so its silence shows nothing.
CONTROL = "nonesuch"
CLUSTER = harness.cluster_config("a", 1, 7233, "a.example:7233", harness.sqlite_store("a.db"))
CLUSTER["dynamicConfigClient"] = {"filepath": "dynamic.yaml"}
SERVER_TLS = {"certFile": "w.pem", "keyFile": "w.key", "clientCaFiles": ["ca.pem"], "requireClientAuth": True}
WITNESS = {
    "witness": {"name": "w", "rpcAddress": "w.example:7300", "grpcPort": 7300, "bindOnIP": "::", "file": "w.db"},
    "global": {"tls": {"frontend": {"server": SERVER_TLS}}},
}
# The keys that these sections require, and that an example may leave out.
REQUIRED: Json = {
    "witness": WITNESS["witness"],
    "deployment": {"clusters": [{"name": name, "address": f"{name}.example:7233"} for name in "abc"]},
    "global.authorization": {
        "authorizer": "default",
        "claimMapper": "default",
        "jwtKeyProvider": {"keySourceURIs": ["keys.json"]},
    },
}


@functools.cache
def folder() -> Path:
    return harness.temporary_folder(PROCESS)


def findings(file: Json, dynamic: Json) -> list[Json]:
    """The problems and notices of `meridian validate-config`."""
    harness.write_config(folder() / "static.yaml", file)
    harness.write_config(folder() / "dynamic.yaml", dynamic)
    found = json.loads(command("validate-config", "static.yaml", "-o", "json", folder=folder()).stdout)
    return [*found["problems"], *found["notices"]]


def unknown_keys(file: Json) -> list[str]:
    return [found["path"] for found in findings(file, {}) if found["text"].startswith("is not a known key")]


def has_dynamic_key(key: str) -> bool:
    """No key takes a list of lists. The binary rejects that value only for a key that it reads."""
    remarks = findings(CLUSTER, harness.dynamic_config({key: [[1]]}))
    return bool(remarks) and not any(found["text"].startswith("has no effect") for found in remarks)


def completed(example: Json) -> Json:
    """A whole file with the sections of an example."""
    file = (WITNESS if "witness" in example else CLUSTER) | copy.deepcopy(example)
    for path in list(sections(example)):
        section = functools.reduce(operator.getitem, path, file)
        section.update(REQUIRED.get(".".join(path), {}) | section)
    return file


def unknown_keys_of_example(example: Json) -> list[str]:
    file = completed(example) | {CONTROL: 1}
    unknown = unknown_keys(file)
    assert unknown, f"the binary rejects this example: {example}\n{findings(file, {})}"
    return [key for key in unknown if key != CONTROL]


def has_static_key(key: str, examples: Sequence[Json]) -> bool:
    """Whether the key is known at the top of a file, or in a section of one of the examples.

    A word in capitals stands for a name that the user chooses.
    """
    path = key.split(".")
    if path[-1].isupper():
        path.pop()
    files = [CLUSTER, WITNESS, *map(completed, examples)]
    at_the_top = [(file, path) for file in files]
    in_sections = [(completed(example), [*section, *path]) for example in examples for section in sections(example)]
    return any(is_known(file, whole_path) for file, whole_path in [*at_the_top, *in_sections])


def sections(file: Json) -> Iterator[list[str]]:
    for key, value in file.items():
        if isinstance(value, dict):
            yield [key]
            yield from ([key, *inner] for inner in sections(value))


def is_known(file: Json, path: Sequence[str]) -> bool:
    section = file = copy.deepcopy(file)
    *above, last = path
    for key in above:
        section = section.setdefault(next(iter(section), key) if key.isupper() else key, {})
        if not isinstance(section, dict):
            return False
    section.setdefault(last, None)
    section[CONTROL] = 1
    reported = [key.rpartition(".")[2] for key in unknown_keys(file)]
    return CONTROL in reported and last not in reported
