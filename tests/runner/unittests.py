"""Runs Python's tests and prints their outcome as a line of JSON: `unittests.py FOLDER PATTERN [OPTIONS]`.

The options are those of a Rust test binary: `--list` prints the names of the tests, and `--exact NAME...` selects some.
"""

import json
import sys
import unittest
from collections.abc import Iterator
from pathlib import Path

MARK = "outcome: "


class Counting(unittest.TestResult):
    """Counts successes, which do not follow from `testsRun` when a class or a subtest fails."""

    passed = 0

    def addSuccess(self, test: unittest.TestCase) -> None:
        self.passed += 1


def flattened(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    for member in suite:
        yield from flattened(member) if isinstance(member, unittest.TestSuite) else [member]


def main() -> None:
    folder, pattern, *options = sys.argv[1:]
    # The tests' modules may have the names of those beside this file.
    sys.path.remove(str(Path(__file__).resolve().parent))
    loader = unittest.TestLoader()
    tests = list(flattened(loader.discover(folder, pattern, top_level_dir=str(Path.cwd()))))
    if "--list" in options:
        if loader.errors:
            sys.exit("\n".join(map(str, loader.errors)))
        print("\n".join(f"{test.id()}: test" for test in tests))
        return
    if "--exact" in options:
        tests = [test for test in tests if test.id() in options]
    result = Counting()
    unittest.TestSuite(tests).run(result)
    failed = [*result.errors, *result.failures, *((test, "passed unexpectedly") for test in result.unexpectedSuccesses)]
    skipped = [*result.skipped, *((test, "expected to fail") for test, _ in result.expectedFailures)]
    named = [[(test.id(), text) for test, text in tests] for tests in (failed, skipped)]
    print(f"\n{MARK}{json.dumps([result.passed, *named])}")


if __name__ == "__main__":
    main()
