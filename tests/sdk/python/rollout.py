"""Workers with a version. The other SDKs have the same under the same names."""

from datetime import timedelta

from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.common import VersioningBehavior, WorkerDeploymentVersion
from temporalio.runtime import Runtime, TelemetryConfig
from temporalio.worker import UnsandboxedWorkflowRunner, Worker, WorkerDeploymentConfig


async def builds() -> list[str]:
    """Which builds run an activity before and after the signal `go`."""
    signals = []
    workflow.set_signal_handler("go", lambda: signals.append(True))
    before = await workflow.execute_activity("build", start_to_close_timeout=timedelta(seconds=10))
    await workflow.wait_condition(lambda: bool(signals))
    return [before, await workflow.execute_activity("build", start_to_close_timeout=timedelta(seconds=10))]


@workflow.defn
class Stays:
    @workflow.run
    async def run(self) -> list[str]:
        return await builds()


@workflow.defn(versioning_behavior=VersioningBehavior.AUTO_UPGRADE)
class Moves:
    @workflow.run
    async def run(self) -> list[str]:
        return await builds()


async def worker(address: str, queue: str, name: str, by_rules: bool) -> Worker:
    @activity.defn
    async def build() -> str:
        return name

    # By default its first report would come after a minute.
    runtime = Runtime(telemetry=TelemetryConfig(logging=None), worker_heartbeat_interval=timedelta(seconds=1))
    deployment = WorkerDeploymentConfig(WorkerDeploymentVersion("shop", name), True, VersioningBehavior.PINNED)
    return Worker(
        await Client.connect(address, runtime=runtime),
        task_queue=queue,
        workflows=[Stays] if by_rules else [Stays, Moves],
        activities=[build],
        workflow_runner=UnsandboxedWorkflowRunner(),
        **({"build_id": name, "use_worker_versioning": True} if by_rules else {"deployment_config": deployment}),
    )
