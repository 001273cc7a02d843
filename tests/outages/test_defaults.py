"""Whoever sets no option loses nothing: `init`, Temporal's CLI and an SDK, all with their defaults."""

import asyncio
import collections
import json
import logging
from datetime import timedelta

from temporalio import activity, workflow
from temporalio.api.operatorservice.v1 import DeleteNamespaceRequest
from temporalio.api.workflowservice.v1 import UpdateNamespaceRequest
from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode
from temporalio.worker import Worker

import harness
from harness import DEADLINE, expect

from .deployment import Deployment

QUEUE = "orders"


@workflow.defn(sandboxed=False)
class Order:
    """Charges once, and returns its notes after the last one."""

    def __init__(self) -> None:
        self.notes: list[str] = []

    @workflow.run
    async def run(self) -> list[str]:
        name = workflow.info().workflow_id
        await workflow.execute_activity("charge", name, start_to_close_timeout=timedelta(seconds=30))
        await workflow.wait_condition(lambda: "last" in self.notes)
        return self.notes

    @workflow.signal
    def note(self, text: str) -> None:
        self.notes.append(text)


class Defaults(Deployment):
    def init_line(self, witness=True):
        """Other tests run beside these, so a pause must not count as an outage."""
        return super().init_line(witness).replace(" --detection fast", "")

    async def client_of(self, namespace, at):
        return Client(**{**(await self.client(at)).config(), "namespace": namespace})

    async def until_done(self, line, at="default"):
        return await self.eventually(line, lambda: self.output(line, at))

    async def refusal(self, line, at="default"):
        done = await self.command(line, at)
        self.assertNotEqual(done.returncode, 0, f"{line}: {done.stdout}")
        return done.stdout + done.stderr

    async def describe(self, namespace, at):
        return json.loads(await self.output(f"temporal operator namespace describe -n {namespace} -o json", at))

    async def active(self, namespace, at):
        return (await self.describe(namespace, at))["replicationConfig"]["activeClusterName"]

    async def until_active(self, namespace, cluster, at):
        async def check():
            expect(await self.active(namespace, at) == cluster, f"{at} does not take {cluster} for active")

        await self.eventually(f"{namespace} in {cluster}", check)

    async def until_confirmed(self, namespace, by, at):
        async def check():
            policies = json.loads(await self.output(f"meridian policy {namespace} -o json", at))["policies"]
            found = [(it["mode"], it["durability"], it["confirmed_by"]) for it in policies]
            expect(found == [("automatic", "remote", by)], found)

        await self.eventually(f"zero RPO for {namespace}, with the replica {by}", check)

    async def until_headline(self, part, at):
        async def check():
            headline = (await self.status(at))["headline"]
            expect(part in headline, headline)
            return headline

        return await self.eventually(part, check)

    async def change_active_cluster(self, to, at, seconds):
        """Temporal's call for a failover, with a deadline and without retries."""
        request = UpdateNamespaceRequest(namespace="shop", replication_config={"active_cluster_name": to})
        service = (await self.client(at)).workflow_service
        return await service.update_namespace(request, timeout=timedelta(seconds=seconds))


