"""Each rule group is owned by one ruler, and its alerts survive if that ruler dies."""

import json

import pytest
from e2e_cluster.harness import Cluster
from fakes.http_receiver import HttpReceiver
from fakes.waiting import until

GROUPS = [f"group{number}" for number in range(12)]
RULE = "{alert: %s, expr: vector(1), for: 2s}"


@pytest.fixture
def alertmanager():
    with HttpReceiver() as running:
        yield running


def alert_starts(alertmanager, since=0):
    """Return each alert's start time, from its latest notification to Alertmanager."""
    alerts = [
        alert
        for received in alertmanager.received[since:]
        for alert in json.loads(received.body)
    ]
    return {alert["labels"]["alertname"]: alert["startsAt"] for alert in alerts}


def evaluations(node):
    with node.api() as api:
        return api.metric("loki_prometheus_rule_evaluations_total")


def test_alerts_keep_firing_when_their_ruler_is_killed(tmp_path, alertmanager):
    """All groups are posted to one ruler; each ruler learns at once which it owns."""
    settings = {
        "common.replication_factor": "1",
        "ruler.poll_interval": "1h",
        "ruler.resend_delay": "500ms",
        "ruler.alertmanager_url": alertmanager.url,
    }
    with Cluster(tmp_path, **settings) as cluster:
        cluster.spawn("writer", target="write")
        one, other = (cluster.spawn(name, target="ruler") for name in ("r-0", "r-1"))
        cluster.settle()
        with one.api() as api:
            for name in GROUPS:
                body = f"{{name: {name}, interval: 1s, rules: [{RULE % name}]}}"
                response = api.request("POST", "/loki/api/v1/rules/ns", body=body)
                assert response.status == 202, response.text
        until(lambda: len(alert_starts(alertmanager)) == len(GROUPS), seconds=60)
        assert min(evaluations(one), evaluations(other)) > 0

        before = alert_starts(alertmanager)
        one.kill()
        since = len(alertmanager.received)
        until(lambda: len(alert_starts(alertmanager, since)) == len(GROUPS), seconds=60)
        assert alert_starts(alertmanager, since) == before
