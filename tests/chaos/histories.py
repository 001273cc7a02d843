"""Reads runs, histories and the conflict report from the clusters."""

import os
from dataclasses import dataclass, field
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from temporalio.api.common.v1 import DataBlob, WorkflowExecution
from temporalio.api.enums.v1 import EventType, WorkflowExecutionStatus
from temporalio.api.history.v1 import History, HistoryEvent
from temporalio.api.workflowservice.v1 import GetWorkflowExecutionHistoryRequest, ListWorkflowExecutionsRequest

from .deployment import CALL_TIMEOUT, CLUSTERS, NAMESPACE, NO_FORWARDING, Deployment
from .evidence import RunKey

# Processes are started while gRPC has threads. The children run other programs, so they need no fork handlers.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
os.environ["GRPC_VERBOSITY"] = "NONE"
import grpc  # type: ignore[import-untyped]  # noqa: E402

RAW_HISTORY = "/temporal.server.api.adminservice.v1.AdminService/GetWorkflowExecutionRawHistoryV2"


def type_of(event: HistoryEvent) -> str:
    return EventType.Name(event.event_type).removeprefix("EVENT_TYPE_")


def position(event: HistoryEvent) -> str:
    return f"{event.event_id}@{event.version}"


async def runs(deployment: Deployment, cluster: str) -> dict[RunKey, str]:
    """The runs that a cluster lists, each with its status."""
    service = deployment.clients[cluster].workflow_service
    request, found = ListWorkflowExecutionsRequest(namespace=NAMESPACE, page_size=1000), {}
    while True:
        page = await service.list_workflow_executions(request, metadata=NO_FORWARDING, timeout=CALL_TIMEOUT)
        for run in page.executions:
            status = WorkflowExecutionStatus.Name(run.status).removeprefix("WORKFLOW_EXECUTION_STATUS_")
            found[run.execution.workflow_id, run.execution.run_id] = status
        if not page.next_page_token:
            return found
        request.next_page_token = page.next_page_token


async def current_branch(deployment: Deployment, cluster: str, run: RunKey) -> list[HistoryEvent]:
    service = deployment.clients[cluster].workflow_service
    execution = WorkflowExecution(workflow_id=run[0], run_id=run[1])
    request = GetWorkflowExecutionHistoryRequest(namespace=NAMESPACE, execution=execution)
    events: list[HistoryEvent] = []
    while True:
        page = await service.get_workflow_execution_history(request, metadata=NO_FORWARDING, timeout=CALL_TIMEOUT)
        events += page.history.events
        if not page.next_page_token:
            return events
        request.next_page_token = page.next_page_token


async def losing_branches(deployment: Deployment, cluster: str, run: RunKey) -> list[list[HistoryEvent]]:
    """Each from the run's first event.

    The call excludes the event that selects the branch, unless it is in one batch with earlier events. An input in that
    event therefore cannot be matched with the report, and counts as lost unless it was reapplied.
    """
    tree = await deployment.json(cluster, f"workflow tree -n {NAMESPACE} -w {run[0]} -r {run[1]}")
    namespace_id = (await deployment.namespace(cluster)).namespace_info.id
    branches = []
    async with grpc.aio.insecure_channel(deployment.address(cluster), [("grpc.enable_http_proxy", 0)]) as channel:
        read = channel.unary_unary(RAW_HISTORY, RawRequest.SerializeToString, RawResponse.FromString)
        for last in (branch["version_history"][-1] for branch in tree["branches"] if not branch["current"]):
            request = RawRequest(
                namespace_id=namespace_id.encode(),
                execution=WorkflowExecution(workflow_id=run[0], run_id=run[1]).SerializeToString(),
                end_event_id=last["event_id"],
                end_event_version=last["version"],
                maximum_page_size=1000,
            )
            events: list[HistoryEvent] = []
            while True:
                page = await read(request, timeout=CALL_TIMEOUT.total_seconds())
                for batch in page.history_batches:
                    events += History.FromString(DataBlob.FromString(batch).data).events
                if not page.next_page_token:
                    break
                request.next_page_token = page.next_page_token
            branches.append(events)
    return branches


def message_class(name: str, *fields: descriptor_pb2.FieldDescriptorProto) -> Any:
    """A message of Temporal's admin service, which the SDK does not include."""
    file = descriptor_pb2.FileDescriptorProto(name=f"{name}.proto", syntax="proto3")
    file.message_type.add(name=name, field=fields)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


Field = descriptor_pb2.FieldDescriptorProto
RawRequest = message_class(
    "RawRequest",
    Field(name="namespace_id", number=9, type=Field.TYPE_BYTES),
    Field(name="execution", number=2, type=Field.TYPE_BYTES),
    Field(name="end_event_id", number=5, type=Field.TYPE_INT64),
    Field(name="end_event_version", number=6, type=Field.TYPE_INT64),
    Field(name="maximum_page_size", number=7, type=Field.TYPE_INT32),
    Field(name="next_page_token", number=8, type=Field.TYPE_BYTES),
)
RawResponse = message_class(
    "RawResponse",
    Field(name="next_page_token", number=1, type=Field.TYPE_BYTES),
    Field(name="history_batches", number=2, type=Field.TYPE_BYTES, label=Field.LABEL_REPEATED),
)


@dataclass
class Report:
    runs: set[RunKey] = field(default_factory=set)
    # By run ID and position of the event.
    outcomes: dict[tuple[str, str], str] = field(default_factory=dict)


async def conflict_report(deployment: Deployment) -> Report:
    """The reports of both clusters, merged: a cluster may say `pending` of an outcome that the other has decided."""
    report = Report()
    for cluster in CLUSTERS:
        for run in (await deployment.json(cluster, f"replication report {NAMESPACE}"))["runs"]:
            report.runs.add((run["workflow_id"], run["run_id"]))
            for event in (event for conflict in run["conflicts"] for event in conflict["listed"]):
                if report.outcomes.get(key := (run["run_id"], event["event"]), "pending") == "pending":
                    report.outcomes[key] = event["fate"]
    return report
