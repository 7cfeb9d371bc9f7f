"""An etcd server for cluster benchmarks, and the settings for the cluster's members."""

import shutil
import socket
import subprocess
import time
from pathlib import Path
from typing import Self

from bench.ports import free_port

ETCD_S_MAX = 20.0


class Etcd:
    """A single etcd member with its data in `folder`; a context manager."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.endpoint = f"127.0.0.1:{free_port()}"
        self._process: subprocess.Popen | None = None

    def __enter__(self) -> Self:
        binary = shutil.which("etcd")
        if binary is None:
            raise SystemExit("etcd is not installed: apt-get install etcd-server")
        client, peer = f"http://{self.endpoint}", f"http://127.0.0.1:{free_port()}"
        command = [
            binary,
            "--name=m",
            f"--data-dir={self._folder}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=m={peer}",
            "--log-level=error",
        ]
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        self._process = subprocess.Popen(command, **quiet)
        host, _, port = self.endpoint.partition(":")
        deadline = time.perf_counter() + ETCD_S_MAX
        while True:
            try:
                socket.create_connection((host, int(port)), 1).close()
            except OSError:
                if time.perf_counter() > deadline or self._process.poll() is not None:
                    self._end()
                    raise TimeoutError("etcd does not listen") from None
                time.sleep(0.02)
            else:
                return self

    def __exit__(self, *_: object) -> None:
        self._end()

    def member_settings(self, name: str, replicas: int, chunks: Path) -> dict[str, str]:
        """Return the settings of a cluster member that stores packs in `chunks`."""
        return {
            "common.instance_id": name,
            "common.replication_factor": str(replicas),
            "common.ring.kvstore.store": "etcd",
            "common.ring.kvstore.etcd.endpoints": f"[{self.endpoint}]",
            "common.storage.filesystem.chunks_directory": str(chunks),
            "server.grpc_listen_port": str(free_port()),
        }

    def _end(self) -> None:
        self._process.kill()
        self._process.wait()
