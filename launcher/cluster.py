"""A whole cluster on one machine: etcd, MinIO, memcached and members with tenancy."""

import contextlib
import fcntl
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Self

from launcher.etcd import Etcd
from launcher.member import READY_S_MAX, Member
from launcher.memcached import Memcached
from launcher.minio import Minio
from launcher.ports import is_free
from launcher.programs import Program, StartFailed

BUCKET = "logs"
REPLICAS = 3

_DETACHED = ("setsid", "setpriv", "--pdeathsig", "TERM")
"""Keeps Ctrl-C from a server, so that etcd outlasts the members; and ends the server if
this process is killed."""


class LocalCluster:
    """A context manager that starts everything, and stops it cleanly.

    Args:
        folder: keeps the data and the logs between runs.
        first_port: the HTTP port of the first member; 0 for free ports.
        settings: further settings of all members.

    Raises: StartFailed, TimeoutError.
    """

    def __init__(
        self,
        folder: Path,
        count: int,
        *,
        first_port: int = 0,
        settings: Mapping[str, str] | None = None,
    ) -> None:
        self.folder = folder = folder.absolute()
        self.replicas = REPLICAS if count >= REPLICAS else 1
        self.etcd, self.minio = Etcd(folder / "etcd"), Minio(folder / "minio")
        self.memcached = Memcached()
        self.servers: dict[str, Program] = {
            "etcd": self.etcd,
            "minio": self.minio,
            "memcached": self.memcached,
        }
        shared = self.minio.settings(BUCKET) | self.memcached.settings()
        shared |= {"auth_enabled": "true", **(settings or {})}
        self.members: dict[str, Member] = {}
        for at, name in enumerate(f"member-{n}" for n in range(1, count + 1)):
            own = self.etcd.member_settings(name, self.replicas) | shared
            port = first_port and first_port + at
            self.members[name] = Member(own, folder / name, port=port)
        prefix = _DETACHED if _can_detach() else ()
        for name, server in self.servers.items():
            server.prefix, server.log = prefix, folder / f"{name}.log"
        for member in self.members.values():
            member.prefix = prefix
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            self._claim_folder(stack)
            stack.callback(self._stop)
            self.start_stopped()
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def stopped(self) -> list[str]:
        """Return the names of the processes that do not run."""
        processes = self.servers | self.members
        return [name for name, each in processes.items() if not each.is_running]

    def start_stopped(self) -> None:
        """Start whatever does not run, and wait until those members are ready."""
        stopped = self.stopped()
        for name in stopped:
            if name in self.servers:
                self.servers[name].start()
        if "minio" in stopped:
            self.minio.new_bucket(BUCKET)
        members = [self.members[name] for name in stopped if name in self.members]
        for member in members:
            member.directory.mkdir(exist_ok=True)
            member.launch()
        for member in members:
            member.wait_ready(READY_S_MAX + 10 * len(members))

    def _claim_folder(self, stack: contextlib.ExitStack) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        lock = stack.enter_context((self.folder / "lock").open("w"))
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise StartFailed(f"a cluster already runs in {self.folder}") from None
        if extra := {each.name for each in self.folder.glob("member-*")} - {
            *self.members
        }:
            raise StartFailed(
                f"{self.folder} has the data of {', '.join(sorted(extra))}, which "
                "queries would miss; raise --nodes, or choose another --data-dir"
            )
        for member in self.members.values():
            if not is_free(member.port):
                raise StartFailed(
                    f"port {member.port} is in use; choose another --port"
                )

    def _stop(self) -> None:
        running = [each for each in self.members.values() if each.process is not None]
        for member in running:
            assert member.process is not None
            member.process.send_signal(signal.SIGTERM)
            member.process.send_signal(signal.SIGCONT)
        for member in running:
            with contextlib.suppress(subprocess.TimeoutExpired):  # it was killed then
                member.wait()
        for server in self.servers.values():
            server.terminate()


def _can_detach() -> bool:
    """Whether _DETACHED works; BusyBox and old systems lack `--pdeathsig`."""
    try:
        subprocess.run([*_DETACHED, "true"], check=True, capture_output=True)
    except OSError, subprocess.CalledProcessError:
        return False
    return True
