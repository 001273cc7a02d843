"""Runs the workloads of a rendered chart as Kubernetes would, without a container runtime.

Each pod has an address of its own, in a network without a way out. Each container has a read-only root with this
machine's /usr, the programs of its image and its volumes, and runs as the pod's user. So the configuration, commands
and environment are used exactly as they are rendered. A Service leads to the first pod that it selects.
"""

import base64
import contextlib
import os
import shlex
import subprocess
import unittest
from pathlib import Path

from machine import tool

from harness import PATIENCE, REPOSITORY, meridian, poll, postgres, run, start, temporary_folder


class Network:
    """A switch, which connects hosts."""

    def __init__(self, test):
        if os.geteuid():
            raise unittest.SkipTest("only root can give pods a network of their own")
        self.test, self.folder = test, temporary_folder(test)
        self.numbers = iter(range(1, 255))
        # The names that all places know, and the places.
        self.names, self.places = {}, []
        _, self.switch = self.namespace()
        run(*self.switch, tool("ip"), "link", "add", "name", "switch", "up", "type", "bridge")

    def namespace(self):
        """The process that holds a new network namespace, and what precedes a command that runs in it."""
        holder = start(self.test, self.folder, "unshare", "--net", "sleep", "infinity")
        path = Path(f"/proc/{holder.pid}/ns/net")
        poll("a network namespace", lambda: path.readlink() != Path("/proc/self/ns/net").readlink())
        return holder.pid, ["nsenter", f"--net={path}"]

    def host(self):
        """A new address, and what precedes a command that runs there."""
        number, (holder, within) = next(self.numbers), self.namespace()
        cable = f"link add name host{number} up master switch type veth peer name eth0 netns {holder}"
        run(*self.switch, tool("ip"), *cable.split())
        address = f"10.0.0.{number}"
        setup = f"address add {address}/24 dev eth0\nlink set eth0 up\nlink set lo up\n"
        run(*within, tool("ip"), "-batch", "-", input=setup)
        return address, within

    def publish(self):
        for place in self.places:
            names = self.names | place.names
            (place.folder / "hosts").write_text("".join(f"{address} {name}\n" for name, address in names.items()))


class Place:
    """A Kubernetes cluster with one installation. `public` is the host name of its load balancer."""

    def __init__(self, network, name, public, secrets):
        self.network, self.name, self.public, self.secrets = network, name, public, secrets
        self.folder = network.folder / name
        self.folder.mkdir()
        self.names, self.workloads = {}, {}
        network.places.append(self)

    def database(self, name, password):
        self.names[name], within = self.network.host()
        (self.folder / name).mkdir()
        postgres(self.network.test, self.folder / name, 5432, password, self.names[name], within)

    def install(self, objects):
        """As `helm upgrade --install`. It waits for hooks only."""
        of = {kind: [read for read in objects if read["kind"] == kind] for kind in ["ConfigMap", "Service"]}
        workloads = {read["metadata"]["name"]: read for read in objects if read["kind"] in ("Deployment", "Job")}
        for secret in (read for read in objects if read["kind"] == "Secret"):
            files = {file: base64.b64decode(data).decode() for file, data in secret["data"].items()}
            self.secrets.setdefault(secret["metadata"]["name"], files)
        self.network.publish()
        for name, workload in list(workloads.items()):
            if "helm.sh/hook" in workload["metadata"].get("annotations", {}):
                Pod(self, name, workloads.pop(name)["spec"]["template"]).start().finish()
        for config in of["ConfigMap"]:
            write(self.folder / "configMaps" / config["metadata"]["name"], config["data"])
        for name in list(self.workloads):
            if name not in workloads or workloads[name]["spec"]["template"] != self.workloads[name][0].template:
                for pod in self.workloads.pop(name):
                    pod.kill()
        new = []
        for name, workload in workloads.items():
            if name not in self.workloads:
                spec = workload["spec"]
                self.workloads[name] = [Pod(self, name, spec["template"]) for _ in range(spec.get("replicas", 1))]
                new += self.workloads[name]
        for service in of["Service"]:
            self.expose(service)
        self.network.publish()
        for pod in new:
            pod.start()

    def expose(self, service):
        spec = service["spec"]
        pod = next(pod for pod in self.pods() if spec["selector"].items() <= pod.labels.items())
        assert all(port["port"] == pod.port(port["targetPort"]) for port in spec["ports"])
        self.names[f"{service['metadata']['name']}.default.svc"] = pod.address
        if spec.get("type") == "LoadBalancer":
            self.network.names[self.public] = pod.address

    def pods(self, component=None):
        pods = [pod for pods in self.workloads.values() for pod in pods]
        return [pod for pod in pods if component in (None, pod.labels["app.kubernetes.io/component"])]

    def call(self, *command, **options):
        """As `kubectl exec` in a pod of the frontend, which also has `temporal` here."""
        pod = [*self.pods("frontend"), *self.pods("server")][0]
        container = {**pod.spec["containers"][0], "name": "tools", "image": "tools", "command": [*command], "args": []}
        return run(*pod.command(container), env=pod.environment(container), **options)


