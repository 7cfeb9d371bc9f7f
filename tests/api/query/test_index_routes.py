"""Index and metadata routes: parameter parsing and JSON responses."""

import asyncio

import httpx
import numpy as np
import pytest
from fakes.listener import new_server

from loki_py.analysis.patterns.querier import Pattern, PatternResult
from loki_py.api.context import ApiContext, Tenancy
from loki_py.api.query import index as module
from loki_py.base.runtime.clock import ManualClock
from loki_py.base.runtime.metrics import RequestMetrics, new_registry
from loki_py.cluster.protocols import WithWarnings
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.model.results import Result, Vector
from loki_py.querier.metadata.detected_fields import DetectedField
from loki_py.querier.metadata.service import FieldsRequest, IndexStats, VolumeRequest
from loki_py.querier.requests import MetadataRequest, QueryCost, QueryResponse

S = 1_000_000_000
NOW_S = 1_700_000_000


class FakeIndex:
    """Returns fixed results and records the requests."""

    def __init__(self):
        self.requests = []

    async def stats(self, tenant, request):
        self.requests.append((tenant, request))
        return WithWarnings(IndexStats(1, 2, 3, 4))

    async def volume(self, tenant, request):
        self.requests.append((tenant, request))
        labels = [(("app", "<a>"),)]
        vector = Vector(labels, request.end_ns, np.array([7.0]))
        return QueryResponse(Result(vector), QueryCost())

    async def detected_labels(self, tenant, request):
        self.requests.append((tenant, request))
        return WithWarnings({"b": 2, "a": 1})

    async def detected_fields(self, tenant, request):
        self.requests.append((tenant, request))
        fields = {
            "m": DetectedField("int", [], {"1": None}),
            "j": DetectedField("string", ["json"], {"x": None, "y": None}, ("a", "b")),
        }
        return WithWarnings(fields)

    async def detected_field_values(self, tenant, name, request):
        self.requests.append((tenant, request))
        return WithWarnings([name])


class Exchange:
    """Sends one request to a server with a fake index and stores the response."""

    def __init__(self, path, *, patterns=None, **parameters):
        self.index = FakeIndex()
        context = ApiContext(
            Tenancy(enabled=False),
            ManualClock(NOW_S * S),
            RequestMetrics(new_registry("1")),
            lambda: True,
        )
        app = new_server(
            [module.router],
            {},
            context,
            version="1.2.3",
            querier={"index": self.index, "patterns": patterns},
            overrides=StaticOverrides(Limits()),
        )

        async def get():
            transport = httpx.ASGITransport(app)
            async with httpx.AsyncClient(transport=transport, base_url="http://t") as c:
                return await c.get(f"/loki/api/v1/{path}", params=parameters)

        self.response = asyncio.run(get())


def get_json(path, **parameters):
    """Return the decoded response and the requests that the index received."""
    exchange = Exchange(path, **parameters)
    assert exchange.response.status_code == 200, exchange.response.text
    return exchange.response.json(), [request for _, request in exchange.index.requests]


def test_index_stats_response_has_no_status_and_data_envelope():
    body, requests = get_json("index/stats", query="{}", start="1", end="2")

    assert body == {"streams": 1, "chunks": 2, "bytes": 3, "entries": 4}
    assert requests == [MetadataRequest(1 * S, 2 * S, ("{}",))]


def test_volume_response_has_the_format_of_a_query_response():
    body, requests = get_json("index/volume", query="{}", start="1", end="2")

    result = [{"metric": {"app": "<a>"}, "value": [2, "7"]}]
    assert body["data"]["resultType"] == "vector"
    assert body["data"]["result"] == result
    assert requests == [VolumeRequest("{}", 1 * S, 2 * S, 100)]


def test_volume_range_passes_every_parameter_on():
    _, requests = get_json(
        "index/volume_range",
        query="{}",
        start="1",
        end="61",
        step="30",
        limit="5",
        targetLabels="a, b,",
        aggregateBy="labels",
    )

    targets = ("a", "b")
    assert requests == [VolumeRequest("{}", S, 61 * S, 5, targets, True, 30 * S)]


@pytest.mark.parametrize(
    ("path", "parameters", "text"),
    [
        ("index/volume", {"aggregateBy": "x"}, "invalid aggregation option"),
        ("index/volume", {"limit": "0"}, "limit must be a positive value"),
        ("index/stats", {"start": "2", "end": "1"}, "end timestamp must not be before"),
        ("index/volume_range", {"step": "0"}, "zero or negative query resolution"),
        (
            "index/volume_range",
            {"start": "1", "step": "1"},
            "exceeded maximum resolution",
        ),
        ("index/shards", {}, "targetBytesPerShard must be a positive value"),
        ("detected_fields", {"line_limit": "x"}, "strconv.Atoi"),
    ],
)
def test_wrong_parameters_are_refused(path, parameters, text):
    response = Exchange(path, query="{}", **parameters).response

    assert response.status_code == 400
    assert text in response.text


def test_detected_labels_are_sorted():
    body, requests = get_json("detected_labels")

    assert body == {
        "detectedLabels": [
            {"label": "a", "cardinality": 1},
            {"label": "b", "cardinality": 2},
        ]
    }
    assert requests == [MetadataRequest((NOW_S - 3600) * S, NOW_S * S)]


def test_detected_fields_include_parsers_and_json_paths():
    body, requests = get_json(
        "detected_fields", query="{}", start="1", end="2", field_limit="9"
    )

    assert body == {
        "fields": [
            {"label": "m", "type": "int", "cardinality": 1, "parsers": None},
            {"label": "j", "type": "string", "cardinality": 2, "parsers": ["json"]}
            | {"jsonPath": ["a", "b"]},
        ],
        "limit": 9,
    }
    assert requests == [FieldsRequest("{}", S, 2 * S, 100, 9)]


def test_detected_field_values_route_returns_the_values_and_the_limit():
    body, _ = get_json("detected_field/f/values", query="{}")

    assert body == {"values": ["f"], "limit": 1000}


def test_shards_route_returns_a_single_shard():
    body, _ = get_json("index/shards", query="{}", targetBytesPerShard="1MB")

    [shard] = body["shards"]
    assert shard["bounds"] == {"min": 0, "max": 2**64 - 1}
    assert shard["stats"]["entries"] == 4


def test_drilldown_limits_returns_the_tenants_limits():
    body, _ = get_json("drilldown-limits")

    assert body["limits"]["volume_max_series"] == 1000
    assert body["limits"]["volume_enabled"] is True
    assert body["version"] == "1.2.3"


def test_patterns_route_is_404_when_pattern_detection_is_off():
    response = Exchange("patterns", start="x").response

    assert (response.status_code, response.text) == (404, "not found")


@pytest.mark.parametrize("missing", [(), ("key: is damaged",)])
def test_patterns_response_has_samples_and_warnings(missing):
    class FakePatterns:
        async def select(self, tenant, matchers, **options):
            found = [Pattern("a <_>", "info", [(20 * S, 3), (30 * S, 1)])]
            return PatternResult(found, missing)

    response = Exchange("patterns", patterns=FakePatterns(), query='{a="b"}').response

    assert response.json() == {
        "status": "success",
        "data": [{"pattern": "a <_>", "level": "info", "samples": [[20, 3], [30, 1]]}],
        **({"warnings": list(missing)} if missing else {}),
    }
