"""Helm installs, upgrades and removes the chart in a real control plane of Kubernetes.

There is no node. The test reports for it that pods run, and that the job for the schema has succeeded.
"""

import http.client
import json
import secrets
import ssl
import tempfile
import unittest
from pathlib import Path

from chart import CHART
from machine import tool

from harness import free_ports, poll, run, start

CONTROLLERS = "deployment,replicaset,job,serviceaccount,garbagecollector,pvc-protection,resourcequota"
# The kinds of objects that the chart makes, directly or not, with their groups.
KINDS = dict.fromkeys(["configmaps", "persistentvolumeclaims", "pods", "secrets", "services"], "api/v1")
KINDS |= {"deployments": "apis/apps/v1", "jobs": "apis/batch/v1", "poddisruptionbudgets": "apis/policy/v1"}
KINDS |= {"networkpolicies": "apis/networking.k8s.io/v1", "ingresses": "apis/networking.k8s.io/v1"}
COMPONENT = "app.kubernetes.io/component"
# What cert-manager and the Prometheus operator add to Kubernetes.
ADDED = {"cert-manager.io": ["Certificate", "Issuer"], "monitoring.coreos.com": ["PodMonitor", "PrometheusRule"]}
PLATFORM = ["--values", CHART / "examples/platform.yaml"]