class Namespaces(Defaults):
    async def test_a_new_namespace_survives_a_failover_a_deletion_and_the_loss_of_its_region(self):
        logging.getLogger("temporalio").setLevel(logging.ERROR)
        await self.deploy(has_links=True)
        self.links.latency = 0.05
        self.assertIn("is protected", await self.refusal("temporal operator namespace delete -n shop --yes"))
        await self.output("temporal operator namespace create -n orders")
        await self.until_confirmed("orders", by="b", at="a")
        clients = {at: await self.client_of("orders", at) for at in "ab"}
        charges, notes = collections.Counter(), {}

        @activity.defn
        async def charge(name: str) -> None:
            charges[name] += 1

        def worker(at):
            return Worker(clients[at], task_queue=QUEUE, workflows=[Order], activities=[charge])

        async def order(name, at):
            handle = await clients[at].start_workflow(Order.run, id=name, task_queue=QUEUE)
            notes[name] = []
            async for event in handle.fetch_history_events(wait_new_event=True):
                if event.HasField("activity_task_completed_event_attributes"):
                    return

        async def step(text, at):
            """Starts three orders, and gives every order a note."""
            async with worker(at):
                await asyncio.wait_for(asyncio.gather(*(order(f"{text}-{it}", at) for it in range(3))), DEADLINE)
            await asyncio.gather(*(clients[at].get_workflow_handle(it).signal(Order.note, text) for it in notes))
            for acknowledged in notes.values():
                acknowledged.append(text)

        await step("created", "a")
        await self.output("temporal operator namespace update -n orders --active-cluster b")
        await step("moved", "b")
        await self.output("temporal operator namespace delete -n orders --yes")
        for at in "ab":
            self.assertIn("not found", await self.refusal("temporal operator namespace describe -n orders", at))
            self.assertNotIn("orders", await self.output("temporal operator namespace list", at))
        self.assertIn("can be restored until", await self.output("meridian namespace describe-restore orders"))
        self.assertEqual(await self.output("meridian namespace restore orders"), "Namespace orders is restored.\n")
        await self.until_confirmed("orders", by="a", at="b")
        await step("restored", "b")

        self.kill("b")
        print(await self.until_headline("nothing lost", "a"))
        async with worker("a"):
            for name, acknowledged in notes.items():
                handle = clients["a"].get_workflow_handle(name)
                await handle.signal(Order.note, "last")
                self.assertEqual(await asyncio.wait_for(handle.result(), DEADLINE), [*acknowledged, "last"])
        self.assertEqual(charges, dict.fromkeys(notes, 1))
        print(f"{len(notes)} workflows have all {sum(map(len, notes.values()))} signals, and each has charged once")

    async def test_a_deleted_namespace_takes_another_name_or_is_erased(self):
        await self.deploy("--no-protect")
        self.assertTrue(await self.write("a"))
        await self.output("temporal operator namespace delete -n shop --yes", "b")
        await self.output("temporal operator namespace create -n shop --cluster a", "a")
        self.assertIn("--as", await self.refusal("meridian namespace restore shop", "a"))
        self.assertIn("several namespaces", await self.refusal("meridian namespace purge shop --yes", "a"))
        await self.output("meridian namespace restore shop --as old-shop", "a")
        await self.until_confirmed("old-shop", by="b", at="a")

        async def until_erased(name):
            async def check():
                for at in "ab":
                    shown = await self.output(f"meridian namespace describe-restore {name}", at)
                    expect("cannot be restored" in shown, shown)

            await self.eventually(f"the erasure of {name}", check)

        async def delete(name, seconds):
            request = DeleteNamespaceRequest(namespace=name, namespace_delete_delay={"seconds": seconds})
            return (await (await self.client("a")).operator_service.delete_namespace(request)).deleted_namespace

        for name in "expired", "purged":
            await self.output(f"temporal operator namespace create -n {name}", "a")
        expired, purged = await delete("expired", seconds=1), await delete("purged", seconds=3600)
        self.assertIn("--yes", await self.refusal("meridian namespace purge purged", "b"))
        await self.output("meridian namespace purge purged --yes", "b")
        await until_erased(expired)
        await until_erased(purged)
        self.assertIn("import-backup", await self.refusal(f"meridian namespace restore {expired}", "a"))

        # The new `shop` is in `a` alone. `b` knows that from a heartbeat.
        await asyncio.sleep(2)
        self.kill("a")
        headline = await self.until_headline("old-shop moved to b", "b")
        self.assertRegex(headline, "what moved is complete.*only in a: 1 namespace")
        for name in self.started:
            await (await self.client_of("old-shop", "b")).get_workflow_handle(name).describe()

    async def test_a_restore_in_a_cluster_that_is_cut_off_prevents_the_erasure(self):
        await self.deploy("--no-protect", places="ab", has_links=True)
        self.assertTrue(await self.write("a"))
        request = DeleteNamespaceRequest(namespace="shop", namespace_delete_delay={"seconds": 3600})
        service = (await self.client("a")).operator_service
        deleted = (await service.delete_namespace(request)).deleted_namespace
        await self.until_done(f"meridian namespace describe-restore {deleted}", "b")
        self.links.cut([("a", "b"), ("b", "a")])
        await self.output("meridian namespace restore shop", "b")
        await service.delete_namespace(DeleteNamespaceRequest(namespace=deleted, namespace_delete_delay={"nanos": 1}))
        await self.until_headline("b is down", "a")
        self.links.heal()
        await self.until_healthy()
        await self.until_done("meridian replication verify shop")

        self.kill("a")
        await self.change_active_cluster("b", at="b", seconds=DEADLINE)
        for name in self.started:
            await (await self.client("b")).get_workflow_handle(name).describe()


