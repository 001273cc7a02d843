"""The objects that Helm renders from the chart."""

import subprocess

import yaml
from machine import tool

from harness import REPOSITORY

CHART = REPOSITORY / "deploy/chart"


def rendered(*arguments, chart=CHART):
    """The objects of an installation."""
    command = [tool("helm"), "template", "prod", chart, "--namespace=default", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert not done.returncode, done.stderr
    return [read for read in yaml.safe_load_all(done.stdout) if read]


def named(objects, kind, part):
    (found,) = (read for read in objects if read["kind"] == kind and part in read["metadata"]["name"])
    return found
