"""The ring status page, as HTML and JSON: states, heartbeat ages and ownership."""

import json

import pytest
from fakes.rings import NS_PER_S, instance, ring_of

from loki_py.api.admin.ring_pages import ring_html, ring_json
from loki_py.cluster.status.overview import Answers, overview_of
from loki_py.cluster.status.ring_status import (
    ClusterStatus,
    PossibleLoss,
    Release,
    RunningRepair,
)
from loki_py.ring.desc import InstanceState

TIMEOUT_NS = 60 * NS_PER_S
NOW_NS = 1_700_000_000 * NS_PER_S
RING = ring_of(
    instance("a", tokens=[2**30], seen_s=95, zone="x"),
    instance("b<i>", tokens=[2**32 - 1], seen_s=1, state=InstanceState.LEAVING),
    as_of_s=100,
)


def overview(**status):
    return overview_of(ClusterStatus(**status), (), Answers({}, {}), affected=None)


HEALTHY = overview()


def test_json_has_lokis_fields_and_ownership():
    result = json.loads(
        ring_json(RING, HEALTHY, heartbeat_ns_max=TIMEOUT_NS, now_ns=NOW_NS)
    )

    assert result["now"] == "2023-11-14T22:13:20Z"
    assert result["shards"][0] == {
        "id": "a",
        "state": "ACTIVE",
        "address": "a:9095",
        "timestamp": "1970-01-01T00:00:00Z",
        "registered_timestamp": "1970-01-01T00:00:00Z",
        "zone": "x",
        "tokens": [2**30],
        "heartbeat_age_ms": 5_000,
        "ownership": 0.25,
        "disk": "",
        "version": "",
    }
    assert result["problems"] == []


def test_old_heartbeat_is_shown_as_unhealthy():
    result = json.loads(
        ring_json(RING, HEALTHY, heartbeat_ns_max=TIMEOUT_NS, now_ns=NOW_NS)
    )

    assert [member["state"] for member in result["shards"]] == ["ACTIVE", "UNHEALTHY"]


def page(**status):
    return ring_html(
        RING,
        overview(**status),
        title="Ring",
        heartbeat_ns_max=TIMEOUT_NS,
        now_ns=NOW_NS,
    )


def test_page_shows_age_ownership_and_forget_button_for_unhealthy_instance():
    html = page()

    assert "<td>5s</td>" in html
    assert "<td>25.00%</td>" in html
    assert html.count("name=forget") == 1


def test_page_escapes_instance_names():
    assert "<i>" not in page()
    assert 'value="b&lt;i&gt;"' in page()


@pytest.mark.parametrize(
    ("status", "text"),
    [
        ({"silent": ("<i>",)}, "Start the process"),
        ({"missing": ("<i>",)}, "Missing with their data"),
        ({"repairs": (RunningRepair("<i>", ("a", "c")),)}, "Waiting for a, c"),
        ({"losses": (PossibleLoss("<i>", "<i>"),)}, 'name=accept value="&lt;i&gt;"'),
        ({"releases": (Release("1", {}, ("a",)), Release("<i>", {}, ()))}, "Mixed"),
    ],
)
def test_page_shows_each_cluster_problem_with_html_escaped(status, text):
    assert text in page(**status)
    assert "<i>" not in page(**status)
    assert text not in page()
