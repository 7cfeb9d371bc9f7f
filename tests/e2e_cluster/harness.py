"""A cluster of real processes with a real etcd, which tests can kill and freeze.

Processes share a directory as their object store. Writers push unique lines, retry
as a normal client does, and record which lines were acknowledged.
"""

import contextlib
import datetime as dt
import http.client
import json
import os
import random
import signal
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Self
from urllib.parse import urlencode

from e2e.harness import Api
from fakes.etcd_server import EtcdServer
from fakes.waiting import until

from bench.support.server import Server
from launcher.ports import free_port
from launcher.programs import freeze

READY_S_MAX = 120.0
RETRY_S = 0.1
RETRIES_S_MAX = 60.0
NS_PER_S = 1_000_000_000
REASONS_MAX = 5
REASON_CHARS_MAX = 400
WITH_INGESTER = {"all", "write", "ingester"}

# Short timeouts, so that tests need not wait long for a failover.
QUICK = {
    "common.ring.heartbeat_period": "500ms",
    "common.ring.heartbeat_timeout": "4s",
    "common.ring.kvstore.etcd.dial_timeout": "1s",
    "ingester_client.remote_timeout": "2s",
}
# Otherwise a small tenant has three ingesters, and a fourth may get no line.
ON_ALL_INGESTERS = {"limits_config.ingestion_tenant_shard_size": "0"}


class Node(Server):
    """One process of a cluster.

    Attributes:
        skew_s: how far its wall clock is ahead of the other processes.
    """

    skew_s = 0

    def __init__(self, cluster: Cluster, name: str, settings) -> None:
        self.name = name
        folder = cluster.folder / name
        folder.mkdir()
        super().__init__(
            {
                **cluster.settings,
                "common.instance_id": name,
                "server.grpc_listen_port": str(free_port()),
                **settings,
            },
            directory=folder,
        )
        self.spawned_s = 0.0

    @property
    def has_ingester(self) -> bool:
        return self.settings["target"] in WITH_INGESTER

    def spawn(self) -> None:
        """Start the process without waiting until it is ready."""
        self.spawned_s = time.time()
        self.launch()

    def wait_ready(self, seconds=READY_S_MAX) -> None:
        super().wait_ready(seconds)

    def status(self):
        """Return `/ring` as JSON."""
        with self.api() as api:
            headers = {"Accept": "application/json"}
            return json.loads(api.request("GET", "/ring", headers=headers).body)

    def ring(self):
        """Return this process's view of the ingester ring, keyed by ingester name."""
        return {shard["id"]: shard for shard in self.status()["shards"]}

    def post_to_ring(self, **form: str) -> None:
        with self.api() as api:
            headers = {"Content-Type": "application/x-www-form-urlencoded"}
            body = urlencode(form).encode()
            response = api.request("POST", "/ring", body=body, headers=headers)
        assert response.status == 302, response

    def metric(self, name: str) -> float:
        with self.api() as api:
            return api.metric(name)

    def sees(self, other: Node) -> bool:
        """Whether this node sees `other` as ACTIVE.

        The last heartbeat of `other` must be newer than the start of its process.
        """
        shard = self.ring().get(other.name)
        if shard is None or shard["state"] != "ACTIVE":
            return False
        beat = dt.datetime.fromisoformat(shard["timestamp"])
        return beat.timestamp() > other.spawned_s + other.skew_s

    def pause(self) -> None:
        freeze(self.pid)

    def resume(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGCONT)

    def api(self) -> Api:
        return Api(self.port)

    def reason_not_ready(self) -> str:
        try:
            with self.api() as api:
                return api.get("/ready").text
        except OSError as error:
            return str(error)


