"""Run the workloads of rendered manifests as containers, in place of a kubelet.

A pod gets its command, environment, volumes, user, restrictions and memory limit. A
Service is a DNS name of all its pods, ready or not.
"""

import ipaddress
import os
import re

NETWORK = "pods"
SUBNET = ipaddress.ip_network("10.99.0.0/24")
DOMAIN = "obs.svc.cluster.local"


class Pods:
    """The pods of one release.

    Args:
        secrets: the values of all Secrets, by key.
    """

    def __init__(self, engine, images, manifests, folder, secrets):
        self._engine = engine
        self._images = images
        self._manifests = manifests
        self._folder = folder
        self._secrets = secrets
        self._addresses = map(str, list(SUBNET.hosts())[100:])
        self._containers = {}
        engine("network", "create", f"--subnet={SUBNET}", NETWORK)

    def start(self):
        """Start all pods; the gateway is last, because it resolves names only once."""
        workloads = self._of_kind("StatefulSet") | self._of_kind("Deployment")
        for name in sorted(workloads, key=lambda name: name.endswith("gateway")):
            spec = workloads[name]["spec"]
            for number in range(spec["replicas"]):
                self._start(f"{name}-{number}", spec)

    def named(self, part):
        return [name for name in self._containers if part in name]

    def last_words_of(self, part):
        """Wait for the end of a pod that cannot run here, and return its log."""
        (name,) = self.named(part)
        del self._containers[name]
        self._engine("wait", name)
        return self._engine.log_of(name)

    def pass_probes(self):
        """Return whether all pods pass their HTTP probes; fail if one has ended."""
        for name, container in self._containers.items():
            assert self._engine.inspect(name)["State"]["Running"], name
            ports = {each["name"]: each["containerPort"] for each in container["ports"]}
            address = self._engine.address_of(name)
            for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
                if probe := container.get(kind, {}).get("httpGet"):
                    url = f"{address}:{ports[probe['port']]}{probe['path']}"
                    if self._engine.beside("curl", "-f", "-m", "10", url).returncode:
                        return False
        return True

    def _of_kind(self, kind):
        found = (each for each in self._manifests if each["kind"] == kind)
        return {each["metadata"]["name"]: each for each in found}

    def _start(self, name, workload):
        pod = workload["template"]["spec"]
        (container,) = pod["containers"]
        self._containers[name] = container
        self._images.provide(container["image"])
        address = next(self._addresses)
        variables = dict(self._variables_of(container, name, address))
        options = [f"--name={name}", f"--hostname={name}", f"--ip={address}"]
        options += [f"--network-alias={n}" for n in self._dns_names_of(name, workload)]
        options += [f"--env={key}={value}" for key, value in variables.items()]
        options += self._restrictions_of(pod, container)
        options += [
            self._mount(name, pod, m) for m in container.get("volumeMounts", [])
        ]
        arguments = [
            re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], each)
            for each in container.get("command", []) + container.get("args", [])
        ]
        if "command" in container:
            options.append(f"--entrypoint={arguments.pop(0)}")
        options += ["--detach", f"--network={NETWORK}"]
        self._engine("run", *options, container["image"], *arguments)

    def _variables_of(self, container, name, address):
        fields = {"metadata.name": name, "status.podIP": address}
        yield "AWS_EC2_METADATA_DISABLED", "true"
        for variable in container.get("env", []):
            match variable.get("valueFrom"):
                case {"fieldRef": {"fieldPath": path}}:
                    yield variable["name"], fields[path]
                case {"secretKeyRef": {"key": key}}:
                    yield variable["name"], self._secrets[key]
                case _:
                    yield variable["name"], variable["value"]

    def _dns_names_of(self, name, workload):
        labels = workload["template"]["metadata"]["labels"]
        for service, manifest in self._of_kind("Service").items():
            if manifest["spec"]["selector"].items() <= labels.items():
                yield f"{service}.{DOMAIN}"
                if service == workload.get("serviceName"):
                    yield f"{name}.{service}.{DOMAIN}"

    def _restrictions_of(self, pod, container):
        context = pod["securityContext"] | container["securityContext"]
        yield f"--user={context['runAsUser']}:{context['runAsGroup']}"
        yield f"--memory={container['resources']['limits']['memory'].rstrip('i')}"
        yield f"--stop-timeout={pod['terminationGracePeriodSeconds']}"
        yield from (f"--cap-drop={each}" for each in context["capabilities"]["drop"])
        if not context["allowPrivilegeEscalation"]:
            yield "--security-opt=no-new-privileges"
        if context["readOnlyRootFilesystem"]:
            yield "--read-only"

    def _mount(self, name, pod, mount):
        """Make a volume's folder, which is empty unless it is a ConfigMap."""
        folder = self._folder / name / mount["name"]
        folder.mkdir(parents=True)
        os.chown(folder, 0, pod["securityContext"]["fsGroup"])
        folder.chmod(0o2770)
        for volume in pod.get("volumes", []):
            if volume["name"] == mount["name"] and "configMap" in volume:
                source = self._of_kind("ConfigMap")[volume["configMap"]["name"]]
                for file, text in source["data"].items():
                    (folder / file).write_text(text)
        access = "ro" if mount.get("readOnly") else "rw"
        return f"--volume={folder}:{mount['mountPath']}:{access}"
