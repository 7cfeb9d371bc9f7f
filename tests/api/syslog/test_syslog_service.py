"""The syslog service on real sockets: back-pressure, retries, bounds and stops."""

import asyncio
import contextlib
import socket
from types import SimpleNamespace

import pytest
import uvloop
from fakes.certificates import Authority
from fakes.rigs.tenant_process import NOW_NS, Store
from fakes.waiting import eventually
from prometheus_client import CollectorRegistry

from launcher.ports import free_port
from loki_py.api.listener import ListenerContext
from loki_py.api.syslog import inbox, tcp, udp
from loki_py.api.syslog.service import SyslogService
from loki_py.app.security import security_of, security_warnings
from loki_py.app.tenancy import tenancy_for
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.runtime.clock import SystemClock
from loki_py.base.runtime.mirror import Mirror
from loki_py.base.runtime.scheduler import Quotas
from loki_py.base.time_units import HOUR_NS, MINUTE_NS
from loki_py.client.pools import tls_context
from loki_py.cluster.protocols import PER_STREAM_RATE_LIMIT, Discard, PushResult
from loki_py.config.limits import StaticOverrides
from loki_py.config.loader import parse_config
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.service import Distributor
from loki_py.errors import ConfigInvalid, LimitExceeded, NotReady, QuorumNotReached


class Receiver:
    """The service with a real distributor, and itself as the ingester.

    Attributes:
        outcomes: what the next pushes raise, or for which reason they are refused.
    """

    def __init__(self, *assignments):
        self.address = "127.0.0.1", free_port()
        ports = (f"syslog.{p}_listen_port={self.address[1]}" for p in ("tcp", "udp"))
        config = parse_config("", assignments=[*ports, *assignments])
        self.registry, clock = CollectorRegistry(), SystemClock()
        overrides, metrics = (
            StaticOverrides(config.limits),
            DistributorMetrics(self.registry),
        )
        pushes = SimpleNamespace(
            distributor=Distributor(
                self, overrides=overrides, metrics=metrics, clock=clock
            )
        )
        base = SimpleNamespace(
            config=config,
            clock=clock,
            registry=self.registry,
            refusals=None,
            queries=None,
            tenancy=tenancy_for(config),
            mirror=Mirror(),
            quotas=Quotas(),
            main=None,
        )
        api, certificates, *_ = security_of(base, lambda: True)
        shared = certificates, overrides, self.registry
        self.service = SyslogService(
            ListenerContext(config, api, *shared, None, pushes, False)
        )
        self.lines, self.times, self.outcomes = [], set(), []
        self.is_blocked = False

    async def __aenter__(self):
        await self.service.start()
        return self

    async def __aexit__(self, *_):
        self.is_blocked = False
        await self.service.stop()

    async def push(self, group, _=None):
        batch = group.rows.entries()
        self.times.update(batch.timestamp_ns.tolist())
        await eventually(lambda: not self.is_blocked)
        if not self.outcomes:
            self.lines += batch.line.to_pylist()
            return PushResult()
        if isinstance(outcome := self.outcomes.pop(0), Exception):
            raise outcome
        return PushResult(
            {0: LimitExceeded(outcome)}, [Discard(outcome, len(batch), 1, 0)]
        )

    def send(self, data, tls=None):
        """Write and close at once, without reading, as simple senders do."""
        plain = socket.create_connection(self.address, timeout=30)
        with (
            tls.wrap_socket(plain, server_hostname="localhost") if tls else plain as own
        ):
            own.sendall(data)

    def dropped(self, reason):
        name = "loki_py_syslog_dropped_messages_total"
        return self.registry.get_sample_value(name, {"reason": reason}) or 0


def numbered(count):
    lines = [f"{number} {'x' * 1_000}" for number in range(count)]
    return lines, "".join(f"<14>p: {line}\n" for line in lines).encode()


def tls_of(folder, *, is_mutual=False):
    """Return a setting for the server, and a context for clients that trust it."""
    authority = Authority(folder)
    files = "cert_file: {}, key_file: {}".format(*authority.issue("store"))
    if is_mutual:
        files += ", client_auth_type: RequireAndVerifyClientCert"
        files += f", client_ca_file: {authority.file}"
    context = tls_context(authority.file)
    return f"syslog.tls_config={{{files}}}", context


