"""The build of a run. Its flags are always the same, so a second run compiles nothing."""

import json
import os
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .results import Report
from .steps import ROOT, Finished, Outcome, Step, missing, output_of

# Clippy compiles what the tests run. So its warnings, which are errors here, need no compilation of their own.
LINTING = {"RUSTC_WORKSPACE_WRAPPER": "clippy-driver", "CLIPPY_ARGS": "-Dwarnings"}


@dataclass(frozen=True)
class Package:
    name: str
    # From the root of the repository.
    folder: Path
    links: frozenset[str]
    # What only its tests need.
    tests_link: frozenset[str]
    has_property_tests: bool = False


@dataclass(frozen=True)
class TestProgram:
    package: Package
    # `lib`, `bin`, or the name of an integration test.
    target: str
    path: Path


@dataclass(frozen=True)
class Build:
    tests: list[TestProgram]
    programs: dict[str, Path]


def metadata() -> Any:
    return json.loads(output_of("cargo", "metadata", "--locked", "--no-deps", "--format-version=1"))


def target_folder() -> Path:
    return Path(metadata()["target_directory"])


def variables() -> dict[str, str]:
    """What `cargo test` would add to the environment of a test."""
    configured = tomllib.loads((ROOT / ".cargo/config.toml").read_text())["env"]
    return {name: os.environ.get(name, value) for name, value in configured.items()}


def packages() -> list[Package]:
    def package(described: Any) -> Package:
        ours = [(other["name"], other["kind"]) for other in described["dependencies"] if "path" in other]
        links, tests_link = (frozenset(name for name, kind in ours if (kind == "dev") == dev) for dev in (False, True))
        folder = Path(described["manifest_path"]).parent.relative_to(ROOT)
        has_property_tests = any(other["name"] == "proptest" for other in described["dependencies"])
        return Package(described["name"], folder, links, tests_link, has_property_tests)

    return [package(described) for described in metadata()["packages"]]


def build(report: Report) -> Build:
    """Every test binary, and `meridian` and `simulate`, which tests start."""
    command = ["cargo", "test", "--locked", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]
    if no_clippy := missing("clippy"):
        report.count("clippy", Outcome(skipped=[("", no_clippy)]))
    finished = report.require(Step("build", command, read, variables={} if no_clippy else LINTING))
    by_manifest = {ROOT / package.folder / "Cargo.toml": package for package in packages()}
    tests, programs = [], {}
    for artifact in artifacts(finished):
        target, path = artifact["target"], artifact["executable"]
        if path and artifact["profile"]["test"]:
            label = target["name"] if target["kind"] == ["test"] else target["kind"][0]
            tests.append(TestProgram(by_manifest[Path(artifact["manifest_path"])], label, Path(path)))
        elif path:
            programs[target["name"]] = Path(path)
    return Build(tests, programs)


def artifacts(finished: Finished) -> list[Any]:
    lines = finished.output.splitlines()
    return [json.loads(line) for line in lines if line.startswith('{"reason":"compiler-artifact"')]


def read(finished: Finished) -> Outcome:
    if finished.code:
        noise = ("{", "Compiling ", "Downloaded ")
        lines = [line for line in finished.output.splitlines() if not line.lstrip().startswith(noise)]
        return Outcome(failed=[("", "\n".join(lines))])
    return Outcome(remark=f"{sum(not artifact['fresh'] for artifact in artifacts(finished))} crates compiled")