class Cluster:
    """A context manager for an etcd and the processes that share it."""

    def __init__(self, folder: Path, **settings: str) -> None:
        self.folder = folder
        (folder / "etcd").mkdir()
        self.etcd = EtcdServer(folder / "etcd")
        self.nodes: dict[str, Node] = {}
        self.settings = {
            "common.replication_factor": "3",
            "common.ring.kvstore.store": "etcd",
            "common.storage.filesystem.chunks_directory": str(folder / "chunks"),
            **QUICK,
            **settings,
        }

    def add(self, *names: str, target: str = "all", **settings: str) -> list[Node]:
        """Start processes with the same target, and wait for the cluster to settle."""
        nodes = [self.spawn(name, target=target, **settings) for name in names]
        self.settle()
        return nodes

    def spawn(self, name: str, *, target: str = "all", **settings: str) -> Node:
        """Add and start a process, without waiting until it is ready."""
        node = self.nodes[name] = Node(self, name, {**settings, "target": target})
        node.spawn()
        return node

    def restart(self, node: Node) -> None:
        """Start a stopped process, and wait for the cluster to settle."""
        node.spawn()
        self.settle()

    def settle(self) -> None:
        """Wait until all running processes are ready and see each ingester ACTIVE."""
        running = [node for node in self.nodes.values() if node.process is not None]
        for node in running:
            node.wait_ready()
        for node in running:
            for other in running:
                if other.has_ingester:
                    until(lambda a=node, b=other: a.sees(b), seconds=READY_S_MAX)

    def __enter__(self) -> Self:
        self.etcd.start()
        endpoints = f"[{self.etcd.endpoint}]"
        self.settings["common.ring.kvstore.etcd.endpoints"] = endpoints
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes.values():
            if node.process is not None:
                node.resume()
                node.kill()
        self.etcd.stop()

    def heal(self) -> None:
        """Start or resume etcd and every process."""
        if not self.etcd.is_running:
            self.etcd.start()
        for node in self.nodes.values():
            if node.process is None:
                node.spawn()
            node.resume()
        self.settle()

    def remove(self, node: Node) -> None:
        """Kill a process permanently."""
        node.kill()
        del self.nodes[node.name]


class Load:
    """Threads that push to and query some processes until they are stopped.

    Attributes:
        sent: the (timestamp ns, line) pairs that were sent.
        acked: the pairs that were acknowledged.
        pushes_s: how long each acknowledged attempt took.
        refused: statuses of attempts that were not acknowledged.
        reasons: error messages of pushes and queries that got a 500.
        queries: statuses of queries; 0 if there was no response.
        queries_s: how long each query took.
    """

    def __init__(
        self, nodes, *, writers=3, sends_queries=True, rest_s=0.01, seed=0
    ) -> None:
        self._nodes = nodes
        self._rest_s = rest_s
        self._stopping = threading.Event()
        self._lock = threading.Lock()
        self.start_ns = time.time_ns()
        self.selector = f'{{test="{self.start_ns}"}}'
        self.sent = set()
        self.acked = set()
        self.pushes_s = []
        self.refused = Counter()
        self.reasons = []
        self.given_up = 0
        self.queries = Counter()
        self.queries_s = []
        self.wrong = []
        self._threads = [
            threading.Thread(target=self._write, args=(n, seed), daemon=True)
            for n in range(writers)
        ]
        if sends_queries:
            self._threads.append(threading.Thread(target=self._query, daemon=True))

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join(RETRIES_S_MAX + 30)
            assert not thread.is_alive()

    def acked_count(self) -> int:
        with self._lock:
            return len(self.acked)

    def acknowledged(self) -> set[tuple[int, str]]:
        """Return the entries that were acknowledged so far."""
        with self._lock:
            return set(self.acked)

    def found(self, node: Node) -> list[tuple[int, str]]:
        """Query a process for all lines that this load has pushed."""
        with node.api() as api:
            end_ns = time.time_ns() + NS_PER_S
            return api.lines(self.selector, start_ns=self.start_ns, end_ns=end_ns)

    def wait_for_pushes(self, lines: int = 300) -> None:
        """Wait until this many more lines are acknowledged."""
        wanted = self.acked_count() + lines
        until(lambda: self.acked_count() >= wanted)

    def wait_for_queries(self, queries: int = 3) -> None:
        """Wait until this many more queries have succeeded."""
        wanted = self.queries[200] + queries
        until(lambda: self.queries[200] >= wanted)

    def _write(self, number: int, seed: int) -> None:
        rng = random.Random(f"{seed}/{number}")
        while not self._stopping.is_set():
            streams = _lines(rng, number, str(self.start_ns))
            pairs = {pair for _, found in streams for pair in found}
            with self._lock:
                self.sent |= pairs
            self._push_with_retries(streams, pairs, rng)
            time.sleep(self._rest_s)

    def _push_with_retries(self, streams, pairs, rng) -> None:
        """Retry the push at random processes, as clients do."""
        deadline = time.monotonic() + RETRIES_S_MAX
        while time.monotonic() < deadline:
            node = rng.choice(self._nodes)
            begin = time.monotonic()
            status, text = _pushed(node, streams)
            elapsed_s = time.monotonic() - begin
            with self._lock:
                if status == 204:
                    self.acked |= pairs
                    self.pushes_s.append(elapsed_s)
                    return
                self.refused[status] += 1
                self._note_reason(node, status, text)
            if self._stopping.is_set():
                break
            time.sleep(RETRY_S)
        self.given_up += 1

    def _query(self) -> None:
        rng = random.Random(1)
        while not self._stopping.is_set():
            node = rng.choice(self._nodes)
            with self._lock:
                acknowledged = len(self.acked)
            begin = time.monotonic()
            status, count = self._counted(node)
            elapsed_s = time.monotonic() - begin
            self.queries[status] += 1
            self.queries_s.append(elapsed_s)
            if status == 200 and count < acknowledged:
                self.wrong.append((acknowledged, count))
            time.sleep(0.2)

    def _counted(self, node: Node) -> tuple[int, int]:
        """Query the number of lines; return the status and the count."""
        try:
            with Api(node.port) as api:
                end_ns = time.time_ns() + NS_PER_S
                seconds = (end_ns - self.start_ns) // NS_PER_S + 1
                response = api.get(
                    "/loki/api/v1/query",
                    query=f"sum(count_over_time({self.selector}[{seconds}s]))",
                    time=end_ns,
                )
        except OSError, http.client.HTTPException:
            return 0, 0
        if response.status != 200:
            with self._lock:
                self._note_reason(node, response.status, response.text)
            return response.status, 0
        result = json.loads(response.body)["data"]["result"]
        return 200, int(result[0]["value"][1]) if result else 0

    def _note_reason(self, node: Node, status: int, text: str) -> None:
        if status == 500 and len(self.reasons) < REASONS_MAX:
            text = text.strip()[:REASON_CHARS_MAX]
            self.reasons.append(f"{time.time():.3f} {node.name}: {text}")


