"""The steps that only `tests/run --all` has. Each has the machine to itself."""

import os
import re
import tempfile
import tomllib
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from . import cargo, suites
from .scheduler import Scheduler
from .steps import ROOT, Finished, Outcome, Step, TestSet, by_exit_code, output_of

# The commit of release 0.5, the one before this. It is upgraded under load.
PREVIOUS_RELEASE = "4a35d08f"
# Inputs a second. At the default rate, the unoptimised servers saturate two cores.
UPGRADE_RATE = 3

ELASTICSEARCH_RELEASES = ("7.10.2", "8.15.3")
NEEDS_PAINLESS = "limits::long_texts_are_compared_and_a_closed_index_is_unavailable"
OLDEST_POSTGRES = 13

MIGRATIONS = (
    "busy --proxy=haproxy",
    "busy --proxy=nginx",
    "busy-import --proxy=haproxy",
    "busy-import --proxy=nginx",
    "leftovers --release=1.29",
    "move --release=1.29",
    "back --release=1.29",
    "back --shards=512",
    "back --shards=2 --lanes=2",
    "back --several-processes",
    "back --secured",
    "import --secured",
    "credentials",
    "second-region",
    "schedules",
    "schedules --release=1.29",
    "partition",
    "partition --release=1.29",
    "bulk --runs=10000",
)
CHAOS_MODES = ("graceful", "forced", "automatic", "remote")
CHAOS_SEEDS = range(1, 6)
CHAOS_OPERATIONS = ("region-loss", "process-loss", "partition", "reshard", "replace")

FUZZ_SECONDS = 10

# What cargo-fuzz passes to the compiler, without the sanitizers that need a nightly one.
COVERAGE = ["level=4", "inline-8bit-counters", "pc-table", "trace-compares"]
FUZZ_FLAGS = " ".join(["-Cpasses=sancov-module", *(f"-Cllvm-args=-sanitizer-coverage-{flag}" for flag in COVERAGE)])


def run(scheduler: Scheduler) -> None:
    for part in (
        packaging,
        two_clusters,
        elasticsearch,
        oldest_postgres,
        upgrades,
        chaos,
        migrations,
        mutants,
        fuzzing,
    ):
        part(scheduler)


def selected(scheduler: Scheduler, steps: Iterable[Step]) -> list[Step]:
    """Those of the steps that the options select, as long tests."""
    long = (replace(step, test_set=TestSet.LONG, is_alone=True) for step in steps)
    return list(filter(scheduler.selection.has, long))


def rust_step(name: str) -> Step:
    (step,) = (step for step in suites.rust(cargo.packages()) if step.name == name)
    return step


def packaging(scheduler: Scheduler) -> None:
    folder = ROOT / "tests/packaging"
    files = sorted(set(folder.glob("test_*.py")) - {folder / "test_upgrade.py"})
    # The packages have the simulator too.
    steps = [replace(suites.python(file, suites.UNDER_TEST), builds=[cargo.SIMULATE]) for file in files]
    steps.append(Step("packaging go vet dockerfile", ["go", "vet", "."], folder=folder / "dockerfile"))
    if steps := selected(scheduler, steps):
        scheduler.report.require(Step("provision the tools of packaging", [folder / "provision.sh"]))
        scheduler.run(steps)


def two_clusters(scheduler: Scheduler) -> None:
    """The tests of one cluster's API, behind a relay that moves or splits their namespaces."""
    settings = tomllib.loads((ROOT / "tests/two-clusters.toml").read_text())
    for arrangement in ("failovers", "split"):
        left_out: dict[str, str] = {**settings["left-out"], **settings[f"left-out-of-{arrangement}"]}
        for module in settings["modules"]:
            ordinary = rust_step(f"tests api {module}")
            skipped = [(test, reason) for test, reason in left_out.items() if test.startswith(f"{module}::")]
            step = replace(
                ordinary,
                name=f"two clusters {arrangement} {module}",
                command=[*ordinary.command, *(f"--skip={test}" for test, _ in skipped)],
                variables={**ordinary.variables, "TESTS_SERVER": arrangement},
            )
            if steps := selected(scheduler, [step]):
                scheduler.run(steps)
                scheduler.report.count(step.name, Outcome(skipped=skipped))


def elasticsearch(scheduler: Scheduler) -> None:
    indexes = rust_step("visibility indexes")
    for release in ELASTICSEARCH_RELEASES:
        variables = {**indexes.variables, "ELASTICSEARCH_RELEASE": release}
        command = [*indexes.command, "cassandra_and_opensearch", "limits", "--skip", NEEDS_PAINLESS]
        step = replace(indexes, name=f"elasticsearch {release}", command=command, variables=variables, test_prefix=None)
        if steps := selected(scheduler, [step]):
            scheduler.run(steps)
            skip = (NEEDS_PAINLESS, "the minimal distribution has no Painless")
            scheduler.report.count(step.name, Outcome(skipped=[skip]))


