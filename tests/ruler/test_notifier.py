"""Alertmanagers hear of alerts: each of them, whatever becomes of the others."""

import asyncio
import json

import pytest
from fakes.certificates import Authority
from fakes.http_receiver import HttpReceiver
from prometheus_client import CollectorRegistry, generate_latest

from loki_py.base.runtime.clock import ManualClock
from loki_py.config.ruler_schema import AlertmanagerConfig
from loki_py.ruler import notifier as notifiers
from loki_py.ruler.metrics import NotifierMetrics
from loki_py.ruler.notifier import Notification, Notifier
from loki_py.ruler.receivers import Alertmanagers


@pytest.fixture
def alertmanager():
    with HttpReceiver() as running:
        yield running


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(notifiers, "PAUSE_S_MIN", 0.001)
    monkeypatch.setattr(notifiers, "PAUSE_S_MAX", 0.01)
    monkeypatch.setattr(notifiers, "LAST_S", 0.5)


class Notifying:
    def __init__(self, *urls, external=None, **settings):
        self.registry = CollectorRegistry()
        config = AlertmanagerConfig.model_validate(
            {"alertmanager_url": ", ".join(urls), **settings}
        )
        self.notifier = Notifier(
            lambda _: config,
            external or {},
            ManualClock(),
            NotifierMetrics(self.registry),
        )

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        await self.notifier.stop()

    async def send(self, *numbers, ends_ns=0):
        notices = [
            Notification((("n", str(each)),), (), 0, ends_ns, "/explore")
            for each in numbers
        ]
        await self.notifier.send("t", notices)

    def metric(self, name):
        return sum(
            sample.value
            for metric in self.registry.collect()
            for sample in metric.samples
            if sample.name == f"loki_prometheus_notifications_{name}"
        )


def labels(alertmanager):
    """Return the labels of all alerts that were taken."""
    bodies = map(json.loads, alertmanager.bodies())
    return [alert["labels"] for alerts in bodies for alert in alerts]


async def until(fact):
    async with asyncio.timeout(10):
        while not fact():  # noqa: ASYNC110  # facts of another thread
            await asyncio.sleep(0.002)


async def test_a_tenant_without_rules_leaves_nothing_behind(alertmanager):
    """But what waited is sent."""
    async with Notifying(alertmanager.url) as notifying:
        await notifying.send(1)
        await notifying.notifier.forget("t")

        assert labels(alertmanager) == [{"n": "1"}]
        assert b'user="t"' not in generate_latest(notifying.registry)
        await notifying.send(2)
        await until(lambda: len(labels(alertmanager)) == 2)


async def test_each_alertmanager_gets_every_alert(alertmanager):
    with HttpReceiver() as other:
        named = other.url.replace("//", "//ann:pa%40ss@") + "/prefix"
        async with Notifying(alertmanager.url, named) as one:
            await one.send(1, 2)
            await until(lambda: alertmanager.bodies() and other.bodies())

    assert labels(alertmanager) == labels(other) == [{"n": "1"}, {"n": "2"}]
    [first], [second] = alertmanager.taken, other.taken
    assert first.path == "/api/v2/alerts"
    assert first.headers["X-Scope-OrgID"] == "t"
    assert first.headers["Content-Type"] == "application/json"
    assert "Authorization" not in first.headers
    assert second.path == "/prefix/api/v2/alerts"
    assert second.headers["Authorization"] == "Basic YW5uOnBhQHNz"


async def test_credentials_of_the_settings_win(alertmanager, tmp_path):
    (tmp_path / "token").write_text("secret\n")
    url = alertmanager.url.replace("//", "//ann:pass@")
    client = {"credentials_file": str(tmp_path / "token")}
    async with Notifying(url, alertmanager_client=client) as one:
        await one.send(1)
        await until(alertmanager.bodies)

    assert alertmanager.taken[0].headers["Authorization"] == "Bearer secret"


async def test_alertmanager_that_hangs_delays_no_other(alertmanager):
    with HttpReceiver() as hanging:
        hanging.hang()
        async with Notifying(
            hanging.url, alertmanager.url, notification_timeout="50ms"
        ) as one:
            await one.send(1)
            await until(alertmanager.bodies)
            await until(lambda: one.metric("errors_total") >= 1)
            hanging.go_on()
            await until(hanging.bodies)