def _pushed(node: Node, streams) -> tuple[int, str]:
    try:
        with Api(node.port) as api:
            response = api.push(streams)
            return response.status, response.text
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)


def _lines(rng: random.Random, writer: int, test: str):
    now_ns = time.time_ns()
    return [
        (
            {"test": test, "writer": str(writer), "stream": str(number)},
            [
                (now_ns + n, f"{writer}/{number}/{n} {rng.getrandbits(64):016x}")
                for n in range(rng.randint(1, 10))
            ],
        )
        for number in rng.sample(range(20), 3)
    ]


def percentile(values, share: float) -> float:
    """Return the quantile of `values` at `share`, a fraction from 0 to 1."""
    ordered = sorted(values)
    return ordered[min(int(len(ordered) * share), len(ordered) - 1)]


def check_found(load: Load, nodes) -> None:
    """Assert that each node returns every acknowledged line once, and no unsent one."""
    assert load.wrong == []
    for node in nodes:
        acknowledged = load.acknowledged()
        counts = Counter(load.found(node))
        assert [pair for pair, count in counts.items() if count > 1] == []
        assert acknowledged
        assert acknowledged - counts.keys() == set()
        assert counts.keys() - load.sent == set()
        found = f"{node.name} finds all {len(acknowledged)} acknowledged lines"
        print(f"{found}, each once")  # noqa: T201  # reports results in the test log


def check_ring(nodes) -> None:
    """Assert that all nodes see the same ring, and that no token has two owners."""
    rings = [
        {name: tuple(shard["tokens"]) for name, shard in node.ring().items()}
        for node in nodes
    ]
    assert all(ring == rings[0] for ring in rings)
    owned = Counter(token for tokens in rings[0].values() for token in tokens)
    assert owned
    assert max(owned.values()) == 1


def print_statistics(title: str, load: Load) -> None:
    """Print the statistics of a run to the test log."""
    figures = {
        "acknowledged lines": len(load.acked),
        "refused tries": dict(load.refused),
        "given up": load.given_up,
        "push p50 ms": round(percentile(load.pushes_s, 0.5) * 1000, 1),
        "push p99 ms": round(percentile(load.pushes_s, 0.99) * 1000, 1),
        "queries": dict(load.queries),
    }
    if load.queries_s:
        figures["slowest query ms"] = round(max(load.queries_s) * 1000)
    lines = [f"\n{title}: {figures}", *load.reasons]
    print("\n".join(lines))  # noqa: T201  # reports results in the test log
