"""The split namespaces of the fixtures since release 0.4: how they are made, and how they must continue.

`split` fails over manually, and has named placements and the record of a canary. `governed` is under the quorum, where
each of its shares has an in-sync set. In both, the IDs with the prefix `eu-` are active in `b`, and the others in `a`.
"""

import json
import unittest

from servers import Cluster, Json, command_json, start_worker

from harness import eventually
from workflows import Workflow, register

MANUAL, GOVERNED = "split", "governed"
# A workflow of each share, and the cluster that it is active in.
PLACES = {"home": "a", "eu-1": "b"}


def start_workflows(namespace: str, a: Cluster, b: Cluster) -> None:
    split = ["failover", namespace, "--prefix", "eu-", "--to", "b"]
    eventually(f"a safe split of {namespace}", lambda: a.meridian(*split, "--plan"))
    a.meridian(*split, "--max-pause", "60s")
    for name in PLACES:
        workflow = Workflow(a.forwarding(), namespace, name).start("wait", "activity", queue="later")
        workflow.signal("note", "before")
        for cluster in (a, b):
            workflow.at(cluster).wait_for("WORKFLOW_EXECUTION_SIGNALED")


def split_manually(a: Cluster, b: Cluster) -> None:
    register(MANUAL, a, b)
    placements = {"europe": {"prefix": "eu-", "order": ["b", "a"]}, "sample": {"percent": 5}}
    file = a.folder.parent / "placements.yaml"
    file.write_text(json.dumps({"policies": {MANUAL: {"mode": "manual", "placements": placements}}}))
    a.meridian("apply", "-f", file)
    hand_back_a_canary(MANUAL, a)
    start_workflows(MANUAL, a, b)


def hand_back_a_canary(namespace: str, a: Cluster) -> Json:
    """Without traffic a canary gets no verdict. Its IDs come back with a version of their own."""
    eventually(f"a safe failover of {namespace}", lambda: a.meridian("failover", namespace, "--to", "b", "--plan"))
    steps = ["--steps", "10,100", "--observe", "1s", "--max-observe", "1s", "--max-pause", "60s"]
    return command_json("failover", namespace, "--to", "b", *steps, "--address", a.address, exit_code=3)


def split_under_the_quorum(a: Cluster, b: Cluster) -> None:
    register(GOVERNED, a, b)
    a.meridian("policy", GOVERNED, "--mode", "automatic", "--order", "a,b", "--durability", "remote")
    start_workflows(GOVERNED, a, b)
    wait_until_protected(a)


def wait_until_protected(cluster: Cluster) -> None:
    """Wait until every share of every synchronous namespace has a replica in its in-sync set."""

    def has_no_finding() -> bool:
        status = cluster.meridian("quorum", "status")
        assert not status["findings"], status
        return True

    eventually("the in-sync sets", has_no_finding)


def continue_shares(test: unittest.TestCase, a: Cluster, b: Cluster) -> None:
    """Each share takes writes where it was, and its workflow ends with all its signals."""
    for name, place in PLACES.items():
        # A cluster refuses the writes of another share, unless it may forward them.
        Workflow({"a": a, "b": b}[place], MANUAL, name).signal("note", "upgraded")
        # The quorum may have moved this share while its cluster was down.
        Workflow(a.forwarding(), GOVERNED, name).signal("note", "upgraded")
    for cluster in (a, b):
        start_worker(cluster, f"{MANUAL}/later", f"{GOVERNED}/later")
    workflows = [Workflow(a.forwarding(), namespace, name) for namespace in (MANUAL, GOVERNED) for name in PLACES]
    for workflow in workflows:
        workflow.signal("finish")
    for workflow in workflows:
        for cluster in (a, b):
            test.assertEqual(workflow.at(cluster).result(), ["before", "upgraded", "activity"], workflow.id)
    wait_until_protected(a)