def oldest_postgres(scheduler: Scheduler) -> None:
    for step in selected(scheduler, [replace(rust_step("store postgres"), name=f"postgresql {OLDEST_POSTGRES}")]):
        # Outside the repository, where the server's user can read it.
        with tempfile.TemporaryDirectory() as folder:
            Path(folder).chmod(0o755)
            command = ["micromamba", "create", "--yes", f"--root-prefix={folder}/cache", f"--prefix={folder}/server"]
            command += ["--channel=conda-forge", f"postgresql={OLDEST_POSTGRES}"]
            scheduler.report.require(Step(f"provision {step.name}", command))
            scheduler.run([replace(step, variables={**step.variables, "POSTGRES_BIN": f"{folder}/server/bin"})])


def upgrades(scheduler: Scheduler) -> None:
    folder = cargo.target_folder() / "earlier"
    program = folder / f"meridian-{PREVIOUS_RELEASE}"
    variables = {**suites.UNDER_TEST, "MERIDIAN_EARLIER": program}
    name = f"upgrade from {PREVIOUS_RELEASE}"
    with_a_stop = replace(suites.python(ROOT / "tests/packaging/test_upgrade.py", variables), name=name)
    without_a_stop = replace(rolling_upgrade(), name=f"{name} without a stop", variables=variables)
    if not (steps := selected(scheduler, [with_a_stop, without_a_stop])):
        return
    if not program.exists():
        # Outside the repository, or cargo would take it for a part of this workspace.
        with tempfile.TemporaryDirectory() as source:
            scheduler.report.require(earlier_build(PREVIOUS_RELEASE, Path(source), folder))
        (folder / "debug/meridian").replace(program)
    scheduler.run(steps)


def rolling_upgrade() -> Step:
    step = suites.chaos("upgrade", "upgrade", f"--rate={UPGRADE_RATE}")
    return replace(step, needs=[*step.needs, "postgresql"])


def earlier_build(commit: str, source: Path, target: Path) -> Step:
    output_of("git", "archive", f"--output={source}/source.tar", commit)
    # With the present time, so that cargo does not take another release's build for this one's.
    output_of("tar", "--extract", "--touch", f"--file={source}/source.tar", f"--directory={source}")
    command = ["cargo", "build", "--locked", "--bin=meridian", f"--target-dir={target}"]
    flags = {"CARGO_INCREMENTAL": "0", "CARGO_PROFILE_DEV_DEBUG": "false"}
    return Step(f"build {commit}", command, folder=source, variables=flags)


def chaos(scheduler: Scheduler) -> None:
    steps = [suites.chaos(f"{mode} {seed}", mode, f"--seed={seed}") for mode in CHAOS_MODES for seed in CHAOS_SEEDS]
    steps += [suites.chaos(operation, operation) for operation in CHAOS_OPERATIONS]
    scheduler.run(selected(scheduler, [*steps, rolling_upgrade()]))


def migrations(scheduler: Scheduler) -> None:
    scheduler.run(selected(scheduler, (suites.migration(*words.split()) for words in MIGRATIONS)))


def mutants(scheduler: Scheduler) -> None:
    step = Step("mutants", [cargo.SIMULATE, "mutants", "--sample=10", "--seeds=200"], with_output)
    scheduler.run(selected(scheduler, [step]))


def with_output(finished: Finished) -> Outcome:
    return by_exit_code(finished) if finished.code else Outcome(passed=1, remark=finished.output)


def fuzzing(scheduler: Scheduler) -> None:
    folder, target = ROOT / "tests/fuzz", cargo.target_folder() / "fuzz"
    host = re.findall(r"^host: (.*)", output_of("rustc", "--version", "--verbose"), re.MULTILINE)[0]
    steps = []
    for name in sorted(file.stem for file in (folder / "fuzz_targets").glob("*.rs")):
        # libFuzzer writes into the first corpus, so the repository's stays as it is.
        found = target / "found" / name
        found.mkdir(parents=True, exist_ok=True)
        options = [f"-max_total_time={FUZZ_SECONDS}", "-verbosity=0", f"-artifact_prefix={found}{os.sep}"]
        steps.append(
            Step(f"fuzzing {name}", [target / host / "debug" / name, *options, found, folder / "corpus" / name])
        )
    if steps := selected(scheduler, steps):
        # With a target named, the flags do not reach build scripts.
        command = ["cargo", "build", "--locked", f"--target={host}", f"--target-dir={target}"]
        flags = {"RUSTFLAGS": FUZZ_FLAGS}
        scheduler.report.require(Step("build the fuzz targets", command, folder=folder, variables=flags))
        scheduler.run(steps)