class Kubernetes(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.token = secrets.token_hex()
        self.port, store, peers = free_ports(self, 3)
        store, peers = (f"http://127.0.0.1:{port}" for port in [store, peers])
        etcd = [f"--listen-client-urls={store}", f"--advertise-client-urls={store}", f"--listen-peer-urls={peers}"]
        self.start("etcd", *etcd, f"--initial-advertise-peer-urls={peers}", f"--initial-cluster=default={peers}")

        identity = ["-subj", "/CN=kubernetes", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", "key", "-out", "ca"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *identity, cwd=self.folder)
        (self.folder / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        options = [f"--etcd-servers={store}", f"--secure-port={self.port}", "--bind-address=127.0.0.1"]
        options += ["--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--token-auth-file=tokens"]
        options += ["--tls-cert-file=ca", "--tls-private-key-file=key", "--service-cluster-ip-range=10.0.0.0/24"]
        options += ["--service-account-key-file=key", "--service-account-signing-key-file=key"]
        self.start("kube-apiserver", *options, "--service-account-issuer=test", "--authorization-mode=RBAC")
        poll("the API server", self.is_ready)

        cluster = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": "ca"}
        config = {"clusters": [{"name": "test", "cluster": cluster}], "current-context": "test"}
        config["users"] = [{"name": "admin", "user": {"token": self.token}}]
        config["contexts"] = [{"name": "test", "context": {"cluster": "test", "user": "admin"}}]
        (self.folder / "config").write_text(json.dumps(config))
        options = ["--kubeconfig=config", "--secure-port=0", "--leader-elect=false", f"--controllers={CONTROLLERS}"]
        self.start("kube-controller-manager", *options)

    def start(self, name, *arguments, folder=None):
        """No setting of this machine may lead a program to another cluster."""
        return start(self, folder or self.folder, tool(name), *arguments, env={"HOME": str(self.folder)})

    def call(self, method, path, body=None):
        context = ssl.create_default_context(cafile=self.folder / "ca")
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=context)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        try:
            headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
            connection.request(method, path, body and json.dumps(body), headers)
            return connection.getresponse().read().decode()
        finally:
            connection.close()

    def is_ready(self):
        try:
            return self.call("GET", "/readyz") == "ok"
        except OSError:
            return False

    def path(self, kind):
        return f"/{KINDS[kind]}/namespaces/{self.namespace}/{kind}"

    def listed(self, kind):
        return json.loads(self.call("GET", self.path(kind)))["items"]

    def enter(self, namespace):
        """Goes on in a new namespace, which enforces the PodSecurity level `restricted`."""
        self.namespace = namespace
        labels = {"pod-security.kubernetes.io/enforce": "restricted", "pod-security.kubernetes.io/warn": "restricted"}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace, "labels": labels}})
        pod = {"metadata": {"name": "unconfined"}, "spec": {"containers": [{"name": "one", "image": "meridian"}]}}
        poll("a refusal", lambda: "violates PodSecurity" in self.call("POST", self.path("pods"), pod))

    def limit(self):
        """Adds a ResourceQuota, under which every container needs resources."""
        quota = {"metadata": {"name": "quota"}, "spec": {"hard": {"requests.cpu": "16", "limits.memory": "32Gi"}}}
        path = f"/api/v1/namespaces/{self.namespace}/resourcequotas"
        self.call("POST", path, quota)
        poll("the quota", lambda: json.loads(self.call("GET", f"{path}/quota"))["status"].get("used"))
        context = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}, "runAsNonRoot": True}
        context["seccompProfile"] = {"type": "RuntimeDefault"}
        container = {"name": "one", "image": "meridian", "securityContext": context}
        pod = {"metadata": {"name": "unlimited"}, "spec": {"containers": [container]}}
        poll("a refusal", lambda: "must specify" in self.call("POST", f"{self.path('pods')}?dryRun=All", pod))

    def define(self, group):
        """Defines the kinds of an operator, with any fields."""
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        for kind in ADDED[group]:
            plural = f"{kind.lower()}s"
            spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}}
            spec["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
            definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
            self.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
            poll(f"the kind {kind}", lambda plural=plural: plural in self.call("GET", f"/apis/{group}/v1"))

    def generated(self):
        """The contents of the chart's own secrets."""
        return [read["data"] for read in self.listed("secrets") if COMPONENT in read["metadata"]["labels"]]

    def report(self):
        """What a node and a provisioner of volumes would report."""
        running = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        for kind in ["pods", "persistentvolumeclaims"]:
            for read in (read for read in self.listed(kind) if read["status"]["phase"] == "Pending"):
                has_ended = read["metadata"]["labels"][COMPONENT] == "schema"
                status = {"phase": "Bound"} if kind != "pods" else {"phase": "Succeeded"} if has_ended else running
                self.call("PATCH", f"{self.path(kind)}/{read['metadata']['name']}/status", {"status": status})

    def helm(self, *arguments, status=0):
        folder = Path(tempfile.mkdtemp(dir=self.folder))
        where = [f"--kubeconfig={self.folder}/config", f"--namespace={self.namespace}", "--wait"]
        helm = self.start("helm", *arguments, *where, folder=folder)
        poll(f"helm {arguments[0]}", lambda: self.report() or helm.poll() is not None)
        said = (folder / "log").read_text()
        self.assertEqual(helm.returncode, status, said)
        self.assertNotIn("PodSecurity", said)
        return said

    def install(self, *arguments, status=0):
        example = ["--values", CHART / "examples/three-places.yaml", "--set", f"currentCluster={self.namespace}"]
        return self.helm("upgrade", "--install", "meridian", CHART, *example, *arguments, status=status)

    def pods(self, **counts):
        """The pods by their components, when there are as many of each as expected."""

        def settled():
            self.report()
            pods = {}
            for pod in (pod["metadata"] for pod in self.listed("pods")):
                pods.setdefault(pod["labels"][COMPONENT], set()).add(pod["name"])
            return {component: len(names) for component, names in pods.items()} == counts and pods

        return poll(f"the pods {counts}", settled)

    def remove(self, *kept):
        self.helm("uninstall", "meridian")
        poll("the removal", lambda: tuple(kind for kind in KINDS for _ in self.listed(kind)) == kept)

    def test_several_processes(self):
        self.enter("east")
        counts = {"frontend": 2, "history": 2, "matching": 2, "worker": 2}
        # Helm does not wait for the other places.
        self.install()
        first = self.pods(**counts)

        self.install("--set", r"server.dynamicConfig.frontend\.rps[0].value=5,policies.shop.returns=true")
        self.assertTrue(
            any("frontend.rps" in read["data"].get("dynamic.yaml", "") for read in self.listed("configmaps"))
        )
        self.assertEqual(self.pods(**counts), first)

        self.install("--set", "server.image.tag=next")
        poll("new pods", lambda: not self.pods(**counts)["history"] & first["history"])
        self.helm("rollback", "meridian")
        self.install("--set", "server.layout=single-process")
        self.pods(server=1)
        self.remove()

    def test_the_platform_example_under_a_quota(self):
        self.define("cert-manager.io")
        self.enter("witness")
        self.limit()
        # A witness needs no Prometheus operator, although the shared values ask for a PodMonitor.
        self.install(*PLATFORM)
        self.pods(witness=1)

        self.define("monitoring.coreos.com")
        self.enter("east")
        self.limit()
        self.install(*PLATFORM)
        self.pods(frontend=2, history=2, matching=2, worker=2, proxy=2, web=1)
        account = "/api/v1/namespaces/east/serviceaccounts/meridian"
        before = json.loads(self.call("GET", account))["metadata"]["uid"]
        self.install(*PLATFORM, "--set", "server.image.tag=next")
        self.assertEqual(json.loads(self.call("GET", account))["metadata"]["uid"], before, "its tokens stay valid")
        self.remove()

    def test_an_upgrade_keeps_what_the_data_belongs_to(self):
        self.enter("east")
        values = "server.replicaCount=1,server.tls.internode.secret=,server.tls.internode.generate=true"
        self.install("--set", values)
        generated = self.generated()
        self.assertEqual(len(generated), 2)
        shards = "server.config.numHistoryShards"
        for change, said in [
            (f"{shards}=64", "numHistoryShards would change from 16 to 64"),
            (f"{shards}=32,confirmChange.numHistoryShards=64", "--set confirmChange.numHistoryShards=32"),
            ("currentCluster=west", "currentCluster would change from east to west"),
            ("currentCluster=witness", "currentCluster would change from east to witness"),
            ("clusters[0].name=west,clusters[1].name=east", "initialFailoverVersion would change from 1 to 2"),
            ("fullnameOverride=flows", "fullname would change from meridian to flows"),
        ]:
            with self.subTest(change):
                self.assertIn(said, self.install("--set", f"{values},{change}", status=1))
        self.install("--set", f"{values},{shards}=64,confirmChange.numHistoryShards=64")
        self.assertEqual(self.generated(), generated)
        self.assertIn("from 64 to 16", self.install("--set", values, status=1))

        self.enter("witness")
        self.install()
        renamed = "witnesses[0].name=north,currentCluster=north"
        self.assertIn("from witness to north", self.install("--set", renamed, status=1))

    def test_internal_ports_are_secured_but_never_in_the_middle_of_a_rollout(self):
        values = "server.replicaCount=1,server.tls.internode.secret="
        self.enter("west")
        self.install("--set", values)
        self.assertEqual(len(self.generated()), 2)

        self.enter("east")
        self.install("--set", f"{values},server.tls.internode.allowOpen=true")
        self.assertIn("internodeTLS would change from false to true", self.install("--set", values, status=1))
        self.assertEqual(self.generated(), [])
        self.install("--set", f"{values},confirmChange.internodeTLS=true")
        self.assertEqual(len(self.generated()), 2)

    def test_volumes_outlast_their_installations(self):
        sqlite = "server.layout=single-process,server.config.persistence.default.sql.driver=sqlite"
        for place, counts in [("west", {"server": 1}), ("witness", {"witness": 1})]:
            self.enter(place)
            self.install("--set", sqlite)
            (claim,) = self.listed("persistentvolumeclaims")
            self.install("--set", f"{sqlite},server.image.tag=next")
            self.pods(**counts)
            self.remove("persistentvolumeclaims")
            self.install("--set", sqlite)
            self.assertEqual(self.listed("persistentvolumeclaims")[0]["metadata"]["uid"], claim["metadata"]["uid"])


if __name__ == "__main__":
    unittest.main()
