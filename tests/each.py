"""Runs the test programs that cargo has built, several at a time.

`cargo test` runs one after the other, though most of them wait most of the time. Reads what
`cargo test --no-run --message-format json` printed.

Its arguments are the command of the packaging tests, which start first.
"""

import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

# Each runs as many tests at once as there are processors. With more of them, members of a quorum answer too late.
AT_ONCE = 3

# Packages whose tests take longest.
LONGEST = ("tests", "replicator", "membership", "store", "visibility")


def built(lines):
    """The test programs, each with the folder of its package. The longest come first."""
    artifacts = [json.loads(line) for line in lines if line.startswith("{")]
    programs = [
        (Path(artifact["manifest_path"]).parent, Path(artifact["executable"]))
        for artifact in artifacts
        if artifact["reason"] == "compiler-artifact" and artifact["profile"]["test"] and artifact["executable"]
    ]
    return sorted(programs, key=lambda program: (program[0].name not in LONGEST, program[1]))


def run(folder, program):
    """Run one that cargo has built."""
    name = program.name.rsplit("-", 1)[0]
    return run_command(f"{folder.name}: {name}", [program], folder, {"CARGO_MANIFEST_DIR": str(folder)})


def run_command(name, command, folder, variables):
    """Answers what it printed, and whether it passed."""
    begun = time.monotonic()
    done = subprocess.run(
        command,
        cwd=folder,
        env={**os.environ, **variables},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    )
    title = f"\n== {name} ({time.monotonic() - begun:.0f} s)\n"
    return title + done.stdout.decode(errors="replace"), done.returncode == 0


def main():
    programs = built(sys.stdin)
    if not programs:
        sys.exit("tests/each.py: cargo has built no tests")
    failed = []
    with ThreadPoolExecutor(AT_ONCE) as pool:
        started = [pool.submit(run_command, "packaging", sys.argv[1:], Path.cwd(), {})] if sys.argv[1:] else []
        started += [pool.submit(run, *program) for program in programs]
        for ended in as_completed(started):
            text, passed = ended.result()
            if passed:
                print(text, flush=True)
            else:
                failed.append(text)
                print(text.split("\n")[1], "FAILED, see the end", flush=True)
    print(*failed, sep="\n")
    print(f"{len(started) - len(failed)} of {len(started)} test programs passed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
