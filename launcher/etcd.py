"""A real etcd, and the settings of the members that use it."""

import shutil
from collections.abc import Sequence
from pathlib import Path

from launcher.ports import free_port
from launcher.programs import Program, path_of, start_listening


class Etcd(Program):
    """One etcd member, whose data in `folder` survives a restart."""

    def __init__(self, folder: Path, *extra: str, scheme: str = "http") -> None:
        self._binary = path_of("etcd")
        self._choose_ports()
        self._folder, self._extra, self._scheme = folder, extra, scheme

    @property
    def endpoint(self) -> str:
        return f"127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start the member; only its first start may switch to other ports."""
        is_first = not (self._folder / "data").exists()
        self._process = start_listening(
            self._command,
            move=self._move if is_first else None,
            prefix=self.prefix,
            log=self.log,
        )

    def member_settings(self, name: str, replicas: int) -> dict[str, str]:
        """Return the settings of a cluster member, except for its object store."""
        return {
            "common.instance_id": name,
            "common.replication_factor": str(replicas),
            "common.ring.kvstore.store": "etcd",
            "common.ring.kvstore.etcd.endpoints": f"[{self.endpoint}]",
            "server.grpc_listen_port": str(free_port()),
        }

    def _choose_ports(self) -> None:
        self.port, self._peer_port = free_port(), free_port()

    def _move(self) -> None:
        self._choose_ports()
        shutil.rmtree(self._folder / "data", ignore_errors=True)

    def _command(self) -> tuple[Sequence[str], int]:
        client = f"{self._scheme}://{self.endpoint}"
        peer = f"http://127.0.0.1:{self._peer_port}"
        command = [
            self._binary,
            "--name=m",
            f"--data-dir={self._folder}/data",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=m={peer}",
            "--log-level=error",
            *self._extra,
        ]
        return command, self.port
