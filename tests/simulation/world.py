"""The state of one run, and the helpers that its steps share."""

import contextlib
import json
from collections import Counter
from collections.abc import Callable, Iterator
from functools import cached_property
from pathlib import Path

from fakes.memory_store import MemoryStore
from simulation.buckets import BucketReader
from simulation.entries import DAY_NS, HOUR_NS, ID, Entry
from simulation.history import Setup
from simulation.model import DeleteRequest, Retention, SizeLimit, TenantModel
from simulation.nodes import Node
from simulation.platform.network import Network
from simulation.platform.scheduler import SCHEDULER, Fiber, Process, Signal
from simulation.platform.services import ETCD, Etcd, Memcached
from simulation.servers import Response, Surroundings
from simulation.steps import NODES, TENANTS, NotPossible, Violation

from loki_py.config.loader import parse_config
from loki_py.config.schema import Config
from loki_py.storage.filesystem import FilesystemStore

DEFAULT_RETENTION_HOURS = 24
"""The default retention, which applies only while the overrides file is empty."""

TRUSTED_SKEW_NS = 2 * HOUR_NS
"""How far ahead a clock may be and still be trusted by a compactor.

The figure is from docs/reference/delete-requests.md.
"""

OUTAGE_S_MAX = 200

FIXED_SETTINGS = {
    "auth_enabled": "true",
    "lbac.enabled": "true",
    "otlp.grpc_listen_port": "0",
    "querier.worker_threads": "2",
    "limits_config.max_entries_limit_per_query": "0",
    "limits_config.max_query_length": "0s",
    "limits_config.reject_old_samples": "false",
    "limits_config.retention_period": f"{DEFAULT_RETENTION_HOURS}h",
}

ACCEPT_LOSS = b"loki-py accept-loss"


