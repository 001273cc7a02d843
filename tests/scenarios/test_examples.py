"""Every example gives its verdict, and conforms to the JSON Schema."""

import yaml
from jsonschema import Draft202012Validator

from harness import REPOSITORY

from .case import EXAMPLES, Case


class Examples(Case):
    def test_those_that_pass(self):
        files = sorted(EXAMPLES.glob("*.yaml"))
        self.assertGreaterEqual(len(files), 15)
        for file in files:
            with self.subTest(file.name):
                self.assertRegex(self.meridian("simulate", file, "--seed=1", "--no-shrink").stdout, "^PASSED")

    def test_those_that_fail(self):
        for name, expectation in {"bad-afternoon": "lost: 0", "slow-operator": "rto: 15s"}.items():
            report = self.json("simulate", EXAMPLES / f"failing/{name}.yaml", "--seed=1", "--no-shrink", code=1)
            self.assertEqual([it["subject"] for it in report["runs"][0]["failures"]], [expectation])

    def test_the_schema_accepts_them_and_refuses_mistakes(self):
        schema = self.json("scenario", "schema")
        Draft202012Validator.check_schema(schema)
        validator = Draft202012Validator(schema)
        for file in [*EXAMPLES.rglob("*.yaml"), REPOSITORY / "cluster/tools/scenario/src/everything.yaml"]:
            validator.validate(yaml.safe_load(file.read_text()))
        for step in {"kil": "a"}, {"kill": "a", "freeze": "a"}, {"at": 5, "kill": "a"}, {"cut": ["a"]}:
            self.assertFalse(validator.is_valid({"clusters": ["a"], "steps": [step]}), step)

    def test_the_readme_shows_one(self):
        self.assertIn((EXAMPLES / "region-lost.yaml").read_text(), (REPOSITORY / "README.md").read_text())
