"""Alerting and recording rules end to end, with a real Alertmanager and Prometheus.

Every process is killed and restarted once.
"""

import time

import pytest
from e2e.harness import Api, Server
from fakes.prometheus_servers import Alertmanager, Prometheus
from fakes.waiting import until

from loki_py.ruler.groups import Rule, RuleGroup
from loki_py.ruler.store import RuleStore
from loki_py.storage.filesystem import FilesystemStore

NS_PER_S = 1_000_000_000
TENANT = "fake"
COUNT = 'sum by (app) (count_over_time({app="shop"} |= "%s" [1h]))'


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("alerting")


@pytest.fixture(scope="module")
def alertmanager(folder):
    running = Alertmanager(folder / "alertmanager")
    running.start()
    yield running
    running.kill()


@pytest.fixture(scope="module")
def prometheus(folder):
    running = Prometheus(folder / "prometheus")
    running.start()
    yield running
    running.kill()


@pytest.fixture(scope="module")
def server(folder, alertmanager, prometheus):
    queue = "queue_config: {batch_send_deadline: 50ms}"
    settings = {
        "ruler.poll_interval": "100ms",
        "ruler.resend_delay": "1s",
        "ruler.alertmanager_url": alertmanager.url,
        "ruler.external_url": "http://grafana.example",
        "ruler.remote_write.enabled": "true",
        "ruler.remote_write.clients": (
            f"{{prometheus: {{url: '{prometheus.url}/api/v1/write', {queue}}}}}"
        ),
    }
    with Server(settings, directory=folder / "server") as running:
        running.directory.mkdir()
        running.start()
        yield running


class Rules:
    """Writes rule groups directly to the server's object store."""

    def __init__(self, server):
        store = FilesystemStore(server.data / "chunks")
        store.start()
        self._store = RuleStore(store)

    def put(self, name, *rules):
        group = RuleGroup(name, NS_PER_S, rules=rules)
        self._store.put(TENANT, "ns", group, now_ns=time.time_ns())

    def delete(self, name):
        self._store.delete(TENANT, "ns", name)


@pytest.fixture
def rules(server):
    return Rules(server)


def push(server, line, app="shop"):
    with Api(server.port) as api:
        response = api.push([({"app": app}, [(time.time_ns(), line)])])
        assert response.status == 204


def test_matching_line_fires_an_alert_that_resolves_later(server, rules, alertmanager):
    rules.put(
        "errors",
        Rule(
            alert="Errors",
            expr=f"{COUNT % 'error'} unless {COUNT % 'recovered'}",
            labels={"severity": "page"},
            annotations={"summary": "{{ $labels.app }}: {{ $value }}"},
        ),
    )
    push(server, "an error")

    alert = until(lambda: alertmanager.alerts().get("Errors"))
    assert alert["labels"] == {"alertname": "Errors", "app": "shop", "severity": "page"}
    assert alert["annotations"] == {"summary": "shop: 1"}
    assert alert["generatorURL"].startswith("http://grafana.example/explore?left=")
    push(server, "recovered")
    until(lambda: "Errors" not in alertmanager.alerts())


def test_recording_rule_writes_its_series_to_prometheus_until_it_is_deleted(
    server, rules, prometheus
):
    push(server, "one line", app="pay")
    rules.put(
        "lines",
        Rule(
            record="app:lines", expr='sum by (app) (count_over_time({app="pay"}[1h]))'
        ),
    )

    found = until(lambda: prometheus.series("app:lines"))
    assert found == {'{"__name__": "app:lines", "app": "pay"}': 1.0}

    rules.delete("lines")
    # The series is marked stale, so it ends before the five-minute lookback does.
    until(lambda: not prometheus.series("app:lines"))


def test_alerts_and_samples_survive_kills(server, rules, alertmanager, prometheus):
    """The server is killed between evaluations, then Prometheus and Alertmanager."""
    rules.put(
        "kept",
        Rule(alert="Kept", expr="vector(1)", for_ns=2 * NS_PER_S),
        Rule(record="clock", expr="vector(1)"),
    )
    until(lambda: "Kept" in alertmanager.alerts())
    since = 'ALERTS_FOR_STATE{alertname="Kept"}'
    [before] = until(lambda: prometheus.series(since)).values()

    server.kill()
    prometheus.kill()
    alertmanager.kill()
    server.start()
    with Api(server.port) as api:
        failed = "loki_prometheus_notifications_errors_total"
        until(lambda: api.metric(failed) > 0)
        retried = "loki_ruler_wal_prometheus_remote_storage_samples_retried_total"
        until(lambda: api.metric(retried) > 0)
        alertmanager.start()
        prometheus.start()
        until(lambda: "Kept" in alertmanager.alerts())

        until(lambda: prometheus.series("clock"))
        refused = "loki_ruler_wal_prometheus_remote_storage_samples_failed_total"
        assert api.metric(refused) == 0
    # The alert stayed active as one series, and did not wait out its `for` again.
    assert list(prometheus.series(since).values()) == [before]
    assert set(prometheus.points(since)) == {before}
    assert (
        prometheus.points('ALERTS{alertname="Kept",alertstate="pending"}').count(1) <= 3
    )
