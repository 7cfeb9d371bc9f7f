"""The processes under test: one on a directory, or three on MinIO."""

import contextlib
import json
import os
import signal
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from cluster.harness import Cluster, Node
from e2e.harness import Answer, Api, until
from fakes.memcached_server import MemcachedServer
from fakes.minio_server import MinioServer
from fakes.moved_clock import MovedClock
from store_model.buckets import Directory, S3Bucket
from store_model.entries import MINUTE_NS, SECOND_NS
from store_model.model import CANCEL_PERIOD_NS, DEFAULT_RETENTION_HOURS, DELETE_DELAY_NS

from bench.server import Server, tree_of

PROGRAM_VARIABLE = "LOKI_PY_PROGRAM"
"""Names the `loki-py` of another build to test."""

DELETE_SPREAD_S = 2
"""docs/deletion.md: every process of a cluster knows a request after this time."""

INDEX_SPREAD_NS = 40 * SECOND_NS
"""Queriers see the work of another process's compactor within 30 seconds."""


def settings_of(folder: Path) -> dict[str, str]:
    """Nothing happens unless the test asks for it, so a seed repeats its steps."""
    (folder / "overrides.yaml").write_text("")
    return {
        "auth_enabled": "true",
        "runtime_config.file": str(folder / "overrides.yaml"),
        "runtime_config.period": "100ms",
        "frontend.compress_responses": "false",
        "ingester.unordered_writes_window": "0s",
        "ingester.flush_check_period": "1h",
        "compactor.compaction_interval": "0s",
        "compactor.delete_request_cancel_period": f"{CANCEL_PERIOD_NS // MINUTE_NS}m",
        "compactor.retention_delete_delay": f"{DELETE_DELAY_NS // MINUTE_NS}m",
        "limits_config.retention_period": f"{DEFAULT_RETENTION_HOURS}h",
    }


def request(node: Server, tenant: str, method: str, path: str, **options) -> Answer:
    """Send one request, which must succeed."""
    with Api(node.port, tenant) as api:
        answer = api.request(method, path, **options)
    assert answer.status < 300, f"{method} {path}: {answer.status} {answer.text}"
    return answer


@dataclass
class Deployment:
    """Processes that share a bucket, a clock and a file of overrides."""

    folder: Path
    clock: MovedClock
    nodes: list[Server]
    bucket: Directory | S3Bucket
    cluster: Cluster | None = None

    def start(self) -> None:
        """Start the processes that do not run."""
        for node in self.nodes:
            if node.process is None:
                # Another build must not import the package of the working directory.
                node.prefix = (*self.clock.prefix, "PYTHONSAFEPATH=1")
                with contextlib.suppress(TimeoutError):
                    node.start(ready_s_max=-1 if self.cluster else 120)
        self._settle()

    def set_clock(self, now_ns: int) -> None:
        self.clock.set(now_ns)
        self._settle()

    def advance_clock(self, now_ns: int) -> None:
        self.clock.advance(now_ns - self.clock.now_ns())
        self._settle()

    def set_overrides(self, overrides: Mapping[str, object]) -> None:
        """Replace the file, and wait until every process has read it."""
        temporary = self.folder / "overrides.new"
        temporary.write_text(json.dumps({"overrides": overrides}) if overrides else "")
        temporary.replace(self.folder / "overrides.yaml")
        for node in self.nodes:
            for _ in range(2 if node.process else 0):  # one may have begun earlier
                before = _reloaded_s(node)
                until(lambda node=node, before=before: _reloaded_s(node) != before)

    def spread_deletes(self) -> None:
        if self.cluster:
            time.sleep(DELETE_SPREAD_S)

    def spread_index(self) -> None:
        """Let the time pass after which every querier has listed the index again."""
        if self.cluster:
            now_ns = self.clock.now_ns()
            self.clock.advance(INDEX_SPREAD_NS)
            self.clock.set(now_ns)  # the wall clock must stay within its minutes

    def local_files(self) -> Iterator[Path]:
        """Yield the files of all processes that are outside the bucket."""
        for node in self.nodes:
            for path in node.data.rglob("*"):
                if path.is_file() and not path.is_relative_to(node.data / "chunks"):
                    yield path

    def _settle(self) -> None:
        if self.cluster:
            for node in self.nodes:
                node.spawned_s = self.clock.now_ns() / 1e9  # wait for newer heartbeats
            self.cluster.settle()


def kill_with_children(node: Server) -> None:
    """Kill a process and its children, and wait until none of them can write."""
    children = list(tree_of(node.pid))[1:]
    node.kill()
    for pid in children:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        until(lambda pid=pid: _has_ended(pid))


def _has_ended(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2][1] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


def _reloaded_s(node: Server) -> float:
    with Api(node.port) as api:
        return api.metric("loki_runtime_config_last_reload_success_timestamp_seconds")


def _program() -> Path | None:
    name = os.environ.get(PROGRAM_VARIABLE)
    return Path(name) if name else None


@contextlib.contextmanager
def one_process(folder: Path) -> Iterator[Deployment]:
    with Server(settings_of(folder), directory=folder, program=_program()) as server:
        bucket = Directory(server.data / "chunks")
        try:
            yield Deployment(folder, MovedClock(folder, 0), [server], bucket)
        finally:
            if server.process is not None:
                kill_with_children(server)


@contextlib.contextmanager
def three_nodes(folder: Path) -> Iterator[Deployment]:
    """Replication factor 3, with etcd, memcached and MinIO."""
    with contextlib.ExitStack() as stack:
        minio = stack.enter_context(MinioServer(folder / "minio"))
        client = stack.enter_context(contextlib.closing(minio.client()))
        name = minio.new_bucket()
        memcached = MemcachedServer()
        memcached.start()
        stack.callback(memcached.kill)
        cache = "chunk_store_config.chunk_cache_config.memcached_client.addresses"
        settings = settings_of(folder) | minio.settings(name)
        settings |= {
            cache: memcached.address,
            # No process hangs here, and a busy machine must not look as if one did.
            "common.ring.heartbeat_timeout": "1m",
            "common.ring.kvstore.etcd.dial_timeout": "10s",
            "ingester_client.remote_timeout": "30s",
        }
        cluster = stack.enter_context(Cluster(folder, **settings))
        del cluster.settings["common.storage.filesystem.chunks_directory"]
        for each in "abc":
            node = cluster.nodes[each] = Node(cluster, each, {"target": "all"})
            node._program = _program() or node._program
        nodes = list(cluster.nodes.values())
        clock = MovedClock(folder, 0)
        yield Deployment(folder, clock, nodes, S3Bucket(client, name), cluster)