class World:
    """The nodes, their servers, and the model.

    Attributes:
        trace: what has happened, with its virtual time.
        reached: how often each step, fault and optimization took effect.
        factor: the replication factor that servers start with.
        is_calm: whether there was no fault or restart since the last recovery. While
            this is true, no request may fail.
        disturbances: counts the faults and restarts.
        ended_workers: counts the workers that a step has ended, which is no fault.
        is_healing: whether a recovery is ending all faults early.
        disturbers: the fibers of steps that caused a fault or restart and may still
            run.
        quiet_s: when the last fault, with its delayed messages and back-offs, is over.
        resumed_s: when a process last resumed after a pause or a time skip.
        weakest_factor: the lowest replication factor since the store was last healthy.
        lost_disks: the nodes that lost a disk since the store was last healthy.
        lost_s: the last time that disk losses exceeded what replication tolerates; None
            if no disk is a reason to report a loss.
        has_vanished: whether an object or a file is such a reason.
        mistyped: the tenant whose retention is written in minutes by mistake.
        skew_span_ns: the furthest that clocks have been behind and ahead.
        pushes_count: the number of pushes in flight.
        queries_count: the number of queries that were checked.
        live_entries: entries that were pushed rather than backfilled, so that an open
            tail must show them.
        foreign: the keys of objects that the store did not write and must not delete.
    """

    def __init__(self, setup: Setup, folder: Path, on_error: Callable) -> None:
        self.setup, self.folder = setup, folder
        self.trace: list[str] = []
        self.reached: Counter[str] = Counter()
        self.factor = self.weakest_factor = setup.factor
        self.is_calm = self.is_healing = self.are_overrides_empty = False
        self.queries_count = self.ended_workers = 0
        self.disturbances = self.pushes_count = self.overrides_emptied = 0
        self.disturbers: list[Fiber] = []
        self.lost_disks: set[str] = set()
        self.lost_s: float | None = None
        self.has_vanished = False
        self.live_entries: set[Entry] = set()
        self.open_tails: Counter[str] = Counter()
        self.shard_sizes = dict.fromkeys(TENANTS, "auto")
        self.foreign: set[str] = set()
        self.skew_span_ns = 0, 0
        self.mistyped = ""
        self.resumed_s = self.quiet_s = 0.0
        self.changed = Signal()
        self.background: list[Fiber] = []
        self.process = Process("operator")
        self.network = Network(self.reach)
        self.etcd = Etcd(self.network) if setup.is_cluster else None
        bucket = MemoryStore()
        self.buckets = {"logs": bucket}
        around = Surroundings(self.network, self.buckets, Memcached(), on_error)
        count = setup.machines_count
        self.nodes = [Node(n, folder, around, self.config_of) for n in range(count)]
        self.objects, self.backup = bucket, MemoryStore()
        if setup.store == "directory":
            self.objects = FilesystemStore(self.nodes[0].data / "chunks")
        self.reader = BucketReader(self.objects)
        self.tenants = {name: TenantModel(name, self.clocks_ns) for name in TENANTS}
        self.first_day_ns = SCHEDULER.true_ns() // DAY_NS * DAY_NS - 5 * DAY_NS
        self._configs: dict[tuple, Config] = {}

    def start(self) -> None:
        self.write_overrides()
        self.reach(f"replicas: {self.factor}")
        for node in self.nodes:
            if self.setup.readers:
                is_reader = 0 <= self.setup.nodes - 1 - node.number < self.setup.readers
                node.target = "read,backend" if is_reader else "write"
            node.is_member = node.number < self.setup.nodes
            SCHEDULER.spawn(self.process, node.supervise)

    # Settings.

    def config_of(self, node: Node) -> Config:
        key = node.instance_id, node.address, self.factor, *node.mistakes.items()
        if key not in self._configs:
            settings = FIXED_SETTINGS | self._own_settings(node) | self.setup.settings
            settings |= node.mistakes
            assignments = [f"{name}={value}" for name, value in settings.items()]
            self._configs[key] = parse_config("", assignments=assignments)
        return self._configs[key]

    @cached_property
    def config(self) -> Config:
        """The first node's config, for reading settings that all nodes share."""
        return self.config_of(self.nodes[0])

    def _own_settings(self, node: Node) -> dict[str, object]:
        settings = {
            "target": node.target,
            "common.path_prefix": node.data,
            "common.instance_id": node.instance_id,
            "runtime_config.file": self.folder / "overrides.yaml",
            "server.workers": 0 if node.number == 1 else self.setup.workers,
        }
        if self.setup.store == "bucket":
            settings["common.storage.s3.bucketnames"] = "logs"
        if self.setup.is_cluster:
            settings |= {
                "common.replication_factor": self.factor,
                "common.ring.kvstore.store": "etcd",
                "common.ring.kvstore.etcd.endpoints": f'["{ETCD}"]',
                "server.grpc_listen_address": node.address,
                "server.grpc_listen_port": 9095,
            }
        if self.setup.zones:
            settings["common.ring.zone_awareness_enabled"] = "true"
            settings["common.ring.instance_availability_zone"] = self.zone_of(node)
        return settings

    def zone_of(self, node: Node) -> str:
        return f"zone-{node.number % (self.setup.zones or len(NODES))}"

    def write_overrides(self) -> None:
        def limits_of(tenant: TenantModel) -> dict[str, object]:
            own = [each for each in tenant.active(Retention) if each.destroys]
            size_bytes = sum(each.size_bytes for each in tenant.active(SizeLimit))
            retention = own[-1] if own else Retention(since_s=0)
            typo = {"retention_period": "1m"} if tenant.name == self.mistyped else {}
            return {
                **retention.overrides(),
                **typo,
                "retention_bytes": f"{size_bytes}B",
                "ingestion_tenant_shard_size": self.shard_sizes[tenant.name],
            }

        overrides = {name: limits_of(each) for name, each in self.tenants.items()}
        text = "" if self.are_overrides_empty else json.dumps({"overrides": overrides})
        (self.folder / "overrides.yaml").write_text(text)

    # Nodes.

    def members(self, component: str = "") -> list[Node]:
        found = [node for node in self.nodes if node.is_member]
        return [node for node in found if not component or node.has(component)]

    def member(
        self, number: int, component: str = "", *, other_than: Node | None = None
    ) -> Node:
        """Return the first member numbered `number` or higher that runs the component.

        If there is none, return the lowest-numbered member that runs it.
        """
        nodes = [each for each in self.members(component) if each is not other_than]
        return _from(number, nodes)

    def serving(self, number: int, component: str = "") -> Node:
        """Like `member`, but pick a ready node, or else a listening node."""
        running = [n for n in self.members(component) if n.is_running]
        ready = [node for node in running if node.is_ready]
        return _from(number, ready or [n for n in running if n.server.is_listening])

    def wait_for_a_node(self) -> None:
        """Wait until some node runs, because steps do nothing while all are down."""
        end_s = SCHEDULER.now_s + OUTAGE_S_MAX
        while SCHEDULER.now_s < end_s and not any(n.is_running for n in self.nodes):
            SCHEDULER.sleep(0.1)

    @property
    def may_report_loss(self) -> bool:
        return self.lost_s is not None or self.has_vanished

    def request(self, node: Node, method: str, path: str, *args, **options) -> Response:
        """Send a request; without a fault, a 5xx or missing response is a violation."""
        disturbances, was_calm = self.disturbances, self.is_calm
        had_loss = self.may_report_loss
        response = node.server.request(method, path, *args, **options)
        if ACCEPT_LOSS in response.body and path != "/ring":
            if not (had_loss or self.may_report_loss):
                raise Violation(f"a loss is reported without cause: {response.body}")
            self.reach("loss reported")
            return response
        has_failed = not response.is_whole or response.status >= 500
        if response.has_lost_its_worker:
            self.reach("request lost with its worker")
        elif has_failed and was_calm and self.disturbances == disturbances:
            raise Violation(f"a request fails without a fault: {path}: {response}")
        return response

    # Time.

    def clocks_ns(self) -> tuple[int, int]:
        skews = [0, *(node.skew_ns for node in self.nodes)]
        trusted_ns = min(self.skew_span_ns[1], TRUSTED_SKEW_NS)
        now_ns = SCHEDULER.true_ns()
        return now_ns + min(skews), now_ns + max(*skews, trusted_ns)

    def in_background(self, work: Callable[[], object]) -> Fiber:
        """Start work that the next recovery waits for."""
        self.background = [fiber for fiber in self.background if not fiber.is_done]
        self.background.append(fiber := SCHEDULER.spawn(self.process, work))
        return fiber

    def last(self, seconds: float) -> None:
        """Wait while a fault lasts: for `seconds`, or until a recovery begins."""
        self.changed.wait_for(lambda: self.is_healing, seconds)

    def wait_unpaused(self, seconds: float) -> None:
        """Return when every process has run unpaused for this long."""
        while True:
            began_s = SCHEDULER.now_s
            SCHEDULER.sleep(seconds)
            is_paused = any(
                n.is_running and n.server.process.is_paused for n in self.nodes
            )
            if self.resumed_s <= began_s and not is_paused:
                return

    def skip(self, hours: int) -> None:
        """Let time pass as if all machines were suspended; each timer fires once."""
        self.disturb()
        SCHEDULER.now_s += hours * 3_600
        self.resumed_s = SCHEDULER.now_s

    def disturb(self) -> None:
        self.is_calm = False
        self.disturbances += 1
        if SCHEDULER.current in self.background:
            self.disturbers.append(SCHEDULER.current)

    @contextlib.contextmanager
    def watching(self) -> Iterator[Callable[[], bool]]:
        """Yield a function that tells whether the block has been fault-free so far."""
        count, was_calm = self.disturbances + self.ended_workers, self.is_calm
        yield lambda: was_calm and self.disturbances + self.ended_workers == count

    # Data.

    def flushed(self, tenant: TenantModel) -> set[Entry]:
        """Return the entries in live packs."""
        contents = self.reader.contents(tenant.name)
        return tenant.entries_of(contents.rows(contents.live_packs()))

    def on_disks(self, entries: set[Entry]) -> set[Entry]:
        """Return the entries whose text is in a file outside the object store."""
        paths = (
            path
            for node in self.members()
            for path in node.data.rglob("*")
            if path.is_file() and not path.is_relative_to(node.data / "chunks")
        )
        ids = {id_.decode() for path in paths for id_ in ID.findall(path.read_bytes())}
        return {entry for entry in entries if entry.id in ids}

    def note_lost_disk(self, node: Node) -> None:
        """Update the model for a lost disk; see docs/operate/cluster-failures.md.

        A cluster reports possible losses; a single process cannot.
        """
        if node.name in self.lost_disks and self.setup.is_cluster:
            self.lost_s = SCHEDULER.now_s  # it may be reported, but nothing new is lost
        self.lost_disks.add(node.name)
        if len(self.lost_disks) <= self.weakest_factor // 2:
            self.reach("disk lost within the tolerance")
            return
        self.lost_s = SCHEDULER.now_s if self.setup.is_cluster else None
        for tenant in self.tenants.values():
            unflushed = set(tenant.sent.values()) - self.flushed(tenant)
            with tenant.changing():
                if self.setup.is_cluster:
                    tenant.at_risk.update(tenant.sent.values())
                    tenant.unflushed_at_loss |= unflushed
                else:
                    tenant.safe -= unflushed

    def note_old_files(self) -> None:
        """Note that restored files may contain lines of processed delete requests."""
        for tenant in self.tenants.values():
            for request in tenant.rules_of(DeleteRequest):
                request.earlier.clear()

    # Coverage and trace.

    def reach(self, what: str) -> None:
        self.reached[what] += 1

    def note(self, text: str) -> None:
        self.trace.append(f"{SCHEDULER.now_s:11.4f} {text}")


def _from(number: int, nodes: list[Node]) -> Node:
    if not nodes:
        raise NotPossible
    return next((node for node in nodes if node.number >= number), nodes[0])