async def test_alertmanager_that_comes_back_hears_how_things_are_now(alertmanager):
    alertmanager.statuses = [500] * 5
    async with Notifying(alertmanager.url) as one:
        await one.send(1, 2)
        await until(lambda: alertmanager.taken)
        await one.send(1, ends_ns=10**9)
        await until(lambda: len(labels(alertmanager)) == 2)

    ends = {
        alert["labels"]["n"]: alert["endsAt"]
        for body in alertmanager.bodies()
        for alert in json.loads(body)
    }
    assert ends == {"1": "1970-01-01T00:00:01.000Z", "2": "1970-01-01T00:00:00.000Z"}


async def test_refused_alerts_are_dropped_and_counted(alertmanager):
    alertmanager.refuses = lambda body: b'"1"' in body
    async with Notifying(alertmanager.url) as one:
        await one.send(1)
        await until(lambda: one.metric("dropped_total") == 1)
        await one.send(2)
        await until(lambda: labels(alertmanager) == [{"n": "2"}])


async def test_queue_has_a_bound(alertmanager):
    alertmanager.hang()
    async with Notifying(alertmanager.url, notification_queue_capacity=3) as one:
        await one.send(*range(10))
        assert one.metric("dropped_total") == 7
        assert one.metric("queue_length") == 3
        alertmanager.go_on()
        await until(lambda: len(labels(alertmanager)) == 3)


async def test_labels_are_filled_in_and_changed(alertmanager):
    steps = [{"regex": "secret", "action": "labeldrop"}]
    external = {"cluster": "lab", "n": "ours", "secret": "x"}
    async with Notifying(
        alertmanager.url, external=external, alert_relabel_configs=steps
    ) as one:
        await one.send(1)
        await until(alertmanager.bodies)

    assert labels(alertmanager) == [{"cluster": "lab", "n": "1"}]


async def test_alertmanagers_are_found_by_srv_records(alertmanager):
    """Those that were found last are told while the name server is away."""
    answers = [[("127.0.0.1", alertmanager.port)], None]

    def look_up(name):
        assert name == "_http._tcp.alerts.example"
        found = answers.pop(0)
        if found is None:
            raise OSError("away")
        return found

    async with Notifying(
        "http://ann:x@_http._tcp.alerts.example/prefix",
        enable_alertmanager_discovery=True,
        alertmanager_refresh_interval="1m",
    ) as one:
        clock = ManualClock()
        one.notifier._alertmanagers = Alertmanagers(clock, look_up)
        for number in range(3):
            await one.send(number)
            clock.advance(40 * 10**9)
        await until(lambda: len(labels(alertmanager)) == 3)

    assert answers == []
    assert alertmanager.taken[0].path == "/prefix/api/v2/alerts"
    assert "Authorization" in alertmanager.taken[0].headers


async def test_alertmanager_that_is_gone_is_forgotten(alertmanager):
    with HttpReceiver() as away:
        pass
    async with Notifying(away.url) as one:
        await one.send(1)
        await until(lambda: one.metric("errors_total"))
        changed = AlertmanagerConfig(alertmanager_url=alertmanager.url)
        one.notifier._config_of = lambda _: changed
        await one.send(2)
        await until(alertmanager.bodies)
        assert one.metric("queue_length") == one.metric("errors_total") == 0


async def test_certificate_may_have_another_name_than_the_host(tmp_path):
    authority = Authority(tmp_path)
    files = authority.issue("server", host="alerts.example")
    tls = {"tls_ca_path": str(authority.file), "tls_server_name": "alerts.example"}
    with HttpReceiver(certificate=files) as secure:
        async with Notifying(secure.url, alertmanager_client=tls) as one:
            await one.send(1)
            await until(secure.bodies)


async def test_last_notices_are_sent_before_the_stop(alertmanager):
    async with Notifying(alertmanager.url) as one:
        await one.send(1)

    assert labels(alertmanager) == [{"n": "1"}]