@pytest.mark.parametrize("has_tls", [False, True])
def test_sender_is_slowed_down_while_the_store_is_busy_and_loses_nothing(
    has_tls, tmp_path
):
    setting, tls = tls_of(tmp_path) if has_tls else ("ui.enabled=true", None)
    lines, data = numbered(20_000)

    async def scenario():
        async with Receiver(setting, "limits_config.ingestion_rate_mb=999") as receiver:
            receiver.is_blocked = True
            sending = asyncio.create_task(asyncio.to_thread(receiver.send, data, tls))
            connections = receiver.service._tcp._connections
            await eventually(
                lambda: receiver.times and any(c.is_full for c in connections)
            )
            assert not sending.done()
            receiver.is_blocked = False
            await sending
            await eventually(lambda: not connections)
        return receiver.lines

    assert uvloop.run(scenario()) == lines  # the server's kind of event loop


async def test_batch_above_the_burst_is_split_and_waits_for_the_rate_limit():
    lines, data = numbered(60)
    limits = "limits_config={ingestion_rate_mb: 0.2, ingestion_burst_size_mb: 0.01}"

    async with Receiver(limits) as receiver:
        receiver.send(data)
        await eventually(lambda: len(receiver.lines) >= len(lines))

    assert receiver.lines == lines


async def test_passing_failures_are_retried_with_the_same_timestamps():
    async with Receiver() as receiver:
        receiver.outcomes = [QuorumNotReached("down"), PER_STREAM_RATE_LIMIT]
        receiver.send(b"a\na\n")
        await eventually(lambda: receiver.lines)

    assert (receiver.lines, len(receiver.times)) == (["a", "a"], 2)


async def test_lasting_refusal_is_counted_and_blocks_nothing():
    async with Receiver() as receiver:
        receiver.outcomes = ["stream_limit"]
        receiver.send(b"a\nb\n")
        await eventually(lambda: receiver.dropped("refused"))
        receiver.send(b"c")
        await eventually(lambda: receiver.lines)

    assert (receiver.lines, receiver.dropped("refused")) == (["c"], 2)


async def test_messages_without_line_ends_are_stored_or_counted_as_dropped():
    async with Receiver() as receiver:
        await asyncio.to_thread(receiver.send, numbered(100)[1].replace(b"\n", b""))

    [line] = receiver.lines
    assert 1 + line.count("<14>") + receiver.dropped("unframed") == 100


async def test_message_that_is_too_far_behind_at_any_time_is_counted_once():
    async with Receiver() as receiver:
        receiver.outcomes = ["too_far_behind"] * 2
        receiver.send(b"a\n")

    assert (receiver.lines, receiver.dropped("refused")) == ([], 1)


async def test_messages_behind_a_pushed_entry_get_the_time_of_arrival(tmp_path):
    port = free_port()
    store = Store(tmp_path, f"syslog={{tcp_listen_port: {port}, tenant: t}}")
    old, recent = (print_time(NOW_NS - age_ns) for age_ns in (3 * HOUR_NS, MINUTE_NS))
    sent = [(recent, "b", "recent"), (old, "a", "other"), *[(old, "b", "late")] * 2]
    await store.wired.lifecycle.start()
    await store.push("t", {"host": "b", "service_name": "p"}, "pushed")

    with socket.create_connection(("127.0.0.1", port)) as sender:
        text = "".join("<14>1 {} {} p - - - {}\n".format(*each) for each in sent)
        sender.sendall(text.encode())
    query = '{service_name="p"} | line_format "{{__line__}}{{.syslog_timestamp}}"'
    span, found = {"start": old, "end": NOW_NS + 9 * HOUR_NS}, []
    async with asyncio.timeout(30):
        while len(found) < 5:
            found = [line for _, line in await store.lines(query, tenant="t", **span)]
    await store.wired.lifecycle.stop()

    assert found == ["other", "recent", "pushed", f"late{old}", f"late{old}"]


