"""Finds out which gRPC methods answer to a certificate."""

import re

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from harness import TESTS

HEALTH = {"grpc.health.v1.Health/Check", "grpc.health.v1.Health/Watch"}

# These need no credentials at all, as the page on authorization says.
PUBLIC = HEALTH | {
    "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
    "temporal.api.workflowservice.v1.WorkflowService/GetSystemInfo",
}

OF_ADMINISTRATORS = {
    "RegisterNamespace",
    "UpdateNamespace",
    "DeprecateNamespace",
    "DeleteNamespace",
    "ListNamespaces",
    "AddSearchAttributes",
    "RemoveSearchAttributes",
    "AddOrUpdateRemoteCluster",
    "RemoveRemoteCluster",
    "ListClusters",
    "CreateNexusEndpoint",
    "UpdateNexusEndpoint",
    "DeleteNexusEndpoint",
}


def connect(folder, port):
    authority, key, certificate = ((folder / name).read_bytes() for name in ("ca.crt", "tls.key", "tls.crt"))
    return grpc.secure_channel(f"127.0.0.1:{port}", grpc.ssl_channel_credentials(authority, key, certificate))


def methods(folder, port):
    """Every method that a cluster's reflection lists, and those that only peers and members know."""
    sources = [file.read_text() for file in (TESTS.parent / "proto/proto").rglob("*.proto")]
    own = {
        f"{re.search(r'^package (.*);', text, re.M)[1]}.{name}"
        for text in sources
        for name in re.findall(r"^service (\w+)", text, re.M)
    }
    with connect(folder, port) as channel:
        reflection = ProtoReflectionDescriptorDatabase(channel)
        pool = DescriptorPool(reflection)
        return [it for service in {*reflection.get_services(), *own} for it in pool.FindServiceByName(service).methods]


def answered(folder, port, methods, namespace):
    """The methods that get past authorization with the certificate in `folder`, for a request about `namespace`."""
    found = set()
    with connect(folder, port) as channel:
        for method in methods:
            request = GetMessageClass(method.input_type)()
            field = method.input_type.fields_by_name.get("namespace")
            if field and isinstance(request.namespace, str):
                request.namespace = namespace
            name = f"{method.containing_service.full_name}/{method.name}"
            answers = channel.stream_stream(f"/{name}")(iter([request.SerializeToString()]), timeout=120)
            try:
                next(answers, None)
            except grpc.RpcError as error:
                if error.code() in (grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNIMPLEMENTED):
                    continue
            answers.cancel()
            found.add(name)
    return found
