"""The gRPC methods and HTTP routes that a cluster serves. Each is called: being described is not enough."""

import contextlib
import http.client
import json
import re
import unittest
from collections.abc import Iterable

from servers import Cluster
from stores import Sqlite

from harness import free_port, temporary_folder
from workflows import register

# isort: split
import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

# Routes that the cluster's OpenAPI document does not have. Add to them when a release adds one.
OTHER_ROUTES = [
    "GET /healthz",
    "GET /readyz",
    "GET /openapi.yaml",
    "GET /swagger.json",
    "GET /namespaces/{namespace}/active",
    "GET /namespaces/{namespace}/served",
    "GET /namespaces/{namespace}/routable",
    "GET /routable",
    "GET /cluster",
    "GET /console",
    "GET /console/charts",
    "GET /console/clusters/{cluster}",
    "GET /console/clusters/{cluster}/evacuate",
    "GET /console/clusters/{cluster}/failback",
    "GET /console/doctor",
    "GET /console/drill-plan",
    "GET /console/drills",
    "GET /console/hosts",
    "GET /console/journal",
    "GET /console/migrations",
    "GET /console/quarantine",
    "GET /console/sign-in",
    "GET /console/usage",
    "GET /console/namespaces/{namespace}",
    "GET /console/namespaces/{namespace}/diverged",
    "GET /console/namespaces/{namespace}/policy",
    "GET /console/namespaces/{namespace}/workflows",
    "POST /nexus/callback",
    "POST /nexus/endpoints/{id}/services/{service}/{operation}",
    "POST /nexus/endpoints/{id}/services/{service}/{operation}/cancel",
    "POST /namespaces/{namespace}/nexus/callback",
    "POST /namespaces/{namespace}/task-queues/{queue}/nexus-services/{service}/{operation}",
]


def new_cluster(owner: unittest.TestCase) -> Cluster:
    cluster = Cluster(owner, temporary_folder(owner) / "a", "a", free_port(owner), [Sqlite().datastore])
    cluster.start()
    return cluster


def grpc_methods(owner: unittest.TestCase) -> set[str]:
    """The methods that reflection lists and that do not return UNIMPLEMENTED for an empty request."""
    cluster = new_cluster(owner)
    reflection = ProtoReflectionDescriptorDatabase(cluster.channel)
    pool = DescriptorPool(reflection)
    found = set()
    for service in reflection.get_services():
        for method in pool.FindServiceByName(service).methods:
            name = f"{service}/{method.name}"
            answers = cluster.channel.stream_stream(f"/{name}")(iter([b""]), timeout=120)
            try:
                next(answers, None)
            except grpc.RpcError as error:
                assert error.code() != grpc.StatusCode.DEADLINE_EXCEEDED, f"{name} does not answer"
                if error.code() == grpc.StatusCode.UNIMPLEMENTED:
                    continue
            answers.cancel()
            found.add(name)
    cluster.stop()
    return found


def http_routes(owner: unittest.TestCase, known: Iterable[str]) -> set[str]:
    """The routes whose response differs from that of an unknown path, and is not "unimplemented"."""
    cluster = new_cluster(owner)
    register("shop", cluster)

    def ask(verb: str, path: str) -> tuple[int, bytes]:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", cluster.http, timeout=120)) as connection:
            connection.request(verb, path, None if verb in ("GET", "DELETE") else "{}")
            answer = connection.getresponse()
            return answer.status, answer.read()

    routes = {*OTHER_ROUTES, *known}
    status, document = ask("GET", "/swagger.json")
    for path, verbs in (json.loads(document)["paths"] if status == 200 else {}).items():
        # The document has the paths below /api/v1. Each has a second form without that, or below /cluster.
        forms = [path.replace("/api/v1", prefix, 1) for prefix in ("/api/v1", "", "/cluster")]
        routes |= {f"{verb.upper()} {form}" for verb in verbs for form in forms}
    unknown = [ask("GET", path) for path in ("/unknown", "/console/unknown")]
    found = set()
    for route in routes:
        verb, path = route.split()
        # Pages are asked about a namespace that exists. The API is not, so that no call waits or changes anything.
        name = "shop" if verb == "GET" and route in OTHER_ROUTES else "missing"
        answer = ask(verb, re.sub(r"\{.*?\}", name, path))
        if answer not in unknown and answer[0] not in (405, 501):
            found.add(route)
    cluster.stop()
    return found
