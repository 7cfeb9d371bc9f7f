"""Run a server in namespaces and cgroups of its own, which end with it. Needs root.

Its network has no link to any other. What it writes to /etc, /opt, /run, /var/cache
and /var/lib is discarded, so an engine changes nothing of the machine's set-up.
"""

import contextlib
import os
import shlex
import subprocess
from pathlib import Path

from fakes.required import require
from fakes.waiting import until

CGROUPS = Path("/sys/fs/cgroup")
UNSHARE = "setpriv --pdeathsig KILL unshare -mnuip --fork --kill-child --mount-proc"
SET_UP = """
umount -R /sys/fs/cgroup
mount -t sysfs sysfs /sys
{cgroups}
for folder in /run /dev/shm /var/cache /var/lib; do
    mount -t tmpfs tmpfs $folder
done
for folder in /etc /opt; do
    mkdir -p /run/upper$folder /run/work$folder
    mount -t overlay overlay $folder \
        -o lowerdir=$folder,upperdir=/run/upper$folder,workdir=/run/work$folder
done
rm -f /etc/resolv.conf
echo nameserver 127.0.0.1 > /etc/resolv.conf
{ip} link set lo up
{server} &
wait $!
"""
"""The shell stays the first process, and so reaps the orphans of containers."""

VERSION_2 = """
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir /sys/fs/cgroup/engine
echo $$ > /sys/fs/cgroup/engine/cgroup.procs
"""


class Sandbox:
    """Runs a shell command in new namespaces, until `stack` is closed."""

    def __init__(self, stack, server, log, environment):
        groups = {
            controllers: stack.enter_context(_cgroup_below(parent))
            for controllers, parent in _parent_cgroups().items()
        }
        joins = [f"echo $$ > {group}/cgroup.procs" for group in groups.values()]
        set_up = SET_UP.format(
            cgroups=_mounts_of(groups), ip=require("ip"), server=server
        )
        enter = f"exec unshare --cgroup bash -ec {shlex.quote(set_up)}"
        self._log = log
        self._process = subprocess.Popen(
            [*UNSHARE.split(), "bash", "-ec", "\n".join([*joins, enter])],
            stdin=subprocess.DEVNULL,
            stdout=stack.enter_context(log.open("ab")),
            stderr=subprocess.STDOUT,
            env=environment,
        )
        stack.enter_context(self._process)
        stack.callback(self._process.kill)

    def check_running(self):
        assert self._process.poll() is None, (
            f"this machine runs no containers: {self._log.read_text()[-2000:]}"
        )

    def network_of(self, pid=1):
        """Return the prefix that runs a command in the network of an inner process."""
        return "nsenter", f"--net=/proc/{self._process.pid}/root/proc/{pid}/ns/net"


def _parent_cgroups():
    """Return where our cgroups go, by their controllers; the key of version 2 is ""."""
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    own = {
        controllers: CGROUPS / controllers.removeprefix("name=") / path.lstrip("/")
        for _, controllers, path in (line.split(":", 2) for line in lines)
    }
    if not (CGROUPS / "cgroup.controllers").exists():
        return {name: path for name, path in own.items() if name and path.exists()}
    # In version 2, a cgroup with processes cannot limit the memory of its children.
    for path in (own[""], *own[""].parents):
        control = path / "cgroup.subtree_control"
        if control.exists() and "memory" in control.read_text().split():
            return {"": path}
    raise AssertionError("this machine runs no containers: no cgroup delegates memory")


def _mounts_of(groups):
    if "" in groups:
        return VERSION_2
    lines = [f"mount -t tmpfs tmpfs {CGROUPS}"]
    for controllers in groups:
        folder = CGROUPS / controllers.removeprefix("name=")
        options = controllers.replace("name=", "none,name=")
        lines += [f"mkdir {folder}", f"mount -t cgroup -o {options} cgroup {folder}"]
    return "\n".join(lines)


@contextlib.contextmanager
def _cgroup_below(parent):
    group = parent / f"loki-py-tests-{os.getpid()}"

    def is_removed():
        for folder, _, _ in os.walk(group, topdown=False):
            with contextlib.suppress(OSError):  # its processes are still ending
                Path(folder).rmdir()
        return not group.exists()

    group.mkdir()
    try:
        for name in ("cpuset.cpus", "cpuset.mems"):
            if (parent / name).exists() and (group / name).exists():
                (group / name).write_text((parent / name).read_text())
        yield group
    finally:
        until(is_removed, f"{group} remains")
