"""Whether the binary under test has a command, a flag or a metric, and whether the chart has a value."""

import functools
import json
import mmap
import re
from collections.abc import Iterator, Sequence

from manual import FLAG
from servers import Cluster, Json, command
from stores import Sqlite
from support import PROCESS

import harness
from harness import REPOSITORY
from workflows import listed, register

Words = tuple[str, ...]


@functools.cache
def help_of(words: Words) -> str | None:
    done = command(*words, "--help")
    return done.stdout if done.returncode == 0 else None


def subcommands(words: Words) -> list[str]:
    """Those that the help lists. The help of `meridian` itself has them under several headings."""
    sections = re.findall(r"(?m)^\w[\w ]*:\n((?:  [a-z].*\n)(?:  .*\n)*)", help_of(words) or "")
    return [name for section in sections for name in re.findall(r"(?m)^  ([a-z][\w-]*)", section) if name != "help"]


def commands_from(words: Words) -> Iterator[Words]:
    yield words
    for name in subcommands(words):
        yield from commands_from((*words, name))


def has_command_line(line: str) -> bool:
    """Whether the command exists, and takes every flag of the line."""
    words: Words = ()
    for word in line.removeprefix("help").split():
        if not subcommands(words) or not re.fullmatch(r"[a-z][a-z-]*", word):
            break
        words += (word,)
        if help_of(words) is None:
            return False
    return all(any(takes(one, flag) for one in commands_from(words)) for flag in FLAG.findall(line))


def shows(words: Words, flag: str) -> bool:
    return bool(re.search(rf"(?m)^ {{2,6}}(-\w, )?{flag}(?![\w-])|\[alias[^\]]* {flag}[,\]]", help_of(words) or ""))


def takes(words: Words, flag: str) -> bool:
    """The help hides some flags, so the parser is asked too. With `--help` it runs no command."""
    return shows(words, flag) or "unexpected argument" not in command(*words, f"{flag}=1", "--help").stderr


def has_flag(flag: str) -> bool:
    """Whether any command takes it."""
    commands = list(commands_from(()))
    return any(shows(words, flag) for words in commands) or any(takes(words, flag) for words in commands)


def has_word(word: str) -> bool:
    """Whether the text of the binary has it."""
    with harness.meridian().open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as binary:
        return binary.find(word.encode()) >= 0


@functools.cache
def metrics() -> set[str]:
    """The metrics that a server serves, and the names and labels in the files that register metrics.

    Most metrics have no series until their first event, and many of those events are faults.
    """
    port, folder = harness.free_port(PROCESS), harness.temporary_folder(PROCESS)
    cluster = Cluster(PROCESS, folder, "a", port, [Sqlite().datastore])
    cluster.start()
    register("shop", cluster)
    listed(cluster, "shop")
    _, page = harness.eventually("the metrics", lambda: harness.page(cluster.metrics, "/metrics"))
    cluster.stop()
    found = set(re.findall(r"(?m)^# TYPE (\w+)", page))
    for file in REPOSITORY.glob("cluster/**/src/**/*.rs"):
        code = file.read_text().partition("#[cfg(test)]\nmod tests")[0]
        if "registry" in code and "tests" not in str(file.relative_to(REPOSITORY)):
            found.update(re.findall(r'"(?:\{prefix\})?([a-z_0-9]+)"', code))
    return found


def has_metric(name: str) -> bool:
    return any(one.startswith(name[:-1]) for one in metrics()) if name.endswith("*") else name in metrics()


@functools.cache
def chart_schema() -> Json:
    return json.loads((REPOSITORY / "deploy/chart/values.schema.json").read_text())


def has_chart_value(path: str) -> bool:
    return allows(chart_schema(), path.split("."))


def has_chart_value_in_any_section(path: str) -> bool:
    """A section that takes any key does not count, or `global` would make every such name a value of the chart."""
    first, *rest = path.split(".")
    starts = [inner for section in schemas_in(chart_schema()) for inner in declared(section, first)]
    return any(allows(start, rest) for start in starts if not rest or declared(resolved(start), rest[0]))


def schemas_in(value: object) -> Iterator[Json]:
    if isinstance(value, dict):
        yield value
        for inner in value.values():
            yield from schemas_in(inner)


def resolved(schema: Json) -> Json:
    return resolved(chart_schema()["definitions"][schema["$ref"].split("/")[-1]]) if "$ref" in schema else schema


def declared(schema: Json, key: str) -> list[Json]:
    by_name = [inner for name, inner in schema.get("properties", {}).items() if name == key]
    return by_name + [
        inner for pattern, inner in schema.get("patternProperties", {}).items() if re.search(pattern, key)
    ]


def allows(schema: Json | bool, path: Sequence[str]) -> bool:
    if isinstance(schema, bool) or not path:
        return schema is not False
    schema, (key, *rest) = resolved(schema), path
    if key == "[]":
        return allows(schema.get("items", True), rest)
    is_section = "object" in schema.get("type", "object")
    inner = declared(schema, key) or [schema.get("additionalProperties", True)]
    return is_section and all(allows(one, rest) for one in inner)
