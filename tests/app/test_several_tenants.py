"""Multi-tenant queries: merging, tenant selection, label renaming and refusals."""

import pytest
from fakes.rigs.tenant_process import API, Store

from loki_py.config.limits import Limits
from loki_py.querier.sources.federation import strictest

ON = "querier.multi_tenant_queries_enabled=true"


@pytest.fixture
async def store(tmp_path):
    store = Store(tmp_path, ON)
    await store.wired.lifecycle.start()
    await store.push("a", {"app": "x"}, "a1", "a2")
    await store.push("b", {"app": "x", "__tenant_id__": "mine"}, "b1", "b2", "b3")
    await store.push("c", {"app": "x"}, "c1")
    yield store
    await store.wired.lifecycle.stop()


async def test_lines_are_labelled_with_their_tenant(store):
    assert await store.lines('{app="x"}') == [
        *[("a", "a1"), ("b", "b1"), ("a", "a2"), ("b", "b2"), ("b", "b3")]
    ]


async def test_flushed_lines_are_merged_with_recent_ones(store):
    flushed = await store.client.post("/flush")
    await store.push("a", {"app": "x"}, *["a1", "a2", "a3"])

    assert flushed.status_code == 204
    assert await store.lines('{app="x"}', direction="forward") == [
        *[("a", "a1"), ("b", "b1"), ("a", "a2"), ("b", "b2"), ("a", "a3"), ("b", "b3")]
    ]


async def test_limit_applies_across_tenants(store):
    assert await store.lines('{app="x"}', limit=2) in (
        [("b", "b2"), ("b", "b3")],
        [("a", "a2"), ("b", "b3")],
    )


async def test_aggregations_add_up_over_tenants(store):
    assert await store.value('sum(count_over_time({app="x"}[1m]))') == {"": "5"}
    assert await store.value(
        'sum by (__tenant_id__) (count_over_time({app="x"}[1m]))'
    ) == {"a": "2", "b": "3"}


async def test_no_stage_removes_or_changes_the_tenant_label(store):
    for stages in (
        "keep app",
        'keep __tenant_id__="a"',
        "drop __tenant_id__",
        'label_format __tenant_id__="c"',
        "label_format __tenant_id__=app",
        'label_format t=__tenant_id__, u="{{.t}}" | u=~"a|b"',
        'regexp "(?P<__tenant_id__>.+)"',
    ):
        query = f'{{app="x"}} | {stages}'
        counts = f"(count_over_time({query} [1m]))"

        assert await store.lines(query) == await store.lines('{app="x"}'), stages
        assert await store.value(f"sum by (__tenant_id__) {counts}") == {
            "a": "2",
            "b": "3",
        }
        assert await store.value(f"sum {counts}") == {"": "5"}
    assert (None, "b1") in await store.lines('{app="x"} | keep app', tenant="b")


@pytest.mark.parametrize(
    ("matcher", "tenants"),
    [
        ('__tenant_id__="a"', {"a"}),
        ('__tenant_id__!="a"', {"b"}),
        ('__tenant_id__=~"a|c"', {"a"}),
        ('__tenant_id__!~".*"', set()),
        ('original___tenant_id__="mine"', {"b"}),
    ],
)
async def test_matchers_on_the_tenant_label_select_tenants(store, matcher, tenants):
    found = await store.lines(f'{{app="x", {matcher}}}')

    assert {tenant for tenant, _ in found} == tenants


async def test_labels_and_series_include_the_tenant_label(store):
    names = (await store.get("labels")).json()["data"]
    values = (await store.get("label/__tenant_id__/values")).json()["data"]
    series = (await store.get("series", **{"match[]": '{app="x"}'})).json()["data"]

    assert {"__tenant_id__", "original___tenant_id__", "app"} <= set(names)
    assert values == ["a", "b"]
    assert [each["__tenant_id__"] for each in series] == ["a", "b"]
    assert series[1]["original___tenant_id__"] == "mine"


async def test_stats_and_volume_cover_all_requested_tenants(store):
    stats = (await store.get("index/stats", query='{app="x"}')).json()
    volume = (await store.get("index/volume", query='{app="x"}')).json()

    assert (stats["streams"], stats["entries"]) == (2, 5)
    assert int(volume["data"]["result"][0]["value"][1]) >= 10


async def test_single_tenant_query_keeps_a_stored_label_named_tenant_id(store):
    response = await store.get("series", tenant="b", **{"match[]": '{app="x"}'})

    assert response.json()["data"][0]["__tenant_id__"] == "mine"


@pytest.mark.parametrize("path", ["patterns", "drilldown-limits", "tail"])
async def test_patterns_limits_and_tail_routes_refuse_several_tenants(store, path):
    response = await store.get(path, query='{app="x"}')

    assert (response.status_code, response.text) == (400, "multiple org IDs present")


async def test_push_refuses_several_tenants(store):
    response = await store.client.post(
        f"{API}/push", content=b"{}", headers={"X-Scope-OrgID": "a|b"}
    )

    assert response.status_code == 400


async def test_several_tenants_are_refused_unless_turned_on(tmp_path):
    store = Store(tmp_path)
    await store.wired.lifecycle.start()
    response = await store.get("query_range", query='{app="x"}')
    await store.wired.lifecycle.stop()

    assert (response.status_code, response.text) == (400, "multiple org IDs present")


def test_multi_tenant_query_uses_the_strictest_value_of_each_limit():
    each = [
        Limits.from_mapping({"max_query_series": 7, "required_labels": ["a"]}),
        Limits.from_mapping({"max_query_range": "1h", "required_labels": ["b"]}),
        Limits.from_mapping({"max_query_parallelism": 0, "minimum_labels_number": 2}),
    ]

    found = strictest(each)

    assert found.query_series_max == 7
    assert found.query_range_ns_max == 3_600 * 10**9
    assert found.required_labels == ("a", "b")
    assert (found.query_parallelism_max, found.label_matchers_min) == (0, 2)
