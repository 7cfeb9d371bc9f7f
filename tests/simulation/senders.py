"""Senders without an agent: plain lines over HTTP, and syslog."""

from dataclasses import replace

from prometheus_client import CollectorRegistry
from simulation.entries import SECOND_NS, Entry, random_entries
from simulation.operations import PUSH, check_refusal
from simulation.platform.scheduler import SCHEDULER
from simulation.steps import NODES, TENANTS, step

from loki_py.api.syslog.metrics import SyslogMetrics
from loki_py.api.syslog.writer import SyslogWriter
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.config.limits import StaticOverrides
from loki_py.config.schema import Config
from loki_py.config.syslog_schema import SyslogConfig
from loki_py.wire.push.advice import LINES_PATH
from loki_py.wire.syslog.frames import Segment, StreamState

SYSLOG_S_MAX = 20.0
"""How long the writer may retry; the outcome then counts as unclear."""


@step(3, node=NODES, tenant=TENANTS, lines=(1, 5))
def push_lines(world, rng, *, node, tenant, lines):
    """Push logfmt lines that begin with their time."""
    chosen, model = world.serving(node, "distributor"), world.tenants[tenant]
    entries = [
        _changed(
            each, f"ts={_time_of(each)} {each.line}", each.labels["detected_level"]
        )
        for each in _current_entries(rng, lines, "web")
    ]
    labels = [f"{name}={value}" for name, value in entries[0].stream]
    body = "\n".join(each.line for each in entries).encode()
    model.send(entries)
    world.pushes_count, began_s = world.pushes_count + 1, SCHEDULER.now_s
    response = world.request(
        chosen, "POST", LINES_PATH, tenant, body=body, label=labels
    )
    world.pushes_count -= 1
    if response.is_ok:
        model.acknowledge(entries, began_s)
    elif response.is_refused:
        check_refusal(world, response.body.decode(), PUSH, model)


@step(3, node=NODES, tenant=TENANTS, lines=(1, 5))
def send_syslog(world, rng, *, node, tenant, lines):
    """Give messages to a syslog writer; those that it has finished must be durable."""
    server, model = world.serving(node, "distributor").server, world.tenants[tenant]
    entries = [
        _changed(each, each.line, "error", facility="user", severity="err")
        for each in _current_entries(rng, lines, "jobs")
    ]
    segment = Segment(b"".join(map(_frame_of, entries)), "", StreamState())
    config = Config.model_construct(syslog=SyslogConfig.model_construct(tenant=tenant))
    metrics, now_ns = _Refusals(CollectorRegistry(), server.clock), SCHEDULER.true_ns()

    async def write(distributor) -> None:
        writer = SyslogWriter(config, distributor, StaticOverrides(), metrics)
        await writer.write([segment], now_ns)

    model.send(entries)
    world.pushes_count, began_s = world.pushes_count + 1, SCHEDULER.now_s
    is_done = server.run_listener(write, SYSLOG_S_MAX)
    world.pushes_count -= 1
    model.send(entries)  # a retry may have come just now
    if metrics.refusal:
        check_refusal(world, metrics.refusal, PUSH, model)
    elif is_done:
        model.acknowledge(entries, began_s)


class _Refusals(SyslogMetrics):
    refusal = ""

    def dropped(self, reason, count, **details) -> None:
        self.refusal = details["error"]


def _current_entries(rng, count: int, service: str) -> list[Entry]:
    """Return entries of one stream, with distinct times in the last second."""
    span = range(SCHEDULER.true_ns() - SECOND_NS, SCHEDULER.true_ns())
    entries = random_entries(rng, count, service=service, span=span, is_tidy=True)
    return [*{each.timestamp_ns: each for each in entries}.values()]


def _changed(entry: Entry, line: str, level: str, **metadata: str) -> Entry:
    metadata["detected_level"] = level
    row = entry.stream, entry.timestamp_ns, line, tuple(sorted(metadata.items()))
    labels = dict(entry.stream) | metadata
    return replace(entry, line=line, metadata=metadata, labels=labels, row=row)


def _time_of(entry: Entry) -> str:
    return print_time(entry.timestamp_ns, fraction=True)


def _frame_of(entry: Entry) -> bytes:
    source = " ".join(value for _, value in entry.stream)
    message = f"<11>1 {_time_of(entry)} {source} - - - {entry.line}".encode()
    return b"%d %b" % (len(message), message)
