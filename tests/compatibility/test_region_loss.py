"""A deployment of an earlier release with a quorum is upgraded while it is stopped, and then loses a region."""

import unittest

import shares
from deployment import Deployment, unpack
from scenario import wait_for_quorum, wait_for_replica
from servers import Cluster, clock, start_worker
from support import RELEASES

from harness import eventually, temporary_folder
from workflows import Workflow

SIGNALS = [f"acknowledged-{number}" for number in range(20)]


class RegionLoss(unittest.TestCase):
    def test_0_4_before_it_is_finalized(self) -> None:
        self.lose_a_region(*self.start("0.4"))

    def test_0_4_after_it_is_finalized(self) -> None:
        self.lose_a_region(*self.finalize(*self.start("0.4")))

    def test_0_5_before_it_is_finalized(self) -> None:
        self.lose_a_region(*self.start("0.5"))

    def test_0_5_after_it_is_finalized(self) -> None:
        self.lose_a_region(*self.finalize(*self.start("0.5")))

    def start(self, release: str) -> tuple[Cluster, Cluster]:
        """Start both clusters and the witness of a SQLite fixture with the binary under test."""
        files = temporary_folder(self)
        expected = unpack(RELEASES / release / "sqlite.tar.xz", files)
        deployment = Deployment(self, release, "sqlite")
        deployment.load(files)
        now = clock(expected["stopped"] + 3600, frozen=False)
        # The witness is last, so that no majority acts on the absence of a cluster that has yet to start.
        for server in (deployment.a, deployment.b, deployment.witness):
            server.start(now)
        wait_for_quorum(deployment.a)
        return deployment.a, deployment.b

    def finalize(self, a: Cluster, b: Cluster) -> tuple[Cluster, Cluster]:
        for cluster in (a, b):
            self.assertEqual(cluster.meridian("upgrade", "finalize")["state"], "finalized")
        return a, b

    def lose_a_region(self, a: Cluster, b: Cluster) -> None:
        """Both namespaces have the durability `remote`. Of the split one, the share of `a` is lost."""
        whole, share = Workflow(a, "payments", "confirmed"), Workflow(a, shares.GOVERNED, "home")
        wait_for_replica(a, whole.namespace, "b")
        shares.wait_until_protected(a)
        for text in SIGNALS:
            whole.signal("note", text)
            share.signal("note", text)
        a.process.crash()

        # Cluster `b` refuses these writes until the quorum has failed over.
        for workflow in (whole.at(b), share.at(b)):
            eventually(f"the failover of {workflow.namespace}", lambda it=workflow: it.signal("finish") or True)
        start_worker(b, f"{whole.namespace}/nobody", f"{share.namespace}/later")
        self.assertEqual(whole.at(b).result(), SIGNALS)
        self.assertEqual(share.at(b).result(), ["before", *SIGNALS, "activity"])


if __name__ == "__main__":
    unittest.main()