async def test_every_datagram_is_stored_or_counted_as_dropped(monkeypatch):
    monkeypatch.setattr(inbox, "DATAGRAM_BYTES_MAX", 1_000)
    monkeypatch.setattr(udp, "BUFFER_BYTES", 10_000)
    monkeypatch.setattr(udp, "COUNT_PERIOD_S", 0.01)

    async with Receiver() as receiver:
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            for _ in range(200):
                sender.sendto(b"same", receiver.address)
        await eventually(
            lambda: receiver.lines and receiver.dropped("socket_buffer_full")
        )

    dropped = [*map(receiver.dropped, ("queue_full", "socket_buffer_full"))]
    assert (len(receiver.lines) + sum(dropped), all(dropped)) == (200, True)


async def test_connection_beyond_the_limit_waits_until_another_is_idle(monkeypatch):
    async with Receiver("syslog.max_connections=1") as receiver:
        with socket.create_connection(receiver.address, timeout=30) as first:
            receiver.send(b"second\n")
            first.sendall(b"first\n")
            await eventually(lambda: receiver.lines)
            assert receiver.lines == ["first"]

            monkeypatch.setattr(tcp, "IDLE_S_MIN", 0.2)
            await eventually(lambda: receiver.lines == ["first", "second"])
            assert first.recv(1) == b""


async def test_stop_stores_what_an_open_connection_has_sent():
    with socket.socket() as sender:
        async with Receiver() as receiver:
            sender.connect(receiver.address)
            await eventually(lambda: receiver.service._tcp._connections)
            sender.sendall(b"whole\nunterminated")

    assert receiver.lines == ["whole", "unterminated"]


async def test_stop_stores_what_still_waits_in_the_kernel():
    async with Receiver("syslog.max_connections=1") as receiver:
        for line in "abc":
            receiver.send(line.encode())
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.sendto(b"d", receiver.address)

    assert sorted(receiver.lines) == [*"abcd"]


@pytest.mark.parametrize("iterations", [1, 2, 3])
async def test_stop_reads_a_connection_that_is_just_being_accepted(iterations):
    async with Receiver() as receiver:
        await asyncio.sleep(0.01)
        receiver.send(b"a")
        for _ in range(iterations):
            await asyncio.sleep(0)

    assert receiver.lines == ["a"]


async def test_http_and_unexpected_tls_are_not_stored():
    async with Receiver() as receiver:
        for data in (b"POST / HTTP/1.1\r\n\r\n<14>forged\n", b"\x16\x03\x01\n", b"ok"):
            receiver.send(data)
        await eventually(lambda: receiver.lines)

    assert receiver.lines == ["ok"]


async def test_mutual_tls_takes_only_senders_with_a_certificate(tmp_path):
    setting, tls = tls_of(tmp_path, is_mutual=True)

    async with Receiver(setting, "syslog.max_connections=1") as receiver:
        receiver.send(b"<14>without TLS\n")
        with contextlib.suppress(OSError):
            await asyncio.to_thread(receiver.send, b"anonymous\n", tls)
        tls.load_cert_chain(tmp_path / "store.crt", tmp_path / "store.key")
        await asyncio.to_thread(receiver.send, b"known\n", tls)
        await eventually(lambda: receiver.lines)

    assert receiver.lines == ["known"]


async def test_port_in_use_stops_the_start_and_names_its_key():
    receiver = Receiver()
    with socket.socket(type=socket.SOCK_DGRAM) as other:
        other.bind(receiver.address)

        with pytest.raises(NotReady, match=r"syslog\.udp_listen_port"):
            await receiver.service.start()


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("{auth_enabled: true, syslog: {udp_listen_port: 514}}", "needs syslog.tenant"),
        (
            "{auth_enabled: true, syslog: {udp_listen_port: 514, tenant: a/b}}",
            "tenant: ",
        ),
        ("{auth_enabled: false, syslog: {tenant: a}}", "tenancy is off"),
        ("syslog: {labels: {a-b: c}}", "not a label name"),
        ("syslog: {timezone: Mars}", "Europe/Berlin"),
        ("syslog: {max_message_size: 2MB}", "max_message_size"),
    ],
)
def test_invalid_settings_are_refused(text, error):
    with pytest.raises(ConfigInvalid, match=error):
        parse_config(text)


def test_open_port_is_warned_about_even_with_tokens():
    config = parse_config(
        "security: {enabled: true, tokens_file: t}\n"
        "syslog: {udp_listen_port: 514, listen_address: 0.0.0.0}"
    )

    assert [key for key, _ in security_warnings(config)] == ["syslog.listen_address"]
