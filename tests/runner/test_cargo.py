"""All selections of tests share one build, and each builds only what it runs."""

import unittest

from . import cargo, suites
from .steps import Kind, Target, output_of

STEPS = {step.name: step for step in suites.steps()}


def features(*selection):
    """Each crate that cargo would compile for a selection of packages, with its features."""
    tree = output_of("cargo", "tree", "--locked", "--prefix=none", "--format={p} [{f}]", *selection)
    return {line.removesuffix(" (*)") for line in tree.splitlines() if line}


def selections(*steps):
    """The packages and targets in each call of cargo for these steps."""
    targets = {target for name in steps for target in STEPS[name].targets()}
    return [[command[1], *command[5:]] for command in cargo.commands(targets)]


class OneBuild(unittest.TestCase):
    def test_the_workspace_hack_has_every_feature_of_the_workspace(self):
        everything = features("--workspace", "--edges=normal,build,dev")
        fixed = features(f"--package={cargo.WORKSPACE_HACK}", "--edges=normal,build")
        # Nothing can depend on these, so only their own tests decide their features.
        without_library = {"bench", "clock", "powercut", "simulate"}
        lacking = sorted(line for line in everything - fixed if line.split()[0] not in without_library)
        self.assertEqual(lacking, [], "add these to tests/workspace_hack/Cargo.toml, or what depends on them")

    def test_a_package_is_built_with_the_workspace_hack_and_nothing_else(self):
        self.assertEqual(selections("cli lib"), [["test", "--package=cli", "--package=workspace-hack", "--lib"]])

    def test_a_library_is_not_built_for_unit_tests_that_nobody_wants(self):
        with_library, without = selections("cli lib", "store sqlite")
        self.assertEqual(with_library, ["test", "--package=cli", "--package=workspace-hack", "--lib"])
        self.assertEqual(without, ["test", "--package=store", "--package=workspace-hack", "--test=sqlite"])

    def test_only_process_tests_build_the_server(self):
        self.assertEqual(STEPS["tests house"].targets(), {Target("tests", Kind.TESTS, "house")})
        self.assertIn(cargo.MERIDIAN, STEPS["tests api cli"].targets())
        self.assertEqual(selections("rustfmt", "mypy"), [])

    def test_every_target_is_built_by_some_step_so_that_clippy_checks_it(self):
        built = {target for step in STEPS.values() for target in step.targets()}
        self.assertEqual({target for package in cargo.packages() for target in package.targets} - built, set())
