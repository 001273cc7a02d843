"""Runs one migration between a real Temporal server and Meridian. Exits with 1 if a check fails."""

import argparse
import asyncio
import contextlib
import os
import shutil
import sys
import tempfile
import traceback
from pathlib import Path

from . import activities, busy, faults, leftovers, moves, schedules, second_region, secured
from .pair import Pair
from .temporal import PROGRAMS

SCENARIOS = {
    "move": moves.move,
    "back": moves.back,
    "import": moves.import_namespace,
    "file": moves.import_file,
    "blocked": faults.blocked,
    "holdups": faults.holdups,
    "activities": activities.activities,
    "imported-activities": activities.imported_activities,
    "schedules": schedules.schedules,
    "partition": faults.partition,
    "leftovers": leftovers.migrated,
    "imported-state": leftovers.imported,
    "busy": busy.there_and_back,
    "busy-import": busy.imported,
    "second-region": second_region.second_region,
    "bulk": faults.bulk,
    "credentials": secured.credentials,
}


async def run(options, folder):
    async with contextlib.AsyncExitStack() as cleanup:
        try:
            kind = secured.SecuredPair if options.secured or options.scenario == "credentials" else Pair
            await SCENARIOS[options.scenario](kind(folder, cleanup, options))
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            print(f"The logs and databases are in {folder}.", flush=True)
            if options.wait:
                await asyncio.Event().wait()
            code = 1
        else:
            print("No violation.")
            code = 0
    if not code:
        shutil.rmtree(folder)
    sys.stdout.flush()
    # Workers of servers that are gone do not shut down.
    os._exit(code)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenario", choices=SCENARIOS)
    parser.add_argument("--release", choices=PROGRAMS, default="1.32", help="of Temporal")
    parser.add_argument("--shards", type=int, default=8, help="of Temporal; Meridian has 4")
    parser.add_argument("--lanes", type=int, choices=(1, 2), default=1, help="of Temporal's streams")
    parser.add_argument("--several-processes", action="store_true", help="run Meridian as four processes on PostgreSQL")
    parser.add_argument("--secured", action="store_true", help="require mTLS and tokens; only 1.32 and one process")
    parser.add_argument("--proxy", choices=("haproxy", "nginx"), default="haproxy", help="for busy and busy-import")
    parser.add_argument("--runs", type=int, default=300, help="for bulk")
    parser.add_argument(
        "--inputs-per-run", type=int, default=1000, help="for partition: when a ledger continues as new"
    )
    parser.add_argument("--wait", action="store_true", help="after a failure, leave the servers running until Ctrl-C")
    asyncio.run(run(parser.parse_args(), Path(tempfile.mkdtemp(prefix="meridian-migration-"))))


main()
