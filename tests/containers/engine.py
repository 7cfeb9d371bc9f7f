"""A container engine of the tests' own, in a sandbox: Docker if it is there, or podman.

LOKI_PY_ENGINE chooses between `docker` and `podman`. The machine's engine is not used.
"""

import json
import os
import resource
import subprocess
from pathlib import Path

from containers.sandbox import Sandbox
from fakes.required import require
from fakes.waiting import until

from launcher.programs import FOLDERS, find

COMMAND_S_MAX = 1200
PODMAN_SETTINGS = """
[containers]
log_driver = "k8s-file"
default_ulimits = ["nofile={files}:{files}", "nproc=4096:4096"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
helper_binaries_dir = ["{prefix}/lib/podman", "{prefix}/libexec/podman", "{dns}"]
image_default_format = "v2s2"  # OCI's format has no health check
[network]
network_backend = "netavark"
firewall_driver = "nftables"
"""
ANY_IMAGE = '{"default": [{"type": "insecureAcceptAnything"}]}'


class Engine:
    """Call it with the arguments of `docker`; it returns their output.

    Args:
        folder: for settings and sockets, whose paths must be short.
        storage: for images and volumes; an overlay file system cannot hold them.
    """

    def __init__(self, stack, folder, storage):
        found = "docker" if find("dockerd") else "podman"
        self.name = os.environ.get("LOKI_PY_ENGINE", found)
        self._folder = folder
        address = f"unix://{folder}/socket"
        self.environment = {
            "PATH": os.pathsep.join([*os.get_exec_path(), *FOLDERS]),
            "HOME": str(folder),
            "TMPDIR": str(folder),
            "DOCKER_HOST": address,
            "DOCKER_BUILDKIT": "0",  # BuildKit asks a registry for its front end
            "BUILDAH_FORMAT": "docker",
            "PODMAN_IGNORE_CGROUPSV1_WARNING": "1",
        }
        command_of = {"docker": self._dockerd, "podman": self._podman_service}
        server = command_of[self.name](address, storage)
        self.sandbox = Sandbox(stack, server, folder / "log", self.environment)
        self.environment["CONTAINER_HOST"] = address
        until(self._responds, "the engine does not respond")

    def __call__(self, *arguments):
        done = self.attempt(*arguments)
        assert done.returncode == 0, (done.stdout + done.stderr)[-3000:]
        return done.stdout.strip()

    def attempt(self, command, *arguments):
        # Unlike Docker, podman gives a read-only container a writable /tmp.
        is_lax = (self.name, command) == ("podman", "run")
        options = ["--read-only-tmpfs=false"] if is_lax else []
        return self._run(self.name, command, *options, *arguments)

    def beside(self, *command, stdin=None):
        """Run one of the machine's programs where it reaches the containers."""
        return self._run(*self.sandbox.network_of(), *command, stdin=stdin)

    def inspect(self, name):
        return json.loads(self("inspect", name))[0]

    def log_of(self, name):
        done = self.attempt("logs", name)
        return done.stdout + done.stderr

    def address_of(self, name):
        (network,) = self.inspect(name)["NetworkSettings"]["Networks"].values()
        return network["IPAddress"]

    def is_healthy(self, name):
        if self.name == "podman":  # without systemd, it runs no checks on its own
            return self.attempt("healthcheck", "run", name).returncode == 0
        return self.inspect(name)["State"]["Health"]["Status"] == "healthy"

    def set_link(self, name, state):
        """Take a container's network link `down`, or bring it `up`."""
        inside = self.sandbox.network_of(self.inspect(name)["State"]["Pid"])
        self._run(*inside, "ip", "link", "set", "eth0", state).check_returncode()

    def clear(self):
        """Print the containers' logs; remove them, their volumes and their networks."""
        names = self("ps", "--all", "--format={{.Names}}").split()
        for name in names:
            print(f"--- {name}\n{self.log_of(name)[-3000:]}")  # noqa: T201
        # A container may use the network of an older one.
        names.sort(key=lambda name: self.inspect(name)["Created"], reverse=True)
        for name in names:
            self.attempt("stop", "-t", "0", name)
            self("rm", "--force", name)
        for name in self("volume", "ls", "--quiet").split():
            self("volume", "rm", name)
        self("network", "prune", "--force")

    def _run(self, *command, stdin=None):
        return subprocess.run(
            command,
            input=stdin or "",
            env=self.environment,
            capture_output=True,
            encoding="utf-8",
            timeout=COMMAND_S_MAX,
        )

    def _responds(self):
        self.sandbox.check_running()
        return self.attempt("ps").returncode == 0

    def _dockerd(self, address, storage):
        settings = self._folder / "daemon.json"
        settings.write_text(json.dumps({"exec-opts": ["native.cgroupdriver=cgroupfs"]}))
        return f"dockerd --config-file {settings} -H {address} --data-root '{storage}'"

    def _podman_service(self, address, storage):
        require("nft")
        settings = self._folder / "containers.conf"
        settings.write_text(
            PODMAN_SETTINGS.format(
                files=resource.getrlimit(resource.RLIMIT_NOFILE)[1],
                prefix=Path(require("podman")).parents[1],
                dns=Path(require("aardvark-dns")).parent,
            )
        )
        self.environment["CONTAINERS_CONF"] = str(settings)
        policy = self._folder / ".config/containers/policy.json"
        policy.parent.mkdir(parents=True)
        policy.write_text(ANY_IMAGE)
        options = f"--root '{storage}' --storage-driver overlay"
        return f"podman {options} system service --time 0 {address}"
