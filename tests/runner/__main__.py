"""The options of `tests/run`, and the order of its steps."""

import argparse
import os
import sys
from concurrent.futures import ThreadPoolExecutor

from . import cargo, changes, extended, lint, machine, simulation, suites
from .results import Report, allowed_skips
from .steps import ROOT, Step, Stop

# Each binary runs as many tests concurrently as there are processors. With more, quorum members respond too late.
AT_ONCE = 3


def read_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/run", description="Provisions what the tests need, and runs them.")
    which = parser.add_mutually_exclusive_group()
    which.add_argument(
        "--all",
        action="store_true",
        help="also packaging, upgrades, chaos, migrations, mutants, fuzzing, and the search",
    )
    which.add_argument("--search", action="store_true", help="only simulations and property tests, with fresh seeds")
    which.add_argument(
        "--changed",
        nargs="?",
        const="HEAD",
        metavar="COMMIT",
        help="only what the differences from this commit can have broken (default: HEAD)",
    )
    parser.add_argument("--only", metavar="TEXT", help="only the steps whose names contain this text")
    return parser.parse_args()


def ordinary_steps(build: cargo.Build) -> list[Step]:
    steps = [*simulation.fixed(build), *suites.compatibility(build), *suites.rust(build), suites.short_chaos(build)]
    steps += [*suites.python_package(build, "outages"), *suites.python_package(build, "scenarios")]
    steps += [*suites.short_migrations(build), suites.unit_tests("runner"), suites.unit_tests("chaos"), *lint.steps()]
    return sorted(steps, key=suites.longest_first)


def run_all(arguments: argparse.Namespace, report: Report) -> None:
    machine.check()
    affected = changes.since(arguments.changed, cargo.packages()) if arguments.changed else None

    def is_wanted(step: Step) -> bool:
        return (affected is None or affected.has(step)) and (arguments.only or "") in step.name

    def run(step: Step) -> None:
        if is_wanted(step):
            report.run(step)

    pool, background = ThreadPoolExecutor(AT_ONCE), ThreadPoolExecutor(1)
    try:
        # Most of provisioning waits for the network, so it runs while cargo compiles.
        provisioning = background.submit(report.require, machine.provisioning())
        build = cargo.build(report)
        provisioning.result()
        # Tests of servers mostly wait. The simulation takes the processor time that they leave.
        steps = [] if arguments.search else ordinary_steps(build)
        running = [(background if step.is_background else pool).submit(run, step) for step in steps]
        for one in running:
            one.result()
    finally:
        for executor in (pool, background):
            executor.shutdown(cancel_futures=True)
    if arguments.all:
        extended.run(build, report, is_wanted)
    if arguments.all or arguments.search:
        for step in simulation.search(build):
            run(step)
    if report.is_empty():
        raise Stop(f"no step has {arguments.only!r} in its name")


def main() -> int:
    arguments = read_arguments()
    allowed = allowed_skips((ROOT / "tests/allowed-skips.txt").read_text()) if os.environ.get("CI") == "true" else None
    report = Report(allowed)
    try:
        run_all(arguments, report)
    except Stop as stop:
        report.fail("tests/run", str(stop))
    except KeyboardInterrupt:
        report.fail("tests/run", "interrupted")
    print(report.summary())
    return 1 if report.failed else 0


sys.exit(main())
