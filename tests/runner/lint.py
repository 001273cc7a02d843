"""Formatters, linters and type checkers. Clippy runs as part of the builds."""

import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from . import cargo
from .steps import PYTHON_TOOLS, ROOT, Kind, Step, TestSet

# The product's Python that is older than its type check.
UNTYPED = (Path("deploy/package"), Path("deploy/packaging/licences.py"))

# The folders of tests that are type-checked like the product.
TYPED_TESTS = (Path("tests/chaos"), Path("tests/harness"), Path("tests/runner"))

NODE = ROOT / "tests/sdk/typescript"


def steps() -> Iterator[Step]:
    sources = list(files(ROOT))
    yield from of_rust_and_python(sources)
    yield from (replace(step, test_set=TestSet.INTEGRATION) for step in of_other_languages(sources))
    # Clippy checks what is built, and no test needs the benchmarks and the examples.
    unused = [target for target in cargo.programs() if target.name == "bench" or target.kind is Kind.EXAMPLE]
    name = "clippy of benchmarks and examples"
    yield Step(name, ["true"], subject="rust", builds=unused, test_set=TestSet.INTEGRATION)


def of_rust_and_python(sources: list[Path]) -> Iterator[Step]:
    python = [file for file in sources if is_python(ROOT / file)]
    yield Step("rustfmt", ["cargo", "fmt", "--all", "--check"], subject="rust", needs=["rustfmt"])
    lock = ["cargo", "tree", "--locked", "--depth=0", "--manifest-path=tests/fuzz/Cargo.toml"]
    yield Step("lock file of tests/fuzz", lock, subject="manifests")
    for command in (["check"], ["format", "--check"]):
        ruff: list[str | Path] = [PYTHON_TOOLS / "ruff", *command, "--no-cache", *python]
        yield Step(f"ruff {command[0]}", ruff, subject="python", needs_python_packages=True)
    mypy: list[str | Path] = [PYTHON_TOOLS / "mypy", "--strict", "--scripts-are-modules"]
    # No cache: with one, mypy has passed code that it rejects on a clean clone.
    mypy += [f"--cache-dir={os.devnull}", *filter(needs_types, python)]
    yield Step("mypy", mypy, subject="python", needs_python_packages=True)


def of_other_languages(sources: list[Path]) -> Iterator[Step]:
    scripts = [file for file in sources if is_product(file) and file.suffix in (".js", ".mjs", ".ts")]
    tsc: list[str | Path] = [NODE / "node_modules/.bin/tsc", "--noEmit", "--allowJs", "--checkJs", "--strict"]
    declarations = [file for file in sources if is_vendored(file) and file.name.endswith(".d.ts")]
    yield Step(
        "tsc",
        [*tsc, "--target", "es2022", "--lib", "es2022,dom", *scripts, *declarations],
        subject="javascript",
        needs=["node"],
    )
    eslint = NODE / "node_modules/.bin/eslint"
    yield Step("eslint of tests", [eslint, "."], subject="javascript", needs=["node"], folder=NODE)
    yield Step(
        "eslint", [eslint, "--config", NODE / "browser.config.js", *scripts], subject="javascript", needs=["node"]
    )
    yield Step("go vet", ["go", "vet", "."], subject="go", needs=["go"], folder=ROOT / "tests/sdk/go")
    example = ROOT / "deploy/scenarios/payments/go"
    yield Step("go vet of the example", ["go", "vet", "."], subject="go", needs=["go"], folder=example)
    go = [file for file in sources if file.suffix == ".go"]
    yield Step(
        "gofmt",
        ["sh", "-c", 'found=$(gofmt -l "$@") && echo "$found" && [ -z "$found" ]', "sh", *go],
        subject="go",
        needs=["go"],
    )


def files(root: Path) -> Iterator[Path]:
    """The files below a folder, without what is built, provisioned or hidden."""
    for folder, below, names in os.walk(root):
        below[:] = sorted(name for name in below if name not in ("target", "node_modules") and name[0] != ".")
        yield from (Path(folder, name).relative_to(root) for name in sorted(names))


def is_python(file: Path) -> bool:
    if file.suffix or not file.is_file():
        return file.suffix == ".py"
    with file.open("rb") as opened:
        return opened.readline(100).startswith(b"#!/usr/bin/env python")


def is_product(file: Path) -> bool:
    return "tests" not in file.parts and not is_vendored(file)


def is_vendored(file: Path) -> bool:
    """Whether a file is an unchanged copy from a library's release."""
    return file.is_relative_to("cluster/tools/console/vendor")


def needs_types(file: Path) -> bool:
    is_typed_test = file.parent in TYPED_TESTS and not file.name.startswith("test_")
    return is_typed_test or (is_product(file) and file not in UNTYPED)
