"""Runs Python's tests and prints their outcome as a line of JSON: `unittests.py FOLDER PATTERN`."""

import json
import sys
import unittest
from pathlib import Path

MARK = "outcome: "


class Counting(unittest.TestResult):
    """Counts successes, which do not follow from `testsRun` when a class or a subtest fails."""

    passed = 0

    def addSuccess(self, test: unittest.TestCase) -> None:
        self.passed += 1


def main() -> None:
    folder, pattern = sys.argv[1:]
    # The tests' modules may have the names of those beside this file.
    sys.path.remove(str(Path(__file__).resolve().parent))
    result = Counting()
    unittest.defaultTestLoader.discover(folder, pattern, top_level_dir=str(Path.cwd())).run(result)
    failed = [*result.errors, *result.failures, *((test, "passed unexpectedly") for test in result.unexpectedSuccesses)]
    skipped = [*result.skipped, *((test, "expected to fail") for test, _ in result.expectedFailures)]
    named = [[(test.id(), text) for test, text in tests] for tests in (failed, skipped)]
    print(f"\n{MARK}{json.dumps([result.passed, *named])}")


if __name__ == "__main__":
    main()