class Pod:
    def __init__(self, place, name, template):
        self.place, self.template = place, template
        self.spec, self.labels = template["spec"], template["metadata"]["labels"]
        self.address, self.within = place.network.host()
        self.folder = place.folder / f"{name}-{self.address}"
        self.folder.mkdir()
        self.user = self.spec["securityContext"]["runAsUser"]
        # A container may open its own output.
        (self.folder / "log").touch()
        os.chown(self.folder / "log", self.user, self.user)
        self.volumes = {volume["name"]: self.volume(volume) for volume in self.spec.get("volumes", [])}
        self.process = None

    def volume(self, volume):
        if "configMap" in volume:
            return self.place.folder / "configMaps" / volume["configMap"]["name"]
        folder = self.folder / volume["name"]
        if secret := volume.get("secret"):
            files = self.place.secrets[secret["secretName"]]
            write(folder, {item["path"]: files[item["key"]] for item in secret.get("items", [])} or files)
            return folder
        if claim := volume.get("persistentVolumeClaim"):
            folder = self.place.folder / "claims" / claim["claimName"]
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, self.user, self.user)
        return folder

    def start(self):
        """Starts the containers, each after the one before has succeeded. Only a pod's last may run for ever."""
        steps = []
        for container in self.spec.get("initContainers", []) + self.spec["containers"]:
            variables = [f"{name}={value}" for name, value in self.environment(container).items()]
            steps.append(shlex.join(["env", "-i", *variables, *self.command(container)]))
        # All its processes end with the first.
        alone = ["unshare", "--pid", "--fork", "--kill-child", "sh", "-c", " && ".join([*steps, "true"])]
        self.process = start(self.place.network.test, self.folder, *alone)
        return self

    def environment(self, container):
        environment = {"PATH": "/image:/usr/sbin:/usr/bin:/sbin:/bin"}
        for variable in container.get("env", []):
            source = variable.get("valueFrom")
            if not source:
                value = variable["value"]
            elif secret := source.get("secretKeyRef"):
                value = self.place.secrets[secret["name"]][secret["key"]]
            else:
                value = {"status.podIP": self.address}[source["fieldRef"]["fieldPath"]]
            environment[variable["name"]] = value
        return environment

    def command(self, container):
        server = {"meridian": meridian(), "entrypoint": REPOSITORY / "deploy/container/entrypoint"}
        client = {"temporal": tool("temporal")}
        images = {"meridian": server, "haproxy": {}, "tools": server | client}
        mounts = {f"/image/{name}": file for name, file in images[container["image"].split(":")[0]].items()}
        mounts |= {path: path for path in ["/usr", "/bin", "/lib", "/lib64", "/dev"] if Path(path).exists()}
        mounts["/etc/hosts"] = self.place.folder / "hosts"
        mounts |= {mount["mountPath"]: self.volumes[mount["name"]] for mount in container.get("volumeMounts", [])}
        root = self.folder / f"root-{container['name']}"
        (root / "proc").mkdir(parents=True, exist_ok=True)
        steps = [["mount", "--bind", "-o", "ro", root, root], ["mount", "-t", "proc", "proc", root / "proc"]]
        for path, source in mounts.items():
            target = root / path[1:]
            target.parent.mkdir(parents=True, exist_ok=True)
            if Path(source).is_file():
                target.touch()
            else:
                target.mkdir(exist_ok=True)
            steps.append(["mount", "--rbind", source, target])
        words = container.get("command", ["entrypoint"]) + container.get("args", [])
        words = [word.replace("$$", "$") for word in words]
        steps.append(["exec", "chroot", f"--userspec={self.user}:{self.user}", root, *words])
        script = " && ".join(shlex.join(map(str, step)) for step in steps)
        return [*self.within, "unshare", "--mount", "sh", "-c", script]

    def port(self, name):
        return next(port["containerPort"] for port in self.spec["containers"][0]["ports"] if port["name"] == name)

    def is_ready(self):
        """Whether its probes succeed."""
        assert self.process.poll() is None, self.log()
        for probe in (probe for name, probe in self.spec["containers"][0].items() if name.endswith("Probe")):
            if get := probe.get("httpGet"):
                url = f"http://{self.address}:{self.port(get['port'])}{get['path']}"
                look = ["curl", "--disable", "--fail", "--noproxy", "*", "--max-time", "10", url]
            else:
                look = ["bash", "-c", f": </dev/tcp/{self.address}/{self.port(probe['tcpSocket']['port'])}"]
            if subprocess.run([*self.within, *look], capture_output=True, check=False).returncode:
                return False
        return True

    def finish(self):
        """What the pod of a job has printed when it has succeeded."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(PATIENCE)
        assert self.process.returncode == 0, f"{self.folder.name} has not succeeded\n{self.log()}"
        return self.log()

    def kill(self):
        self.process.crash()

    def log(self):
        return (self.folder / "log").read_text()


def write(folder, files):
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (folder / f".{name}").write_text(text)
        (folder / f".{name}").replace(folder / name)
