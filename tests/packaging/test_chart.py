"""The chart, rendered by Helm, against the schemas of Kubernetes and the server's own."""

import json
import os
import shutil
import tempfile
import unittest
from pathlib import Path

import yaml
from chart import CHART, named, rendered
from machine import tool

from harness import REPOSITORY, meridian, run

STORES = "server.config.persistence"
HOST = f"server.allowNoAuth=true,{STORES}.default.sql.host=db"
SQLITE = f"server.allowNoAuth=true,server.layout=single-process,{STORES}.default.sql.driver=sqlite"
PAIR = ["--values", CHART / "examples/two-clusters.yaml", "--set"]
THREE = ["--values", CHART / "examples/three-places.yaml", "--set"]
SERVICES = ["frontend", "history", "matching", "worker"]
# Kubernetes has no schemas of what operators add to it.
ADDED = "monitoring.coreos.com/v1"
# Sections of the values whose keys are those of Kubernetes, or are checked elsewhere.
FOREIGN = {"affinity", "annotations", "nodeSelector", "podAnnotations", "podLabels", "resources"}
FOREIGN |= {"authorization", "dynamicConfig", "policies"}
FOREIGN |= {"additional", "additionalConfig", "archival", "namespaceDefaults", "securityContext"}
FOREIGN |= {"additionalAnnotations", "additionalLabels", "extraAnnotations", "containerSecurityContext"}
FOREIGN |= {"deploymentAnnotations", "deploymentLabels"}


