"""The one build that all selections of tests share.

Cargo compiles a package again for each profile, compiler wrapper and set of features. So every build of the runner has
the same profile and variables, and names the package `workspace-hack`, which fixes the features.
"""

import functools
import json
import os
import tomllib
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .results import Report
from .steps import ROOT, Finished, Kind, Outcome, Step, Target, missing, output_of

WORKSPACE_HACK = "workspace-hack"

# Clippy compiles what the tests run. So its warnings, which are errors here, need no compilation of their own.
LINTING = {"RUSTC_WORKSPACE_WRAPPER": "clippy-driver", "CLIPPY_ARGS": "-Dwarnings"}
# With the commit in `--version`, every commit would compile the server and the simulator again.
WITHOUT_COMMIT = {"MERIDIAN_COMMIT": ""}

MERIDIAN = Target("cluster", Kind.PROGRAM, "meridian")
SIMULATE = Target("simulate", Kind.PROGRAM, "simulate")
CLOCK = Target("clock", Kind.PRELOADED, "clock")
POWERCUT = Target("powercut", Kind.PRELOADED, "powercut")

TEST_KINDS = (Kind.LIBRARY_TESTS, Kind.PROGRAM_TESTS, Kind.TESTS)


@dataclass(frozen=True)
class Package:
    name: str
    # From the root of the repository.
    folder: Path
    links: frozenset[str]
    # What only its tests need.
    tests_link: frozenset[str]
    has_property_tests: bool
    targets: tuple[Target, ...]


@functools.cache
def metadata() -> Any:
    return json.loads(output_of("cargo", "metadata", "--locked", "--no-deps", "--format-version=1"))


def target_folder() -> Path:
    return Path(metadata()["target_directory"])


def variables() -> dict[str, str]:
    """What `cargo test` would add to the environment of a test."""
    configured = tomllib.loads((ROOT / ".cargo/config.toml").read_text())["env"]
    return {name: os.environ.get(name, value) for name, value in configured.items()}


def packages() -> list[Package]:
    """The packages of the workspace, without the one that is never compiled."""

    def package(described: Any) -> Package:
        ours = [(other["name"], other["kind"]) for other in described["dependencies"] if "path" in other]
        links, tests_link = (frozenset(name for name, kind in ours if (kind == "dev") == dev) for dev in (False, True))
        folder = Path(described["manifest_path"]).parent.relative_to(ROOT)
        has_property_tests = any(other["name"] == "proptest" for other in described["dependencies"])
        targets = tuple(
            Target(described["name"], kind, target["name"])
            for target in described["targets"]
            for as_test in ([False, True] if target["test"] else [False])
            if (kind := kind_of(target, as_test))
        )
        return Package(described["name"], folder, links, tests_link, has_property_tests, targets)

    return [package(described) for described in metadata()["packages"] if described["name"] != WORKSPACE_HACK]


def programs() -> list[Target]:
    """All that can be built, other than tests."""
    return [target for package in packages() for target in package.targets if target.kind not in TEST_KINDS]


def kind_of(target: Any, as_test: bool) -> Kind | None:
    """What a target in cargo's JSON becomes. `None` for what only other targets use, such as a library."""
    if as_test:
        kinds = {"lib": Kind.LIBRARY_TESTS, "bin": Kind.PROGRAM_TESTS, "test": Kind.TESTS}
    else:
        kinds = {"bin": Kind.PROGRAM, "example": Kind.EXAMPLE, "cdylib": Kind.PRELOADED}
    return kinds.get(target["kind"][0])


def commands(targets: Collection[Target]) -> Iterator[list[str]]:
    """The calls of cargo that build these targets.

    `--lib` applies to every package that a call names. So the packages whose library is wanted get a call of their own.
    """
    tests = [target for target in targets if target.kind in TEST_KINDS]
    others = [target for target in targets if target.kind not in TEST_KINDS]
    for verb, wanted in ((["test", "--no-run"], tests), (["build", "--profile=test"], others)):
        with_library = {target.package for target in wanted if option(target) == "--lib"}
        for needs_library in (True, False):
            if group := [target for target in wanted if (target.package in with_library) == needs_library]:
                names = sorted({WORKSPACE_HACK, *(target.package for target in group)})
                selection = [*(f"--package={name}" for name in names), *sorted(set(map(option, group)))]
                if SIMULATE.package in names:
                    # Nothing can depend on a program, so `workspace-hack` cannot name this feature.
                    selection.append(f"--features={SIMULATE.package}/defects")
                yield ["cargo", *verb, "--locked", "--message-format=json-render-diagnostics", *selection]


def option(target: Target) -> str:
    """The option of cargo that selects a target."""
    match target.kind:
        case Kind.LIBRARY_TESTS | Kind.PRELOADED:
            return "--lib"
        case Kind.PROGRAM_TESTS | Kind.PROGRAM:
            return f"--bin={target.name}"
        case Kind.TESTS:
            return f"--test={target.name}"
        case Kind.EXAMPLE:
            return f"--example={target.name}"


def build(report: Report, targets: Collection[Target]) -> dict[Target, Path]:
    """Builds the targets and what they depend on. Returns their files."""
    if not targets:
        return {}
    if no_clippy := missing("clippy"):
        report.count("clippy", Outcome(skipped=[("", no_clippy)]))
    environment = {**WITHOUT_COMMIT, **({} if no_clippy else LINTING)}
    steps = [Step("build", command, read, variables=environment) for command in commands(targets)]
    names = {ROOT / package.folder / "Cargo.toml": package.name for package in packages()}
    paths = {}
    for artifact in artifacts(report.require(*steps)):
        package = names.get(Path(artifact["manifest_path"]))
        if package and (kind := kind_of(artifact["target"], artifact["profile"]["test"])):
            target = Target(package, kind, artifact["target"]["name"])
            paths[target] = Path(artifact["executable"] or artifact["filenames"][0])
    return paths


def artifacts(finished: Finished) -> list[Any]:
    lines = finished.output.splitlines()
    return [json.loads(line) for line in lines if line.startswith('{"reason":"compiler-artifact"')]


def read(finished: Finished) -> Outcome:
    if finished.code:
        noise = ("{", "Compiling ", "Downloaded ", "Executable ", "Finished ")
        lines = [line for line in finished.output.splitlines() if not line.lstrip().startswith(noise)]
        return Outcome(failed=[("", "\n".join(lines))])
    compiled = [artifact["target"]["name"] for artifact in artifacts(finished) if not artifact["fresh"]]
    names = f" ({', '.join(compiled)})" if 0 < len(compiled) <= 12 else ""
    return Outcome(remark=f"{len(compiled)} crates compiled{names}")
