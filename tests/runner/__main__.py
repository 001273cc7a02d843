"""The options of `tests/run`."""

import argparse
import os
import sys
from collections.abc import Sequence

from . import cargo, changes, extended, machine, simulation, suites
from .results import Report, allowed_skips
from .scheduler import Scheduler
from .selection import Selection
from .sets import Sets
from .steps import ROOT, Stop, TestSet


def read_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tests/run",
        description="Provisions and builds what the selected tests need, and runs them. Without an option, it runs the "
        "default set, which needs only Rust, a C compiler and Python.",
    )
    instead = parser.add_argument_group("instead of the default set").add_mutually_exclusive_group()
    instead.add_argument(
        "--integration", action="store_true", help="the tests with other databases, SDKs, proxies and a browser"
    )
    instead.add_argument("--all", action="store_true", help="the default set, the integration tests and the long tests")
    instead.add_argument("--search", action="store_true", help="simulations and property tests, with fresh seeds")
    instead.add_argument(
        "--build", nargs="+", metavar="PROGRAM", help="only build programs, such as meridian or simulate"
    )
    within = parser.add_argument_group("select within the set; the last three can be repeated")
    within.add_argument(
        "--changed",
        nargs="?",
        const="HEAD",
        metavar="COMMIT",
        help="what the differences from this commit can have broken (default: HEAD)",
    )
    repeatable = {
        ("-p", "--package"): ("NAME", "the tests of this cargo package"),
        ("--only",): ("TEXT", "the steps whose names contain this text"),
        ("--test",): ("TEXT", "the tests whose names contain this text"),
    }
    for flags, (value, meaning) in repeatable.items():
        within.add_argument(*flags, action="append", default=[], metavar=value, help=meaning)
    return parser.parse_args()


def wanted_sets(arguments: argparse.Namespace) -> list[TestSet]:
    if arguments.all:
        return list(TestSet)
    return [TestSet.INTEGRATION if arguments.integration else TestSet.DEFAULT]


def build_programs(names: Sequence[str], report: Report) -> None:
    programs = {target.name: target for target in cargo.programs()}
    if unknown := [name for name in names if name not in programs]:
        raise Stop(f"--build: there is no program {unknown[0]!r}; there are {', '.join(sorted(programs))}")
    paths = cargo.build(report, [programs[name] for name in names])
    print("\n".join(os.path.relpath(paths[programs[name]], ROOT) for name in names))


def run_tests(arguments: argparse.Namespace, report: Report) -> None:
    packages, sets, steps = cargo.packages(), Sets.read(), suites.steps()
    sets.check_steps(steps)
    if unknown := set(arguments.package) - {package.name for package in packages}:
        raise Stop(f"--package: there is no package {min(unknown)!r}")
    affected = changes.since(arguments.changed, packages) if arguments.changed else None
    selection = Selection(sets, wanted_sets(arguments), affected, arguments.package, arguments.only, arguments.test)
    if wanted_sets(arguments) == [TestSet.DEFAULT]:
        machine.hide_other_tools()
    scheduler = Scheduler(report, selection)
    if not arguments.search:
        scheduler.run(steps)
    if arguments.all:
        extended.run(scheduler)
    if arguments.all or arguments.search:
        with_property_tests = suites.rust(package for package in packages if package.has_property_tests)
        in_default_set = (step for step in with_property_tests if sets.sets_of(step) == {TestSet.DEFAULT})
        differential = next(step for step in steps if step.name == "tests api differential")
        scheduler.run(simulation.search(in_default_set, differential))
    if report.is_empty() and not arguments.changed:
        hint = "" if arguments.all else "; --all also looks among the integration tests and the long tests"
        raise Stop(f"no test is selected{hint}")


def main() -> int:
    arguments = read_arguments()
    allowed = allowed_skips((ROOT / "tests/allowed-skips.txt").read_text()) if os.environ.get("CI") == "true" else None
    report = Report(allowed)
    try:
        machine.check()
        if arguments.build:
            build_programs(arguments.build, report)
            return 0
        run_tests(arguments, report)
    except Stop as stop:
        report.fail("tests/run", str(stop))
    except KeyboardInterrupt:
        report.fail("tests/run", "interrupted")
    print(report.summary())
    return 1 if report.failed else 0


sys.exit(main())