class ActiveCluster(Defaults):
    async def test_a_cut_link_moves_nothing_and_a_lost_region_does(self):
        await self.deploy(has_links=True)
        await self.output("meridian policy shop --mode manual")
        self.links.stall([("a", "b"), ("b", "a")])
        self.assertTrue(await self.write("a"))
        await self.until_headline("the link between b and a is cut", "b")
        for at in "ab":
            with self.assertRaises(RPCError) as refused:
                await self.change_active_cluster("b", at, seconds=20)
            self.assertEqual(refused.exception.status, RPCStatusCode.FAILED_PRECONDITION, refused.exception)
            self.assertRegex(refused.exception.message, "The lag is .*meridian failover shop --to b --force")
        self.assertEqual([await self.active("shop", at) for at in "ab"], ["a", "a"])

        self.links.heal()
        await self.until_done("temporal operator namespace update -n shop --active-cluster b", "b")
        for name in self.started:
            await (await self.client("b")).get_workflow_handle(name).describe()

        self.freeze("b")
        await self.output("temporal operator namespace update -n shop --active-cluster a", "a")
        self.assertTrue(await self.write("a"))

        # Nobody hears `b`, so it would not serve.
        forced = "meridian failover shop --to b --force --yes"
        self.assertIn("--unreachable-target", await self.refusal(forced, "a"))
        self.assertTrue(await self.write("a"))
        await self.output(f"{forced} --unreachable-target", "a")
        self.assertEqual(await self.active("shop", "a"), "b")

    async def test_a_cluster_whose_database_hangs_is_left_by_a_call_to_either_cluster(self):
        port, link = harness.free_ports(self.cleanup, 2)
        harness.postgres(self.cleanup, harness.temporary_folder(self.cleanup), port, "secret")
        await self.links.listen(self.cleanup, link, "database", port)
        url = f"postgres://postgres:secret@127.0.0.1:{link}/postgres?sslmode=disable"
        await self.until_done(f"meridian schema setup --store {url}")
        await self.deploy(f"--store a={url}", places="ab")
        for at in "ab":
            self.links.stall([("a", "database"), ("database", "a")])
            moved = await self.change_active_cluster("b", at, seconds=DEADLINE)
            self.assertEqual(moved.replication_config.active_cluster_name, "b")
            self.assertTrue(await self.write("b"))
            self.links.heal()
            await self.until_active("shop", "b", at="a")
            await self.until_healthy()
            await self.until_done("temporal operator namespace update -n shop --active-cluster a", "b")

        self.kill("b")
        for name in self.started:
            await (await self.client("a")).get_workflow_handle(name).describe()


class Pause(Defaults):
    async def test_writes_wait_for_a_replica_that_answers(self):
        await self.deploy(has_links=True)
        await self.output("meridian quorum pause")
        self.kill("w")
        self.freeze("b")
        self.assertTrue(await self.write("a", seconds=DEADLINE), "without the replica, `a` writes alone")
        self.thaw("b")

        async def waits():
            self.links.stall([("a", "b")])
            is_acknowledged = await self.write("a", seconds=0.5)
            self.links.heal()
            expect(not is_acknowledged, "a write did not wait for the replica")

        await self.eventually("a synchronous write", waits)
        await self.until_done("meridian replication verify shop")
        self.links.latency = 0.2
        self.assertEqual(await asyncio.gather(*(self.write("a", seconds=DEADLINE) for _ in range(10))), [True] * 10)
        self.kill("a")
        self.links.latency = 0
        self.start("w")
        await self.until_done("meridian failover shop --to b --force --yes", "b")
        for name in self.started:
            await (await self.client("b")).get_workflow_handle(name).describe()
        self.assertNotIn("nothing lost", (await self.status("b"))["headline"])
