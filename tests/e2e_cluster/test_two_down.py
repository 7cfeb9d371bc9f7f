"""Two of six real members are killed; only the tenants that they both hold notice."""

import json
import time

import pytest
from e2e.harness import Api
from e2e_cluster.harness import NS_PER_S, Cluster
from fakes.waiting import until

TENANTS = [f"shop-{n}" for n in range(30)]
SELECTOR = '{app="shop"}'
HOUR_NS = 3_600 * NS_PER_S


def push(node, tenant, newest_ns):
    lines = [(newest_ns - n, f"order {n}") for n in range(10)]
    with Api(node.port, tenant) as api:
        assert api.push([({"app": "shop"}, lines)]).status == 204


def read(node, tenant, path, **params):
    with Api(node.port, tenant) as api:
        return api.get(f"/loki/api/v1/{path}", query=SELECTOR, **params)


def count_of(response):
    if response.status != 200:
        assert "allow_partial_response=true" in response.text
        return None
    return sum(len(stream["values"]) for stream in response.data()["result"])


def claims_of(node, tenant):
    found = json.loads(read(node, tenant, "ingesters").body)["ingesters"]
    return {i["name"]: i["unflushed_from_ns"] for i in found if i["unflushed_from_ns"]}


@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_two_killed_members_spare_other_tenants_and_old_ranges(tmp_path):
    with Cluster(tmp_path, auth_enabled="true") as cluster:
        front = cluster.spawn("n0")
        others = cluster.add("n1", "n2", "n3", "n4", "n5", target="ingester")
        now_ns = time.time_ns()
        old = {"start": now_ns - 80 * HOUR_NS, "end": now_ns - HOUR_NS}
        recent = {"start": now_ns - HOUR_NS, "end": now_ns + 1}
        for tenant in TENANTS:
            push(front, tenant, now_ns - 72 * HOUR_NS)
        for node in (front, *others):
            with node.api() as api:
                api.flush()
        until(lambda: not any(claims_of(front, tenant) for tenant in TENANTS))
        for tenant in TENANTS:
            push(front, tenant, now_ns)
        until(lambda: all(len(claims_of(front, tenant)) == 3 for tenant in TENANTS))
        hit = {t for t in TENANTS if {"n4", "n5"} <= claims_of(front, t).keys()}

        for node in others[3:]:
            node.kill()

        def counts(**params):
            found = (read(front, tenant, "query_range", **params) for tenant in TENANTS)
            return dict(zip(TENANTS, map(count_of, found), strict=True))

        for is_declared_dead in (False, True):
            if is_declared_dead:
                until(lambda: len(front.status()["cluster"]["missing"]) == 2)
            assert counts(**recent) == {t: None if t in hit else 10 for t in TENANTS}
            assert counts(**old) == dict.fromkeys(TENANTS, 10)
            with front.api() as api:
                affected = json.loads(api.get("/status").body)["affected"]
            assert {each["tenant"] for each in affected["tenants"]} == hit != set()
        assert read(front, "never-pushed", "labels").status == 200
        partial = read(front, min(hit), "query_range", allow_partial_response="true")
        assert count_of(partial) == 10
        assert json.loads(partial.body)["warnings"][0].endswith("absent: n4, n5")
