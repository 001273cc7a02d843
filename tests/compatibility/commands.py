"""The binary's commands: flags, short forms, aliases, variables, defaults and enumerated values."""

import re
from collections.abc import Iterable, Iterator

from servers import command

# What `--help` does not show. Add to it when a release hides a command or a flag.
HIDDEN = [
    "meridian manual",
    "meridian server: --service takes a value",
    "meridian validate-config: --service takes a value",
    *(f"meridian status: --tls-{part}-data takes a value" for part in ("ca", "cert", "key")),
    *(f"meridian demo: --{flag} takes a value" for flag in ("member", "member-dir", "member-proxy")),
    *(
        f"meridian {name}: {entry}"
        for name in ("dev", "server start-dev")
        for entry in (
            "--log-config takes no value",
            "--log-level accepts fatal",
            "--sqlite-pragma takes a value",
            "--ui-asset-path takes a value",
            "--ui-codec-endpoint takes a value",
            "--ui-disable-news-fetch takes no value",
            "--ui-ip takes a value",
            "--ui-public-path takes a value",
        )
    ),
]

OPTION = re.compile(r" {2,6}(?:(-\w), )?(--[\w-]+)(?:\.\.\.)?( <.*>(?:\.\.\.)?)?(?: {2,}.*)?$")
ARGUMENT = re.compile(r"  [<\[][A-Z_-]+[>\]]")


def entries(known: Iterable[str]) -> set[str]:
    """What the help shows, and those of the known entries that it hides and the parser still accepts."""
    found = set(_walk("meridian"))
    for entry in sorted({*HIDDEN, *known}):
        if entry in found:
            continue
        line, _, rest = entry.partition(": ")
        if not rest:
            found.update(_walk(line))
        elif flag := re.fullmatch(r"(-[\w-]+) (takes a value|takes no value|accepts (\S+))", rest):
            value = [] if flag[2] == "takes no value" else [flag[3] or "history"]
            done = command(*line.split()[1:], flag[1], *value, "--help")
            # A value that does not suit the flag shows as well that the flag takes one.
            if done.returncode == 0 or (not flag[3] and value and "invalid value" in done.stderr):
                found.add(entry)
    return found


def _walk(line: str) -> Iterator[str]:
    done = command(*line.split()[1:], "--help")
    if done.returncode != 0:
        return
    yield line
    for body in re.findall(r"(?m)^\w[\w ]*:\n((?:(?: .*)?\n)*)", done.stdout):
        # The help of `meridian` itself lists its commands under several headings.
        if re.match(r"  [a-z]", body):
            for name in re.findall(r"(?m)^  (\S+)", body):
                if name != "help":
                    yield from _walk(f"{line} {name}")
        else:
            yield from (f"{line}: {entry}" for entry in _parameters(body))


def _parameters(section: str) -> Iterator[str]:
    position = 0
    for block in re.split(r"(?m)^(?= {2,6}[-<\[])", section):
        first = block.partition("\n")[0]
        if option := OPTION.match(first):
            short, name, value = option.groups()
            aliases = [alias for found in re.findall(r"\[alias(?:es)?: (.*?)\]", block) for alias in found.split(", ")]
            for form in filter(None, [short, name, *aliases]):
                yield f"{form} takes {'a' if value else 'no'} value"
            if short:
                yield f"{short} is short for {name}"
        elif ARGUMENT.match(first):
            position += 1
            name = f"argument {position}"
            yield name
        else:
            continue
        yield from (f"{name} is read from {variable}" for variable in re.findall(r"\[env: (\w+)", block))
        for default in re.findall(r"\[default: ([^\]]+)\]", block):
            # A time of `10` is the same as one of `10s`.
            yield f"{name} defaults to " + re.sub(r"^(\d+)s$", r"\1", default)
        values = [value for found in re.findall(r"\[possible values: (.*?)\]", block) for value in found.split(", ")]
        values += re.findall(r"(?m)^ +- ([\w-]+)(?::|$)", block)
        yield from (f"{name} accepts {value}" for value in values)
