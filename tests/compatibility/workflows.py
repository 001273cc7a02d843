"""Calls about the namespaces and workflows of the fixtures."""

from servers import CallError, Cluster, Frontend, Json, decoded, payloads

from harness import eventually


def connect(a: Cluster, b: Cluster) -> None:
    for here, there in ((a, b), (b, a)):
        enabled = {"enableRemoteClusterConnection": True, "enableReplication": True}
        here.call("AddOrUpdateRemoteCluster", frontendAddress=there.address, **enabled)


def register(name: str, active: Frontend, *others: Cluster, days: int = 30, **more: object) -> None:
    """Register a namespace, which is global if other clusters are to have it, and wait until they do."""
    if others:
        clusters = [{"clusterName": cluster.name} for cluster in (active, *others)]
        more |= {"isGlobalNamespace": True, "clusters": clusters, "activeClusterName": active.name}
    active.call("RegisterNamespace", namespace=name, workflowExecutionRetentionPeriod=f"{days * 86_400}s", **more)
    for cluster in others:
        eventually(f"the namespace {name}", lambda cluster=cluster: cluster.call("DescribeNamespace", namespace=name))


def set_clusters(name: str, active: Cluster, *others: Cluster) -> None:
    clusters = [{"clusterName": cluster.name} for cluster in (active, *others)]
    active.call("UpdateNamespace", namespace=name, replicationConfig={"clusters": clusters})


def listed(cluster: Frontend, namespace: str, query: str = "") -> list[Json]:
    return cluster.call("ListWorkflowExecutions", namespace=namespace, query=query).get("executions", [])


class Workflow:
    """A workflow of worker.py in one cluster: its current run, or a certain one."""

    def __init__(self, cluster: Frontend, namespace: str, workflow_id: str, run_id: str = "") -> None:
        self.cluster, self.namespace, self.id = cluster, namespace, workflow_id
        self.execution = {"workflowId": workflow_id, "runId": run_id}

    def at(self, cluster: Frontend) -> Workflow:
        return Workflow(cluster, self.namespace, self.id, self.execution["runId"])

    def start(self, *steps: str, queue: str = "main", **more: object) -> Workflow:
        self.cluster.call(
            "StartWorkflowExecution",
            namespace=self.namespace,
            workflowId=self.id,
            workflowType={"name": "Steps"},
            taskQueue={"name": queue},
            input=payloads(steps),
            workflowTaskTimeout="120s",
            **more,
        )
        return self

    def call(self, method: str, **request: object) -> Json:
        """Call a method that names the workflow as `workflow_execution`."""
        return self.cluster.call(method, namespace=self.namespace, workflowExecution=self.execution, **request)

    def signal(self, name: str, *arguments: object) -> None:
        self.call("SignalWorkflowExecution", signalName=name, input=payloads(*arguments))

    def describe(self) -> Json:
        return self.cluster.call("DescribeWorkflowExecution", namespace=self.namespace, execution=self.execution)

    def is_absent(self) -> bool:
        try:
            return not self.describe()
        except CallError as error:
            if error.code.name != "NOT_FOUND":
                raise
            return True

    def history(self) -> list[Json]:
        answer = self.cluster.call("GetWorkflowExecutionHistory", namespace=self.namespace, execution=self.execution)
        assert "nextPageToken" not in answer, f"the history of {self.id} has several pages"
        return answer["history"]["events"]

    def wait_for(self, event_type: str, count: int = 1) -> Workflow:
        """Wait until the history has the given number of events of a type."""

        def has_them() -> bool:
            types = [event["eventType"].removeprefix("EVENT_TYPE_") for event in self.history()]
            assert types.count(event_type) >= count, types
            return True

        eventually(f"{event_type} of {self.id} in {self.cluster.name}", has_them)
        return self

    def wait_until_idle(self) -> Workflow:
        """Wait until the worker has seen every event."""
        eventually(f"the worker of {self.id}", lambda: "pendingWorkflowTask" not in self.describe())
        return self

    def result(self) -> list[str]:
        """Wait for the end of the run."""
        last = self.wait_for("WORKFLOW_EXECUTION_COMPLETED").history()[-1]
        return decoded(last["workflowExecutionCompletedEventAttributes"]["result"]["payloads"][0])


def diverge(workflow: Workflow, b: Cluster) -> None:
    """Give a workflow a losing branch with the signal `lost`. Its namespace is active in `b` afterwards."""
    a = workflow.cluster
    workflow.at(b).wait_for("WORKFLOW_EXECUTION_STARTED")
    b.stop()
    workflow.signal("note", "lost")
    a.stop()
    b.start()
    b.meridian("failover", workflow.namespace, "--to", "b", "--force", "--yes")
    workflow.at(b).signal("note", "won")
    a.start()
    workflow.wait_for("WORKFLOW_EXECUTION_SIGNALED", 2)


def move(namespace: str, to: Cluster) -> Json:
    """A graceful failover, as soon as it is safe."""
    failover = ["failover", namespace, "--to", to.name]
    eventually(f"a safe failover of {namespace}", lambda: to.meridian(*failover, "--plan"))
    return to.meridian(*failover, "--max-pause", "60s")
