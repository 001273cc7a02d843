"""The drainage of a worker deployment version, whose runs are in another share than the deployment."""

import json

from temporalio.common import VersioningBehavior, WorkerDeploymentVersion
from temporalio.worker import Worker, WorkerDeploymentConfig

from harness import expect

from .share_workflows import Inbox
from .split import QUEUE, Split


class Drainage(Split):
    def start(self, name):
        grace = "matching.wv.VersionDrainageStatusVisibilityGracePeriod: [{value: 1ms}]"
        (self.folder / name / "dynamic.yaml").write_text(grace)
        super().start(name)

    async def deployment(self, verb, build_id, options):
        line = f"temporal worker deployment {verb} --deployment-name shop --build-id {build_id} {options}"
        return await self.output(line, "a")

    async def roll_out(self, build_id):
        pinned = WorkerDeploymentConfig(WorkerDeploymentVersion("shop", build_id), True, VersioningBehavior.PINNED)
        worker = Worker(self.clients["b"], task_queue=QUEUE, workflows=[Inbox], deployment_config=pinned)
        await self.cleanup.enter_async_context(worker)
        await self.eventually(f"version {build_id}", lambda: self.deployment("set-current-version", build_id, "--yes"))

    async def status_of_first_version(self):
        return json.loads(await self.deployment("describe-version", "1", "-o json"))["drainageInfo"]["drainageStatus"]

    async def until_status(self, expected):
        async def check():
            expect((found := await self.status_of_first_version()) == expected, found)

        await self.eventually(f"version 1 to be {expected}", check)

    async def test_a_version_is_drained_only_if_the_other_share_is_known_to_have_no_run(self):
        await self.split()
        await self.roll_out("1")
        inbox = await self.clients["b"].start_workflow(Inbox.run, id="eu-1", task_queue=QUEUE)

        async def is_pinned():
            query = "TemporalWorkflowVersioningBehavior = 'Pinned'"
            expect((await self.clients["a"].count_workflows(query)).count == 1, "no run")

        await self.eventually("the run to be pinned", is_pinned)
        await self.roll_out("2")
        self.assertEqual(await self.status_of_first_version(), "draining")
        await inbox.signal(Inbox.add, "done")
        await self.until_status("drained")
        self.cut_off("b")
        await self.until_status("draining")
        self.links.heal()
        await self.until_status("drained")
