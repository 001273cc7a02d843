"""The program behind `tests/run`: builds, lints, runs test programs side by side, and counts what came of each test."""
