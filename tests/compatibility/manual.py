"""Finds the commands, flags, configuration keys, chart values and metrics that the pages for users name."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Literal

import yaml
from support import HERE

REPOSITORY = HERE.parent.parent
FOR_CONTRIBUTORS = ("contributing", "internals")

# - A `command` is the words after `meridian`, with their flags. A `flag` stands alone in the text.
# - A `setting` is a static key, a dynamic key or a chart value. The text may leave out the sections above it.
# - A `word` is in camel case and stands alone in the text. It may also be a field of an API or of a scenario.
Kind = Literal["command", "flag", "static key", "dynamic key", "chart value", "setting", "word", "metric"]

BLOCK = re.compile(r"(?ms)^ *```(\w*)\n(.*?)^ *```")
SPAN = re.compile(r"`([^`]+)`")
TABLE = re.compile(r"(?m)(?:^\|.*\n)+")
CELL_BORDER = re.compile(r"(?<!\\)\|")
COMMAND = re.compile(r"(?:^ *|\$ |\$\(|<\(|&& |\| |-- |sudo |[A-Z_]+=\S+ )meridian ((?:\\\||[^\n|;&>)#])*)", re.M)
QUOTED = re.compile(r"\"[^\"]*\"|'[^']*'")
FLAG = re.compile(r"(?<![\w-])(--[a-z][\w-]*|-[a-z]\b)")
KEY = re.compile(r"\.?([a-z][\w-]*(?:\.[\w-]+)*)(?:: .*)?")
METRIC = re.compile(r"([a-z][a-z0-9_]*)(\.\.\.|\*)?(?:\{.*)?")
# Files, hosts, entries of a namespace's data, and protobuf messages are written with dots too.
NOT_A_SETTING = re.compile(r".*\.(yaml|json|crt|key|env|db|db-wal|timer|proto|com)|(meridian|temporal\.api)\..*")


@dataclass(frozen=True, order=True)
class Name:
    kind: Kind
    text: str


def pages() -> dict[str, str]:
    """The text of each page for users, by its path."""
    files = [REPOSITORY / "README.md", *sorted(REPOSITORY.glob("docs/**/*.md"))]
    return {
        str(file.relative_to(REPOSITORY)): file.read_text()
        for file in files
        if file.parent.name not in FOR_CONTRIBUTORS
    }


def names(page: str, metric_families: set[str]) -> set[Name]:
    """A name with underscores in the text counts as a metric if its first word is one of `metric_families`."""
    found: set[Name] = set()
    for language, code in BLOCK.findall(page):
        found.update(in_yaml(code) if language == "yaml" else in_shell(code))
    text = BLOCK.sub("", page)
    for header, cell, rest in rows(text):
        if header.startswith("Temporal's"):
            text = text.replace(f"|{cell}|{rest}", f"|{rest}")
        else:
            found.update(in_row(header, cell, rest))
    for span in SPAN.findall(text):
        found.update(in_span(" ".join(span.split()), metric_families))
    return found


def metric_families(page: str) -> set[str]:
    """The first words of the metrics in the tables of a page."""
    return {re.split(r"[_*]", name.text)[0] for name in names(page, set()) if name.kind == "metric"}


def rows(text: str) -> Iterator[tuple[str, str, str]]:
    """For each row of each table: the heading of the first column, the first cell, and the rest of the row."""
    for table in TABLE.findall(text):
        header, _, *lines = (CELL_BORDER.split(line, maxsplit=2)[1:] for line in table.splitlines())
        for cell, rest in lines:
            yield header[0].strip(), cell, rest


def in_row(header: str, cell: str, rest: str) -> Iterator[Name]:
    for span in SPAN.findall(cell):
        if header == "Metric" and (metric := METRIC.fullmatch(span)):
            yield metric_name(metric)
        elif header == "Command" and span.startswith("meridian ") and "Options: " in rest:
            options = " ".join(SPAN.findall(rest.partition("Options: ")[2]))
            yield from in_shell(" ".join([span, *FLAG.findall(options)]))


def in_span(span: str, metric_families: set[str]) -> Iterator[Name]:
    yield from in_shell(span)
    if span.startswith("-") and not span.startswith("--set "):
        yield from (Name("flag", flag) for flag in FLAG.findall(QUOTED.sub("", span)))
    elif (metric := METRIC.fullmatch(span)) and "_" in span:
        if span.partition("_")[0] in metric_families:
            yield metric_name(metric)
    elif key := KEY.fullmatch(span):
        if "." not in key[1]:
            if not key[1].islower():
                yield Name("word", key[1])
        elif not NOT_A_SETTING.fullmatch(key[1]):
            yield Name("setting", key[1])


def metric_name(metric: re.Match[str]) -> Name:
    """A name that stands for all metrics with its beginning ends with `*`."""
    return Name("metric", metric[1] + ("*" if metric[2] else ""))


def in_shell(code: str) -> Iterator[Name]:
    code = QUOTED.sub("TEXT", code.replace("\\\n", " "))
    for line in COMMAND.findall(code):
        # What follows `--` is the command line of another program.
        yield Name("command", " ".join(line.partition(" -- ")[0].split()))
    for value in re.findall(r"--set(?:-\w+)? ([\w.]+)", code):
        yield Name("chart value", value)


def in_yaml(code: str) -> Iterator[Name]:
    """The keys of a static configuration are left out, because such an example is checked as a whole."""
    match classified(code):
        case "dynamic key", file:
            yield from (Name("dynamic key", key) for key in file)
        case "chart value", file:
            yield from (Name("chart value", path) for path in paths(file))


def static_examples(page: str) -> list[dict[str, Any]]:
    """The parts of static configuration files that a page shows."""
    examples = filter(None, (classified(code) for language, code in BLOCK.findall(page) if language == "yaml"))
    return [file for kind, file in examples if kind == "static key"]


def classified(code: str) -> tuple[Kind, dict[str, Any]] | None:
    """A block of YAML with the kind of its keys, which the top-level keys tell."""
    file = yaml.safe_load(code)
    is_of_another_file = not isinstance(file, dict) or "steps" in file or "scrape_configs" in file
    if is_of_another_file:
        return None
    if all("." in key for key in file):
        return "dynamic key", file
    if "server" in file or "clusters" in file:
        return "chart value", file
    # A file of policies has the keys of the section `deployment`.
    return "static key", {"deployment": file} if "policies" in file else file


def paths(value: Any, above: str = "") -> Iterator[str]:
    """The path of each key. `[]` stands for the entries of a list, and dots in a key become dashes."""
    if isinstance(value, dict):
        for key, inner in value.items():
            path = f"{above}.{str(key).replace('.', '-')}".removeprefix(".")
            yield path
            yield from paths(inner, path)
    elif isinstance(value, list):
        for inner in value:
            yield from paths(inner, f"{above}.[]")