class Chart(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_helm_finds_nothing_wrong(self):
        run(tool("helm"), "lint", "--strict", CHART, "--set", HOST)

    def test_kubernetes_knows_every_object_and_field(self):
        monitored = ["--set", "server.metrics.podMonitor.enabled=true,server.metrics.prometheusRule.enabled=true"]
        objects = rendered("--set", SQLITE) + rendered(*PAIR, "currentCluster=east", *monitored)
        objects += rendered(*THREE, "currentCluster=east") + rendered(*THREE, "currentCluster=witness")
        file = self.folder / "objects.yaml"
        file.write_text(yaml.safe_dump_all(read for read in objects if read["apiVersion"] != ADDED))
        for version in ["1.25", "1.37"]:
            run(tool("kubernetes-validate"), "--strict", "--kubernetes-version", version, file)

    def test_the_server_starts_with_its_configuration(self):
        for arguments in [["--set", HOST], [*PAIR, "currentCluster=west"]]:
            objects = rendered(*arguments)
            for service in SERVICES:
                self.configured(objects, service)

    def test_an_upgrade_may_reuse_the_earlier_values(self):
        chart = shutil.copytree(CHART, self.folder / "reused")
        shutil.copy(Path(__file__).with_name("earlier-values.yaml"), chart / "values.yaml")
        self.configured(rendered(*PAIR, "currentCluster=east", chart=chart), "frontend")
        self.configured(rendered("--set", SQLITE, chart=chart), "server")
        for place in ["east", "witness"]:
            arguments = [*THREE, f"currentCluster={place}"]
            self.assertEqual(len(rendered(*arguments, chart=chart)), len(rendered(*arguments)))

    def test_a_single_process_has_a_volume_only_for_sqlite(self):
        for values, extra in [(SQLITE, "PersistentVolumeClaim"), (f"{HOST},server.layout=single-process", "Job")]:
            objects = rendered("--set", values)
            self.assertEqual(list(self.configured(objects, "server")["services"]), ["frontend"])
            self.assertEqual(named(objects, "Deployment", "-server")["spec"]["replicas"], 1)
            kinds = {read["kind"] for read in objects}
            self.assertEqual(kinds, {"ConfigMap", "Deployment", "NetworkPolicy", "Service", extra})

    def test_notifications_audit_and_tokens_reach_the_server(self):
        command = ["sh", "-c", 'page "${UNSET}" && true']
        hook = {"url": "https://hooks.example/?a&b", "signingSecret": {"name": "hooks", "key": "signature"}}
        audit = {"file": str(self.folder / "audit.json"), "calls": "all"}
        values = {"notifications": [hook, {"command": command}], "audit": audit}
        values["clusterTokens"] = {"existingSecret": "tokens"}
        for file in ["notifications/0/secret", "tokens/west"]:
            (self.folder / file).parent.mkdir(parents=True)
            (self.folder / file).write_text("0123456789abcdef" * 2)
        objects = rendered(*PAIR, "currentCluster=east", "--set-json", json.dumps({"server": {"config": values}}))
        config = self.configured(objects, "frontend")["global"]
        signed = {"url": hook["url"], "secretFile": f"{self.folder}/notifications/0/secret"}
        self.assertEqual(config["notifications"], [signed, {"command": command}])
        self.assertEqual((config["audit"], config["clusterTokens"]), (audit, {"west": f"{self.folder}/tokens/west"}))

    def test_credentials_for_temporal_reach_the_server(self):
        address, secret = "temporal.example:7233", {"name": "temporal", "key": "token"}
        temporal = {"address": address, "apiKeySecret": secret, "tls": {"caSecret": "ca", "secret": "client"}}
        values = ["--set-json", json.dumps({"server": {"config": {"temporal": temporal}}})]
        (self.folder / "temporal").mkdir()
        (self.folder / "temporal/api-key").write_text("a.b.c")
        for arguments, peers in [(["--set", HOST], 1), ([*PAIR, "currentCluster=east"], 2)]:
            config = self.configured(rendered(*arguments, *values), "history")["global"]
            self.assertEqual(config["temporalAPIKeys"], {address: f"{self.folder}/temporal/api-key"})
            self.assertEqual(len(config["tls"]["remoteClusters"]), peers)
            self.assertEqual(set(config["tls"]["remoteClusters"][address]), {"client", "server"})

    def test_every_other_setting_reaches_the_server(self):
        archival = {"history": {"state": "enabled", "enableRead": True, "provider": {"filestore": {}}}}
        defaults = {"archival": {"history": {"state": "enabled", "URI": "file:///archive"}}}
        additional = {"log": {"format": "text", "stdout": False}, "global": {"memoryLimitBytes": 2**32}}
        additional["services"] = {"frontend": {"rpc": {"webUIURL": "https://${UI}/"}}}
        values = {"archival": archival, "namespaceDefaults": defaults, "config": {"additional": additional}}
        values["additionalEnv"] = [{"name": "UI", "value": "ui.example"}]
        config = self.configured(rendered("--set", HOST, "--set-json", json.dumps({"server": values})), "frontend")
        self.assertEqual((config["archival"], config["namespaceDefaults"]), (archival, defaults))
        self.assertEqual(config["log"], {"format": "text", "stdout": False, "level": "info"})
        self.assertEqual(config["global"]["memoryLimitBytes"], 2**32)
        rpc = config["services"]["frontend"]["rpc"]
        self.assertEqual((rpc["webUIURL"], rpc["grpcPort"]), ("https://ui.example/", 7233))

    def test_the_server_and_the_job_run_the_password_command(self):
        def objects(command):
            return rendered("--set", HOST, "--set-json", f"{STORES}.default.sql.passwordCommand={json.dumps(command)}")

        command = {"command": "echo", "args": ["a/b"], "timeout": "5s"}
        sql = self.configured(objects(command), "history")["persistence"]["datastores"]["default"]["sql"]
        self.assertEqual((sql["passwordCommand"], sql.get("password")), (command, None))
        self.assertIn("schema setup postgres://temporal:a%2Fb@db:5432/temporal", self.prepared(objects(command)))
        for program, said in [("false", "has failed"), ("true", "printed no password")]:
            job = named(objects({"command": program}), "Job", "-schema")
            self.assertIn(f"the password command {program} {said}", self.entered(job, "true", fails=True))

    def test_a_witness_needs_no_database(self):
        objects = rendered(*THREE, "currentCluster=witness")
        kinds = sorted(read["kind"] for read in objects)
        self.assertEqual(kinds, ["ConfigMap", "Deployment", "PersistentVolumeClaim", "Service"])
        self.certificates()
        file = self.folder / "witness.yaml"
        file.write_text(self.moved(named(objects, "ConfigMap", "-witness")["data"]["witness.yaml"]))
        run(meridian(), "validate-config", file)
        self.assertEqual(yaml.safe_load(file.read_text())["witness"]["members"], ["east", "west"])

    def test_mysql_has_its_port_and_password(self):
        store = f"{STORES}.default.sql"
        objects = rendered("--set", f"{HOST},{store}.driver=mysql8,{store}.existingSecret=login")
        sql = self.configured(objects, "history")["persistence"]["datastores"]["default"]["sql"]
        self.assertEqual((sql["connectAddr"], sql["password"]), ("db:3306", "login/password"))
        self.assertIn("schema setup mysql://temporal:login%2Fpassword@db:3306/temporal", self.prepared(objects))

    def test_cassandra_and_a_search_engine_are_prepared_and_configured(self):
        authority = str(self.folder / "ca.pem")
        cassandra = {"hosts": ["one", "two"], "user": "me", "existingSecret": "ring", "datacenter": "east"}
        cassandra["tls"] = {"enabled": True, "caFile": authority}
        search = {"host": "search", "index": "runs", "secondaryIndex": "next", "caFile": authority}
        search |= {"user": "you", "existingSecret": "index"}
        stores = {"default": {"driver": "cassandra", "cassandra": cassandra}, "visibility": {"elasticsearch": search}}
        objects = rendered("--set", "server.allowNoAuth=true", "--set-json", f"{STORES}={json.dumps(stores)}")
        persistence = self.configured(objects, "history")["persistence"]
        self.assertEqual(persistence["datastores"]["default"]["cassandra"]["password"], "ring/password")
        for key, index in [("visibilityStore", "runs"), ("secondaryVisibilityStore", "next")]:
            store = persistence["datastores"][persistence[key]]["elasticsearch"]
            self.assertEqual((store["indices"]["visibility"], store["password"]), (index, "index/password"))
            self.assertIn(f"https://you:index%2Fpassword@search:9200/{index}?caFile=", self.prepared(objects))
        keyspace = "cassandra://me:ring%2Fpassword@one:9042,two:9042/temporal?datacenter=east&tls=true"
        self.assertIn(f"schema setup --replicas 3 {keyspace}", self.prepared(objects))

    def entered(self, workload, program, **options):
        """What the entry point of a pod prints if `meridian` is this script. A secret's value is `NAME/KEY`."""
        (container,) = workload["spec"]["template"]["spec"]["containers"]
        environment = {"PATH": f"{self.folder}:{os.environ['PATH']}", "TMPDIR": str(self.folder)}
        for variable in container["env"]:
            secret = variable.get("valueFrom", {}).get("secretKeyRef")
            value = f"{secret['name']}/{secret['key']}" if secret else variable.get("value", "10.0.0.1")
            environment[variable["name"]] = self.moved(value)
        (self.folder / "meridian").write_text(f"#!/bin/sh\n{program}\n")
        (self.folder / "meridian").chmod(0o755)
        return run(REPOSITORY / "deploy/container/entrypoint", *container.get("args", []), env=environment, **options)

    def moved(self, text):
        return text.replace("/etc/meridian/", f"{self.folder}/")

    def prepared(self, objects):
        """The commands of the job that prepares the stores."""
        return self.entered(named(objects, "Job", "-schema"), 'echo "$* $MERIDIAN_STORE has no tables yet"')

    def configured(self, objects, component):
        """The configuration that a pod would have. The server accepts it, and uses every key."""
        (self.folder / "chart").mkdir(exist_ok=True)
        for file, text in named(objects, "ConfigMap", "-config")["data"].items():
            (self.folder / "chart" / file).write_text(self.moved(text))
        self.certificates()
        shown = self.folder / "shown.yaml"
        check = f'shift; cp "$TEMPORAL_SERVER_CONFIG_FILE_PATH" {shown}; {meridian()} validate-config {shown} "$@"'
        said = self.entered(named(objects, "Deployment", f"-{component}"), check)
        self.assertIn("a server can start with it", said)
        self.assertNotRegex(said, "is not a known key|has no effect on the server")
        return yaml.safe_load(shown.read_text())

    def certificates(self):
        """Secrets as the pods see them."""
        run(REPOSITORY / "deploy/tls/certificates.sh", self.folder)
        for section in ["frontend", "internode", "temporal", "temporal-ca"]:
            secret = self.folder / "tls" / section
            secret.mkdir(parents=True, exist_ok=True)
            for name, file in [("tls.crt", "a.pem"), ("tls.key", "a.key"), ("ca.crt", "ca.pem")]:
                (secret / name).write_bytes((self.folder / file).read_bytes())
            (secret / "gossip.key").write_text("0123456789abcdef" * 4)

    def test_two_installations_can_meet(self):
        known = {}
        for name in ["east", "west"]:
            config = named(rendered(*PAIR, f"currentCluster={name}"), "ConfigMap", "-config")["data"]["template.yaml"]
            metadata = yaml.safe_load(config)["clusterMetadata"]
            self.assertEqual(metadata["currentClusterName"], name)
            known |= metadata["clusterInformation"]
        self.assertEqual(
            {name: cluster["initialFailoverVersion"] for name, cluster in known.items()}, {"east": 1, "west": 2}
        )
        declared = yaml.safe_load(config)["deployment"]["clusters"]
        self.assertEqual(declared, [{"name": name, "address": f"temporal.{name}.example:7233"} for name in known])

    def test_each_service_keeps_all_processes_but_one(self):
        objects = rendered("--set", HOST, "--set", "server.history.podDisruptionBudget.minAvailable=2")
        for service in SERVICES:
            budget = named(objects, "PodDisruptionBudget", f"-{service}")["spec"]
            budget.pop("selector")
            self.assertEqual(budget, {"minAvailable": 2} if service == "history" else {"maxUnavailable": 1})

    def test_pods_spread_over_zones(self):
        objects = rendered(*THREE, "currentCluster=east") + rendered(*THREE, "currentCluster=witness")
        for workload in (read for read in objects if "template" in read.get("spec", {})):
            pod = workload["spec"]["template"]
            zones, _ = pod["spec"]["topologySpreadConstraints"]
            self.assertEqual(zones["topologyKey"], "topology.kubernetes.io/zone")
            self.assertLessEqual(zones["labelSelector"]["matchLabels"].items(), pod["metadata"]["labels"].items())

    def test_only_the_static_configuration_restarts_pods(self):
        def deployments(*arguments):
            return [read for read in rendered("--set", HOST, *arguments) if read["kind"] == "Deployment"]

        limit = 'server.dynamicConfig={"frontend.rps": [{"value": 5}]}'
        self.assertEqual(deployments("--set-json", limit), deployments())
        self.assertNotEqual(deployments("--set", "server.config.logLevel=debug"), deployments())

    def test_an_unknown_key_is_refused_in_every_section(self):
        def sections(values, path):
            for key, below in values.items():
                if isinstance(below, dict) and key not in FOREIGN:
                    yield f"{path}/{key}"
                    yield from sections(below, f"{path}/{key}")

        paths = list(sections(yaml.safe_load((CHART / "values.yaml").read_text()), ""))
        unknown = [f"{path[1:].replace('/', '.')}.unknown=1" for path in paths]
        said = run(tool("helm"), "template", "prod", CHART, "--set", ",".join(unknown), fails=True)
        self.assertEqual([path for path in paths if f"at '{path}': additional properties" not in said], [])

    def test_a_quorum_that_cannot_work_is_refused(self):
        for values, said in [
            ("witnesses=null", "need a quorum: three clusters, or two and a witness"),
            ("witnesses[0].name=west", "clusters and witnesses: west is there twice"),
            ("policies.shop.order={witness}", "policies.shop.order: witness is not in clusters"),
            ("policies.shop.mode=recommend", "policies.shop.durability: remote needs mode automatic"),
            ("policies.shop.retruns=true", "retruns"),
            ("policies.bills.returns=true", "/policies/bills"),
        ]:
            with self.subTest(values=values):
                arguments = [*THREE, f"currentCluster=east,{values}"]
                self.assertIn(said, run(tool("helm"), "template", "prod", CHART, *arguments, fails=True))

    def test_what_is_open_by_accident_is_refused_and_each_opt_out_reaches_the_server(self):
        database, tokens = f"{STORES}.default.sql.host=db", "server.config.authorization"
        mtls = f"{database},server.tls.frontend.secret=tls"
        groups = f"{tokens}.authorizer=default,{tokens}.claimMapper=default,{tokens}.groupPermissions.ops={{a:read}}"
        groups += f",{tokens}.jwtKeyProvider.keySourceURIs={{keys}},{tokens}.issuer=i,server.layout=single-process"
        for values, opt_out in [
            (database, "server.allowNoAuth=true"),
            (f"{mtls},server.tls.frontend.requireClientAuth=false", "server.allowNoAuth=true"),
            (mtls, "server.tls.internode.allowOpen=true"),
            (f"{database},{groups}", "server.config.additional.global.allowAnyAudience=true"),
        ]:
            with self.subTest(values):
                self.assertIn(opt_out, run(tool("helm"), "template", "prod", CHART, "--set", values, fails=True))
                self.configured(rendered("--set", f"{values},{opt_out}"), "server" if groups in values else "history")
        witness = [*THREE, "currentCluster=witness,server.tls.frontend.secret="]
        self.assertIn("allowNoAuth", run(tool("helm"), "template", "prod", CHART, *witness, fails=True))
        self.assertIn("TEMPORAL_ALLOW_NO_AUTH", json.dumps(rendered(*witness, "--set", "server.allowNoAuth=true")))

    def test_no_object_has_a_key_twice(self):
        for place in ["east", "witness"]:
            text = run(tool("helm"), "template", "prod", CHART, *THREE, f"currentCluster={place}")
            for document in (it for it in yaml.compose_all(text) if isinstance(it, yaml.MappingNode)):
                keys = [key.value for key, _ in document.value]
                self.assertCountEqual(keys, set(keys))

    def test_bad_values_are_named(self):
        for values, said in [
            ("web.enabled=true", "server.config.persistence.default.sql.host is missing"),
            (f"{HOST},currentCluster=c", "currentCluster: c is not in clusters"),
            (f"{HOST},clusters[0].name=active,clusters[1].name=active", "clusters: active is there twice"),
            (f"{HOST},server.config.numHistoryShards=many", "/server/config/numHistoryShards"),
            (f"{HOST},servre.replicaCount=1", "servre"),
            (f"{HOST},server.tls.frontend.secretName=s", "secretName"),
            (f"{HOST},server.tls.fronted.secret=s", "fronted"),
            (f"{HOST},server.TLS.frontend.secret=s", "TLS"),
            (f"{HOST},server.frontend.tls.secret=s", "/server/frontend"),
            (f"{STORES}.default.driver=cassandra", "Cassandra needs a visibility store"),
            (f"{STORES}.default.driver=cassandra,{STORES}.visibility.elasticsearch.host=s", "hosts is missing"),
            (f"{STORES}.default.sql.driver=sqlite", "SQLite needs server.layout: single-process"),
            (f"{HOST},server.config.notifications[0].uri=https://h", "uri"),
            (f"{HOST},server.config.audit.calls=all", "/server/config/audit"),
            (f"{HOST},server.history.service.port=1", "/server/history/service"),
            (f"{HOST},server.config.authorization.issuer=i", "authorization.issuer would have no effect"),
            (f"{HOST},web.insecureUseClusterCertificate=true", "/web/insecureUseClusterCertificate"),
            (f"{HOST},server.tls.internode.secret=s", "server.tls.internode.serverName is missing"),
        ]:
            with self.subTest(values=values):
                self.assertIn(said, run(tool("helm"), "template", "prod", CHART, "--set", values, fails=True))


if __name__ == "__main__":
    unittest.main()
