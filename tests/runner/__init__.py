"""Implements `tests/run`: builds, lints, runs test binaries in parallel, and counts the outcome of each test."""
