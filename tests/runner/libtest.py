"""Parses the output of a Rust test binary.

Rust has no way to skip a test while it runs. A test that lacks a tool panics with `cannot run: REASON`. So it fails
under `cargo test`, and is counted as skipped here.
"""

import re

from .steps import Finished, Outcome, by_exit_code

SUMMARY = re.compile(r"^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored", re.MULTILINE)
IGNORED = re.compile(r"test (\S+) \.\.\. ignored(?:, (.*))?$", re.MULTILINE)
FAILURE = re.compile(r"^---- (\S+) stdout ----\n(.*?)(?=^---- \S+ stdout ----$|^failures:$)", re.MULTILINE | re.DOTALL)
FIRST_PANIC = re.compile(r"^thread .* panicked at .*:\n(.*)", re.MULTILINE)
CANNOT_RUN = "cannot run: "


def read(finished: Finished) -> Outcome:
    summaries = SUMMARY.findall(finished.output)
    failures, ignored = FAILURE.findall(finished.output), IGNORED.findall(finished.output)
    passed, *others = map(int, summaries[-1]) if summaries else [0]
    if others != [len(failures), len(ignored)] or bool(finished.code) != bool(failures):
        # It crashed, or its output cannot be attributed to its tests.
        return by_exit_code(Finished(finished.code or 1, finished.output))
    failed, skipped = [], [(name, reason or "ignored") for name, reason in ignored]
    for name, text in failures:
        panic = FIRST_PANIC.search(text)
        if panic and panic[1].startswith(CANNOT_RUN):
            skipped.append((name, panic[1].removeprefix(CANNOT_RUN)))
        else:
            failed.append((name, text))
    return Outcome(passed, failed, skipped)
