"""The notifier delivers alerts to each Alertmanager independently."""

import json
from functools import partial

import pytest
from fakes import waiting
from fakes.certificates import Authority
from fakes.http_receiver import HttpReceiver
from prometheus_client import CollectorRegistry, generate_latest

from loki_py.base.runtime.clock import ManualClock
from loki_py.config.ruler_schema import AlertmanagerConfig
from loki_py.ruler import notifier as notifiers
from loki_py.ruler.metrics import NotifierMetrics
from loki_py.ruler.notifier import Notification, Notifier
from loki_py.ruler.receivers import Alertmanagers

eventually = partial(waiting.eventually, seconds=10)


@pytest.fixture
def alertmanager():
    with HttpReceiver() as running:
        yield running


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(notifiers, "PAUSE_S_MIN", 0.001)
    monkeypatch.setattr(notifiers, "PAUSE_S_MAX", 0.01)
    monkeypatch.setattr(notifiers, "SHUTDOWN_SEND_S", 0.5)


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
    """Return the labels of all alerts that the Alertmanager accepted."""
    bodies = map(json.loads, alertmanager.bodies())
    return [alert["labels"] for alerts in bodies for alert in alerts]


async def test_forgetting_a_tenant_removes_its_metrics(alertmanager):
    """The tenant's queued notifications are still sent."""
    async with Notifying(alertmanager.url) as notifying:
        await notifying.send(1)
        await notifying.notifier.forget("t")

        assert labels(alertmanager) == [{"n": "1"}]
        assert b'user="t"' not in generate_latest(notifying.registry)
        await notifying.send(2)
        await eventually(lambda: len(labels(alertmanager)) == 2)


async def test_each_alertmanager_gets_every_alert(alertmanager):
    with HttpReceiver() as other:
        named = other.url.replace("//", "//ann:pa%40ss@") + "/prefix"
        async with Notifying(alertmanager.url, named) as notifying:
            await notifying.send(1, 2)
            await eventually(lambda: alertmanager.bodies() and other.bodies())

    assert labels(alertmanager) == labels(other) == [{"n": "1"}, {"n": "2"}]
    [first], [second] = alertmanager.received, other.received
    assert first.path == "/api/v2/alerts"
    assert first.headers["X-Scope-OrgID"] == "t"
    assert first.headers["Content-Type"] == "application/json"
    assert "Authorization" not in first.headers
    assert second.path == "/prefix/api/v2/alerts"
    assert second.headers["Authorization"] == "Basic YW5uOnBhQHNz"


async def test_configured_credentials_override_those_in_the_url(alertmanager, tmp_path):
    (tmp_path / "token").write_text("secret\n")
    url = alertmanager.url.replace("//", "//ann:pass@")
    client = {"credentials_file": str(tmp_path / "token")}
    async with Notifying(url, alertmanager_client=client) as notifying:
        await notifying.send(1)
        await eventually(alertmanager.bodies)

    assert alertmanager.received[0].headers["Authorization"] == "Bearer secret"


async def test_alertmanager_that_hangs_delays_no_other(alertmanager):
    with HttpReceiver() as hanging:
        hanging.hang()
        async with Notifying(
            hanging.url, alertmanager.url, notification_timeout="50ms"
        ) as notifying:
            await notifying.send(1)
            await eventually(alertmanager.bodies)
            await eventually(lambda: notifying.metric("errors_total") >= 1)
            hanging.resume()
            await eventually(hanging.bodies)


async def test_recovered_alertmanager_gets_the_latest_state(alertmanager):
    alertmanager.statuses = [500] * 5
    async with Notifying(alertmanager.url) as notifying:
        await notifying.send(1, 2)
        await eventually(lambda: alertmanager.received)
        await notifying.send(1, ends_ns=10**9)
        await eventually(lambda: len(labels(alertmanager)) == 2)

    ends = {
        alert["labels"]["n"]: alert["endsAt"]
        for body in alertmanager.bodies()
        for alert in json.loads(body)
    }
    assert ends == {"1": "1970-01-01T00:00:01.000Z", "2": "1970-01-01T00:00:00.000Z"}


async def test_refused_alerts_are_dropped_and_counted(alertmanager):
    alertmanager.refuses = lambda body: b'"1"' in body
    async with Notifying(alertmanager.url) as notifying:
        await notifying.send(1)
        await eventually(lambda: notifying.metric("dropped_total") == 1)
        await notifying.send(2)
        await eventually(lambda: labels(alertmanager) == [{"n": "2"}])


async def test_queue_is_bounded(alertmanager):
    alertmanager.hang()
    async with Notifying(alertmanager.url, notification_queue_capacity=3) as notifying:
        await notifying.send(*range(10))
        assert notifying.metric("dropped_total") == 7
        assert notifying.metric("queue_length") == 3
        alertmanager.resume()
        await eventually(lambda: len(labels(alertmanager)) == 3)


async def test_external_labels_and_relabeling_are_applied(alertmanager):
    steps = [{"regex": "secret", "action": "labeldrop"}]
    external = {"cluster": "lab", "n": "ours", "secret": "x"}
    async with Notifying(
        alertmanager.url, external=external, alert_relabel_configs=steps
    ) as notifying:
        await notifying.send(1)
        await eventually(alertmanager.bodies)

    assert labels(alertmanager) == [{"cluster": "lab", "n": "1"}]


async def test_alertmanagers_are_found_by_srv_records(alertmanager):
    """While DNS is down, the most recently resolved hosts are notified."""
    dns_results = [[("127.0.0.1", alertmanager.port)], None]

    def look_up(name):
        assert name == "_http._tcp.alerts.example"
        found = dns_results.pop(0)
        if found is None:
            raise OSError("away")
        return found

    async with Notifying(
        "http://ann:x@_http._tcp.alerts.example/prefix",
        enable_alertmanager_discovery=True,
        alertmanager_refresh_interval="1m",
    ) as notifying:
        clock = ManualClock()
        notifying.notifier._alertmanagers = Alertmanagers(clock, look_up)
        for number in range(3):
            await notifying.send(number)
            clock.advance(40 * 10**9)
        await eventually(lambda: len(labels(alertmanager)) == 3)

    assert dns_results == []
    assert alertmanager.received[0].path == "/prefix/api/v2/alerts"
    assert "Authorization" in alertmanager.received[0].headers


async def test_alertmanager_removed_from_the_config_is_forgotten(alertmanager):
    with HttpReceiver() as away:
        pass
    async with Notifying(away.url) as notifying:
        await notifying.send(1)
        await eventually(lambda: notifying.metric("errors_total"))
        changed = AlertmanagerConfig(alertmanager_url=alertmanager.url)
        notifying.notifier._config_of = lambda _: changed
        await notifying.send(2)
        await eventually(alertmanager.bodies)
        assert notifying.metric("queue_length") == notifying.metric("errors_total") == 0


async def test_tls_server_name_overrides_the_host_name(tmp_path):
    authority = Authority(tmp_path)
    files = authority.issue("server", host="alerts.example")
    tls = {"tls_ca_path": str(authority.file), "tls_server_name": "alerts.example"}
    with HttpReceiver(certificate=files) as secure:
        async with Notifying(secure.url, alertmanager_client=tls) as notifying:
            await notifying.send(1)
            await eventually(secure.bodies)


async def test_queued_notifications_are_sent_on_stop(alertmanager):
    async with Notifying(alertmanager.url) as notifying:
        await notifying.send(1)

    assert labels(alertmanager) == [{"n": "1"}]
