"""Single calls to one side, for scenarios that must control each task."""

import uuid
from datetime import timedelta

from temporalio.api.workflowservice import v1 as api
from temporalio.service import RPCError, RPCStatusCode

from harness import expect, until

from .pair import NAMESPACE

SHORT_RETENTION = {"system.namespaceMinRetentionLocal": "1s", "system.namespaceMinRetentionGlobal": "1s"}


def command(name, **attributes):
    return {"command_type": f"COMMAND_TYPE_{name.upper()}", f"{name}_command_attributes": attributes}


def text(value):
    return {"metadata": {"encoding": b"json/plain"}, "data": f'"{value}"'.encode()}


class Raw:
    def __init__(self, client):
        self.client = client

    async def call(self, method, **fields):
        request = getattr(api, f"{method.title().replace('_', '')}Request")(namespace=NAMESPACE, **fields)
        return await getattr(self.client.workflow_service, method)(request, timeout=timedelta(seconds=10))

    async def start(self, id, queue=None, **fields):
        names = {"workflow_id": id, "workflow_type": {"name": "Raw"}, "task_queue": {"name": queue or id}}
        return await self.call("start_workflow_execution", request_id=f"start-{id}", **names, **fields)

    async def signal(self, id, name):
        run = {"workflow_id": id}
        await self.call("signal_workflow_execution", workflow_execution=run, signal_name=name, request_id=name)

    async def delete(self, id):
        await self.call("delete_workflow_execution", workflow_execution={"workflow_id": id})

    async def task(self, queue):
        async def poll():
            task = await self.call("poll_workflow_task_queue", task_queue={"name": queue})
            expect(task.task_token, "there is none")
            return task

        return await until(f"a task of {queue}", poll)

    async def complete(self, task, *commands):
        await self.call("respond_workflow_task_completed", task_token=task.task_token, commands=commands)

    async def events(self, id, kind):
        history = await self.client.get_workflow_handle(id).fetch_history()
        field = f"{kind}_event_attributes"
        return [getattr(event, field) for event in history.events if event.HasField(field)]

    async def status(self, id):
        try:
            return (await self.client.get_workflow_handle(id).describe()).status.name
        except RPCError as error:
            if error.status != RPCStatusCode.NOT_FOUND:
                raise
            return None

    async def until_status(self, id, *statuses):
        async def has_it():
            expect((status := await self.status(id)) in statuses, f"{id} is {status}")

        await until("a status", has_it)

    async def create_schedule(self, id):
        """It starts a workflow only when it is triggered."""
        workflow = {"workflow_id": id, "workflow_type": {"name": "Raw"}, "task_queue": {"name": id}}
        spec = {"cron_string": ["0 0 1 1 * 2099"]}
        schedule = {"spec": spec, "action": {"start_workflow": workflow}}
        await self.call("create_schedule", schedule_id=id, schedule=schedule, request_id=id)

    async def trigger(self, id, second):
        """The second tells its workflow id from the others."""
        trigger = {"overlap_policy": "SCHEDULE_OVERLAP_POLICY_BUFFER_ALL", "scheduled_time": {"seconds": second}}
        patch = {"trigger_immediately": trigger}
        await self.call("patch_schedule", schedule_id=id, patch=patch, request_id=str(uuid.uuid4()))
