"""What a platform team sets in the chart: pods, accounts, the network, the Web UI's login, and monitoring."""

import json
import tempfile
import unittest
from pathlib import Path

import yaml
from chart import CHART, named, rendered
from machine import tool

from harness import run

EAST = ["--values", CHART / "examples/three-places.yaml", "--set", "currentCluster=east"]
PLATFORM = [*EAST, "--values", CHART / "examples/platform.yaml", "--set", "server.tls.internode.gossipSecret=gossip"]
WITNESS = ["--set", "currentCluster=witness"]
LOGIN = "web.auth.sidecarPort=4180,web.sidecarContainers[0].name=login,web.sidecarContainers[0].image=login"


def values(**sections):
    return ["--set-json", json.dumps(sections)]


def pods(objects):
    """The templates of the pods, by component."""
    templates = (read["spec"]["template"] for read in objects if read["kind"] in ("Deployment", "Job"))
    return {pod["metadata"]["labels"]["app.kubernetes.io/component"]: pod for pod in templates}


def variables(pod):
    return {read["name"]: read.get("value") for read in pod["spec"]["containers"][0]["env"]}


class Platform(unittest.TestCase):
    def refused(self, *arguments):
        return run(tool("helm"), "template", "prod", CHART, *arguments, fails=True)

    def notes(self, *arguments):
        said = run(tool("helm"), "install", "prod", CHART, "--dry-run=client", *arguments)
        return said.partition("\nNOTES:")[2]

    def test_every_pod_takes_every_setting(self):
        def settings(part):
            spread = {"maxSkew": 2, "topologyKey": part, "whenUnsatisfiable": "DoNotSchedule"}
            apart = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": part}]}
            spec = {"nodeSelector": {"pool": part}, "tolerations": [{"key": part, "operator": "Exists"}]}
            spec |= {"affinity": {"podAntiAffinity": apart}, "topologySpreadConstraints": [spread]}
            return spec | {"priorityClassName": part, "serviceAccountName": part}

        def section(part):
            return settings(part) | {
                "resources": {"limits": {"memory": "1Gi"}},
                "securityContext": {"runAsUser": 4711},
                "containerSecurityContext": {"readOnlyRootFilesystem": False},
                "podLabels": {"part": part, "app.kubernetes.io/name": "other"},
                "podAnnotations": {"part": part},
                "deploymentLabels": {"workload": part},
                "deploymentAnnotations": {"workload": part},
                "additionalEnv": [{"name": part.upper(), "value": "set"}],
                "additionalEnvSecretName": part,
                "additionalVolumes": [{"name": part, "emptyDir": {}}],
                "additionalVolumeMounts": [{"name": part, "mountPath": f"/mounted/{part}"}],
                "additionalInitContainers": [{"name": f"{part}-first", "image": "first"}],
                "sidecarContainers": [{"name": "sidecar", "image": "sidecar"}],
            }

        parts = {part: section(part) for part in ["server", "proxy", "web", "schema", "witness"]}
        parts["server"]["history"] = section("history")
        given = [*PLATFORM, *values(**parts)]
        objects = rendered(*given) + rendered(*given, *WITNESS)
        self.assertEqual(len(pods(objects)), 8)
        for component, pod in pods(objects).items():
            with self.subTest(component):
                part, spec = component if component in [*parts, "history"] else "server", pod["spec"]
                main, first = spec["containers"][0], spec["initContainers"]
                self.assertEqual({key: spec[key] for key in settings(part)}, settings(part))
                self.assertEqual(main["resources"]["limits"], {"memory": "1Gi"})
                self.assertLessEqual({"runAsUser": 4711, "runAsNonRoot": True}.items(), spec["securityContext"].items())
                self.assertIs(main["securityContext"]["readOnlyRootFilesystem"], False)
                labels = {"part": part, "team": "workflows", "app.kubernetes.io/name": "meridian"}
                self.assertLessEqual(labels.items(), pod["metadata"]["labels"].items())
                self.assertEqual(pod["metadata"]["annotations"]["part"], part)
                about = named(objects, "Job" if part == "schema" else "Deployment", f"-{component}")["metadata"]
                self.assertEqual((about["labels"]["workload"], about["annotations"]["workload"]), (part, part))
                self.assertIn(part.upper(), variables(pod))
                self.assertIn({"secretRef": {"name": part}}, main["envFrom"])
                self.assertIn({"name": part, "emptyDir": {}}, spec["volumes"])
                self.assertIn({"name": part, "mountPath": f"/mounted/{part}"}, main["volumeMounts"])
                self.assertIn({"name": f"{part}-first", "image": "first"}, first)
                sidecar = {"name": "sidecar", "image": "sidecar"}
                if part == "schema":
                    self.assertEqual(first[-1], sidecar | {"restartPolicy": "Always"})
                else:
                    self.assertEqual(spec["containers"][1:], [sidecar])
        file = Path(self.enterContext(tempfile.TemporaryDirectory())) / "objects.yaml"
        added = ("monitoring.coreos.com/v1", "cert-manager.io/v1")
        file.write_text(yaml.safe_dump_all(read for read in objects if read["apiVersion"] not in added))
        run(tool("kubernetes-validate"), "--strict", "--kubernetes-version", "1.37", file)

    def test_a_platform_may_choose_the_users(self):
        free = dict.fromkeys(["runAsUser", "runAsGroup", "fsGroup"])
        pod = pods(rendered(*EAST, *values(server={"securityContext": free})))["history"]
        self.assertEqual(set(pod["spec"]["securityContext"]), {"runAsNonRoot", "seccompProfile"})

    def test_every_object_has_the_name_and_the_labels(self):
        for setting, prefix in [("fullnameOverride=flows", "flows"), ("nameOverride=flows", "prod-flows")]:
            given = [*PLATFORM, "--set", f"{setting},server.tls.frontend.secret=,additionalAnnotations.owner=us"]
            objects = rendered(*given) + rendered(*given, *WITNESS)
            for about in (read["metadata"] for read in objects):
                self.assertTrue(about["name"].startswith(prefix), about["name"])
                self.assertEqual((about["labels"]["team"], about["annotations"]["owner"]), ("workflows", "us"))
            self.assertNotIn("prod-meridian", json.dumps(objects))
            monitor = named(rendered(*given), "PodMonitor", prefix)["spec"]
            self.assertEqual(pods(objects)["history"]["metadata"]["labels"][monitor["jobLabel"]], "meridian")

    def test_extra_objects_are_templates(self):
        extra = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "{{ .Release.Name }}-map"}}
        objects = rendered(*EAST, *values(extraObjects=[extra, json.dumps(extra).replace("-map", "-text")]))
        self.assertLessEqual({"prod-map", "prod-text"}, {read["metadata"]["name"] for read in objects})

    def test_only_the_servers_and_the_job_have_the_account(self):
        def accounts(*arguments):
            found = pods(rendered(*PLATFORM, *arguments))
            return [found[part]["spec"].get("serviceAccountName") for part in ["history", "schema", "proxy", "web"]]

        self.assertEqual(accounts(), ["prod-meridian", "prod-meridian-schema", None, None])
        self.assertEqual(accounts(*values(serviceAccount={"create": False, "name": "a"})), ["a", "a", None, None])

    def test_the_web_ui_does_not_undo_mtls(self):
        def mounted(settings):
            web = pods(rendered(*EAST, "--set", settings)).get("web")
            return web and (
                [read["secret"] for read in web["spec"].get("volumes", [])],
                "TEMPORAL_TLS_KEY" in variables(web),
            )

        self.assertIsNone(mounted("web.enabled=true"))
        self.assertIsNone(mounted(LOGIN))
        self.assertIn("Set web.tls.secret", self.notes(*EAST))
        self.assertEqual(mounted(f"{LOGIN},web.tls.secret=own"), ([{"secretName": "own"}], True))
        authority = {"secretName": "frontend-tls", "items": [{"key": "ca.crt", "path": "ca.crt"}]}
        tls_alone = "server.allowNoAuth=true,server.tls.frontend.requireClientAuth=false"
        self.assertEqual(mounted(tls_alone), ([authority], False))
        web = pods(rendered(*EAST, "--set", tls_alone))["web"]
        self.assertEqual(variables(web)["TEMPORAL_TLS_ENABLE_HOST_VERIFICATION"], "true")
        self.assertEqual(mounted("server.allowNoAuth=true,server.tls.frontend.secret="), ([], False))

    def test_two_renderings_agree(self):
        self.assertEqual(rendered(*PLATFORM), rendered(*PLATFORM))
        self.assertIn("gossipSecret is missing", self.refused(*PLATFORM, "--set", "server.tls.internode.gossipSecret="))

    def test_the_web_ui_has_its_login(self):
        objects = rendered(*PLATFORM)
        web = pods(objects)["web"]
        expected = {"TEMPORAL_AUTH_ENABLED": "true", "TEMPORAL_AUTH_PROVIDER_URL": "https://id.example"}
        self.assertLessEqual(expected.items(), variables(web).items())
        issued = named(objects, "Certificate", "-web")["spec"]
        self.assertEqual(web["spec"]["volumes"], [{"name": "tls", "secret": {"secretName": issued["secretName"]}}])

        objects = rendered(*EAST, "--set", f"{LOGIN},web.tls.secret=own")
        self.assertEqual([port["targetPort"] for port in named(objects, "Service", "-web")["spec"]["ports"]], [4180])
        self.assertEqual(named(objects, "NetworkPolicy", "-web")["spec"]["ingress"], [{"ports": [{"port": 4180}]}])

    def test_an_ingress_leads_to_its_service(self):
        ingress = {"enabled": True, "className": "edge", "hosts": ["a.example", "b.example/flows/v1"]}
        objects = rendered(*PLATFORM, *values(web={"ingress": ingress}, server={"frontend": {"ingress": ingress}}))
        for part, port in [("-web", "http"), ("-frontend", "grpc")]:
            rules = named(objects, "Ingress", part)["spec"]["rules"]
            paths = [(rule["host"], path["path"], path["backend"]) for rule in rules for path in rule["http"]["paths"]]
            service = named(objects, "Service", part)
            backend = {"service": {"name": service["metadata"]["name"], "port": {"name": port}}}
            self.assertEqual(paths, [("a.example", "/", backend), ("b.example", "/flows/v1", backend)])
            self.assertEqual(service["spec"]["ports"][0]["name"], port)
        self.assertEqual(service["spec"]["loadBalancerSourceRanges"], ["10.0.0.0/8"])

    def test_a_narrow_network_policy_admits_the_installation_itself(self):
        peer = {"ipBlock": {"cidr": "10.0.0.0/8"}}
        objects = rendered(*EAST, *values(server={"networkPolicy": {"from": [peer], "egress": [{"to": [peer]}]}}))
        servers, job = (read["spec"] for read in objects if read["kind"] == "NetworkPolicy")
        processes, callers, metrics = servers["ingress"]
        self.assertEqual(processes, {"from": [{"podSelector": servers["podSelector"]}]})
        self.assertEqual(callers["from"][0], peer)
        self.assertEqual(callers["from"][1]["podSelector"]["matchExpressions"][0]["values"], ["proxy", "web"])
        self.assertEqual(metrics, {"ports": [{"port": "metrics"}]})
        self.assertEqual(servers["egress"], [{"to": [peer]}, {"to": processes["from"]}])
        self.assertEqual(job["egress"], [{"to": [peer]}])

    def test_the_proxy_has_a_budget_and_its_clients_reconnect(self):
        def ages(*arguments):
            dynamic = named(rendered(*PLATFORM, *arguments), "ConfigMap", "-config")["data"]["dynamic.yaml"]
            return list(yaml.safe_load(dynamic).values())

        self.assertEqual(ages(), [[{"value": "5m"}]])
        own = {"frontend.keepalivemaxconnectionage": [{"value": "1m"}]}
        self.assertEqual(ages(*values(server={"dynamicConfig": own})), [[{"value": "1m"}]])
        before, after = pods(rendered(*EAST)), pods(rendered(*EAST, "--set", "proxy.enabled=true"))
        self.assertEqual([part for part in before if before[part] != after[part]], ["frontend"])
        objects = rendered(*PLATFORM, "--set", "proxy.podDisruptionBudget.minAvailable=1")
        self.assertEqual(set(named(objects, "PodDisruptionBudget", "-proxy")["spec"]), {"minAvailable", "selector"})

    def test_prometheus_keeps_the_namespaces_of_meridian(self):
        for place, part in [([], "history"), (WITNESS, "witness")]:
            objects = rendered(*PLATFORM, *place)
            for kind in ["PodMonitor", "PrometheusRule"]:
                self.assertEqual(named(objects, kind, "prod")["metadata"]["labels"]["release"], "prometheus")
            monitor, pod = named(objects, "PodMonitor", "prod")["spec"], pods(objects)[part]
            (endpoint,) = monitor["podMetricsEndpoints"]
            self.assertIs(endpoint["honorLabels"], True)
            self.assertLessEqual(monitor["selector"]["matchLabels"].items(), pod["metadata"]["labels"].items())
            self.assertIn(endpoint["port"], [port["name"] for port in pod["spec"]["containers"][0]["ports"]])

    def test_bad_values_are_named(self):
        sql = "server.config.persistence.default.sql"
        for settings, said in [
            ("web.tls.secret=own", "web.tls.secret needs a login"),
            (f"{LOGIN},web.tls.secret=frontend-tls", "the cluster's own secret"),
            ("web.auth.sidecarPort=4180", "needs web.sidecarContainers"),
            (f"{LOGIN},web.auth.sidecarPort=8080", "/web/auth/sidecarPort"),
            ("web.auth.oidc.providerUrl=https://id.example", "needs server.config.authorization.jwtKeyProvider"),
            ("server.frontend.ingress.enabled=true", "server.frontend.ingress.hosts is missing"),
            ("server.tls.certManager.enabled=true", "server.tls.certManager.issuerRef.name is missing"),
            ("server.tls.internode.generate=true", "both generate and secret"),
            (f"{sql}.passwordCommand.command=token", "both passwordCommand and existingSecret"),
            ("clusters[1].initialFailoverVersion=1", "east and west both have the initial failover version 1"),
            ("fullnameOverride=Flows", "/fullnameOverride"),
        ]:
            with self.subTest(settings):
                self.assertIn(said, self.refused(*EAST, "--set", settings))


if __name__ == "__main__":
    unittest.main()
