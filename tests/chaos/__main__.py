"""The options of `tests/chaos/run`, and its verdict."""

import argparse
import asyncio
import os
import shutil
import sys
import tempfile
from pathlib import Path

from temporalio.runtime import Runtime, TelemetryConfig

from harness import Failed

from . import scenario
from .evidence import Violation
from .faults import MODES
from .operations import OPERATIONS

# How many violations of each kind are printed.
SHOWN = 5


def read_options() -> scenario.Options:
    parser = argparse.ArgumentParser(prog="tests/chaos/run", description="Checks failovers under faults.")
    parser.add_argument("mode", choices=[*MODES, *OPERATIONS])
    parser.add_argument("--seed", type=int, default=1, help="chooses the inputs and faults (default: 1)")
    parser.add_argument("--faults", type=int, default=9, help="how many faults are injected (default: 9)")
    parser.add_argument("--rate", type=float, default=12, help="inputs a second (default: 12)")
    return scenario.Options(**vars(parser.parse_args()))


def main() -> int:
    options = read_options()
    # The clients record their errors, so the SDK need not log them.
    Runtime.set_default(Runtime(telemetry=TelemetryConfig(logging=None)))
    folder = Path(tempfile.mkdtemp(prefix="meridian-chaos-"))
    print(f"tests/chaos/run {options.mode} --seed {options.seed} --faults {options.faults} --rate {options.rate}")
    print(f"Logs, databases and histories stay in {folder} if the test fails.", flush=True)
    try:
        found = asyncio.run(scenario.run(options, folder))
    except Failed as error:
        found = [Violation("the test could not go on", "the namespace", str(error))]
    for kind in sorted({one.kind for one in found}):
        cases = [one for one in found if one.kind == kind]
        print(f"\n{kind}: {len(cases)}", *(f"  {one.subject}: {one.details}" for one in cases[:SHOWN]), sep="\n")
    if found:
        return 1
    shutil.rmtree(folder)
    print("No violation. The planted drop and the planted double were found.")
    return 0


code = main()
sys.stdout.flush()
# The SDK's native threads can call into an interpreter that is finalizing, which crashes it.
os._exit(code)
