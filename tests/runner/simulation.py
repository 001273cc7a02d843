"""The steps of the simulator: fixed seeds, the open failures, and the search with fresh seeds."""

import json
import time
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from .cargo import SIMULATE
from .steps import ROOT, Finished, Outcome, Step, TestSet, Word, by_exit_code

SEEDS = 1_000
SPLIT_SEEDS = 500
QUORUM_SPLIT_SEEDS = 200
DAMAGED_SEEDS = 500
SEARCHED_SEQUENCES = 100
OPEN_FAILURES = Path("simulations/open-failures")
# An open failure counts as skipped, and the default set skips nothing.
OPEN_FAILURES_SET = TestSet.INTEGRATION
# These worlds run the core and the quorum, and nothing else of the server.
SUBJECT = "worlds"


def fixed() -> Iterator[Step]:
    def worlds(name: str, *options: str) -> Step:
        return Step(name, [SIMULATE, "run", *options], read, SUBJECT)

    first = worlds("simulation", "--corpus=simulations/corpus", "--from=1", f"--seeds={SEEDS}")
    yield replace(first, is_background=True)
    yield worlds("swarm worlds", "--no-conversations", "--from=7000000000000001", f"--seeds={SEEDS}")
    yield worlds("split worlds", "--no-conversations", "--from=7500000000000001", f"--seeds={SPLIT_SEEDS}")
    options = ["--no-conversations", "--from=8500000000000001", f"--seeds={QUORUM_SPLIT_SEEDS}"]
    yield worlds("split worlds with a quorum", *options)
    yield worlds("damaged worlds", "--no-conversations", "--from=6000000000000001", f"--seeds={DAMAGED_SEEDS}")
    if plans := sorted(file.stem for file in (ROOT / OPEN_FAILURES).glob("*.json")):
        step = worlds("open failures", f"--corpus={OPEN_FAILURES}", "--seeds=0", "--keep-going", "--format=json")
        yield replace(step, read=partial(read_open_failures, plans), test_set=OPEN_FAILURES_SET)
    yield from whole_servers()
    yield planted_defects()


def planted_defects() -> Step:
    command: list[Word] = [SIMULATE, "power", "--recorded=simulations/defects.txt"]
    return Step("planted defects", command, subject=SIMULATE.package, test_set=TestSet.INTEGRATION)


def whole_servers() -> Iterator[Step]:
    """The scenarios that once failed, and those that still do."""
    servers: list[Word] = [SIMULATE, "servers"]
    corpus = ["--corpus=simulations/corpus/servers", "--seeds=0", "--keep-going", "--coverage"]
    yield Step("corpus of servers", [*servers, *corpus], subject=SIMULATE.package)
    long = ["--corpus=simulations/corpus/servers/long", "--seeds=0", "--keep-going"]
    yield Step("long corpus of servers", [*servers, *long], subject=SIMULATE.package, test_set=TestSet.LONG)
    for file in sorted((ROOT / OPEN_FAILURES / "servers").rglob("*.yaml")):
        scenario = file.relative_to(ROOT)
        command = [*servers, "--told-as-json", "--scenario", scenario]
        step = Step(f"open failure {scenario.stem}", command, partial(read_open_scenario, scenario), SIMULATE.package)
        yield replace(step, test_set=TestSet.LONG if file.parent.name == "long" else OPEN_FAILURES_SET)


def search(property_tests: Iterable[Step], differential: Step) -> Iterator[Step]:
    """The seeds come from the clock, so these steps can fail on code that has passed before."""
    yield Step("search of worlds", [SIMULATE, "run", "--for=5m", "--keep-going"], read, is_alone=True)
    yield Step("search of servers", [SIMULATE, "servers", "--for=15m", "--keep-going"], read, is_alone=True)
    seed = str(int(time.time()))
    for step in property_tests:
        name = f"search of {step.name} with PROPTEST_RNG_SEED={seed}"
        yield replace(step, name=name, variables={**step.variables, "PROPTEST_RNG_SEED": seed})
    yield replace(
        differential,
        name=f"search of call sequences with SEQUENCES_FROM={seed}",
        variables={**differential.variables, "SEQUENCES_FROM": seed, "SEQUENCES": str(SEARCHED_SEQUENCES)},
        test_prefix="differential::generated::",
    )


def read(finished: Finished) -> Outcome:
    """Also reports the seeds and the hash of their traces, so that a run can be repeated and compared anywhere."""
    if finished.code:
        return by_exit_code(finished)
    words = ("seeds ", " worlds ", "; trace ")
    lines = [line for line in finished.output.splitlines() if any(word in line for word in words)]
    return Outcome(passed=1, remark="\n".join(f"{'':30}{line}" for line in lines))


def read_open_failures(plans: list[str], finished: Finished) -> Outcome:
    """A plan that still fails counts as skipped."""
    try:
        violations = json.loads(finished.output)["broken"]
    except ValueError:
        return by_exit_code(replace(finished, code=finished.code or 1))
    failing = {Path(one["name"]).stem: f'violates "{one["promise"]}"' for one in violations}
    notices = [passes_now(OPEN_FAILURES / f"{plan}.json") for plan in plans if plan not in failing]
    return Outcome(len(notices), skipped=list(failing.items()), notices=notices)


def read_open_scenario(scenario: Path, finished: Finished) -> Outcome:
    try:
        failures = json.loads(finished.output)["findings"]["outcome"]["failures"]
    except ValueError:
        return by_exit_code(replace(finished, code=finished.code or 1))
    if not failures:
        return Outcome(passed=1, notices=[passes_now(scenario)])
    return Outcome(skipped=[("", f'violates "{failures[0]["subject"]}"')])


def passes_now(plan: Path) -> str:
    return f"{plan} passes now. If its cause is fixed, move it to simulations/corpus."
